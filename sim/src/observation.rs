//! Observations: the one stream of events that the model, the checks, the coverage and the timeline read.
//!
//! Observations never come from a core's own account. An outside observer with access to all disks, links and clients
//! could have made each of them. They are reported in the order in which things happen.

use std::collections::BTreeSet;

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::GenerationRef;
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::gateway::GatewayRequest;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, NodeId, PrincipalId, RequestId, StatementId, TenantId, VersionId};
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::time::{BootTime, Now, WallTime};

use crate::cloud::Token;
use crate::world::{Denied, Handle};

/// The point in the processing of a batch at which a node stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Boundary {
    /// Not during a write.
    Idle,
    /// Before any part of the batch was on disk.
    BeforeWrite,
    /// After the shares were written and before the rest.
    BetweenWrites,
    /// After everything was written and before the first effect.
    BeforeEffects,
    /// After some of the effects.
    BetweenEffects,
    /// Because a write failed.
    FailedWrite,
    /// After a decision and before its audit record was on disk.
    BeforeRecord,
    /// After the audit record was on disk and before anything was sent.
    AfterRecord,
}

/// An event as an outside observer sees it.
#[derive(Debug)]
pub(crate) enum Observation<'a> {
    /// A statement was written to a node's disk.
    Stored {
        node: usize,
        id: StatementId,
        /// The envelope as stored.
        bytes: &'a [u8],
    },
    /// A root share was written to a node's disk.
    Shared { node: usize, slot: &'a str },
    /// A node acknowledged statements to a client.
    Acknowledged { node: usize, statements: &'a [StatementId] },
    /// A node started with these statements on its disk.
    Started { node: usize, statements: &'a BTreeSet<StatementId> },
    /// A node stopped.
    Crashed { node: usize, boundary: Boundary },
    /// A node's disk lost data, because an older copy was restored or a part was moved away. Acknowledged statements
    /// that were on no other disk are lost.
    RolledBack { node: usize },
    /// A disk fault or repair.
    Disk { node: usize, what: &'a str },
    /// A second machine was started from a copy of a node's disk, under the same identity.
    Cloned {
        node: usize,
        /// Index of the second machine.
        twin: usize,
    },
    /// The network changed.
    Network,
    /// A node's machine was paused or resumed, or its clock changed.
    Clock { node: usize, what: &'a str },
    /// An agent requested a key of a leased keyring from a node.
    Asked {
        node: usize,
        handle: Handle,
        /// The id of the request in audit records.
        request: RequestId,
        agent: PrincipalId,
        tenant: TenantId,
        key: KeyId,
        /// The version, if the agent does not want the newest one.
        version: Option<VersionId>,
    },
    /// A node made an audit record durable.
    Recorded { node: usize, record: &'a AuditRecord },
    /// A node decided about a release or contribution and is about to write the audit record.
    Decided {
        node: usize,
        now: Now,
        /// The client's request, if this is a leased release.
        handle: Option<Handle>,
        agent: PrincipalId,
        tenant: TenantId,
        key: KeyId,
        /// True if the node will release.
        release: bool,
        /// True for a contribution to a blind release, false for a leased release.
        blind: bool,
    },
    /// A node released a key to an agent or refused it.
    Answered {
        node: usize,
        handle: Handle,
        /// The node's clocks when it opened the key.
        now: Now,
        /// The key or the reason for the refusal.
        result: Result<&'a [u8], &'a Denied>,
    },
    /// A custodian contributed to a blind release.
    Contributed {
        node: usize,
        request: RequestId,
        /// The time of the request according to the agent.
        issued: WallTime,
        agent: PrincipalId,
        tenant: TenantId,
        key: KeyId,
        now: Now,
        /// The committees of the root and the epochs whose shares the custodian used.
        shares: &'a [(u8, u32)],
    },
    /// A custodian contributed to a gateway's request for one of its clients.
    UsedForClient {
        node: usize,
        request: &'a GatewayRequest,
        now: Now,
        /// The committees of the root and the epochs whose shares the custodian used.
        shares: &'a [(u8, u32)],
    },
    /// A custodian contributed to a lease.
    Leased {
        node: usize,
        request: RequestId,
        /// The time of the request according to the lessee.
        issued: WallTime,
        lessee: NodeId,
        tenant: TenantId,
        keyring: KeyringId,
        now: Now,
        /// The committees of the root and the epochs whose shares the custodian used.
        shares: &'a [(u8, u32)],
    },
    /// A node's view contains a new lease, or one that was extended.
    LeaseHeld {
        node: usize,
        now: Now,
        tenant: TenantId,
        generation: GenerationRef,
        /// Its end on the lessee's boot clock.
        expires: BootTime,
    },
    /// A token was signed, and is the evidence with this hash.
    Issued { evidence: BlobHash, token: &'a Token },
    /// A node fetched the issuer's keys. If it is busy with a write, it uses the earlier ones a little longer.
    Fetched { node: usize, keys: &'a BTreeSet<u32>, is_busy: bool },
    /// A custodian accepted an enrolment in a fleet or a renewal, and is about to write the audit record.
    AcceptedMember { node: usize, now: Now, request: &'a EnrolmentRequest },
    /// The same for a version that a machine generated.
    AcceptedVersion { node: usize, now: Now, request: &'a VersionRequest },
    /// A node sent a gossip frame.
    Spread { from: usize, to: NodeId, frame: &'a [u8] },
    /// A node warned its operators.
    Warned { node: usize, what: &'a str },
}
