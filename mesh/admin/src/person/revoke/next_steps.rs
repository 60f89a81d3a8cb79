//! What remains after a person's rights have ended, with the command for each: some of it is right if a colleague left, and
//! wrong if a key was stolen.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::former_nodes;
use keymesh_advisor::open_work::{self, Outside, Past, Work};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use crate::key::adopt;
use crate::lift;
use crate::person::history::{GivenRight, given_rights};
use crate::person::known_keys::{LaunchedMachine, without_access};
use crate::person::subject::Subject;
use crate::text::format::{count, indent, printable};
use crate::text::names::Names;

/// Something that the command does not end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NextStep {
    /// What remains.
    pub what: String,
    /// The commands for it.
    pub commands: Vec<String>,
}

impl NextStep {
    /// Describes work that `keymesh status` lists, too. `who` is the name and the id of the person or node.
    pub(crate) fn of(work: &Work, who: (&str, &str), tenant: &TenantState) -> Self {
        step(printable(&format!("{}; {}", work.problem(who.0), work.advice())), work.commands(who, &tenant.name))
    }

    pub(crate) fn text(&self) -> String {
        match self.commands.is_empty() {
            true => self.what.clone(),
            false => format!("{}:\n{}", self.what, indent(&self.commands.join("\n"))),
        }
    }
}

/// Returns the work that `keymesh status` lists for a person until it is done.
pub fn open_work(document: &Document, subject: &Subject) -> Vec<NextStep> {
    let Some(tenant) = document.tenant() else { return Vec::new() };
    let past = Past::of(document, Outside::default());
    let own = subject.principal.iter().flat_map(|who| past.work_after(tenant, who)).map(|item| item.work);
    // This command is the review, and finds the holder by the person's names in all documents.
    let own = own.filter(|work| !matches!(work, Work::Review | Work::RecoveryShares(_)));
    let (all, name, id) =
        (own.chain(open_work::recovery_shares(tenant, &subject.names)), subject.name(), subject.argument());
    all.map(|work| NextStep::of(&work, (&name, &id), tenant)).collect()
}

fn step(what: String, commands: impl IntoIterator<Item = String>) -> NextStep {
    NextStep { what, commands: commands.into_iter().collect() }
}

/// Returns what only people can judge in a tenant.
pub fn in_tenant(
    document: &Document,
    tenant: &TenantState,
    subject: &Subject,
    machines: &[LaunchedMachine],
    names: &Names,
) -> Vec<NextStep> {
    let (name, option) = (subject.name(), format!("--tenant {}", word(&tenant.name)));
    let mut steps = Vec::new();
    let mut launched: BTreeMap<&str, usize> = BTreeMap::new();
    for machine in machines.iter().filter(|machine| machine.has_access) {
        *launched.entry(&machine.launched_by).or_default() += 1;
    }
    for (launcher, machines) in launched {
        let what = format!(
            "Machines that {name} launched as {launcher} still get their keys ({machines} in total). If they may be a \
             thief's, revoke them, and then repeat this command, which rotates the keys that they received"
        );
        let revoke = format!("keymesh instance revoke --launched-by {} --reason TEXT {option}", word(launcher));
        steps.push(step(what, [revoke]));
    }
    let fleets: Vec<&String> = tenant.fleets.keys().filter(|fleet| tenant.denial_of_fleet(fleet).is_none()).collect();
    if !fleets.is_empty() {
        let what = format!(
            "Fleets admit machines without a ticket. Check that {name} did not change their rules, and can launch no matching \
             machines in the cloud"
        );
        steps.push(step(what, fleets.iter().map(|fleet| format!("keymesh fleet show {fleet} {option}"))));
    }
    // No repetition brings these logs back, so they do not keep the revocation from being complete.
    let first = without_access(machines).iter().map(|machine| machine.enrolled).min();
    let former = first.map(|first| former_nodes::without_log(document, tenant, names, (first, None), |_| false));
    if let Some(note) = former_nodes::note(&former.unwrap_or_default()) {
        let what = format!("{note}. If they may show further keys that the machines of {name} received, rotate those");
        steps.push(step(what, [format!("keymesh key rotate KEY {option}")]));
    }
    if let Some(who) = &subject.principal {
        steps.extend(of_key(document, tenant, who, &name, &option, names));
    }
    steps
}

/// Returns what a person left behind who had a key.
fn of_key(
    document: &Document,
    tenant: &TenantState,
    who: &PrincipalId,
    name: &str,
    option: &str,
    names: &Names,
) -> Vec<NextStep> {
    let mut steps = Vec::new();
    let refused = lift::refusals(document, tenant, who);
    if refused > 0 {
        let what = format!(
            "Machines that {name} revoked and keys that {name} suspended stay so ({refused} in total). After a theft, lift \
             this"
        );
        steps.push(step(what, [format!("keymesh revocation lift --by {who} {option}")]));
    }
    let deactivated: BTreeSet<_> =
        lift::deactivations::in_force(document, who).into_iter().map(|(_, key)| key).collect();
    if !deactivated.is_empty() {
        let what = format!(
            "Keys that {name} deactivated or marked as compromised stay so ({} in total). After a theft, undo this",
            deactivated.len()
        );
        steps.push(step(what, [format!("keymesh revocation lift --by {who} --deactivations {option}")]));
    }
    let unnamed = adopt::unnamed(document, tenant, who);
    if unnamed > 0 {
        let what = format!("{} that {name} created too late have no name", count(unnamed, "key"));
        steps.push(step(what, [format!("keymesh key adopt --by {who} {option}")]));
    }
    let alone = given_rights(document, who, names).into_iter().filter(|given| given.is_alone);
    let alone: Vec<GivenRight> = alone.collect();
    if !alone.is_empty() {
        let whats: Vec<String> = alone.iter().map(|given| given.what.clone()).collect();
        let what = format!("{name} alone gave these rights to others, who keep them: {}", whats.join("; "));
        steps.push(step(what, alone.iter().map(|given| format!("keymesh person show {} {option}", given.to))));
    }
    steps
}

/// Returns what remains for every person who had rights, whatever the documents say.
pub fn everywhere(name: &str, was_operator: bool, has_rotated: bool) -> Vec<NextStep> {
    let mut steps = Vec::new();
    if has_rotated {
        let what = "Volumes still open with the old versions of their keys. On each machine with a volume, change that"
            .to_owned();
        steps.push(step(what, ["keymesh-agent volume reencrypt --file DISK".to_owned()]));
    }
    if was_operator {
        let what = format!(
            "Whatever {name} could copy from nodes stays readable. If {name} could log in to nodes, replace these, and rotate \
             the keys that they could read"
        );
        steps.push(step(
            what,
            ["keymesh revoke NODE".to_owned(), "keymesh key rotate --due --tenant TENANT".to_owned()],
        ));
    }
    steps
}

/// Returns a name as one word for a shell.
fn word(name: &str) -> String {
    shell_word(&printable(name))
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::open_work::BackupStep;
    use keymesh_wire::body::{Body, ClientOperation, ClientProtocol, Credential, NewClient, VerifiedBackup};
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn a_clients_secret_and_a_backup_key_stay_open_until_they_are_replaced() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        tenant.make_block();
        let register = |tenant: &mut TestDocument, author, secrets: &[&str]| {
            let credentials = secrets.iter().map(|secret| Credential::Secret(key_of(secret).principal())).collect();
            let client = NewClient {
                keyring,
                name: "shop".into(),
                protocol: ClientProtocol::Vault,
                credentials,
                gateways: vec![key_of("gateway").principal()],
                keys: Vec::new(),
                operations: vec![ClientOperation::Encrypt],
                hourly: 1,
                until: None,
                index: None,
            };
            tenant.sign(author, &Body::AddClient(client));
            tenant.make_block();
        };
        let verify = |tenant: &mut TestDocument, author, time| {
            tenant.sign_at(author, time, &Body::VerifyBackup(VerifiedBackup { created: WallTime(time), tenants: 1 }));
            tenant.make_block();
        };
        let open = |tenant: &TestDocument| {
            let all = Past::of(&tenant.document, Outside::default()).open_work(tenant.state());
            Vec::from_iter(all.into_iter().map(|item| item.work).filter(|work| *work != Work::Review))
        };
        register(&mut tenant, "cem", &["seen"]);
        verify(&mut tenant, "cem", 1);
        assert_eq!(open(&tenant), []);
        let cem = key_of("cem").principal();
        let removal = tenant.sign_at("ann", 100, &Body::RemoveAdmin(cem));
        tenant.sign("bob", &Body::Endorse(removal));
        tenant.make_block();

        let commands = |work: &[Work]| Vec::from_iter(work.iter().map(|work| work.commands(("cem", ""), "acme").len()));
        assert_eq!(Vec::from_iter(open(&tenant).iter().map(Work::topic)), ["client-secrets", "backup-key"]);
        let subject = Subject { principal: Some(cem), names: BTreeSet::from(["cem".to_owned()]), called: None };
        let printed = Vec::from_iter(open_work(&tenant.document, &subject).iter().map(|step| step.commands.len()));
        assert_eq!((printed, commands(&open(&tenant))), (vec![2, 2], vec![2, 2]));
        register(&mut tenant, "ann", &["seen", "new"]);
        assert_eq!(commands(&open(&tenant)), [1, 2], "the old secret still works");
        register(&mut tenant, "ann", &["new"]);
        assert_eq!(open(&tenant), [Work::BackupKey(BackupStep::Verify)]);
        verify(&mut tenant, "ann", 200);
        assert_eq!(open(&tenant), []);
    }
}
