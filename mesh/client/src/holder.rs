//! The key of a recovery holder: a person who keeps a secret offline, for the day on which all nodes are lost.
//!
//! The secret has 256 random bits. Printed, it has 16 groups of five letters in four lines, written like
//! [recovery passphrases](crate::recovery): the last letter of each group is a check letter, so [`HolderSecret::parse`]
//! reports the group of a typing error.
//!
//! Everything else is derived from the secret: the keys to which backups are sealed, and the seed of the keys to which
//! custodians deal shares of a root. Their public halves are in the holder's [`HolderCard`], which is not secret.

use std::fmt;

use keymesh_wire::body::Holder;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sealing::hybrid::{HybridPublic, HybridSecret};
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use rand_core::CryptoRng;
use serde::{Deserialize, Serialize};

use crate::recovery::{ALPHABET, SEPARATORS, check};

/// The first words of a key file that has a passphrase. Its version follows.
pub const PROTECTED_TITLE: &str = "keymesh holder key";

const GROUPS: usize = 16;
/// Number of groups in a printed line.
const GROUPS_PER_LINE: usize = 4;
/// Number of letters in a group. All but the last one are random.
const LETTERS: usize = 5;
/// Number of random bytes in a group.
const BYTES: usize = 2;

/// A holder's secret.
pub struct HolderSecret(Identity);

/// An error in a typed or saved holder's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HolderError {
    /// The text does not have this form at all.
    #[error("a recovery holder's key has {GROUPS} groups of {LETTERS} letters; check that none is missing")]
    Form,
    /// This group is mistyped. The first group is 1.
    #[error("group {0} of the recovery holder's key is mistyped; a printed line has {GROUPS_PER_LINE} groups")]
    Group(usize),
}

impl HolderSecret {
    /// Generates a new secret.
    pub fn generate(rng: &mut impl CryptoRng) -> Self {
        Self(Identity::generate(rng))
    }

    /// Parses a secret that was typed or saved. Capitals, hyphens, line ends and kinds of blanks do not matter.
    ///
    /// # Errors
    /// [`HolderError`].
    pub fn parse(text: &str) -> Result<Self, HolderError> {
        let is_separator = |letter: char| letter.is_whitespace() || SEPARATORS.contains(letter);
        let groups = || text.split(is_separator).filter(|group| !group.is_empty());
        if groups().count() == GROUPS
            && let Some(group) = groups().position(|group| group.chars().count() != LETTERS)
        {
            return Err(HolderError::Group(group + 1));
        }
        let letters = || groups().flat_map(str::chars);
        if letters().count() != GROUPS * LETTERS {
            return Err(HolderError::Form);
        }
        let typed = SecretBytes::build(GROUPS * LETTERS, |out| {
            for (place, letter) in out.iter_mut().zip(letters()) {
                // Letters outside ASCII become bytes that are not in the alphabet.
                *place = u8::try_from(letter.to_ascii_lowercase()).unwrap_or_default();
            }
        });
        let seed = Secret32::try_build(|seed| {
            for (group, (letters, bytes)) in
                typed.expose_secret().chunks(LETTERS).zip(seed.chunks_mut(BYTES)).enumerate()
            {
                let (random, last) = letters.split_at(LETTERS - 1);
                if check(group, random) != last.first().copied() {
                    return Err(HolderError::Group(group + 1));
                }
                for (byte, pair) in bytes.iter_mut().zip(random.chunks(2)) {
                    *byte = pair.iter().fold(0, |byte, letter| (byte << 4) | value(*letter));
                }
            }
            Ok(())
        })?;
        Ok(Self(Identity::from_seed(seed)))
    }

    /// Returns the text to print or save: four lines of four groups, without a line end after the last one.
    pub fn to_text(&self) -> SecretBytes {
        SecretBytes::build(GROUPS * (LETTERS + 1) - 1, |out| {
            let bytes = self.0.expose_seed().chunks(BYTES);
            for (group, (text, bytes)) in out.chunks_mut(LETTERS + 1).zip(bytes).enumerate() {
                for (pair, byte) in text.chunks_mut(2).zip(bytes) {
                    pair[0] = ALPHABET[usize::from(byte >> 4)];
                    pair[1] = ALPHABET[usize::from(byte & 15)];
                }
                text[LETTERS - 1] = check(group, &text[..LETTERS - 1]).unwrap_or_default();
                if let Some(separator) = text.get_mut(LETTERS) {
                    *separator = if (group + 1) % GROUPS_PER_LINE == 0 { b'\n' } else { b' ' };
                }
            }
        })
    }

    /// Returns the key to which backups are sealed.
    pub fn sealing(&self) -> SealingSecret {
        SealingSecret::from_secret(self.0.derive(b"keymesh holder sealing v1"))
    }

    /// Returns the hybrid key, which replaces [`Self::sealing`] if the holder's card has it.
    pub fn hybrid(&self) -> HybridSecret {
        HybridSecret::from_secret(self.0.derive(b"keymesh holder hybrid v1"))
    }

    /// Returns the seed of the keys to which custodians deal shares (`keymesh_custody::epochs::holder`).
    pub fn share_seed(&self) -> SecretBytes {
        SecretBytes::copy_of(self.0.derive(b"keymesh holder shares v1").expose_secret())
    }
}

impl fmt::Debug for HolderSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HolderSecret")
    }
}

/// Returns the four bits that a letter of the alphabet stands for.
fn value(letter: u8) -> u8 {
    (0..).zip(ALPHABET).find(|(_, known)| **known == letter).map_or(0, |(value, _)| value)
}

/// The public half of a holder's key, as in the file `NAME.holder`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderCard {
    pub name: String,
    /// The X25519 key to which backups are sealed.
    #[serde(with = "sealing_key")]
    pub sealing: [u8; 32],
    /// The keys to which custodians deal shares, with their proofs, encoded by the custody crate.
    #[serde(with = "keymesh_wire::codec::base64")]
    pub shares: Vec<u8>,
    /// The X-Wing key. Cards of older versions have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hybrid: Option<HybridPublic>,
}

impl HolderCard {
    /// Returns a text by which two people can compare cards, for example by telephone: eight groups of four digits.
    pub fn fingerprint(&self) -> String {
        let Self { name, sealing, shares, hybrid } = self.clone();
        Holder { name, sealing, key: Vec::new(), hybrid, card: None }.fingerprint_with(&shares)
    }
}

/// A sealing key as hexadecimal text. It is checked when it is read.
mod sealing_key {
    use keymesh_wire::sealing::SealingPublic;
    use serde::{Deserialize as _, Deserializer, Serializer, ser::Error as _};

    pub(super) fn serialize<S: Serializer>(key: &[u8; 32], s: S) -> Result<S::Ok, S::Error> {
        let key = SealingPublic::from_bytes(*key).map_err(S::Error::custom)?;
        s.collect_str(&key)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<[u8; 32], D::Error> {
        SealingPublic::deserialize(d).map(|key| *key.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha20Rng;
    use rand_core::SeedableRng;

    use super::*;

    fn secret(seed: u64) -> HolderSecret {
        HolderSecret::generate(&mut ChaCha20Rng::seed_from_u64(seed))
    }

    fn text(secret: &HolderSecret) -> String {
        secret.to_text().expose_str().expect("text").to_owned()
    }

    #[test]
    fn a_printed_key_can_be_typed_in_any_notation() {
        for seed in 0..100 {
            let secret = secret(seed);
            let text = text(&secret);
            let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
            assert!(lines.len() == 4 && lines.iter().all(|line| line.len() == 4), "{text}");
            for typed in
                [&text, &(text.to_uppercase() + "\r\n"), &text.replace(' ', "-"), &text.replace([' ', '\n'], "")]
            {
                let read = HolderSecret::parse(typed).expect("a valid key");
                assert_eq!(read.0.expose_seed(), secret.0.expose_seed());
            }
        }
    }

    #[test]
    fn a_typing_error_is_located() {
        let text = text(&secret(1));
        let groups: Vec<&str> = text.split_whitespace().collect();
        let parse = |text: &str| HolderSecret::parse(text).map(drop);
        let with = |place: usize, group: &str| {
            let mut groups = groups.clone();
            groups[place] = group;
            groups.join(" ")
        };
        for (place, group) in groups.iter().enumerate() {
            let located = Err(HolderError::Group(place + 1));
            for at in 0..LETTERS {
                let other = if group.as_bytes()[at] == b'b' { "c" } else { "b" };
                let mut wrong = (*group).to_owned();
                wrong.replace_range(at..=at, other);
                assert_eq!(parse(&with(place, &wrong)), located);
                wrong.replace_range(at..=at, "é");
                assert_eq!(parse(&with(place, &wrong)), located);
                wrong.replace_range(at..at + "é".len(), "");
                assert_eq!(parse(&with(place, &wrong)), located, "a missing letter");
            }
        }
        let mut swapped = groups.clone();
        swapped.swap(2, 9);
        assert_eq!(parse(&swapped.join(" ")), if groups[2] == groups[9] { Ok(()) } else { Err(HolderError::Group(3)) });
        assert_eq!(parse(&groups[1..].join(" ")), Err(HolderError::Form));
        assert!(HolderError::Group(6).to_string().starts_with("group 6 "));
    }

    #[test]
    fn the_derived_secrets_differ_and_can_be_restored() {
        let (first, second) = (secret(1), secret(2));
        let again = HolderSecret::parse(&text(&first)).expect("a valid key");
        assert_eq!(again.sealing().public(), first.sealing().public());
        assert!(again.share_seed().ct_eq(&first.share_seed()));
        assert_ne!(first.sealing().public(), second.sealing().public());
        assert!(!first.share_seed().ct_eq(&second.share_seed()));
        assert_eq!(format!("{first:?}"), "HolderSecret");
    }

    #[test]
    fn the_fingerprint_covers_the_whole_card() {
        let card = HolderCard { name: "ann".into(), sealing: [1; 32], shares: vec![1, 2, 3], hybrid: None };
        assert_eq!(card.fingerprint().split(' ').map(str::len).collect::<Vec<_>>(), [4; 8]);
        for other in [
            HolderCard { name: "bob".into(), ..card.clone() },
            HolderCard { sealing: [2; 32], ..card.clone() },
            HolderCard { shares: vec![1, 2, 4], ..card.clone() },
            HolderCard { hybrid: Some(secret(1).hybrid().public().clone()), ..card.clone() },
        ] {
            assert_ne!(other.fingerprint(), card.fingerprint());
        }
    }

    #[test]
    fn a_card_with_an_invalid_sealing_key_is_rejected() {
        let sealing = *secret(1).sealing().public().as_bytes();
        let hybrid = Some(secret(1).hybrid().public().clone());
        let card = HolderCard { name: "ann".into(), sealing, shares: vec![1, 2, 3], hybrid };
        let json = serde_json::to_string(&card).expect("JSON");
        assert_eq!(serde_json::from_str::<HolderCard>(&json).expect("a card"), card);
        let hex = data_encoding::HEXLOWER.encode(&sealing);
        assert!(serde_json::from_str::<HolderCard>(&json.replace(&hex, &"00".repeat(32))).is_err());
    }
}
