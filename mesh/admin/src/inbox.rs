//! Lists everything that waits for a decision.

pub mod approve;
mod change;

use std::collections::BTreeMap;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::GatheredDetails;
use keymesh_advisor::proposal::summary::name_in;
use keymesh_entries::excerpts::inbox::{DeletedInKeyring, MAX_DELETED, deleted, held};
use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{MeshState, TenantState};
use keymesh_wire::body::{Body, Role, Subject};
use keymesh_wire::entries::{Anomaly, AwaitedEntry};
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId, TenantId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

pub use self::change::Change;
use crate::disk::DiskRequest;
use crate::error::{AdminError, ErrorKind};
use crate::proposal::Gather;
use crate::report::approvals::WaitingRelease;
use crate::report::pending::{Gap, PendingProposal};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::partial_tenant::{self, PartialTenant, excerpts};
use crate::session::places::{Place, Places};
use crate::text::Render;
use crate::text::format::{count, list_words, printable};
use crate::text::ids::short;
use crate::text::names::{Names, key_path};
use crate::text::view::View;
use crate::text::words::machine;
use crate::{approval, disk, proposal};

const LAUNCHED_BY_YOU: &str = "you launched it, or the one who did, so another approver has to decide";

/// The result of `keymesh inbox`.
#[derive(Debug, Default, Serialize)]
pub struct Inbox {
    /// Requests for keys in the selected tenant that lack approvals.
    pub machines: Vec<WaitingMachine>,
    /// Machines in the selected tenant that wait for a decision about a disk.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) disks: Vec<DiskRequest>,
    /// Keys that nodes will erase although machines ask for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    erasures: Vec<keymesh_advisor::conditions::WantedErasure>,
    /// The requests for disks that each pending proposal grants, until [`Inbox::read`] has passed them to it.
    #[serde(skip)]
    granted_disks: Vec<disk::Note>,
    /// Proposals that the user can endorse.
    pub proposals: Vec<Proposal>,
    /// Proposals that only others can endorse.
    pub for_others: Vec<Proposal>,
    /// Proposals with enough endorsements that too few nodes have confirmed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub agreed: Vec<Proposal>,
    /// Machines that may have been copied, and get no keys until an admin decides.
    pub held: Vec<HeldMachine>,
    /// The restored mesh or tenants that release no keys until these people have signed their denials again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restores: Vec<WaitingRestore>,
    /// The keys that clients of gateways deleted, and that count for quotas until admins destroy them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<WaitingDeletions>,
    /// Everything that could not be read.
    pub unread: Vec<Gap>,
    /// Advice for a user who sees requests but may not approve them.
    #[serde(skip)]
    pub missing_role: Option<String>,
    /// The documents that were read whole, for [`Inbox::assess`].
    #[serde(skip)]
    places: Option<Places>,
}

/// A request for a key that lacks approvals.
#[derive(Debug, Serialize)]
pub struct WaitingMachine {
    #[serde(flatten)]
    pub request: WaitingRelease,
    /// Descriptions of what is unusual about it.
    pub unusual: Vec<&'static str>,
    /// The approvers who have denied it. Until that ends, approvals have no effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub denied_by: Vec<String>,
    pub may_approve: bool,
    /// True if the user launched it, or the one who did. No role lets the user approve it then.
    pub launched_by_you: bool,
}

/// A proposal with the name by which a user confirms it.
#[derive(Debug, Serialize)]
pub struct Proposal {
    #[serde(flatten)]
    pub pending: PendingProposal,
    /// The name of the person, node or place that it is about, or else its kind.
    pub name: String,
    /// The first of the proposals that one command made together with it.
    pub change: StatementId,
    /// True if a person gets or loses rights by it.
    #[serde(skip)]
    is_about_person: bool,
    /// The machines that it adds or gives keys, or whose revocation it lifts.
    #[serde(skip)]
    machines: Vec<String>,
    /// The requests for disks that it grants, with what to check.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    disks: Vec<String>,
    #[serde(skip)]
    topic: change::Topic,
    /// The names of the persons, fleets and places that the steps of a change are about.
    #[serde(skip)]
    step_names: Vec<String>,
    /// True if it has no details, because its document was not read.
    #[serde(skip)]
    is_outline: bool,
}

/// The level of detail of an inbox's proposals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Depth {
    Sentence,
    Details,
    Effects,
}

/// A proposal's statement, with the steps if it is a change.
struct Decisions<'d> {
    body: Option<&'d Body>,
    steps: Vec<&'d Body>,
}

#[derive(Debug, Serialize)]
pub struct HeldMachine {
    tenant: String,
    instance: String,
}

#[derive(Debug, Serialize)]
pub struct WaitingRestore {
    /// Absent for the mesh.
    tenant: Option<String>,
    people: Vec<String>,
}

impl WaitingRestore {
    fn of(tenant: Option<&PartialState>, people: Vec<String>) -> Option<Self> {
        (!people.is_empty()).then(|| Self { tenant: tenant.map(|tenant| tenant.name().clone()), people })
    }

    fn describe(&self) -> String {
        let place = self.tenant.as_ref().map_or_else(|| "the mesh".to_owned(), |name| format!("tenant {name}"));
        printable(&format!("  {place} waits for {}", list_words(&self.people)))
    }
}

#[derive(Debug, Serialize)]
pub struct WaitingDeletions {
    tenant: String,
    #[serde(flatten)]
    found: DeletedInKeyring,
    /// True if the tenant has so many that the count is incomplete.
    at_least: bool,
}

impl WaitingDeletions {
    fn of(tenant: &PartialState, all: Vec<DeletedInKeyring>) -> Vec<Self> {
        let at_least = all.iter().map(|found| found.keys).sum::<usize>() >= MAX_DELETED;
        all.into_iter().map(|found| Self { tenant: tenant.name().clone(), found, at_least }).collect()
    }

    fn describe(&self) -> String {
        let DeletedInKeyring { keyring, keys, examples } = &self.found;
        let at_least = if self.at_least { "at least " } else { "" };
        let others = if *keys > examples.len() { ", …" } else { "" };
        let (keys, examples) = (count(*keys, "key"), examples.join(", "));
        printable(&format!("  {at_least}{keys} in {keyring} of tenant {}: {examples}{others}", self.tenant))
    }
}

impl Inbox {
    /// Reads as much as the user's rights show. The effects of proposals are left to [`Inbox::assess`].
    ///
    /// # Errors
    /// If they show nothing.
    pub fn read(env: &Env) -> Result<Self, AdminError> {
        Self::read_with(env, Depth::Details)
    }

    /// Like [`Inbox::read`], but faster in large tenants, because proposals can [lack their details](Change::is_outline).
    ///
    /// # Errors
    /// As [`Inbox::read`].
    pub fn outline(env: &Env) -> Result<Self, AdminError> {
        Self::read_with(env, Depth::Sentence)
    }

    /// Like [`Inbox::outline`], for printing. Only the JSON has the effects of proposals.
    ///
    /// # Errors
    /// As [`Inbox::read`].
    pub fn list(env: &Env) -> Result<Self, AdminError> {
        Self::read_with(env, if env.is_json() { Depth::Effects } else { Depth::Sentence })
    }

    /// Reads only the machines that wait in the selected tenant.
    pub(crate) fn machines(env: &Env) -> Result<Self, AdminError> {
        let me = env.signer()?.principal();
        partial_tenant::with(env, NodeSelection::All, |mut part| Self::of_machines(env, &mut part, &me))
    }

    fn read_with(env: &Env, depth: Depth) -> Result<Self, AdminError> {
        let gather = if depth == Depth::Effects { GatheredDetails::among } else { GatheredDetails::for_list };
        let (me, mut inbox) = (env.signer()?.principal(), Self::default());
        let machines = Self::machines(env);
        let mut tenants: BTreeMap<DocumentId, Self> = BTreeMap::new();
        let places = Places::read_unless(env, |tenant: &TenantId| {
            let read = excerpts::attempt(env, Some(&tenant.to_string()), |part| Self::of_part(env, part, &me, depth));
            let Some(Ok(read)) = read else { return false };
            tenants.insert((*tenant).into(), read);
            true
        });
        let places = match (machines, places) {
            (Err(error), Err(_)) => return Err(error),
            (Ok(machines), places) => {
                inbox = machines;
                places
            }
            (Err(error), places) => {
                let is_alone = tenants.is_empty() && places.as_ref().is_ok_and(|places| places.read.len() == 1);
                if !(is_alone && error.kind == ErrorKind::Unset) {
                    inbox.unread.push(Gap { what: "the machines that wait".to_owned(), reason: error.to_string() });
                }
                places
            }
        };
        match places {
            Ok(places) => {
                let of_place = |place| Self::of_place(place, (places.mesh(), env.now()), &me, gather);
                tenants.extend(places.read[1..].iter().map(|place| (place.document().id(), of_place(place))));
                for read in [of_place(&places.read[0])].into_iter().chain(tenants.into_values()) {
                    inbox.proposals.extend(read.proposals);
                    inbox.for_others.extend(read.for_others);
                    inbox.agreed.extend(read.agreed);
                    inbox.held.extend(read.held);
                    inbox.restores.extend(read.restores);
                    inbox.deleted.extend(read.deleted);
                }
                inbox.unread.extend(places.gaps());
                inbox.places = Some(places);
            }
            // Approvers and teams neither see nor endorse proposals.
            Err(error) if error.is_denied() => {}
            Err(error) => inbox.unread.push(Gap { what: "the proposals".to_owned(), reason: error.to_string() }),
        }
        for disk::Note { proposal, instance, text } in std::mem::take(&mut inbox.granted_disks) {
            if let Some(granting) = inbox.proposals.iter_mut().find(|one| one.pending.statement == proposal) {
                granting.machines.push(instance);
                granting.disks.push(text);
            }
        }
        change::connect(&mut inbox.proposals);
        change::connect(&mut inbox.for_others);
        inbox.unread.sort_by(|one, other| one.what.cmp(&other.what));
        inbox.unread.dedup_by(|one, other| one.what == other.what);
        Ok(inbox)
    }

    /// Returns the changes that the user can agree to.
    pub fn changes(&self) -> Vec<Change<'_>> {
        Change::all(&self.proposals)
    }

    /// Returns the proposals of a change with their effects, which a user has to see before agreeing.
    pub fn assess(&self, change: &Change<'_>, now: WallTime) -> Vec<PendingProposal> {
        let in_document = |listed: &PendingProposal| {
            let places = self.places.as_ref()?;
            let place = places.read.iter().find(|place| place.document().id() == listed.document)?;
            let chosen = place.listed().filter(|one| one.id() == listed.statement);
            Some(proposal::among(place, chosen, (places.mesh(), now), GatheredDetails::among).pop()?.1)
        };
        assert!(!change.is_outline(), "the caller has read the details");
        // Otherwise, a tenant is read in part only if none of its proposals has effects.
        change.proposals().iter().map(|one| in_document(&one.pending).unwrap_or_else(|| one.pending.clone())).collect()
    }

    /// Returns true if nothing waits for the user.
    pub fn is_done(&self) -> bool {
        self.machines.is_empty() && self.disks.is_empty() && self.proposals.is_empty()
    }

    /// Returns the requests for disks that one decision can cover.
    pub fn clear_disks(&self) -> Vec<&DiskRequest> {
        self.disks.iter().filter(|request| request.is_clear()).collect()
    }

    fn of_machines(env: &Env, part: &mut PartialTenant, me: &PrincipalId) -> Result<Self, AdminError> {
        let (waiting, silent) = approval::lacking(env, part)?;
        part.load_ids(&waiting.iter().map(|entry| entry.key).collect())?;
        let denials = if waiting.is_empty() { Vec::new() } else { approval::denials(env, part)? };
        let tenant = part.tenant();
        let names = principal_names(env, tenant);
        let is_mine = |entry: &AwaitedEntry| {
            tenant
                .loaded_keys()
                .get(&entry.key)
                .is_some_and(|key| tenant.has_launched(me, key.keyring, &entry.facts.launched_by))
        };
        let describe = |entry: &AwaitedEntry| {
            let unusual = Anomaly::ALL.into_iter().filter(|what| entry.unusual.iter().any(|name| name == what.name()));
            let denials = denials.iter().filter(|denial| (denial.agent, denial.key) == (entry.agent, entry.key));
            WaitingMachine {
                denied_by: names.sorted(denials.map(|denial| &denial.approver)),
                request: WaitingRelease::of(entry, key_path(tenant, &entry.key)),
                unusual: unusual.map(Anomaly::describe).collect(),
                launched_by_you: is_mine(entry),
                may_approve: !is_mine(entry) && tenant.holds(me, Role::Approver, tenant.place_of_key(&entry.key)),
            }
        };
        let machines: Vec<WaitingMachine> = waiting.iter().map(describe).collect();
        let missing_role = machines.iter().any(|machine| !machine.may_approve && !machine.launched_by_you).then(|| {
            let name = names.name(me);
            format!("approving needs the role approver, also for admins: keymesh role grant {name}={me} approver")
        });
        let mut unread: Vec<Gap> =
            silent.into_iter().map(|(node, reason)| Gap { what: format!("node {node}"), reason }).collect();
        let (erasures, (disks, granted_disks)) = disk::waiting(env, part)
            .map(|requests| (requests.erasures.clone(), requests.split()))
            .unwrap_or_else(|error| {
                unread.push(Gap { what: "the machines that wait for a disk".to_owned(), reason: error.to_string() });
                Default::default()
            });
        Ok(Self { machines, disks, erasures, granted_disks, missing_role, unread, ..Self::default() })
    }

    /// Returns what waits for the admins of a whole document.
    fn of_place(place: &Place, at: (&MeshState, WallTime), me: &PrincipalId, gather: Gather) -> Self {
        let (mut inbox, tenant) = (Self::default(), place.document().tenant());
        for (waiting, described) in proposal::among(place, place.listed(), at, gather) {
            let steps = if waiting.support.is_change() { waiting.decisions() } else { Vec::new() };
            let decisions = Decisions { body: waiting.statement.body(), steps };
            inbox.add(described, decisions, (tenant.map(|whole| whole as _), &place.names), place.admins(), me);
        }
        let operators = at.0.restored.iter().flat_map(|restored| restored.unconfirmed()).map(|(_, name)| name.clone());
        let awaited = tenant.map_or_else(|| operators.collect(), TenantState::awaited_denials);
        inbox.restores.extend(WaitingRestore::of(tenant.map(|whole| whole as _), awaited));
        if let Some(tenant) = tenant {
            inbox.held.extend(held(tenant).map(|instance| HeldMachine { tenant: tenant.name.clone(), instance }));
            inbox.deleted = WaitingDeletions::of(tenant, deleted(place.document()));
        }
        inbox
    }

    /// Returns what waits for the admins of a tenant, from its excerpts.
    fn of_part(env: &Env, mut part: PartialTenant, me: &PrincipalId, depth: Depth) -> Result<Self, AdminError> {
        let (mut inbox, undecided) = (Self::default(), part.undecided()?);
        let names = undecided.with_former(principal_names(env, part.tenant()));
        for waiting in &undecided.proposals {
            let (pending, is_outline) = match proposal::in_part(env, &mut part, waiting, &names)? {
                Some(described) => (described, false),
                None if depth == Depth::Sentence => (proposal::outline(part.tenant(), waiting, &names)?, true),
                None => return Err(excerpts::insufficient()),
            };
            let steps = waiting.decisions.iter().flatten().filter(|_| waiting.pending.is_change()).collect();
            let (decisions, tenant) = (Decisions { body: waiting.statement.body(), steps }, part.tenant());
            inbox.add(pending, decisions, (Some(tenant), &names), tenant.admins(), me).is_outline = is_outline;
        }
        inbox.restores.extend(WaitingRestore::of(Some(part.tenant()), undecided.awaited_admins));
        inbox.deleted = WaitingDeletions::of(part.tenant(), undecided.deleted);
        let tenant = part.tenant().name();
        inbox.held.extend(undecided.held.into_iter().map(|instance| HeldMachine { tenant: tenant.clone(), instance }));
        Ok(inbox)
    }

    fn add(
        &mut self,
        pending: PendingProposal,
        Decisions { body, steps }: Decisions<'_>,
        (tenant, names): (Option<&PartialState>, &Names),
        admins: &BTreeMap<PrincipalId, Admin>,
        me: &PrincipalId,
    ) -> &mut Proposal {
        let may_endorse =
            admins.get(me).is_some_and(|admin| !admin.suspended || matches!(body, Some(Body::RemoveAdmin(_))));
        let is_mine = may_endorse && !pending.persons.contains(me);
        let name_of = |body: &Body| name_in(body, tenant.map(PartialState::assume_loaded), names);
        let name = body.and_then(name_of).or_else(|| change::name_of_steps(&steps, name_of));
        let name = name.unwrap_or_else(|| pending.kind.to_owned());
        let is_about_person = body.is_some_and(change::is_about_person);
        let proposal = Proposal {
            change: pending.statement,
            pending,
            name,
            is_about_person,
            machines: body.iter().chain(&steps).filter_map(|body| machine_in(body, tenant?)).collect(),
            disks: Vec::new(),
            topic: change::Topic::of(body),
            step_names: steps.into_iter().filter_map(name_of).collect(),
            is_outline: false,
        };
        let list = match is_mine {
            _ if proposal.pending.missing_endorsements == 0 => &mut self.agreed,
            true => &mut self.proposals,
            false => &mut self.for_others,
        };
        let place = list.len();
        list.push(proposal);
        &mut list[place]
    }
}

/// Returns the machine that a proposal adds, gives a key or a new agent, or whose revocation it lifts.
fn machine_in(body: &Body, tenant: &PartialState) -> Option<String> {
    match body {
        Body::ReplaceAgents(old) => return Some(old.instance.clone()),
        Body::SetOwner(change) => return Some(change.owner.as_ref()?.instance.clone()),
        Body::LendKey(loan) => return Some(loan.machine.instance.clone()),
        _ => {}
    }
    let Body::Lift(targets) = body else { return proposal::added_permit(body, tenant).map(|permit| permit.instance) };
    tenant.whole()?.denials.values().filter(|denial| targets.contains(&denial.statement)).find_map(|denial| {
        match &denial.subject {
            Subject::Instance(_) | Subject::Fleet(_) => Some(denial.subject.to_string()),
            Subject::Agent(_) => None,
        }
    })
}

impl WaitingMachine {
    pub fn describe(&self) -> String {
        let WaitingRelease { facts, path, approvals, required, .. } = &self.request;
        let of = required.map(|required| format!(" of {required}")).unwrap_or_default();
        let line = format!("{} wants {path}; {approvals}{of} approved", machine(&facts.instance));
        let unusual = self.unusual.iter().map(|what| format!("\n       UNUSUAL: {what}"));
        let own = self.launched_by_you.then(|| format!("\n       {LAUNCHED_BY_YOU}"));
        let denied = (!self.denied_by.is_empty()).then(|| {
            format!(
                "\n       DENIED by {}; until that ends, approvals have no effect",
                printable(&list_words(&self.denied_by))
            )
        });
        printable(&line) + &denied.into_iter().chain(unusual).chain(own).collect::<String>()
    }
}

impl Render for Inbox {
    fn text(&self, _: &View) -> String {
        let mut numbers = 1..;
        let mut numbered = |line: String| format!("  {:>3}  {line}", numbers.next().unwrap_or_default());
        let mut machines: Vec<String> = self.machines.iter().map(|one| numbered(one.describe())).collect();
        machines.extend(self.missing_role.iter().map(|advice| format!("  NOTE: {advice}")));
        let mut disks: Vec<String> = self.disks.iter().map(|one| numbered(one.describe())).collect();
        let clear = Some(self.clear_disks().len()).filter(|clear| *clear > 1);
        disks.extend(
            clear.map(|clear| format!("  {clear} have a proof, a silent owner and no rival: keymesh approve --disks")),
        );
        let proposals = self.changes().iter().map(|change| numbered(change.listed())).collect();
        let held = self.held.iter().map(|HeldMachine { tenant, instance }| {
            printable(&format!("  {instance}: keymesh why {instance} --tenant {tenant}"))
        });
        let line = |Proposal { pending: one, .. }: &Proposal| {
            let (id, have, required) = (short(&one.statement), one.have, one.required);
            printable(&format!("  {id}  {}: {}; {have} of {required} agreed", one.place, one.what))
        };
        let sections = [
            (
                "After the restore, no keys are released yet (keymesh backup resubmit):",
                self.restores.iter().map(WaitingRestore::describe).collect(),
            ),
            (
                "Keys that will be erased although machines ask for them:",
                self.erasures.iter().map(|one| format!("  {}", one.describe())).collect(),
            ),
            ("Machines that wait for a key (keymesh approve):", machines),
            ("Machines that wait for a decision about a disk (keymesh approve):", disks),
            ("Changes of rights and rules that wait for you (keymesh approve):", proposals),
            ("Machines that may have been copied, and get no keys until an admin decides:", held.collect()),
            ("Changes that wait for others:", self.for_others.iter().map(line).collect()),
            (
                "Changes that wait until enough nodes confirm them (keymesh status):",
                self.agreed.iter().map(line).collect(),
            ),
            (
                "Keys that clients deleted, which count for quotas until admins destroy them (keymesh key destroy --deleted 7d):",
                self.deleted.iter().map(WaitingDeletions::describe).collect(),
            ),
        ];
        let sections = sections.iter().filter(|(_, lines)| !lines.is_empty());
        let mut parts: Vec<String> = sections.map(|(title, lines)| format!("{title}\n{}", lines.join("\n"))).collect();
        if parts.is_empty() {
            parts.push(
                if self.unread.is_empty() { "nothing waits" } else { "nothing waits in what could be read" }.into(),
            );
        }
        parts.extend(self.unread.iter().map(ToString::to_string));
        parts.join("\n\n")
    }
}
