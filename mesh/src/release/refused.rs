//! The reasons why an agent does not receive a key. They are for the audit log and for admins, never for the refused
//! agent.

use keymesh_wire::body::{EvidenceKind, KeyState, Scope};
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;

use crate::state::TenantState;

/// The first reason that prevents a release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefusalReason {
    /// The node does not hold the tenant's document.
    #[error("this node does not serve the tenant")]
    NotServed,
    /// The custodians have not bound the agent's key to an instance, or have bound it to two machines.
    #[error("the agent's key is not bound to an instance")]
    NotBound,
    /// The machine is confidential, but the request does not prove that.
    #[error(
        "the machine enrolled with {kind}, but sent no fresh one; either its agent's configuration lacks `confidential`, or \
         its key was copied"
    )]
    NoQuote { kind: EvidenceKind },
    /// The quote of a confidential machine is invalid.
    #[error("the machine's fresh quote is invalid: {0}")]
    InvalidQuote(String),
    /// The tenant has no key with this id.
    #[error("no such key")]
    NoKey,
    /// The keyring of the key does not exist.
    #[error("the key's keyring does not exist")]
    NoKeyring,
    /// An admin revoked the instance or its agent.
    #[error("revoked by {statement}: {reason}")]
    Revoked {
        /// The revocation.
        statement: StatementId,
        reason: String,
    },
    /// Two machines have used the agent's key.
    #[error(
        "two machines use the agent's key, or its disk was rolled back; an admin must decide with `keymesh instance`"
    )]
    Held,
    /// The tenant was restored from a backup, which may lack the newest denials.
    #[error(
        "the tenant was restored from a backup, and may lack newer revocations; its admins first have to run `keymesh backup \
         resubmit`; missing: {}", .admins.join(", ")
    )]
    Restored {
        /// The names of the admins who have not signed their denials again.
        admins: Vec<String>,
    },
    /// The instance is bound only for keys of another root.
    #[error(
        "the custodians of root {root} have not bound the instance; enrol it again with a launch ticket for this instance"
    )]
    OtherRoot { root: RootId },
    /// The machine's launcher had its role only in another part of the tenant.
    #[error("the machine gets only keys of {}, where its launcher had its role", place(.launcher_scope))]
    OtherScope {
        /// The scope in which the launcher had its role.
        launcher_scope: Scope,
    },
    /// The gateway asks for a client that is not registered for it.
    #[error("client {client} is not registered for this machine and the key's keyring, or its registration has ended")]
    NoClient {
        /// The name of the client.
        client: String,
    },
    /// A gateway asks for a key without naming a client.
    #[error("the machine is a gateway of this keyring, and gets its keys only for a registered client")]
    OnlyForClients,
    /// The state of the key forbids all releases.
    #[error("the key is {}", format!("{0:?}", .0).to_lowercase())]
    State(KeyState),
    /// An admin set an end for the key or its keyring, which has passed.
    #[error("the key expired at {}", time(.since))]
    Expired { since: WallTime },
    /// The key does not have the requested version, or has none.
    #[error("the key has no such version")]
    NoVersion,
    /// No node of the tenant may lease its keyrings.
    #[error("no node of the tenant may lease its keyrings; place one with `keymesh tenant place`")]
    NoLessee,
    /// Too few of the root's custodians are nodes of the tenant, or its current sharing is disputed.
    #[error("too few custodians of root {root} can open it; see `keymesh root status`")]
    NoCustodians {
        /// The key's root.
        root: RootId,
    },
    /// The key could not be prepared for policy evaluation.
    #[error("the key could not be prepared for policy evaluation")]
    Unprepared,
    /// The policies do not permit the request.
    #[error("{0}")]
    Policy(String),
}

fn time(at: &WallTime) -> String {
    rfc3339::format(*at)
}

impl RefusalReason {
    /// Returns the reason why a restored tenant releases no keys yet.
    pub(crate) fn after_restore(tenant: &TenantState) -> Option<Self> {
        let admins = tenant.awaited_denials();
        (!admins.is_empty()).then_some(Self::Restored { admins })
    }
}

fn place(scope: &Scope) -> String {
    match scope {
        Scope::Tenant => "the whole tenant".to_owned(),
        Scope::Namespace(id) => format!("namespace {id}"),
        Scope::Keyring(id) => format!("keyring {id}"),
    }
}
