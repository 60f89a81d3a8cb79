//! Helpers for the tests of volumes.

use std::fs::File;
use std::path::Path;

use keymesh_access::Class;
use keymesh_client::data_key::DataKey;
use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};
use keymesh_wire::secret::SecretBytes;

use super::TokenFields;
use crate::luks::Cryptsetup;
use crate::packages;

/// Returns `cryptsetup`, and installs it if it is missing, because a test must never skip itself.
pub fn cryptsetup() -> Cryptsetup {
    Cryptsetup::find().unwrap_or_else(|_| {
        packages::install("cryptsetup-bin");
        Cryptsetup::find().expect("`cryptsetup` is needed: apt-get install cryptsetup-bin")
    })
}

/// Returns a key of `len` times the same byte.
pub fn key(byte: u8, len: usize) -> DataKey {
    DataKey::new(&SecretBytes::from_vec(vec![byte; len])).expect("a key")
}

/// Returns the fields of a token for this version of the tests' key.
pub fn fields(version: u8) -> TokenFields {
    TokenFields {
        mesh: MeshId::from_bytes([1; 32]),
        tenant: TenantId::from_bytes([2; 32]),
        key: KeyId::from_bytes([3; 32]),
        key_version: VersionId::from_bytes([version; 16]),
        class: Class::Quorum,
        addresses: vec!["10.0.0.1:7443".parse().expect("an address"), "[::1]:7443".parse().expect("an address")],
        root_public: Some("ab".repeat(32).parse().expect("a pin")),
    }
}

/// Creates an empty file of 32 MiB.
pub fn blank(path: &Path) {
    File::create(path).and_then(|file| file.set_len(32 << 20)).expect("a file");
}
