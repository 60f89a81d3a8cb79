//! The statements that let disks outlive their machines (`docs/reference/succession.md`).

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::Owner;
use crate::envelope::{Signable, Verified};
use crate::ids::{BlobHash, KeyId, PrincipalId, StatementId};
use crate::sign::{Identity, SIGNATURE_BYTES};
use crate::time::{Millis, WallTime};

/// A fleet's rule that a member with a disk inherits its key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Inheritance {
    #[n(0)]
    pub fleet: String,
    /// The time for which the owner must be silent. Absent if only admins move keys.
    #[n(1)]
    pub after: Option<Millis>,
}

impl Inheritance {
    /// The shortest silence that a rule can name.
    pub const SHORTEST: Millis = Millis::seconds(5 * 60);
    /// The longest one.
    pub const LONGEST: Millis = Millis::seconds(7 * 24 * 3600);

    pub fn new(fleet: &str, after: Option<Millis>) -> Self {
        Self { fleet: fleet.to_owned(), after }
    }
}

/// Identifies the time since a key was last assigned, transferred, lent or restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct TenureId {
    /// The hash of all assignments, transfers and loans of the key; absent before the first one.
    #[n(0)]
    pub changes: Option<BlobHash>,
    /// The last restore of the tenant.
    #[n(1)]
    pub restore: Option<StatementId>,
}

impl TenureId {
    pub fn new(changes: Option<BlobHash>, restore: Option<StatementId>) -> Self {
        Self { changes, restore }
    }
}

/// An owner's word on which secret its disk has. Of an agent's marks in one tenure, the latest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Mark {
    #[n(0)]
    pub key: KeyId,
    #[n(1)]
    pub tenure: TenureId,
    /// The owner's agent, which signs this.
    #[n(2)]
    pub agent: PrincipalId,
    #[n(3)]
    pub time: WallTime,
    /// The public half of the disk's secret. Absent if no disk is to prove anything, because several have the key.
    #[n(4)]
    pub secret: Option<PrincipalId>,
}

impl Signable for Mark {
    const DOMAIN: &'static str = "keymesh disk mark v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.agent
    }
}

/// A mark with its agent's signature.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedMark {
    #[n(0)]
    pub mark: Mark,
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub signature: [u8; SIGNATURE_BYTES],
}

impl SignedMark {
    pub fn sign(key: KeyId, tenure: TenureId, time: WallTime, secret: Option<PrincipalId>, agent: &Identity) -> Self {
        let mark = Mark { key, tenure, agent: agent.principal(), time, secret };
        Self { mark, signature: Verified::sign(mark, agent).signature() }
    }

    /// Returns true if the agent in the mark has signed it.
    pub fn is_authentic(&self) -> bool {
        Verified::from_parts(self.mark, &self.signature).is_ok()
    }
}

/// A machine with its agent.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Party {
    #[n(0)]
    pub machine: Owner,
    #[n(1)]
    pub agent: PrincipalId,
}

impl Party {
    pub fn new(machine: Owner, agent: PrincipalId) -> Self {
        Self { machine, agent }
    }
}

/// A custodian's vote that a successor inherits a key. All fields follow from one claim, so only the votes on it add up.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Transfer {
    #[n(0)]
    pub key: KeyId,
    #[n(1)]
    pub tenure: TenureId,
    /// The secret that the successor has proved.
    #[n(2)]
    pub secret: PrincipalId,
    #[n(3)]
    pub from: Party,
    #[n(4)]
    pub to: Party,
    /// The time of the claim.
    #[n(5)]
    pub time: WallTime,
}

impl Transfer {
    /// The time after its claim in which a block can carry out a transfer.
    pub const LIFE: Millis = Millis::seconds(120);

    pub fn new(key: KeyId, (tenure, secret): (TenureId, PrincipalId), [from, to]: [Party; 2], time: WallTime) -> Self {
        Self { key, tenure, secret, from, to, time }
    }

    /// Returns true if the machine stays the same, and gets another agent.
    pub fn replaces_agent(&self) -> bool {
        self.from.machine == self.to.machine
    }
}

/// Lets a machine get a key like its owner until a time. A later loan to the same machine replaces it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Loan {
    #[n(0)]
    pub key: KeyId,
    #[n(1)]
    pub machine: Owner,
    #[n(2)]
    pub until: WallTime,
}

impl Loan {
    pub fn new(key: KeyId, machine: Owner, until: WallTime) -> Self {
        Self { key, machine, until }
    }
}
