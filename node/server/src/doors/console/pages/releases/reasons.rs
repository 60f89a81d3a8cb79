//! The reasons for refusals, in sentences for the owner of a machine.
//!
//! Audit records contain the reason as text, also those of other versions. Its first words identify it.

use keymesh_advisor::words::shorten_ids;
use keymesh_mesh::release::{IS_LEASED, IS_QUORUM, RENEWAL_REFUSED};

use crate::ops::REFUSED_BY_CUSTODIANS;

const POLICY: &str = "An admin can change the policy; `keymesh policy explain` shows which rule decides.";
const CLONE: &str = "An admin decides which one is real; `keymesh instance list` shows how.";
const CONFIGURATION: &str = "Check the key's name and version in the machine's configuration.";
const CLASS: &str = "Write the agent's configuration again with `keymesh agent config`.";
const HOURLY: &str = "It works again within an hour, or when an admin raises the limit with `keymesh client add`.";
const COPIED: &str = "Two machines use the same identity, or this one was restored from an old snapshot.";
const OTHER_WAY: &str = "The machine asked for the key in a way that its keyring does not allow.";

/// The start of a recorded reason, what it means, and what would change it. `{}` stands for the rest of the reason,
/// after the first colon if there is one.
const REASONS: &[[&str; 3]] = &[
    [
        "nothing permits: no policy",
        "No policy exists for this key yet.",
        "An admin sets one with `keymesh policy set`.",
    ],
    ["nothing permits", "No rule of the policy gives this key to this machine.", POLICY],
    ["forbidden by", "A rule of the policy forbids this key to this machine.", POLICY],
    ["denied: ", "A policy for this key has an error, so it permits nothing.", POLICY],
    ["revoked by", "An admin revoked this machine: {}", "Admins can undo that with `keymesh revocation lift`."],
    ["halted by", "Key releases were halted: {}", "Admins end the halt with `keymesh halt lift`."],
    ["the agent's key is not bound", "This machine is not enrolled.", "Enrol it with a launch ticket from a launcher."],
    [
        "the custodians of root",
        "This machine is not enrolled for this key.",
        "Enrol it again with a new launch ticket.",
    ],
    [
        "the machine gets only keys of",
        "This key is outside the namespace for which the machine was launched.",
        "Use a key of that namespace, or a launcher of this one.",
    ],
    ["two machines use", COPIED, CLONE],
    ["alarm: two machines use", COPIED, CLONE],
    [
        "the agent shows an older state",
        "The machine's disk is older than at its last request.",
        "Start it from its newest disk.",
    ],
    ["no such key", "This key does not exist.", CONFIGURATION],
    ["the key's keyring does not exist", "This key's keyring does not exist.", CONFIGURATION],
    ["the key has no such version", "This version of the key does not exist.", CONFIGURATION],
    ["the key is suspended", "An admin suspended this key.", "Admins undo that with `keymesh key resume`."],
    ["the key is destroyed", "This key was destroyed.", "Nothing brings it back; the machine needs another key."],
    ["the key is ", "This key is {}.", "Give the machine another key, or ask an admin."],
    ["the key expired at ", "This key has expired.", "Admins can postpone its end with `keymesh key expire`."],
    [
        "the key could not be prepared",
        "The node could not apply the policy to this key.",
        "Try again; if it lasts, an operator checks the node's log.",
    ],
    [
        "the tenant was restored",
        "The tenant was restored from a backup, and releases no keys yet.",
        "Each admin runs `keymesh backup resubmit`.",
    ],
    [
        "client ",
        "This client is not registered here, or no longer.",
        "An admin registers it with `keymesh client add`.",
    ],
    [
        "the machine is a gateway",
        "This machine is a gateway, and gets these keys only for its clients.",
        "Use the key through a registered client.",
    ],
    ["the client has used", "This client has used up its hourly limit.", HOURLY],
    [
        "no node of the tenant may lease",
        "No node may release this key.",
        "An admin permits one with `keymesh tenant place`.",
    ],
    [
        "too few custodians",
        "Too few nodes hold parts of the root key.",
        "`keymesh root status` shows an admin what to do.",
    ],
    ["this node does not serve", "The machine asked a node that does not serve this tenant.", CLASS],
    ["the clocks differ", "The clocks of machine and node differ too much.", "Check their time synchronisation."],
    [IS_QUORUM, OTHER_WAY, CLASS],
    [IS_LEASED, OTHER_WAY, CLASS],
    [REFUSED_BY_CUSTODIANS, "Other nodes refused their part of the key.", "`keymesh audit` shows their reasons."],
];

/// Why a request was refused, and what would change that.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Explanation {
    pub(super) why: String,
    pub(super) remedy: &'static str,
}

/// Explains a recorded reason. Quotes one that it does not know.
pub(super) fn explain(recorded: &str) -> Explanation {
    let Some(reason) = recorded.strip_prefix(RENEWAL_REFUSED) else {
        let unknown =
            || Explanation { why: format!("The node says: {}", shorten_ids(recorded)), remedy: "Ask an admin." };
        return known(recorded).unwrap_or_else(unknown);
    };
    let Explanation { why, remedy } = explain(reason.trim_start_matches(RENEWAL_REFUSED));
    Explanation { why: format!("The machine lost its right to a key that it has. {why}"), remedy }
}

fn known(reason: &str) -> Option<Explanation> {
    if let Some((have, required)) = approvals(reason) {
        let why = format!("The request waits for approvals: it has {have} of {required}.");
        return Some(Explanation { why, remedy: "Approvers find it under Pending." });
    }
    let (rest, why, remedy) =
        REASONS.iter().find_map(|[start, why, remedy]| Some((reason.strip_prefix(start)?, why, remedy)))?;
    let rest = rest.split_once(": ").map_or(rest, |(_, rest)| rest);
    let why = if rest.is_empty() { why.replace(": {}", ".") } else { why.replace("{}", rest) };
    Some(Explanation { why, remedy })
}

fn approvals(reason: &str) -> Option<(usize, usize)> {
    let (have, required) = reason.split_once(" approvals")?.0.split_once(" of ")?;
    Some((have.parse().ok()?, required.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::custody::receipts::ReceiptConflict;
    use keymesh_mesh::release::RefusalReason::*;
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{KeyState, Scope};
    use keymesh_wire::ids::{RootId, StatementId};
    use keymesh_wire::time::WallTime;

    use super::*;

    #[test]
    fn every_reason_of_the_core_is_explained() {
        let (root, statement) = (RootId::from_bytes([1; 32]), StatementId::from_bytes([2; 32]));
        let reasons = [
            NotServed,
            NotBound,
            NoKey,
            NoKeyring,
            Revoked { statement, reason: "stolen: see ticket 7".into() },
            Revoked { statement, reason: String::new() },
            Held,
            Restored { admins: vec!["ann".into()] },
            OtherRoot { root },
            OtherScope { launcher_scope: Scope::Tenant },
            NoClient { client: "vcenter".into() },
            OnlyForClients,
            State(KeyState::Suspended),
            State(KeyState::Compromised),
            State(KeyState::Destroyed),
            Expired { since: WallTime(0) },
            NoVersion,
            NoLessee,
            NoCustodians { root },
            Unprepared,
        ];
        let others = [ReceiptConflict::Past.reason(), "1 of 2 approvals; nothing permits: no permit of 0a applies"];
        let explained = reasons.iter().map(ToString::to_string).chain(others.map(str::to_owned)).map(|reason| {
            let Explanation { why, remedy } = known(&reason).unwrap_or_else(|| panic!("unexplained: {reason}"));
            format!("{why} {remedy}")
        });
        assert_snapshot!("explained-refusals", explained.collect::<Vec<_>>().join("\n"));
    }

    #[test]
    fn a_renewal_keeps_its_reason_and_an_unknown_reason_is_quoted() {
        let (refusal, renewal) = (explain("no such key"), explain(&format!("{RENEWAL_REFUSED}no such key")));
        assert!(renewal.why.ends_with(&refusal.why) && renewal != refusal);
        assert!(explain("the moon is full").why.ends_with("the moon is full"));
    }
}
