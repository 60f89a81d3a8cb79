//! Remembers the new machines of fleets that asked in time, so that they can still enrol after a long wait.
//!
//! A place is for one agent's key on one instance. So a program that first asks after the machine's first hour gains nothing,
//! and many keys on one instance take only one place. After a restart, the audit log shows which machines wait for a limit.
//!
//! A statement for each waiting machine would defeat the hourly limit. An outage or a late approval does not prolong
//! the first hour, because no custodian could tell who asked meanwhile.

use std::collections::BTreeMap;

use keymesh_wire::audit::{AuditKind, AuditRecord};
use keymesh_wire::ids::{BlobHash, PrincipalId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};

/// The time after its last request for which a machine keeps its place.
const KEPT: Millis = Millis::seconds(24 * 3600);
/// The maximum number of places of all tenants.
const MAX_PLACES: usize = 65_536;

/// An agent that asks to enrol its instance in a fleet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Applicant {
    tenant: TenantId,
    /// The hash of the fleet and the instance.
    machine: BlobHash,
    agent: PrincipalId,
}

impl Applicant {
    pub fn new(tenant: TenantId, launched_by: &str, instance: &str, agent: PrincipalId) -> Self {
        Self { tenant, machine: BlobHash::of(format!("{launched_by} {instance}").as_bytes()), agent }
    }
}

/// The agent of each machine, with the time of its last request.
type Places = BTreeMap<BlobHash, (PrincipalId, WallTime)>;

#[derive(Debug, Default)]
pub(super) struct WaitingMachines {
    tenants: BTreeMap<TenantId, Places>,
    count: usize,
}

impl WaitingMachines {
    /// Reads a record of this node's audit log at the start. Only a machine that is in time is refused for the limit.
    pub fn load_record(&mut self, record: &AuditRecord, now: WallTime) {
        let is_recent = record.kind == AuditKind::Enrolment && now < record.time.plus(KEPT);
        if is_recent
            && record.cause() == Some(Reason::FleetLimit)
            && let (Some(tenant), Some(agent)) = (record.tenant, record.asker)
            && let (Some(launched_by), Some(instance)) = (&record.launched_by, &record.instance)
        {
            self.note(Applicant::new(tenant, launched_by, instance, agent), record.time);
        }
    }

    pub(crate) fn has_place(&self, applicant: Applicant, now: WallTime) -> bool {
        let place = self.tenants.get(&applicant.tenant).and_then(|places| places.get(&applicant.machine));
        place.is_some_and(|(agent, asked)| *agent == applicant.agent && now < asked.plus(KEPT))
    }

    /// Gives a place to an applicant that is in time, or prolongs it.
    pub fn note(&mut self, Applicant { tenant, machine, agent }: Applicant, now: WallTime) {
        self.count += usize::from(self.tenants.entry(tenant).or_default().insert(machine, (agent, now)).is_none());
        if self.count > MAX_PLACES {
            self.drop_one();
        }
    }

    /// Drops the longest silent machine of the tenant with the most places, so that no tenant can displace a smaller one.
    fn drop_one(&mut self) {
        let Some(places) = self.tenants.values_mut().max_by_key(|places| places.len()) else { return };
        let oldest = places.iter().min_by_key(|(_, (_, asked))| *asked).map(|(machine, _)| *machine);
        self.count -= usize::from(oldest.and_then(|machine| places.remove(&machine)).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_the_silent_machines_of_its_own_tenant() {
        let applicant = |tenant: u8, number: usize| {
            let (tenant, agent) = (TenantId::from_bytes([tenant; 32]), PrincipalId::from_bytes([1; 32]));
            Applicant::new(tenant, "fleet:web", &number.to_string(), agent)
        };
        let mut waiting = WaitingMachines::default();
        waiting.note(applicant(1, 0), WallTime(0));
        for number in 0..=MAX_PLACES {
            waiting.note(applicant(2, number), WallTime(number as u64));
            waiting.note(applicant(2, 0), WallTime(number as u64));
        }
        assert_eq!(waiting.tenants.values().map(Places::len).sum::<usize>(), MAX_PLACES);
        let has_place = |(tenant, number)| waiting.has_place(applicant(tenant, number), WallTime(100_000));
        assert_eq!([(1, 0), (2, 0), (2, 1), (2, 2), (2, 3)].map(has_place), [true, true, false, false, true]);
    }
}
