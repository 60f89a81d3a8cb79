//! The names and signatures of earlier releases. Each module here adds its items to the module whose path its name spells.

use std::io;
use std::path::Path;

use keymesh_client::data_key::DataKey;
use keymesh_wire::time::BootTime;

use crate::access::round::Reply;
use crate::luks::{Credential, LuksError};
use crate::volume::VolumeError;
use crate::volume::root::partition::Partition;

pub mod access_heartbeat {
    pub use crate::access::heartbeat::AccessTracker as Heartbeat;
    pub use crate::access::heartbeat::KeyAccess as Standing;
}

pub mod access_keeper {
    pub use crate::access::keeper::AccessEnforcer as Keeper;
    pub use crate::access::keeper::RenewalReply as Heard;
}

pub mod access_loaded {
    pub use crate::access::loaded::MAX_KEYS as MOST;
}

pub mod access_nodes {
    pub use crate::access::nodes::KnownNode as Known;
}

pub mod access_round {
    pub use crate::access::round::MAX_ASKED as MOST_ASKED;
}

pub mod access_status {
    pub use crate::access::status::Enforcement as Act;
}

pub mod evidence {
    pub use keymesh_access::Evidence;
}

pub mod keyring {
    pub use crate::keyring::MAX_NAME as MOST_NAME;
}

pub mod root {
    pub use crate::access as right;
    pub use keymesh_access::{
        address_cache, address_cache as memory, enrol, keys, node_pool, node_pool as fleet, quorum,
    };
    pub use keymesh_client::{
        atomic_file, atomic_file as draft, client, data_key, error, http, keyfile, passphrase_input,
        passphrase_input as typed, system,
    };
}

pub mod metadata {
    pub use crate::metadata::issues_evidence as gives;
    pub use keymesh_client::tpm;
}

pub mod prompts_clone_check {
    pub use crate::prompts::clone_check::record_instance as note;
}

pub mod prompts_header {
    pub use crate::prompts::header::MeshVolume as Ours;
}

pub mod prompts {
    pub use crate::prompts::clone_check as copied;
}

pub mod volume_key_slots {
    pub use crate::volume::key_slots::KeySlotEditor as Change;
}

pub mod volume_make {
    pub use crate::volume::make::MIN_BYTES as LEAST_BYTES;
    pub use crate::volume::make::NewVolume as Place;
}

pub mod volume {
    pub use crate::volume::key_slots as change;
    pub use crate::volume::make::MIN_BYTES as LEAST_BYTES;
    pub use crate::volume::make::NewVolume as Place;
    pub use keymesh_client::recovery;
}

pub mod volume_root_boot_partition {
    pub use crate::volume::root::boot_partition::needs_grub_setup as is_unread;
    pub use crate::volume::root::boot_partition::set_up_grub as have_it_read;
}

pub mod volume_root_install_header {
    pub use crate::volume::root::install_header::install_header as place;
}

pub mod volume_root {
    pub use crate::volume::root::install_header as place;
    pub use crate::volume::root::start_encryption as begin;
}

pub mod volume_root_survey {
    pub use crate::volume::root::survey::HeaderSpace as Room;
}

pub mod volume_header_copy_nodes {
    use std::sync::Arc;

    use keymesh_access::keys::ReleasedKey;
    use keymesh_access::{Agent, Known, NodePool, NodePoolError};
    use keymesh_wire::ids::{KeyId, TenantId};
    use keymesh_wire::sign::Identity;

    use crate::volume::header_copy::HeaderCopy;
    use crate::volume::header_copy::nodes::{Copies, Found};

    #[derive(Debug, Clone)]
    pub struct CopyStore {
        pub pool: NodePool,
        pub agent: Arc<Identity>,
        pub tenant: TenantId,
        pub key: KeyId,
    }

    impl CopyStore {
        pub fn has(&self, copy: &HeaderCopy, got: &ReleasedKey) -> Result<bool, NodePoolError> {
            self.copies().has(copy, &got.key)
        }

        pub fn store(&self, copy: &HeaderCopy, got: &ReleasedKey) -> Result<bool, NodePoolError> {
            self.copies().store_under(copy, got.version, &got.key).map(|outcome| outcome.changed)
        }

        pub fn remove(&self, copy: &HeaderCopy) -> Result<bool, NodePoolError> {
            self.copies().remove(copy).map(|outcome| outcome.changed)
        }

        pub fn find_all(&self) -> Result<Found, NodePoolError> {
            self.copies().find_all()
        }

        fn copies(&self) -> Copies {
            let agent = Agent::new(self.pool.clone(), self.agent.clone());
            Copies { agent, known: Known::default(), tenant: self.tenant, key: self.key }
        }
    }
}

impl crate::access::heartbeat::AccessTracker {
    #[doc(hidden)]
    pub fn wake(&self, now: BootTime) -> BootTime {
        self.next_change(now)
    }
}

impl crate::access::round::Round {
    #[doc(hidden)]
    pub fn hear(&mut self, peer: usize, reply: Reply) {
        self.record_reply(peer, reply)
    }
}

impl crate::luks::Cryptsetup {
    #[doc(hidden)]
    pub fn go_on_encrypting(&self, name: &str, by: &Credential<'_>) -> Result<(), LuksError> {
        self.resume_encryption(name, by)
    }
}

impl crate::volume::key_slots::KeySlotEditor<'_> {
    #[doc(hidden)]
    pub fn knows(&self, key: &DataKey) -> Result<bool, VolumeError> {
        self.opens_with(key)
    }
}

impl crate::volume::machine::Machine {
    #[doc(hidden)]
    pub fn would_hold(&self, device: &Path, path: &Path) -> io::Result<bool> {
        self.would_store(device, path)
    }
}

impl crate::volume::root::boot_partition::Space {
    #[doc(hidden)]
    pub fn take(&self) -> Result<(String, String), String> {
        self.create()
    }
}

impl crate::volume::root::survey::Boot {
    #[doc(hidden)]
    pub fn settle(&self, root: &Partition) -> Result<(String, String), String> {
        self.separate_boot(root)
    }
}
