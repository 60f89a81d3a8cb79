//! The machines of a tenant that refuse to format a disk. This only causes a warning, and no decision depends on it.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::disks::{DiskReport, FormatNotice, Sighting};
use keymesh_wire::ids::{BlobHash, PrincipalId};
use keymesh_wire::time::{BootTime, WallTime};

use super::sightings::{MAX_OF_MACHINE, MAX_REQUESTS};
use crate::state::tenant::TenantState;

/// The newest notice about each disk of each agent.
#[derive(Debug, Default)]
pub(super) struct Unformatted(BTreeMap<(PrincipalId, BlobHash), Noted>);

#[derive(Debug)]
struct Noted {
    is_refused: bool,
    issued: WallTime,
    received: BootTime,
}

impl Noted {
    /// Returns true until the machine should have repeated the notice several times.
    fn lasts(&self, now: BootTime) -> bool {
        now.since(self.received) < Sighting::SILENCE
    }
}

impl Unformatted {
    pub fn note(&mut self, report: &DiskReport, notice: FormatNotice, now: BootTime) {
        self.0.retain(|_, noted| noted.lasts(now));
        let of_machine = self.0.keys().filter(|(agent, _)| *agent == report.agent).count();
        let (has_room, disk) =
            (of_machine < MAX_OF_MACHINE && self.0.len() < MAX_REQUESTS, (report.agent, notice.disk));
        // Several nodes forward the notices, so an older one can arrive last.
        if self.0.get(&disk).map_or(has_room, |known| known.issued < report.issued) {
            self.0.insert(disk, Noted { is_refused: notice.is_refused, issued: report.issued, received: now });
        }
    }

    pub fn instances(&self, state: &TenantState, now: BootTime) -> BTreeSet<String> {
        let refused = self.0.iter().filter(|(_, noted)| noted.is_refused && noted.lasts(now));
        refused.filter_map(|((agent, _), _)| instance(state, agent)).cloned().collect()
    }
}

/// Returns the instance of an agent that is enrolled and not revoked.
pub(super) fn instance<'s>(state: &'s TenantState, agent: &PrincipalId) -> Option<&'s String> {
    let instance = &state.claim_of(agent)?.facts.instance;
    state.denial_of(agent, instance).is_none().then_some(instance)
}
