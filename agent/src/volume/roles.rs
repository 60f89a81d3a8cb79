//! The `keymesh-slots` token: the purpose of key slots that the `keymesh` token does not name.
//!
//! ```json
//! {"type": "keymesh-slots", "keyslots": ["1", "2"], "version": 1, "text": "1", "recovery": "2"}
//! ```
//!
//! A slot has a role only while `keyslots` contains it. `cryptsetup` deletes removed slots from `keyslots`, so a slot
//! that is added later under the same number never inherits a role. Only the slots that `cryptsetup reencrypt` creates do.
//! Fields of later releases are preserved.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::luks::header::{Header, slots_of};

/// The type of the token.
pub const TYPE: &str = "keymesh-slots";

const VERSION: u16 = 1;

/// The roles of key slots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roles {
    /// The slot that the key opens as text.
    pub text: Option<u8>,
    /// The slot that the recovery passphrase opens.
    pub recovery: Option<u8>,
    /// Slots of earlier keys, which are to be removed.
    pub retired: BTreeSet<u8>,
    /// Fields of later releases.
    others: Map<String, Value>,
    /// Slots that only these fields name.
    other_slots: BTreeSet<u8>,
}

/// The token's fields. Key slots are strings, as everywhere in LUKS2.
#[derive(Debug, Serialize, Deserialize)]
struct Raw {
    #[serde(rename = "type")]
    kind: String,
    keyslots: Vec<String>,
    version: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recovery: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired: Vec<String>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl Raw {
    /// Moves the roles to their new slots. `cryptsetup reencrypt` appends one to `keyslots` for each old slot, in the order of their
    /// numbers, and removes the old ones in the end.
    fn after_reencryption(mut self) -> Self {
        let mut old: Vec<&mut String> =
            self.text.iter_mut().chain(&mut self.recovery).chain(&mut self.retired).collect();
        if self.others.is_empty()
            && old.len() == self.keyslots.len()
            && old.iter().all(|slot| !self.keyslots.contains(slot))
        {
            old.sort_by_key(|slot| slot.parse::<u8>().ok());
            old.into_iter().zip(&self.keyslots).for_each(|(old, new)| old.clone_from(new));
        }
        self
    }
}

impl Roles {
    /// Returns the roles in a new volume, in which the key as text opens slot `text`.
    pub fn new(text: u8) -> Self {
        Self { text: Some(text), ..Self::default() }
    }

    /// Reads the roles from a header. If a change was interrupted between writing the new token and removing the old
    /// one, there are two. A slot that one of them retires then has no other role.
    pub fn read(header: &Header) -> Self {
        let parse = |token| Some((Raw::deserialize(token).ok()?.after_reencryption(), slots_of(token)));
        let tokens: Vec<(Raw, Vec<u8>)> = header.tokens_of(TYPE).filter_map(|(_, token)| parse(token)).collect();
        let mut roles = Self::default();
        let slot = |named: &[u8], number: &str| number.parse().ok().filter(|number| named.contains(number));
        for (token, named) in &tokens {
            roles.retired.extend(token.retired.iter().filter_map(|number| slot(named, number)));
        }
        for (token, named) in tokens {
            let kept = |number: &Option<String>| {
                slot(&named, number.as_deref()?).filter(|number| !roles.retired.contains(number))
            };
            let (text, recovery) = (kept(&token.text), kept(&token.recovery));
            roles.text = roles.text.or(text);
            roles.recovery = roles.recovery.or(recovery);
            if !token.others.is_empty() {
                roles.others.extend(token.others);
                roles.other_slots.extend(named);
            }
        }
        roles
    }

    /// Returns the key slots that have a role.
    pub fn slots(&self) -> BTreeSet<u8> {
        let known = self.text.into_iter().chain(self.recovery).chain(self.retired.iter().copied());
        known.chain(self.other_slots.iter().copied()).collect()
    }

    /// Returns the token for these roles.
    pub fn token(&self) -> Value {
        let raw = Raw {
            kind: TYPE.to_owned(),
            keyslots: self.slots().iter().map(u8::to_string).collect(),
            version: VERSION,
            text: self.text.as_ref().map(u8::to_string),
            recovery: self.recovery.as_ref().map(u8::to_string),
            retired: self.retired.iter().map(u8::to_string).collect(),
            others: self.others.clone(),
        };
        serde_json::to_value(raw).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn header(tokens: &[Value]) -> Header {
        let tokens = (0..).zip(tokens.iter().cloned()).collect();
        let (slots, requirements) = (Default::default(), Vec::new());
        Header {
            uuid: String::new(),
            slots,
            tokens,
            data_offset: 1,
            unencrypted: 0,
            requirements,
            reencryption: None,
            token_room: 0,
            slot_room: 0,
        }
    }

    #[test]
    fn a_role_ends_with_its_key_slot() {
        let token = json!({ "type": TYPE, "keyslots": ["1", "2"], "version": 1, "text": "1", "recovery": "2", "retired": ["3"] });
        let roles = Roles::read(&header(&[token]));
        assert_eq!((roles.text, roles.recovery, roles.retired.len()), (Some(1), Some(2), 0));
        let gone = json!({ "type": TYPE, "keyslots": ["2"], "version": 1, "text": "1", "recovery": "2" });
        assert_eq!(Roles::read(&header(&[gone])).text, None);
    }

    #[test]
    fn if_there_are_two_tokens_a_retired_slot_stays_retired() {
        let old = json!({ "type": TYPE, "keyslots": ["1", "2"], "version": 1, "text": "1", "recovery": "2" });
        let new = json!({ "type": TYPE, "keyslots": ["0", "1", "2", "4"], "version": 1, "text": "4", "recovery": "2",
            "retired": ["0", "1"] });
        for tokens in [[old.clone(), new.clone()], [new.clone(), old]] {
            let roles = Roles::read(&header(&tokens));
            assert_eq!((roles.text, roles.recovery), (Some(4), Some(2)));
            assert_eq!(roles.retired, [0, 1].into());
            assert_eq!(roles.token(), new);
        }
    }

    #[test]
    fn preserves_fields_of_later_releases() {
        let token = json!({ "type": TYPE, "keyslots": ["1", "5"], "version": 1, "text": "1", "spare": "5" });
        let mut roles = Roles::read(&header(&[token]));
        roles.recovery = Some(7);
        let written = roles.token();
        assert_eq!((&written["spare"], &written["keyslots"]), (&json!("5"), &json!(["1", "5", "7"])));
    }
}
