//! `keymesh root`: proposes a tenant's root and shows its status. Changes of its shares are in [`change`], its
//! replacement in [`replace`], and its recovery without custodians in [`holders`], [`drill`] and [`recover`]. [`hardware`]
//! shows its hardware terms.

mod accept_provider;
pub mod change;
pub mod drill;
pub mod hardware;
pub mod holders;
pub mod recover;
pub mod repair;
pub mod replace;
pub mod replace_lost;
mod suggestion;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::report::fault_tolerance::{self, default_faults};
use keymesh_admin::report::final_rights::Awaited;
use keymesh_admin::report::layout::{self, Committee};
use keymesh_admin::report::outcome::{ChangeOutcome, SentReport};
use keymesh_admin::report::roots::RootStatus;
use keymesh_admin::report::trust_report::layout::layout_text;
use keymesh_admin::report::trust_report::root::CommitteeReport;
use keymesh_admin::report::{hardware_terms, trust_report};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::connect::{self, FetchedDocument, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_newest_rules;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::root_lookup;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::names::Names;
use keymesh_admin::text::time::parse_span;
use keymesh_admin::text::view::{Detail, View};
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, RootSpec};
use keymesh_wire::ids::{NodeId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;
use serde::Serialize;

use self::hardware::TermFile;
use crate::input::confirm::Consent;
use crate::input::layout_change;
use crate::output::Output;

/// Manage roots.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose a root: its custodians, and how many of them open it
    #[command(after_help = "\
Examples:
  keymesh root create                  # chooses custodians for the first root, as `keymesh plan` does
  keymesh root create --tenant acme --custodians n1 n2 n3 n4 n5 --threshold 3 --as ann.key
  keymesh root create --committee \"aws: 3 of a1 a2 a3 a4 a5\" --committee \"own: 2 of c1, c2 and c3, faults 0\"

All committees are needed: here, nothing opens without three nodes at aws AND two of our own. A name before the colon
requires all nodes of the committee to be at this provider.

The smallest layouts that survive the loss of any one node:
  three providers  2 of 3, one node at each; any one provider can be lost
  two providers    3 of 4, two nodes at each; releases need both providers
  one provider     2 of 3, once you accept that it could open the root alone: keymesh root accept-provider aws
  own hardware     2 of 3, once you declare it: keymesh tenant place NODE --own

PREVIEW: --hardware bank=bank.pem requires a key in an HSM, too. Without it, nothing under the root opens, so losing the
key is final. `keymesh node hardware` writes bank.pem. Use this only for tests: later versions may not read the keys.

More than half of the admins have to endorse a root. The custodians then create it together, so no one ever has it.")]
    Create(Create),
    /// Propose to accept that one provider could open the roots alone, for a company with a single cloud
    #[command(after_help = "\
Example:
  keymesh root accept-provider aws --as ann.key

Nodes refuse a root that one provider could open alone, unless more than half of the admins have accepted this provider by
name. It could then decrypt every key under such a root, without a record. Single nodes and single admins still cannot.
`keymesh status` and `keymesh tenant trust-report` name the exception. Do not use --own for a provider's machines.")]
    AcceptProvider(accept_provider::Acceptance),
    /// Show the status of roots, their custodians and pending changes
    #[command(after_help = "Examples:\n  keymesh root status --tenant acme\n  keymesh root status --wait=2m")]
    Status {
        /// Wait at most this long until a root is live and, if that is imminent, rights are final
        #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = parse_span)]
        wait: Option<Millis>,
    },
    /// Give the custodians new shares of the same root, which makes stolen old shares useless
    #[command(after_help = "\
Examples:
  keymesh root refresh --as ann.key --wait
  keymesh root refresh --of-committee 2

The public key does not change, nothing has to be resealed, and releases continue. Every custodian has to take part; the
old shares are erased once all of them have new ones.")]
    Refresh(change::Which),
    /// Move the shares to other custodians, or change how many of them open the root
    #[command(after_help = "\
Examples:
  keymesh root reshare --to \"3 of n1 n2 n3 n4 n6\" --as ann.key --wait=2m
  keymesh root reshare --of-committee 2 --to \"own: 2 of c1 c2 c4, faults 0\"

Use this to replace a lost custodian. More than half of the admins have to endorse it, and a quorum of the present
custodians has to agree: `keymesh root status` shows how many can be missing. The public key does not change, and
nothing has to be resealed.")]
    Reshare(change::ReshareTo),
    /// Move all keys of a root that may be compromised to another root
    #[command(after_help = "\
Examples:
  keymesh root replace --to \"3 of n1 n2 n3 n4 n5\" --as ann.key    # to a new root
  keymesh root replace root_51f0a2c4 --with root_00112233         # to an existing one
  keymesh root replace --status                                   # what is left to do
  keymesh root replace --retire                                   # finally, erase the old root

More than half of the admins have to agree on the new root, the replacement and the retirement. Each runs the same command;
it continues with the next step. Lessees move existing keys in the background, and releases continue.

Anyone who opened the old root may know its keys, so they also need new versions: `keymesh key rotate --due`, and then
`keymesh-agent volume rotate` on the machines. If shares were stolen but too few to open the root, `keymesh root refresh`
is enough.")]
    Replace(replace::Replace),
    /// Show which custodians lack their shares; they recover them from the others automatically
    #[command(after_help = "Examples:\n  keymesh root repair\n  keymesh root repair --wait=2m")]
    Repair(repair::Repair),
    /// Name people who can recover a root together if all its custodians are lost
    #[command(after_help = "\
Examples:
  keymesh root holders ann.holder bob.holder carl.holder --threshold 2 --as ann.key

Each holder creates a card with `keymesh holder new` and keeps the key offline. More than half of the admins have to agree, so
the others run the same command with the cards that they got from the holders themselves. This endorses the proposal only if
the cards are equal. The custodians then deal shares to the holders, and keep their own. Enough holders together can open
everything under the root, and nothing can revoke this.")]
    Holders(holders::NameHolders),
    /// Show that recovery holders can use their shares
    #[command(after_help = "\
Examples:
  keymesh root drill                                       # writes drill.request
  keymesh holder open drill.request                        # each holder, offline
  keymesh root drill drill-ann.answer drill-carl.answer    # evaluates the answers

The second command writes an answer such as drill-ann.answer. After a successful drill, the last one deletes the files. The
holders open only a capsule that was made for the drill. Repeat it regularly; `keymesh root status` shows the last one.")]
    Drill(drill::Drill),
    /// Give a root new custodians with the help of recovery holders, after all custodians are lost
    #[command(after_help = "\
Examples:
  keymesh root recover --to \"3 of m1 m2 m3 m4 m5\"             # writes recover.request
  keymesh holder open recover.request                         # each holder, offline
  keymesh root recover recover-ann.answer recover-carl.answer

More than half of the admins have to agree. The root is never in one place, and its public key does not change. After an
interruption, run the same command again. If enough custodians are left, use `keymesh root reshare --lost` instead.")]
    Recover(recover::Recover),
    /// Show the keys in hardware security modules that roots need in addition to their custodians (preview)
    #[command(subcommand)]
    Hardware(hardware::Command),
}

/// A root to propose.
#[derive(Debug, Args)]
pub struct Create {
    /// Add a committee, as in "3 of n1 n2 n3 n4 n5" or "own: 2 of c1 c2 c3, faults 0"; all committees are needed to
    /// open the root
    #[arg(long = "committee", value_name = "T of NODE ...", conflicts_with_all = ["custodians", "threshold", "faults"])]
    committees: Vec<CommitteeText>,
    /// Use these nodes as the only committee, in the order of the shares [default: chosen from the tenant's nodes]
    #[arg(long, num_args = 1.., requires = "threshold", value_name = "NODE")]
    custodians: Vec<String>,
    /// Require this many of them to open the root
    #[arg(long, value_name = "T", requires = "custodians")]
    threshold: Option<u8>,
    /// Tolerate this many dishonest custodians, which cannot hide a revocation [default: 1, or 0 with fewer than four
    /// custodians]
    #[arg(long, value_name = "F", requires = "custodians")]
    faults: Option<u8>,
    /// Preview: also require the key in an HSM whose public key is in this file; repeatable
    #[arg(long, value_name = "NAME=PUBLIC.pem", value_parser = hardware::term_file)]
    hardware: Vec<TermFile>,
    #[command(flatten)]
    consent: Consent,
}

impl Create {
    fn texts(&self) -> Vec<CommitteeText> {
        match self.threshold {
            Some(threshold) => vec![CommitteeText {
                provider: None,
                threshold,
                nodes: self.custodians.clone(),
                faults: self.faults.unwrap_or(default_faults(self.custodians.len())),
            }],
            None => self.committees.clone(),
        }
    }
}

pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create(create) => propose(env, &create),
        Command::AcceptProvider(acceptance) => accept_provider::run(env, &acceptance),
        Command::Status { wait } => status(env, wait),
        Command::Refresh(which) => change::refresh(env, &which),
        Command::Reshare(reshare) => change::reshare(env, &reshare),
        Command::Replace(command) => replace::run(env, &command),
        Command::Repair(command) => repair::repair(env, &command),
        Command::Holders(new) => holders::propose(env, &new),
        Command::Drill(drill) => drill::run(env, &drill),
        Command::Recover(recover) => recover::run(env, &recover),
        Command::Hardware(command) => hardware::run(env, &command),
    }
}

fn propose(env: &Env, create: &Create) -> Result<Output, AdminError> {
    let hardware = hardware::read_terms(&create.hardware)?;
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    if !hardware.is_empty() {
        ensure_newest_rules(env, tenant)?;
    }
    let (names, mut texts) = (principal_names(env, tenant), create.texts());
    let is_suggested = texts.is_empty();
    if is_suggested {
        texts.push(suggestion::committee(tenant, &names)?);
    }
    let (specs, committees) = resolved_layout(tenant, &names, &texts)?;
    let mut warnings = warnings(&committees);
    let beside = root_lookup::live_roots_note(tenant);
    let opens_with = hardware_terms::opens_with(&committees, &hardware);
    let terms = hardware.iter().map(|term| term.name.clone()).collect();
    let body = Body::ProposeRoot(RootSpec { committees: specs.clone(), hardware });
    let (root, sent, held) = match equal_root(&changes.held.document, &body) {
        Some(known) => (known, SentReport::default(), changes.held),
        None => {
            if is_suggested {
                suggestion::ensure_first(&changes.held.document, &body)?;
                create.consent.ask(env, || suggestion::describe(&committees, &warnings))?;
            }
            if let Some(present) = tenant.live_roots().find(|root| root.replaced_by.is_none()) {
                warnings.extend(layout_change::confirm(env, create.consent, tenant, present, &specs)?);
            }
            let id = changes.add(env, &body)?;
            let sent = changes.send(env, NodeSelection::All)?;
            (RootId::from(id), sent.report(), sent.held)
        }
    };
    let report = ProposedRoot {
        root,
        live: held.tenant().roots.get(&root).is_some_and(|root| root.live),
        opens_with,
        committees: trust_report::committees(&committees),
        hardware: terms,
        warnings,
        beside,
        layout: committees,
    };
    Ok(report.outcome(sent, &crate::output::view(Detail::All)).into())
}

/// Returns the root in use that an equal proposal created, for example because other admins ran the same command.
fn equal_root(document: &Document, body: &Body) -> Option<RootId> {
    let is_equal = |root: &&Root| {
        let proposal = document.graph().get(&StatementId::from(root.id)).and_then(CheckedStatement::body);
        proposal == Some(body) && root.replaced_by.is_none() && !root.retired
    };
    document.tenant()?.roots.values().find(is_equal).map(|root| root.id)
}

/// Resolves the committees of a new root, and checks them. Without any, returns none.
fn resolved_layout(
    tenant: &TenantState,
    names: &Names,
    texts: &[CommitteeText],
) -> Result<(Vec<CommitteeSpec>, Vec<Committee>), AdminError> {
    let specs = texts.iter().map(|text| text.resolve(tenant, names)).collect::<Result<Vec<_>, _>>()?;
    let committees: Vec<Committee> =
        specs.iter().map(|spec| Committee::of(spec, &tenant.nodes, |node| names.name(node))).collect();
    if !specs.is_empty() {
        layout::check(&specs, &committees, &tenant.accepted_providers)?;
    }
    Ok((specs, committees))
}

/// What `keymesh root create` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct ProposedRoot {
    root: RootId,
    /// True if the custodians have created it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    live: bool,
    opens_with: String,
    committees: Vec<CommitteeReport>,
    /// The names of the hardware terms, which are a preview.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hardware: Vec<String>,
    warnings: Vec<String>,
    /// A note about the tenant's other live roots.
    #[serde(skip)]
    beside: Option<String>,
    #[serde(skip)]
    layout: Vec<Committee>,
}

impl ProposedRoot {
    fn outcome(&self, sent: SentReport, view: &View) -> ChangeOutcome {
        let what = match sent.statements.is_empty() {
            true => format!("nothing to do: root {}, which {} open, exists already", self.root, self.opens_with),
            false if self.live => format!("created root {}, which {} open; it is live", self.root, self.opens_with),
            false => format!("proposed root {}, which {} open", self.root, self.opens_with),
        };
        let preview = (!self.hardware.is_empty()).then(|| {
            format!(
                "PREVIEW: the root is live once a node can use the key of hardware term {}. Without these keys, nothing \
                 under it opens, and later versions may not read what is sealed to it. Use it only for tests",
                list_words(&self.hardware)
            )
        });
        let paragraphs = self.beside.iter().cloned().chain([layout_text(&self.layout, view)]);
        let awaited = (sent.is_effective() && !self.live)
            .then_some("The root is not live yet; `keymesh root status` shows which custodians are missing");
        let outcome = ChangeOutcome::new(sent, what).facts(self).lines(awaited).warnings(&self.warnings).lines(preview);
        outcome.lines(paragraphs.map(|text| format!("\n{text}")))
    }
}

/// Returns warnings about a valid layout that an admin should know before signing it.
pub fn warnings(committees: &[Committee]) -> Vec<String> {
    let say = |zones: Vec<String>, what: &str| {
        (!zones.is_empty()).then(|| format!("the loss of {} alone {what}", list_words(&zones)))
    };
    let place = |place: usize| (committees.len() > 1).then_some(place);
    let irreplaceable =
        committees.iter().enumerate().filter_map(|(at, committee)| fault_tolerance::advice(committee, place(at)));
    let shared = layout::custodians_of_several(committees);
    let shared = (!shared.is_empty()).then(|| {
        format!("more than one committee has shares at {}, and each of them counts these", list_words(&shared))
    });
    let alone = layout::providers_that_open_alone(committees);
    [
        (!alone.is_empty()).then(|| format!("{} could open the root alone", list_words(&alone))),
        say(layout::zones_that_stop_opening(committees), "stops every release that needs the custodians"),
        say(layout::zones_that_stop_enrolment(committees), "stops new instances from being bound to their keys"),
        say(layout::zones_that_delay_revocation(committees), "keeps revocations pending"),
        shared,
    ]
    .into_iter()
    .flatten()
    .chain(irreplaceable)
    .collect()
}

fn status(env: &Env, wait: Option<Millis>) -> Result<Output, AdminError> {
    let started = Instant::now();
    loop {
        let read = connect::tenant_document(env, None, NodeSelection::All)?;
        let tenant = read.held.tenant();
        keymesh_admin::session::known_admins::ensure_undoubted(env, &tenant.tenant)?;
        let live = tenant.live_root().is_some();
        if wait.is_some() && !is_root_requested(tenant) {
            return Err(AdminError::no_root(&tenant.name));
        }
        let within = wait.map(|span| Duration::from_millis(span.0));
        // Many commands need final rights, which follow within seconds after the first root.
        let settles = || tenant.block == 0 && Awaited::ask(env, tenant).is_imminent(env.now());
        match within {
            Some(within) if live && started.elapsed() < within && settles() => {
                thread::sleep(Duration::from_millis(100))
            }
            Some(within) if !live && started.elapsed() < within => thread::sleep(Duration::from_millis(100)),
            Some(within) if !live => {
                let what = format!("no root of tenant {} became live", tenant.name);
                let hint = "`keymesh root status` shows missing attestations, `keymesh pending` missing endorsements";
                return Err(AdminError::timed_out(what, within).hint(hint));
            }
            _ => {
                let names = principal_names(env, tenant);
                let silent = silent_nodes(env, &read.held);
                let mut status = RootStatus::of(&read.held.document, tenant, &names, env.now(), &silent);
                status.waited_ms = wait.map(|_| u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX));
                return Ok(Output::of(&status, Detail::Summary));
            }
        }
    }
}

/// Returns the nodes that accept connections but did not return the document.
fn silent_nodes(env: &Env, held: &FetchedDocument) -> BTreeSet<NodeId> {
    let answered: Option<BTreeSet<NodeId>> = held.doors.iter().map(|door| door.node).collect();
    // With `--node`, only some nodes are asked. A door in the context may not say which node it is.
    let Some(answered) = answered.filter(|_| !env.has_node_flag()) else { return BTreeSet::new() };
    let cards = env.mesh_state().into_iter().flat_map(|mesh| mesh.nodes.values());
    let asked = cards.filter(|card| card.is_reachable()).map(|card| card.node);
    asked.filter(|node| !answered.contains(node)).collect()
}

/// Returns true if the tenant has a root, or a proposal of one that waits for endorsements.
fn is_root_requested(tenant: &TenantState) -> bool {
    !tenant.roots.is_empty() || tenant.pending.iter().any(|pending| pending.kind == "propose-root")
}

#[cfg(test)]
mod tests {
    use keymesh_admin::report::outcome::StatementStatus;
    use keymesh_mesh::state::document::Pending;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::{committee, sent};

    #[test]
    fn a_root_is_awaited_only_once_an_admin_has_proposed_one() {
        let mut tenant = TestDocument::tenant(2).document.tenant().expect("a tenant").clone();
        assert!(!is_root_requested(&tenant));
        let (statement, author) = (StatementId::from_bytes([5; 32]), key_of("ann").principal());
        tenant.pending.push(Pending { statement, kind: "propose-root", author, persons: vec![author], required: 2 });
        assert!(is_root_requested(&tenant));
    }

    #[test]
    fn a_proposed_root() {
        let layout = vec![committee(&["aws/a", "gcp/a", "azure/a"], 2, 0)];
        let mut report = ProposedRoot {
            root: RootId::from(StatementId::from_bytes([5; 32])),
            live: false,
            opens_with: layout::phrase(&layout),
            committees: trust_report::committees(&layout),
            hardware: Vec::new(),
            warnings: vec!["the loss of aws/a alone keeps revocations pending".into()],
            beside: Some("Another root is live".into()),
            layout,
        };
        let waits = || sent("propose-root", StatementStatus::Waits { have: 1, required: 2 });
        let view = View { width: Some(80), detail: Detail::Summary };
        assert_matches("root-create", &report.outcome(waits(), &view));
        report.hardware = vec!["bank".to_owned()];
        assert_matches("root-create-hardware", &report.outcome(waits(), &view));
    }
}
