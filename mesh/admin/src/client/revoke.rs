//! Ends the access of a client, or of one machine that uses it, as soon as custodians know it.

use std::collections::BTreeSet;

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::{Body, ClientProtocol, ClientRevocation, NewClient};
use keymesh_wire::ids::{KeyringId, NodeId};
use keymesh_wire::limits::CLIENT_MACHINE_BYTES;
use keymesh_wire::spelling::nearest;
use serde::Serialize;
use serde_json::json;

use super::{gateways, uses};
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::clients::ClientUse;
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::right::Right;
use crate::text::format::{abridged, list_words, printable};
use crate::text::names::keyring_path;
use crate::text::time::moment;

/// The custodians that know of a revocation.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct InformedCustodians {
    /// True if every quorum contains an honest custodian that knows it.
    effective: bool,
    refused_by: Vec<String>,
    not_yet_refused_by: Vec<String>,
}

/// Returns the outcome of revoking a client of the keyring with this path, or one machine of the client.
fn revoked(
    sent: SentReport,
    client: &str,
    (keyring, path): (KeyringId, &str),
    machine: Option<&str>,
    custodians: &InformedCustodians,
) -> ChangeOutcome {
    let of = machine.map(|machine| format!("machine {} of ", printable(machine))).unwrap_or_default();
    let InformedCustodians { effective, refused_by, not_yet_refused_by } = custodians;
    let missing = (!not_yet_refused_by.is_empty()).then(|| {
        let status = if *effective { "effective" } else { "PENDING: too few custodians know it" };
        format!("  not yet by {}, to which the others forward it; {status}", list_words(not_yet_refused_by))
    });
    ChangeOutcome::with_own_status(sent, format!("revoked {of}client {client} of {path}"))
        .line(format!("  refused by {}", list_words(refused_by)))
        .lines(missing)
        .unreached()
        .facts(json!({"client": client, "keyring": keyring, "keyring_path": path}))
        .facts(machine.map(|machine| json!({ "machine": machine })))
        .facts(custodians)
        .pending_if(!effective)
}

/// Revokes a client, or one of the machines that use a client of Tang.
pub fn plan(env: &Env, keyring: &str, name: &str, machine: Option<&str>) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let client = super::find(&mut part, keyring, name)?.new;
        plan_in(env, part, &client, machine.map(str::to_owned))
    })
}

fn plan_in(env: &Env, part: PartialTenant, client: &NewClient, machine: Option<String>) -> Result<Plan, AdminError> {
    let (keyring, name, protocol) = (client.keyring, client.name.clone(), client.protocol);
    if let Some(machine) = &machine {
        check_machine(protocol, machine)?;
    }
    let path = keyring_path(part.tenant(), &keyring);
    let mut changes = ChangeSet::on_part(env, part)?;
    let signer = changes.signer.principal();
    let roles = if machine.is_none() { gateways::removals(changes.held.tenant(), client) } else { Vec::new() };
    changes
        .add(env, &Body::RevokeClient(ClientRevocation { keyring, name: name.clone(), machine: machine.clone() }))?;
    // Without the right to remove roles, the client is still revoked.
    for body in roles {
        if Right::to(changes.held.tenant(), &body).is_held(changes.held.tenant(), &signer) {
            changes.add(env, &body)?;
        }
    }
    let (what, used_by) = (format!("client {name} of {path}, {protocol}"), name.clone());
    let effect = impact(protocol, &name, machine.as_deref());
    let draft = Draft::of(env, changes).impact(move |env, changes| {
        let uses = uses::latest(env, &mut changes.held, keyring, &used_by);
        [vec![what.clone()], describe_uses(uses), effect.clone()].concat()
    });
    Ok(draft.send(NodeSelection::All, move |env, sent| {
        let names = principal_names(env, sent.held.tenant());
        let informed: Vec<NodeId> = sent.delivery.nodes.iter().copied().collect();
        let (effective, refused_by, missing) = custodians(sent.held.tenant(), &keyring, &informed);
        let custodians = InformedCustodians {
            effective,
            refused_by: names.sorted(&refused_by),
            not_yet_refused_by: names.sorted(&missing),
        };
        let outcome = revoked(sent.report(), &name, (keyring, &path), machine.as_deref(), &custodians);
        let Some(machine) = &machine else { return outcome };
        match uses::machines(env, &sent.held, keyring, &name) {
            Ok(known) if known.contains(machine) => outcome,
            Ok(known) => outcome.notes([unknown_machine(machine, &known)]).bad_if(true),
            Err(error) => {
                outcome.notes([printable(&format!("WARNING: cannot check that a machine has this name: {error}"))])
            }
        }
    }))
}

/// Describes a revoked name that no machine has used, with the `known` ones that the user may have meant.
fn unknown_machine(machine: &str, known: &BTreeSet<String>) -> String {
    let host = |name: &str| name.split('.').next().unwrap_or_default().to_lowercase();
    let mut similar = Vec::from_iter(known.iter().filter(|name| host(name) == host(machine)).cloned());
    if similar.is_empty() {
        similar.extend(nearest(machine, known.iter().map(String::as_str)).map(str::to_owned));
    }
    let advice = match similar.is_empty() {
        true => "`clevis luks list -d DEVICE` shows the name in a machine's URL".to_owned(),
        false => format!("repeat this with the name that you meant: {}", abridged(&similar)),
    };
    printable(&format!(
        "WARNING: the nodes' logs have no machine {machine}, so yours may still get its key, although this name stays revoked; {advice}"
    ))
}

fn check_machine(protocol: ClientProtocol, machine: &str) -> Result<(), AdminError> {
    if protocol != ClientProtocol::Tang {
        return Err(AdminError::usage("--machine is for Tang, where machines share a client")
            .hint(format!("without it, this {protocol} client is revoked as a whole")));
    }
    if machine.is_empty() || machine.len() > CLIENT_MACHINE_BYTES {
        return Err(AdminError::usage(format!(
            "--machine: the name in the URL has 1 to {CLIENT_MACHINE_BYTES} characters"
        ))
        .hint("`clevis luks list -d DEVICE` shows it"));
    }
    Ok(())
}

/// Returns whether a revocation is effective that these nodes know, and the custodians of the keyring's root that know it
/// and that do not.
fn custodians(tenant: &PartialState, keyring: &KeyringId, informed: &[NodeId]) -> (bool, Vec<NodeId>, Vec<NodeId>) {
    let root = tenant.keyrings().get(keyring).and_then(|known| tenant.roots().get(&known.root));
    let committees = root.map(|root| root.committees.as_slice()).unwrap_or_default();
    let knows = |node: &&NodeId| informed.contains(node);
    // All committees are needed for an answer, so one of them can prevent it.
    let effective = committees
        .iter()
        .any(|committee| committee.spec.members.iter().filter(knows).count() >= committee.spec.quorum().to_deny());
    let mut all: Vec<NodeId> = committees.iter().flat_map(|committee| committee.spec.members.iter().copied()).collect();
    all.sort_unstable();
    all.dedup();
    let (known, missing) = all.into_iter().partition(|node| informed.contains(node));
    (effective, known, missing)
}

fn describe_uses(uses: Result<Vec<ClientUse>, AdminError>) -> Vec<String> {
    let line = |latest: &ClientUse| {
        let key = latest.key_path.as_deref().unwrap_or("an unknown key");
        printable(&format!("  used {key}, last {}", moment(latest.time)))
    };
    match uses {
        Ok(uses) if uses.is_empty() => vec!["  the available logs contain no use in the last 30 days".to_owned()],
        Ok(uses) => uses.iter().map(line).collect(),
        Err(error) => vec![printable(&format!("  its latest use is unknown: {error}"))],
    }
}

/// Describes what stops, and how to undo it.
fn impact(protocol: ClientProtocol, name: &str, machine: Option<&str>) -> Vec<String> {
    if let Some(machine) = machine {
        return vec![printable(&format!(
            "Tang no longer opens the disks of {machine}, so they need another passphrase after the next restart. This cannot \
             be undone: bind the disks again under another name."
        ))];
    }
    let effect = match protocol {
        ClientProtocol::KmsV2 => {
            "API servers cannot read their secrets after the next restart, and soon cannot write any."
        }
        ClientProtocol::Tang => "No machine that is bound to it can open its disks without another passphrase.",
        ClientProtocol::Kmip | ClientProtocol::Vault | ClientProtocol::Xks | ClientProtocol::Other(_) => {
            "It gets no more keys and cannot decrypt its data. Keys that it already has stay with it."
        }
    };
    let undo = format!("Its keys are not deleted. To undo this, register it again: keymesh client add … {name}");
    vec![effect.to_owned(), undo]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn revoked_clients() {
        let revoked = |machine, effective| {
            let custodians = InformedCustodians {
                effective,
                refused_by: vec!["n1".into(), "n2".into()],
                not_yet_refused_by: vec!["n3".into()],
            };
            let keyring = (KeyringId::from_bytes([3; 32]), "payments/tang");
            revoked(sent("revoke-client", StatementStatus::Effective), "disks", keyring, machine, &custodians)
        };
        assert_matches("client-revoke", &revoked(None, true));
        assert_matches("client-revoke-machine", &revoked(Some("web-1"), false));
    }

    #[test]
    fn an_unknown_machine_gets_the_similar_names() {
        let known = ["web-1.shop.example", "WEB-2", "web-3", "database"].map(str::to_owned).into();
        for (typed, end) in
            [("web-1", ": web-1.shop.example"), ("web-2", ": WEB-2"), ("databse", ": database"), ("mail", "URL")]
        {
            assert!(unknown_machine(typed, &known).ends_with(end), "{typed}");
        }
    }

    #[test]
    fn only_clients_of_tang_have_machines() {
        assert!(check_machine(ClientProtocol::Tang, "web-1").is_ok());
        assert!(check_machine(ClientProtocol::Tang, "").is_err());
        let refused = check_machine(ClientProtocol::Vault, "web-1").expect_err("not Tang").to_string();
        assert!(refused.contains("vault"), "{refused}");
    }
}
