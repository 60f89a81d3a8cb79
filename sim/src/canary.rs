//! Canaries: all secrets of a run are planted here, and everything that leaves a core in plain text is searched for
//! them (I1, I10).
//!
//! The search finds a secret as raw bytes, in reverse byte order, in upper- and lower-case hex, in both base64
//! alphabets at each of the three alignments, and as `Debug` prints bytes. It covers frames, statements, ciphertexts,
//! audit records, warnings, replies to clients, and the timeline. A secret may be in memory and in the data that a
//! client receives, and a node's share may be in the node's own slot. Anywhere else, it is a violation.
//!
//! This also shows that a threshold of shares never comes together, because no share is ever seen outside its slot.
//! Other tests cover secrets that never leave the core's memory: polynomials and sub-shares of a key generation, and
//! keys derived inside HPKE.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};

/// Minimum length of a secret. Shorter ones could occur by chance.
const SHORTEST: usize = 16;

/// The encoding in which a secret was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    Raw,
    Reversed,
    HexLower,
    HexUpper,
    /// Base64 with the standard alphabet.
    Base64,
    /// Base64 with the URL-safe alphabet.
    Base64Url,
    /// Decimal numbers in a list.
    Decimal,
}

/// A secret that was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    /// The description of the secret.
    pub what: String,
    pub form: Form,
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { what, form } = self;
        write!(f, "{what} ({form:?})")
    }
}

/// A secret in one encoding.
struct Needle {
    bytes: Vec<u8>,
    secret: usize,
    form: Form,
}

/// All planted secrets.
///
/// The search reads one aligned word of eight bytes after the other. Wherever a needle of 15 bytes or more occurs, it
/// contains a whole aligned word, which starts at one of the needle's first eight offsets. Only these eight words of
/// each needle are indexed. Searching eight bytes therefore costs one read and one filter lookup, however many secrets
/// are planted, and planting a secret only adds its own words.
#[derive(Default)]
pub(crate) struct Canaries {
    names: Vec<String>,
    known: BTreeSet<Vec<u8>>,
    needles: Vec<Needle>,
    /// The needles that contain a word, each with the word's offset.
    words: BTreeMap<u64, Vec<(usize, usize)>>,
    sieve: Sieve,
}

/// Size of a word in bytes, which is also the distance between two words in the search.
const WORD: usize = 8;
const _: () = assert!(SHORTEST >= 2 * WORD - 1, "every needle must contain a whole aligned word");

/// Returns the first word of some bytes.
fn word(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|word| u64::from_le_bytes(*word))
}

/// A filter with one bit for each indexed word, which rejects nearly all other words without a lookup in the index.
struct Sieve {
    bits: Vec<u64>,
}

impl Default for Sieve {
    fn default() -> Self {
        Self { bits: vec![0] }
    }
}

impl Sieve {
    /// Filter bits per word. One unknown word in this many is a false positive.
    const ROOM: usize = 16;

    /// Creates a filter with twice the space that these words need.
    fn of<'a>(words: impl ExactSizeIterator<Item = &'a u64>) -> Self {
        let mut sieve = Self { bits: vec![0; (2 * words.len() * Self::ROOM / 64).next_power_of_two()] };
        words.for_each(|word| sieve.insert(*word));
        sieve
    }

    fn is_narrow(&self, words: usize) -> bool {
        self.bits.len() * 64 < words * Self::ROOM
    }

    fn place(&self, word: u64) -> (usize, u64) {
        let hash = word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        ((hash >> 6) as usize & (self.bits.len() - 1), 1 << (hash & 63))
    }

    fn insert(&mut self, word: u64) {
        let (place, bit) = self.place(word);
        self.bits[place] |= bit;
    }

    fn may_hold(&self, word: u64) -> bool {
        let (place, bit) = self.place(word);
        self.bits[place] & bit != 0
    }
}

impl fmt::Debug for Canaries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Canaries({})", self.names.len())
    }
}

impl Canaries {
    /// Plants a secret. A secret that is already planted keeps its first description.
    ///
    /// # Panics
    /// Panics if the secret is so short that it could occur by chance.
    pub(crate) fn plant(&mut self, what: impl Into<String>, secret: &[u8]) {
        assert!(secret.len() >= SHORTEST, "a secret of {} bytes could occur by chance", secret.len());
        if !self.known.insert(secret.to_vec()) {
            return;
        }
        for (bytes, form) in written(secret) {
            for place in 0..WORD {
                let word = word(&bytes[place..]).expect("no encoding is shorter than the secret");
                self.words.entry(word).or_default().push((self.needles.len(), place));
                self.sieve.insert(word);
            }
            self.needles.push(Needle { bytes, secret: self.names.len(), form });
        }
        self.names.push(what.into());
        if self.sieve.is_narrow(self.words.len()) {
            self.sieve = Sieve::of(self.words.keys());
        }
    }

    /// Returns true if a secret is planted.
    pub(crate) fn knows(&self, secret: &[u8]) -> bool {
        self.known.contains(secret)
    }

    /// Returns the first planted secret in some bytes.
    pub fn find(&self, hay: &[u8]) -> Option<Found> {
        let (words, _) = hay.as_chunks::<WORD>();
        words.iter().enumerate().find_map(|(nth, word)| {
            let word = u64::from_le_bytes(*word);
            self.sieve.may_hold(word).then(|| self.find_around(word, nth * WORD, hay)).flatten()
        })
    }

    /// Returns the needle that surrounds one of its words at offset `at`.
    fn find_around(&self, word: u64, at: usize, hay: &[u8]) -> Option<Found> {
        self.words.get(&word)?.iter().find_map(|(needle, place)| {
            let Needle { bytes, secret, form } = &self.needles[*needle];
            let here = hay[at.checked_sub(*place)?..].starts_with(bytes);
            here.then(|| Found { what: self.names[*secret].clone(), form: *form })
        })
    }
}

/// Returns a secret in all encodings.
fn written(secret: &[u8]) -> Vec<(Vec<u8>, Form)> {
    let reversed: Vec<u8> = secret.iter().rev().copied().collect();
    let decimal: Vec<String> = secret.iter().map(u8::to_string).collect();
    let mut forms = vec![
        (secret.to_vec(), Form::Raw),
        (reversed, Form::Reversed),
        (HEXLOWER.encode(secret).into_bytes(), Form::HexLower),
        (HEXUPPER.encode(secret).into_bytes(), Form::HexUpper),
        (decimal.join(", ").into_bytes(), Form::Decimal),
    ];
    for before in 0..3 {
        let padded = [vec![0; before], secret.to_vec()].concat();
        // The characters that depend only on the secret, not on the bytes around it.
        let clean = (before * 8).div_ceil(6)..padded.len() * 8 / 6;
        for (encoding, form) in [(&BASE64_NOPAD, Form::Base64), (&BASE64URL_NOPAD, Form::Base64Url)] {
            forms.push((encoding.encode(&padded).into_bytes()[clean.clone()].to_vec(), form));
        }
    }
    forms
}

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64URL};

    use super::*;

    fn secret(salt: u8) -> Vec<u8> {
        (0..32u8).map(|byte| byte.wrapping_mul(73) ^ salt.wrapping_mul(29) ^ 0xa5).collect()
    }

    fn found(canaries: &Canaries, hay: &[u8]) -> Option<(String, Form)> {
        canaries.find(hay).map(|found| (found.what, found.form))
    }

    #[test]
    fn a_planted_secret_is_found_in_every_encoding_and_at_every_offset() {
        let mut canaries = Canaries::default();
        canaries.plant("the key", &secret(1));
        let reversed: Vec<u8> = secret(1).into_iter().rev().collect();
        for before in 0..9 {
            let mut around = vec![0x5a; before];
            around.extend(secret(1));
            around.extend([0xc3; 5]);
            let text = format!("{around:?}");
            let hays: [(Vec<u8>, Form); 7] = [
                (around.clone(), Form::Raw),
                ([vec![7; before], reversed.clone()].concat(), Form::Reversed),
                (HEXLOWER.encode(&around).into_bytes(), Form::HexLower),
                (HEXUPPER.encode(&around).into_bytes(), Form::HexUpper),
                (BASE64.encode(&around).into_bytes(), Form::Base64),
                (BASE64URL.encode(&around).into_bytes(), Form::Base64Url),
                (text.into_bytes(), Form::Decimal),
            ];
            for (hay, form) in hays {
                let got = found(&canaries, &hay).map(|(what, got)| (what, form_of(got, form)));
                assert_eq!(got, Some(("the key".to_owned(), form)), "{before} bytes before it");
            }
        }
    }

    /// Both base64 alphabets may encode a secret identically.
    fn form_of(got: Form, wanted: Form) -> Form {
        match (got, wanted) {
            (Form::Base64, Form::Base64Url) | (Form::Base64Url, Form::Base64) => wanted,
            _ => got,
        }
    }

    #[test]
    fn unknown_and_incomplete_secrets_are_not_found() {
        let mut canaries = Canaries::default();
        assert_eq!(canaries.find(&secret(1)), None);
        canaries.plant("the key", &secret(1));
        for hay in [secret(2), secret(1)[1..].to_vec(), HEXLOWER.encode(&secret(2)).into_bytes(), Vec::new()] {
            assert_eq!(canaries.find(&hay), None);
        }
        let mut flipped = secret(1);
        flipped[31] ^= 0x80;
        assert_eq!(canaries.find(&BASE64.encode(&flipped).into_bytes()), None);
    }

    #[test]
    fn secrets_planted_between_searches_are_found_under_their_first_descriptions() {
        let mut canaries = Canaries::default();
        for salt in 0..40 {
            canaries.plant(format!("secret {salt}"), &secret(salt));
            canaries.plant("again", &secret(salt));
            for earlier in [0, salt / 2, salt] {
                let what = found(&canaries, &secret(earlier));
                assert_eq!(what, Some((format!("secret {earlier}"), Form::Raw)));
            }
        }
        assert_eq!(canaries.names.len(), 40);
    }
}
