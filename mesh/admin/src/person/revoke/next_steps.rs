//! What remains after a person's rights have ended, with the command for each: some of it is right if a colleague left, and
//! wrong if a key was stolen.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::former_nodes;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use crate::client::protocols::needs_secret;
use crate::key::adopt;
use crate::lift;
use crate::person::history::{GivenRight, given_rights};
use crate::person::known_keys::{LaunchedMachine, without_access};
use crate::person::subject::Subject;
use crate::text::format::{count, list_words, printable};
use crate::text::names::{Names, keyring_path};

/// Something that the command does not end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NextStep {
    /// What remains.
    pub what: String,
    /// The commands for it.
    pub commands: Vec<String>,
}

fn step(what: String, commands: impl IntoIterator<Item = String>) -> NextStep {
    NextStep { what, commands: commands.into_iter().collect() }
}

/// Returns what remains in a tenant.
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
    let roots = subject.recovery_keys(tenant);
    if !roots.is_empty() {
        let roots: Vec<String> = roots.iter().map(ToString::to_string).collect();
        let what = format!(
            "A recovery holder called {name} has shares of root {}. Nothing revokes these: together with enough other \
             holders, they open the root. Replace it, and name other holders for the new one",
            list_words(&roots)
        );
        let commands = roots
            .iter()
            .map(|root| format!("keymesh root replace {root} --to \"T of NODE ...\" --same-holders {option}"));
        steps.push(step(what, commands.chain([format!("keymesh root holders CARD ... --threshold T {option}")])));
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
    let knows_secret = |statement| document.graph().get(statement).is_some_and(|added| added.author() == *who);
    let clients = tenant.clients.values().flat_map(BTreeMap::values);
    let clients = clients.filter(|client| needs_secret(client.new.protocol) && knows_secret(&client.statement));
    let renewals: Vec<String> = clients
        .map(|client| {
            let place = keyring_path(tenant, &client.new.keyring);
            format!("keymesh client add {place} {} --new-secret {option}", word(&client.new.name))
        })
        .collect();
    if !renewals.is_empty() {
        let what = format!(
            "{name} saw the secrets of {} of gateways. Give them new ones, and then end the old ones with --drop-old",
            count(renewals.len(), "client")
        );
        steps.push(step(what, renewals));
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
            ["keymesh node remove NODE".to_owned(), "keymesh key rotate --due --tenant TENANT".to_owned()],
        ));
    }
    steps
}

/// Returns a name as one word for a shell.
fn word(name: &str) -> String {
    shell_word(&printable(name))
}
