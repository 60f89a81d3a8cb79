//! A node's history of agents' receipts, and how it evaluates the next receipt (I9).
//!
//! Guarantee: if two machines continue from the same disk, a node serves only one of them. Each custodian checks its
//! own history, so a key of a quorum keyring opens for only one of them if any two quorums share an honest node. A
//! lessee serves alone, so there the second machine is detected only after the nodes have exchanged receipts.
//!
//! The history comes from the audit log, which stores each receipt with its release (I7), and from receipts that other
//! nodes have sent since the start.

use std::collections::BTreeMap;

use keymesh_wire::audit::{AuditRecord, Outcome};
use keymesh_wire::ids::{KeyId, PrincipalId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::{Fork, VerifiedReceipt};
use keymesh_wire::time::{Millis, WallTime};

use crate::mutant::{self, Mutant};

/// The maximum number of agent and key pairs with receipts in memory, at some hundred bytes each.
const MAX_HISTORIES: usize = 2_000_000;

/// Receipts within this time before the newest one are kept, too. After that, the times of two receipts show as much.
const RECENT: Millis = Millis::seconds(1200);

/// The maximum number of receipts per volume.
const MAX_RECENT: usize = 8;

/// The maximum number of volumes per agent and key that are distinguished.
const MAX_VOLUMES: usize = 64;

/// The agent and the key that a receipt is for.
pub type ReceiptScope = (TenantId, PrincipalId, KeyId);

/// The time and the envelope of a signed receipt.
type Signed = (WallTime, Box<[u8]>);

/// The last receipts of each agent for each key and volume, the newest at the end.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    known: BTreeMap<ReceiptScope, BTreeMap<Box<str>, Vec<Signed>>>,
}

/// The reason why a receipt does not continue from the known ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReceiptConflict {
    /// Two machines have the agent's key, or one was rolled back. The fork proves it to every node.
    Fork(Box<Fork>),
    /// A later receipt is known. This one was in flight for long, or comes from an older state of the disk.
    Past,
}

impl ReceiptConflict {
    pub fn cause(&self) -> Reason {
        match self {
            Self::Fork(_) => Reason::Cloned,
            Self::Past => Reason::RolledBack,
        }
    }

    /// Returns the text for the audit log.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Fork(_) => {
                "alarm: two machines use the agent's key, or its disk was rolled back; see keymesh instance list for how to continue"
            }
            Self::Past => "the agent shows an older state of its volume than before",
        }
    }

    /// Returns the proof of two machines, if there is one.
    pub(crate) fn fork(self) -> Option<Box<Fork>> {
        match self {
            Self::Fork(fork) => Some(fork),
            Self::Past => None,
        }
    }
}

impl Receipts {
    /// Reads a record of the audit log at start, in the order of the log.
    pub fn load_record(&mut self, record: &AuditRecord) {
        let shown = record.receipt.as_deref().and_then(VerifiedReceipt::read_own);
        if let Some(shown) = shown.filter(|_| record.outcome == Outcome::Allowed) {
            self.remember(&shown);
        }
    }

    /// Records a receipt if it continues from the last known one. Receipts signed up to `begins` are ignored.
    ///
    /// # Errors
    /// [`ReceiptConflict`].
    pub(crate) fn record_next(&mut self, shown: &VerifiedReceipt, begins: WallTime) -> Result<(), ReceiptConflict> {
        let of = (shown.tenant, shown.agent, shown.key);
        let known = self.known.get(&of).and_then(|volumes| volumes.get(shown.volume()));
        let known = known.into_iter().flatten().filter(|(signed, _)| *signed > begins);
        let known: Vec<VerifiedReceipt> =
            known.filter_map(|(_, envelope)| VerifiedReceipt::read_own(envelope)).collect();
        if !mutant::is(Mutant::ForkNotSeen) {
            if let Some(other) = known.iter().find(|known| known.contradicts(shown)) {
                let (known, shown) = (other.envelope.clone(), shown.envelope.clone());
                return Err(ReceiptConflict::Fork(Box::new(Fork { agent: of.1, known, shown })));
            }
            let link = shown.receipt.link();
            // The agent repeated its request, or another program on the machine was served first.
            if known.iter().any(|known| known.receipt.link() == link || known.receipt.previous.as_ref() == Some(&link))
            {
                return Ok(());
            }
            if known.last().is_some_and(|last| last.count() > shown.count()) {
                return Err(ReceiptConflict::Past);
            }
        }
        self.remember(shown);
        Ok(())
    }

    /// Returns true if an agent has shown a receipt for a key.
    pub fn knows(&self, of: ReceiptScope) -> bool {
        self.known.contains_key(&of)
    }

    /// Returns true if a receipt belongs to a volume that was seen before, or is the first one for its key. A clone
    /// cannot make its receipts count by pretending to be another volume.
    pub fn counts(&self, shown: &VerifiedReceipt) -> bool {
        !self.knows((shown.tenant, shown.agent, shown.key)) || self.knows_volume(shown)
    }

    /// Returns true if a receipt belongs to a volume that was seen before.
    pub(crate) fn knows_volume(&self, shown: &VerifiedReceipt) -> bool {
        let known = self.known.get(&(shown.tenant, shown.agent, shown.key));
        known.is_some_and(|volumes| volumes.contains_key(shown.volume()))
    }

    fn remember(&mut self, shown: &VerifiedReceipt) {
        let (of, volume, signed) = ((shown.tenant, shown.agent, shown.key), shown.volume(), shown.issued);
        if self.known.len() == MAX_HISTORIES && !self.known.contains_key(&of) {
            return;
        }
        let volumes = self.known.entry(of).or_default();
        if volumes.len() == MAX_VOLUMES && !volumes.contains_key(volume) {
            return;
        }
        let known = volumes.entry(volume.into()).or_default();
        known.retain(|(before, _)| before.plus(RECENT) > signed);
        if known.len() == MAX_RECENT {
            known.remove(0);
        }
        known.push((signed, shown.envelope.as_slice().into()));
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::audit::AuditKind;
    use keymesh_wire::envelope::Verified;
    use keymesh_wire::ids::{NodeId, RequestId};
    use keymesh_wire::receipt::SignedReceipt;
    use keymesh_wire::request::Receipt;
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::suite::Suite;

    use super::*;

    fn shown(receipt: &Receipt, issued: u64) -> VerifiedReceipt {
        let agent = Identity::from_seed(Secret32::from_array(&mut [7; 32]));
        let (tenant, key) = (TenantId::from_bytes([1; 32]), KeyId::from_bytes([2; 32]));
        let (agent_id, receipt) = (agent.principal(), receipt.clone());
        let signed =
            SignedReceipt { suite: Suite::V1, tenant, agent: agent_id, issued: WallTime(issued), key, receipt };
        VerifiedReceipt::read(Verified::sign(signed, &agent).bytes()).expect("a receipt")
    }

    fn after(last: Option<&Receipt>, random: u8) -> Receipt {
        Receipt::after(last, "disk", "boot", [random; 16])
    }

    #[test]
    fn a_machine_continues_and_its_copy_does_not() {
        let mut receipts = Receipts::default();
        let first = after(None, 1);
        let (next, copy) = (after(Some(&first), 1), after(Some(&first), 2));
        for (receipt, time) in [(&first, 10), (&first, 11), (&next, 20)] {
            assert_eq!(receipts.record_next(&shown(receipt, time), WallTime(0)), Ok(()));
        }
        let Err(ReceiptConflict::Fork(fork)) = receipts.record_next(&shown(&copy, 21), WallTime(0)) else {
            panic!("no fork")
        };
        assert!(fork.receipts().is_ok());
        assert_eq!(receipts.record_next(&shown(&first, 12), WallTime(0)), Ok(()), "arrived late");
        // The rejected receipt and the late one were not recorded.
        assert_eq!(receipts.record_next(&shown(&after(Some(&next), 1), 30), WallTime(0)), Ok(()));
    }

    #[test]
    fn a_disk_that_was_rolled_back_far_is_detected_at_once_and_much_later() {
        let mut receipts = Receipts::default();
        let mut chain = vec![after(None, 1)];
        for _ in 0..5 {
            chain.push(after(chain.last(), 1));
        }
        for (receipt, time) in chain.iter().zip(10..) {
            assert_eq!(receipts.record_next(&shown(receipt, time), WallTime(0)), Ok(()));
        }
        let back = after(chain.first(), 2);
        assert!(matches!(receipts.record_next(&shown(&back, 20), WallTime(0)), Err(ReceiptConflict::Fork(_))));
        // By now only the newest receipt is known.
        let newest = shown(&after(chain.last(), 1), 2 * RECENT.0);
        assert_eq!(receipts.record_next(&newest, WallTime(0)), Ok(()));
        assert_eq!(receipts.known.values().flat_map(BTreeMap::values).map(Vec::len).sum::<usize>(), 1);
        assert_eq!(receipts.record_next(&shown(&back, 2 * RECENT.0 + 1), WallTime(0)), Err(ReceiptConflict::Past));
        assert!(matches!(
            receipts.record_next(&shown(&back, 3 * RECENT.0), WallTime(0)),
            Err(ReceiptConflict::Fork(_))
        ));
    }

    #[test]
    fn after_a_reset_the_first_machine_to_ask_continues() {
        let mut receipts = Receipts::default();
        let first = after(None, 1);
        let (next, copy) = (after(Some(&first), 1), after(Some(&first), 2));
        assert_eq!(receipts.record_next(&shown(&next, 20), WallTime(0)), Ok(()));
        assert_eq!(receipts.record_next(&shown(&copy, 40), WallTime(30)), Ok(()));
        assert!(matches!(receipts.record_next(&shown(&next, 41), WallTime(30)), Err(ReceiptConflict::Fork(_))));
    }

    #[test]
    fn receipts_from_before_a_restart_are_known_from_the_audit_log() {
        let first = shown(&after(None, 1), 10);
        let (node, request) = (NodeId::from_bytes([9; 32]), RequestId::from_bytes([9; 16]));
        let mut record = AuditRecord::new(AuditKind::Release, Outcome::Allowed, WallTime(10), node, request);
        (record.tenant, record.asker, record.key) = (Some(first.tenant), Some(first.agent), Some(first.key));
        record.receipt = Some(first.envelope.clone());
        let mut receipts = Receipts::default();
        receipts.load_record(&record);
        record.outcome = Outcome::Refused;
        record.receipt = Some(shown(&after(None, 3), 12).envelope);
        receipts.load_record(&record);
        assert!(matches!(
            receipts.record_next(&shown(&after(None, 2), 11), WallTime(0)),
            Err(ReceiptConflict::Fork(_))
        ));
        assert_eq!(receipts.record_next(&first, WallTime(0)), Ok(()));
    }
}
