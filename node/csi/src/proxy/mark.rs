//! Recognises a request for an encrypted volume by its file system type.
//!
//! A mount option would be no safe mark: without the proxy, the driver would make a plain file system.

use keymesh_wire::printable::printable;
use keymesh_wire::volumes::MARK;
use prost::Message as _;
use tonic::Status;

use crate::failure::{Failure, Result};
use crate::messages::{AccessMode, Capability, Mount, decode};
use crate::volume::Mounting;

/// The capability of a request for an encrypted volume.
pub(super) struct Marked {
    mount: Mount,
    access: Option<AccessMode>,
}

impl Marked {
    /// Returns `None` for a plain volume.
    pub(super) fn of(capability: Option<&[u8]>) -> std::result::Result<Option<Self>, Status> {
        let Capability { mount, access, .. } = decode(capability.unwrap_or_default())?;
        Ok(mount.filter(|mount| mount.file_system.starts_with(MARK)).map(|mount| Self { mount, access }))
    }

    /// Returns how the volume is to be mounted, if the proxy supports that.
    pub(super) fn mounting(&self) -> Result<Mounting> {
        let Mount { file_system: name, options, group } = &self.mount;
        let file_system = name[MARK.len()..].parse().map_err(|_| {
            let name = printable(name);
            Failure::refused(format!("its file system type is {name}; give its class {MARK}ext4 or {MARK}xfs"))
        })?;
        if !self.access.is_some_and(|access| AccessMode::OF_ONE_NODE.contains(&access)) {
            return Err(Failure::refused(
                "it is meant for several nodes, which would damage it; give the claim the access mode ReadWriteOnce or \
                 ReadWriteOncePod",
            ));
        }
        if !group.is_empty() {
            return Err(Failure::refused(
                "its driver applies fsGroup itself, which cannot work below the encryption; remove fsGroup from the pod",
            ));
        }
        Ok(Mounting {
            file_system,
            options: options.clone(),
            is_disk_read_only: self.access == Some(AccessMode::READER),
        })
    }

    /// Returns the capability with which the driver provides the raw device.
    pub(super) fn as_block(&self) -> Vec<u8> {
        as_block(self.access)
    }
}

pub(super) fn as_block(access: Option<AccessMode>) -> Vec<u8> {
    Capability { block: Some(()), mount: None, access }.encode_to_vec()
}
