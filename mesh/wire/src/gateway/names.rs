//! Names of objects, and of the keys that store them.
//!
//! Clients choose names of any text, but keys have short names of few characters. An object whose name is a valid name has
//! a key of that name. All others have a key named `READABLE.HASH`, and their exact name is in their record.
//!
//! A hash of 64 bits does not identify a name: whoever chooses two names can give them the same hash. So gateways compare
//! the exact names, and use the key's name only to find candidates.
//!
//! Admins cannot change a record. So if they rename a key to `restored-…`, its object has that name as a suffix.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::{INDEX_KEY, RESTORED_PREFIX};
use crate::name;

/// The maximum length of the readable part.
const MAX_READABLE: usize = 40;
/// The number of hex digits of the hash.
const HASH_DIGITS: usize = 16;

/// Returns the name of the key that stores the object with this name. It is never [`INDEX_KEY`].
pub fn key_name(object: &str) -> String {
    let is_name = name::new_name(object).is_ok_and(|name| name == object);
    if is_name && object != INDEX_KEY && !has_hash(object) {
        return object.to_owned();
    }
    let readable = object.chars().take(MAX_READABLE).map(|character| match character.to_ascii_lowercase() {
        plain if plain.is_ascii_lowercase() || plain.is_ascii_digit() || "._-".contains(plain) => plain,
        _ => '-',
    });
    let readable: String = readable.collect();
    let readable = readable.trim_start_matches(['.', '-']);
    let hash = HEXLOWER.encode(&Sha256::digest(object)[..HASH_DIGITS / 2]);
    format!("{}.{hash}", if readable.is_empty() { "object" } else { readable })
}

/// Returns the names of all keys that can store the object with this name.
pub fn key_names(object: &str) -> impl Iterator<Item = String> {
    let restored = object.rsplit_once('.').map(|(_, end)| end).filter(|end| is_restored(end));
    [key_name(object)].into_iter().chain(restored.map(str::to_owned))
}

/// Returns what a key's names add to the name in its record.
pub fn suffix(key: &BTreeSet<String>, recorded: &str) -> Option<String> {
    let restored = key.iter().find(|name| is_restored(name) && *name != recorded)?;
    Some(format!(".{restored}")).filter(|suffix| !recorded.ends_with(suffix))
}

fn is_restored(key: &str) -> bool {
    key.starts_with(RESTORED_PREFIX) && !key.contains('.') && name::is_valid(key)
}

/// Returns true for the name of a key whose object has another name.
pub fn has_hash(key: &str) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    key.rsplit_once('.').is_some_and(|(_, hash)| hash.len() == HASH_DIGITS && hash.bytes().all(is_digit))
}

/// Returns true for the names of a key that encrypts records. As custodians see it, such a key has no other name.
pub fn is_index(names: &BTreeSet<String>) -> bool {
    names.len() == 1 && names.contains(INDEX_KEY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_names_stay_and_others_become_readable() {
        for same in ["web-1", "a", "db.main", &"a".repeat(64)] {
            assert_eq!(key_name(same), same);
        }
        assert!(key_name("Secret/Data/DB password").starts_with("secret-data-db-password."));
        assert!(key_name("").starts_with("object."));
        assert!(key_name("\u{fc}").starts_with("object."));
    }

    #[test]
    fn every_name_has_a_valid_key_name() {
        for object in ["", ".", "-x", "..", INDEX_KEY, "A", "\u{0}", "\u{1f511}", &"Z/".repeat(256)] {
            let key = key_name(object);
            assert!(name::is_valid(&key) && key != INDEX_KEY, "{object:?} became {key}");
        }
    }

    #[test]
    fn similar_names_have_different_keys() {
        let long = "a".repeat(100);
        let names = ["web", "Web", "WEB", "web/1", "web-1", "web 1", "web_1", &long, &long[1..], INDEX_KEY, "index"];
        let keys: BTreeSet<String> = names.iter().map(|name| key_name(name)).collect();
        assert_eq!(keys.len(), names.len(), "{keys:?}");
    }

    #[test]
    fn a_name_that_looks_like_that_of_a_key_gets_another_one() {
        let key = key_name("Web");
        assert!(has_hash(&key));
        assert_ne!(key_name(&key), key, "or two objects would share a name");
        assert!(!has_hash("web") && !has_hash("v1.0123456789abcde") && !has_hash("v1.0123456789abcdeg"));
    }
}
