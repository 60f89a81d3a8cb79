//! What a custodian remembers between requests. The threads that answer them share it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::time::{Millis, WallTime};

use super::agent_histories::AgentHistories;
use super::client_rates::ClientRates;
use super::contributions::RecentContributions;
use super::succession::Sightings;
use super::waiting_machines::WaitingMachines;
use crate::release::RequestHistory;

/// A custodian's memory of earlier requests. Clones share it.
#[derive(Debug, Clone)]
pub struct CustodianMemory(Arc<Mutex<Remembered>>);

/// The contents of a [`CustodianMemory`].
#[derive(Debug)]
pub struct Remembered {
    pub agents: AgentHistories,
    pub(super) contributions: RecentContributions,
    pub(super) clients: ClientRates,
    pub(super) waiting: WaitingMachines,
    pub sightings: Sightings,
}

impl CustodianMemory {
    /// Creates the memory of a node that remembers requests while they can still count as fresh with this clock
    /// tolerance.
    pub fn new(clock_tolerance: Millis) -> Self {
        Self(Arc::new(Mutex::new(Remembered {
            agents: AgentHistories::default(),
            contributions: RecentContributions::new(clock_tolerance),
            clients: ClientRates::default(),
            waiting: WaitingMachines::default(),
            sightings: Sightings::default(),
        })))
    }

    /// Reads a record of the audit log at the start.
    pub fn load_record(&self, record: &AuditRecord, now: WallTime) {
        let mut remembered = self.lock();
        remembered.agents.load_record(record);
        remembered.contributions.load_record(record, now);
        remembered.clients.load_record(record, now);
        remembered.waiting.load_record(record, now);
    }

    /// Waits for other threads.
    pub fn lock(&self) -> MutexGuard<'_, Remembered> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what matters for a decision about a request for a key with this receipt.
    pub fn history(&self, receipt: Option<&VerifiedReceipt>) -> RequestHistory {
        self.lock().agents.remembered(receipt)
    }

    /// Notes the approvals that a released key used. The audit record must be durable.
    pub fn note_release(&self, record: &AuditRecord) {
        if record.approvals.is_some() {
            self.lock().agents.openings.record(record);
        }
    }
}
