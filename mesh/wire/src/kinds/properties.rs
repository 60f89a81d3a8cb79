//! The properties of statements, as values for the columns of the table in [`crate::kinds`].

use crate::body::{Approval, EnrolmentVote, Expiry, Named};
use crate::header_copy::HeaderChange;
use crate::ids::{KeyId, Nonce, PrincipalId, StatementId};
use crate::suite::Level;

/// The properties of a kind of statement.
#[derive(Debug, Clone, Copy)]
pub struct Properties<'b> {
    /// The name in JSON, messages and logs.
    pub name: &'static str,
    /// The lowest software level that understands the kind. Nodes of lower levels store and forward its statements.
    /// They reject an unknown kind that claims their own level.
    pub level: Level,
    pub endorsements: EndorsementRule,
    pub takes_effect: TakesEffect,
    pub order: Order,
    /// The object that the statement is about.
    pub object: Object<'b>,
}

/// The number of admins that must support a kind of statement, including its author.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndorsementRule {
    /// Only the author.
    Single,
    /// The document's current number of endorsements, at most all admins.
    Endorsed,
    /// More than half of the admins. Once a tenant has blocks, these are the admins after the last block; before, those
    /// that the proposal's author had seen.
    Majority,
}

/// The time at which a statement takes effect that has enough support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakesEffect {
    /// At once, on every side of a partition. For everyday work, and for declarations of lost custodians, because without
    /// them there may be no further block.
    AtOnce,
    /// At once, because it takes something away. The voters make it final soon, so that nobody can undo it by a denial of
    /// its author.
    Restricts,
    /// When it is in a block, once the tenant has blocks. For kinds that widen rights or cannot be undone.
    WhenFinal,
}

/// The importance of a statement's position in the causal order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The authority or precedence of other statements can depend on it. Everything that can be endorsed is pivotal.
    Pivotal,
    /// Custodians' nodes sign these automatically, each on top of the node's previous one. If one does not build on the
    /// previous one, two machines use the node's identity.
    Chained,
    /// No other statement depends on it.
    Free,
}

/// The object that a statement is about.
#[derive(Debug, Clone, Copy)]
pub enum Object<'b> {
    /// The mesh and its nodes.
    Mesh,
    Tenant,
    /// The admins of a document, and how many of them a change needs.
    Admins,
    /// Another statement, which needs endorsements.
    Proposal,
    /// The descriptive fields of a document.
    Description,
    /// A node's role for a tenant.
    Placement,
    Roles,
    /// A limit on the number or the age of the keys in a scope.
    Quota,
    Policy,
    /// The certificates that sign evidence.
    Evidence,
    /// A root and its shares.
    Root,
    /// The honesty of one custodian.
    Custodian,
    Namespace,
    /// A keyring and its generations.
    Keyring,
    /// The key that the statement creates. Its id follows from this nonce.
    NewKey(&'b Nonce),
    Key(KeyId),
    /// The end of a key or a keyring.
    Expiry(&'b Expiry),
    /// Destroyed keys whose ciphertexts a node has erased.
    Erased(&'b [KeyId]),
    /// An approver's decision about an agent and a key.
    Approval(&'b Approval),
    /// An instance and its launch ticket.
    Enrolment(&'b EnrolmentVote),
    /// The agent of this instance.
    Machine(&'b str),
    /// The revocation that the statement is.
    Revocation,
    /// The list of instances.
    Instances,
    /// The emergency stops of releases.
    Halts,
    /// The level of the document, and which keys get masks.
    Rules,
    /// The clients of gateways.
    Client,
    /// Revocations that a custodian has stored.
    Witnessed(&'b [StatementId]),
    /// Revocations and changes of key states to reverse or stop.
    Lifted(&'b [StatementId]),
    /// The receipt history of an agent.
    History(PrincipalId),
    /// The copy of a volume's header.
    Header(&'b HeaderChange),
    /// A list of final statements.
    Block,
    /// The steps of a change.
    Change,
}

impl Object<'_> {
    /// Returns true for objects of which a document can have millions.
    pub(super) fn is_one_of_many(self) -> bool {
        match self {
            Self::NewKey(_)
            | Self::Key(_)
            | Self::Expiry(_)
            | Self::Erased(_)
            | Self::Approval(_)
            | Self::Enrolment(_)
            | Self::Machine(_)
            | Self::Revocation
            | Self::Witnessed(_)
            | Self::Lifted(_)
            | Self::History(_)
            | Self::Header(_)
            | Self::Block => true,
            Self::Mesh
            | Self::Tenant
            | Self::Admins
            | Self::Proposal
            | Self::Description
            | Self::Placement
            | Self::Roles
            | Self::Quota
            | Self::Policy
            | Self::Evidence
            | Self::Root
            | Self::Custodian
            | Self::Namespace
            | Self::Keyring
            | Self::Instances
            | Self::Halts
            | Self::Rules
            | Self::Change
            | Self::Client => false,
        }
    }
}

impl From<Named> for Object<'_> {
    fn from(named: Named) -> Self {
        match named {
            Named::Namespace(_) => Self::Namespace,
            Named::Keyring(_) => Self::Keyring,
            Named::Key(key) => Self::Key(key),
        }
    }
}
