//! The attributes that this protocol stores with an object.
//!
//! An object's name is `kv/MOUNT/PATH` or `transit/MOUNT/KEY`. Its attributes say which kind of object it is, so that objects
//! of other protocols are never mistaken for secrets.

use std::collections::BTreeMap;

use keymesh_wire::codec;
use keymesh_wire::ids::VersionId;
use keymesh_wire::time::WallTime;
use minicbor::{Decode, Encode};

use super::answer::Failure;
use crate::service::{ATTRIBUTE_BYTES, Object};

/// The attributes of an object.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) enum Record {
    /// A secret of KV version 1, which has only a value.
    #[n(0)]
    Plain,
    /// A secret of KV version 2.
    #[n(1)]
    Versioned(#[n(0)] Versioned),
    /// A key of the transit engine.
    #[n(2)]
    Key(#[n(0)] TransitKey),
}

/// The versions and settings of a secret.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Versioned {
    /// The number of the newest version, or 0 if there is none yet.
    #[n(0)]
    pub(super) latest: u32,
    /// The newest versions, oldest first; the last one has the number `latest`. The value of version 0 is a placeholder,
    /// because an object needs one.
    #[n(1)]
    pub(super) versions: Vec<Version>,
    #[n(2)]
    pub(super) settings: Settings,
    #[n(3)]
    pub(super) updated: WallTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Version {
    #[n(0)]
    pub(super) value: ValueRef,
    /// The time of its deletion, which can be in the future.
    #[n(1)]
    pub(super) deleted: Option<WallTime>,
    #[n(2)]
    pub(super) destroyed: bool,
}

/// Identifies a version of the object's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) enum ValueRef {
    #[n(0)]
    Is(#[n(0)] VersionId),
    /// The version after this one. It got its id after these attributes were written.
    #[n(1)]
    After(#[n(0)] VersionId),
    /// The object's first version, for the same reason.
    #[n(2)]
    First,
}

/// The settings of a secret, which users can change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Settings {
    /// The number of versions to keep; 0 for the default.
    #[n(0)]
    pub(super) max_versions: u32,
    /// Refuse writes that do not name the version that they replace.
    #[n(1)]
    pub(super) cas_required: bool,
    /// The number of seconds after which a new version is deleted; 0 for never.
    #[n(2)]
    pub(super) delete_after: u64,
    #[n(3)]
    pub(super) custom: BTreeMap<String, String>,
}

/// The settings of a transit key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct TransitKey {
    /// The type that the client asked for. The encryption is the same for all.
    #[n(0)]
    pub(super) kind: String,
    /// Every use needs a context.
    #[n(1)]
    pub(super) derived: bool,
    #[n(2)]
    pub(super) deletion_allowed: bool,
    /// The oldest version that decrypts; absent for all.
    #[n(3)]
    pub(super) min_decryption: Option<VersionId>,
    /// The number that the client set. New data is always encrypted under the newest version.
    #[n(4)]
    pub(super) min_encryption: u32,
    /// Earlier releases refuse attributes with this field, so they cannot drop it.
    #[n(5)]
    pub(super) imported: Option<Imported>,
}

/// The versions of a transit key that Vault exported.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Imported {
    /// The number of the newest one.
    #[n(0)]
    pub(super) latest: u32,
    /// A hash of the newest one, so that a later import can show that it has the same key.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub(super) check: Vec<u8>,
    /// The lowest number that decrypts, as the client set it.
    #[n(2)]
    pub(super) min_decryption: u32,
    /// Together they have no gap, and end with `latest`. Empty until the first import is complete.
    #[n(3)]
    pub(super) bundles: Vec<Bundle>,
    /// One for each import, so that a later one changes no number.
    #[n(4)]
    pub(super) starts: Vec<Start>,
}

/// The lowest number of the own version that an import added.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Start {
    /// The version before it; absent for the key's first version.
    #[n(0)]
    pub(super) after: Option<VersionId>,
    #[n(1)]
    pub(super) number: u32,
}

/// Consecutive versions, encrypted as `transit/imported.rs` describes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Bundle {
    #[n(0)]
    pub(super) first: u32,
    #[n(1)]
    pub(super) last: u32,
    /// The key that encrypts `keys`, as sealed data.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    pub(super) sealed: Vec<u8>,
    #[n(3)]
    #[cbor(with = "minicbor::bytes")]
    pub(super) keys: Vec<u8>,
}

impl Imported {
    /// Returns the number of the oldest version that is stored, or the one after `latest`.
    pub(super) fn oldest(&self) -> u32 {
        self.bundles.iter().map(|bundle| bundle.first).min().unwrap_or(self.latest.saturating_add(1))
    }
}

impl Record {
    /// Reads an object's attributes.
    ///
    /// # Errors
    /// A failure if another protocol created the object.
    pub(super) fn of(object: &Object) -> Result<Self, Failure> {
        codec::decode(&object.attributes, ATTRIBUTE_BYTES)
            .map_err(|_| Failure::invalid(format!("another protocol uses the name `{}`", object.name)))
    }

    /// Returns the attributes.
    ///
    /// # Errors
    /// A failure if they are too large.
    pub(super) fn to_bytes(&self) -> Result<Vec<u8>, Failure> {
        let bytes = codec::encode(self);
        if bytes.len() > ATTRIBUTE_BYTES {
            let (len, limit) = (bytes.len(), ATTRIBUTE_BYTES);
            return Err(Failure::invalid(format!("the metadata has {len} bytes; the limit is {limit}")));
        }
        Ok(bytes)
    }
}

/// Returns the failure for an object of this protocol that has another kind than its name says.
pub(super) fn wrong_kind(object: &Object) -> Failure {
    Failure::invalid(format!("`{}` is of another type", object.name))
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use keymesh_wire::body::KeyState;
    use keymesh_wire::ids::KeyId;

    use super::*;

    fn object(attributes: Vec<u8>) -> Object {
        Object {
            key: KeyId::from_bytes([0; 32]),
            name: "kv/secret/app".to_owned(),
            suffix: None,
            state: KeyState::Active,
            created: WallTime(0),
            versions: Vec::new(),
            attributes,
            gaps: Default::default(),
        }
    }

    /// Stored attributes must stay readable, so these bytes never change.
    #[test]
    fn the_encoding_is_stable() {
        let id = VersionId::from_bytes([0xaa; 16]);
        let version = |value| Version { value, deleted: None, destroyed: false };
        let settings = Settings { max_versions: 5, cas_required: true, delete_after: 60, custom: BTreeMap::new() };
        let versioned = Versioned {
            latest: 2,
            versions: vec![version(ValueRef::Is(id)), version(ValueRef::After(id))],
            settings,
            updated: WallTime(1000),
        };
        let key = TransitKey { kind: "aes256-gcm96".to_owned(), min_decryption: Some(id), ..TransitKey::default() };
        let bundles = vec![Bundle { first: 1, last: 2, sealed: vec![0xbb], keys: vec![0xcc] }];
        let starts = vec![Start { after: None, number: 3 }];
        let imported = Some(Imported { latest: 2, check: vec![0xdd], min_decryption: 0, bundles, starts });
        let aa = "aa".repeat(16);
        for (record, bytes) in [
            (Record::Plain, "820080".to_owned()),
            (
                Record::Versioned(versioned),
                format!("8201818402828382008150{aa}f6f48382018150{aa}f6f48405f5183ca01903e8"),
            ),
            (
                Record::Key(TransitKey { imported, ..key.clone() }),
                format!("820281866c6165733235362d67636d3936f4f450{aa}00850241dd008184010241bb41cc8182f603"),
            ),
            (Record::Key(key), format!("820281856c6165733235362d67636d3936f4f450{aa}00")),
        ] {
            assert_eq!(record.to_bytes().map(|bytes| HEXLOWER.encode(&bytes)), Ok(bytes.clone()));
            let stored = HEXLOWER.decode(bytes.as_bytes()).expect("hexadecimal digits");
            assert_eq!(Record::of(&object(stored)), Ok(record));
        }
    }

    /// Earlier releases rely on this for imported keys.
    #[test]
    fn a_key_with_an_unknown_field_is_refused() {
        let known = HEXLOWER.decode(b"8202818560f4f4f600").expect("hexadecimal digits");
        assert!(Record::of(&object(known)).is_ok());
        let unknown = HEXLOWER.decode(b"8202818760f4f4f600f601").expect("hexadecimal digits");
        assert!(Record::of(&object(unknown)).is_err());
    }

    #[test]
    fn attributes_of_other_protocols_are_refused() {
        for attributes in [&b""[..], b"\x80", b"\x82\x00\x80\x00", b"\x82\x09\x80", b"{}"] {
            assert!(Record::of(&object(attributes.to_vec())).is_err());
        }
    }

    #[test]
    fn too_many_custom_fields_are_refused() {
        let custom = (0..20).map(|number| (number.to_string(), "x".repeat(500))).collect();
        let settings = Settings { custom, ..Settings::default() };
        let record = Versioned { latest: 0, versions: Vec::new(), settings, updated: WallTime(0) };
        assert!(Record::Versioned(record).to_bytes().is_err());
    }
}
