//! The keys that nodes will erase although machines ask for them. Only the nodes that got the requests know this.

use std::collections::BTreeMap;

use keymesh_wire::disks::DiskRequests;
use keymesh_wire::ids::KeyId;
use keymesh_wire::printable::{printable, shell_word};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::partial_state::PartialState;
use crate::paths::key_path;
use crate::words::{machine, moment};

/// A key that nodes will erase although a machine asks for it.
#[derive(Debug, Clone, Serialize)]
pub struct WantedErasure {
    key: KeyId,
    path: String,
    /// The machine that asked, according to one node.
    instance: String,
    erase_after: WallTime,
    /// The command that cancels it, while that is possible.
    pub cancel: Option<String>,
}

impl WantedErasure {
    /// Returns those among the loaded keys.
    pub fn all<'a>(
        tenant: &PartialState,
        answers: impl IntoIterator<Item = &'a DiskRequests>,
        now: WallTime,
    ) -> Vec<Self> {
        let asked: BTreeMap<&KeyId, &String> = answers.into_iter().flat_map(|answer| &answer.doomed).collect();
        let erasures = asked.into_iter().filter_map(|(key, instance)| {
            let (erase_after, path) = (tenant.loaded_keys().get(key)?.erase_after?, key_path(tenant, key));
            let cancel = tenant
                .can_cancel_erasure(erase_after, now)
                .then(|| format!("keymesh key destroy {path} --cancel --tenant {}", shell_word(tenant.name())));
            (!tenant.is_erasure_final(erase_after, now)).then(|| Self {
                key: *key,
                path,
                instance: instance.clone(),
                erase_after,
                cancel,
            })
        });
        erasures.collect()
    }

    pub fn describe(&self) -> String {
        let Self { path, instance, erase_after, cancel, .. } = self;
        let remedy = match cancel {
            Some(command) => format!("admins can still keep it: {command}"),
            None => "it is too late to cancel that, so copy the data of open volumes".to_owned(),
        };
        printable(&format!(
            "{} has asked for {path}, which nodes erase after {}; {remedy}",
            machine(instance),
            moment(*erase_after)
        ))
    }
}
