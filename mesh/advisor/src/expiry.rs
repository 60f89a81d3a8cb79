//! Finds certificates that a tenant trusts, that expire soon, and that have no replacement.
//!
//! A certificate matters unless another one of its kind can replace it. Providers that sign with several keys at a
//! time, such as Google, replace them every week, so for short-lived certificates "soon" is a third of their lifetime.
//! Of Intel's files, only the newest edition matters, and "soon" is two weeks.

use std::collections::BTreeMap;

use keymesh_mesh::evidence::{Trusted, describe};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::time::{Millis, WallTime};

/// Time before its end at which a certificate is reported.
const WARNING_PERIOD: Millis = Millis::seconds(30 * 24 * 3600);
/// The minimum of that time, for the most short-lived certificates.
const SOON_AT_LEAST: Millis = Millis::seconds(3 * 24 * 3600);
/// That time for files with editions.
const EDITION_PERIOD: Millis = Millis::seconds(14 * 24 * 3600);

/// The certificates and keys that a tenant trusts, by hash.
pub type Roots = BTreeMap<BlobHash, (EvidenceKind, Vec<u8>)>;

/// The state of a certificate's validity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It stays valid for a while, or never expires.
    Valid,
    /// It expires soon.
    EndsSoon,
    /// It has expired.
    Ended,
}

impl Stage {
    /// Returns the stage of a certificate at `now`.
    pub fn of(trusted: &Trusted, now: WallTime) -> Self {
        let Some((from, until)) = trusted.validity else { return Self::Valid };
        let soon = Millis(until.0.saturating_sub(from.0) / 3).min(WARNING_PERIOD).max(SOON_AT_LEAST);
        let soon = if trusted.edition.is_some() { EDITION_PERIOD } else { soon };
        if until < now {
            Self::Ended
        } else if until < now.plus(soon) {
            Self::EndsSoon
        } else {
            Self::Valid
        }
    }
}

/// Caches parsed certificates, because a node checks them frequently.
#[derive(Debug, Default)]
pub struct Certificates(BTreeMap<BlobHash, Option<Trusted>>);

impl Certificates {
    /// Returns the certificates that expire soon or have expired, and that no other one replaces.
    pub fn ending(&mut self, roots: &Roots, now: WallTime) -> Vec<(BlobHash, Stage)> {
        for (hash, (kind, root)) in roots {
            self.0.entry(*hash).or_insert_with(|| describe(*kind, root).ok());
        }
        let known = |hash: &BlobHash| self.0.get(hash).and_then(Option::as_ref);
        let mut ending = Vec::new();
        for (hash, (kind, _)) in roots {
            let Some(trusted) = known(hash) else { continue };
            let stage = Stage::of(trusted, now);
            if stage == Stage::Valid {
                continue;
            }
            let replaces = |other: &BlobHash, other_kind: &EvidenceKind| {
                let lasts = |other: &Trusted| {
                    if trusted.edition.is_some() {
                        return other.replaces(trusted);
                    }
                    let is_alike = trusted.ends || other.subject == trusted.subject;
                    is_alike && Stage::of(other, now) == Stage::Valid
                };
                other_kind == kind && known(other).is_some_and(lasts)
            };
            if !roots.iter().any(|(other, (other_kind, _))| replaces(other, other_kind)) {
                ending.push((*hash, stage));
            }
        }
        ending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600 * 1000;

    fn trusted(subject: &str, from: u64, until: u64, ends: bool) -> Trusted {
        Trusted {
            subject: subject.to_owned(),
            validity: Some((WallTime(from * DAY), WallTime(until * DAY))),
            ends,
            edition: None,
        }
    }

    /// Returns the indices of the certificates that are reported on day 100.
    fn pointed_out(all: &[Trusted]) -> Vec<usize> {
        let hash = |number: usize| BlobHash::from_bytes([number as u8; 32]);
        let kind = EvidenceKind::GcpIdentityToken;
        let roots: Roots = (0..all.len()).map(|number| (hash(number), (kind, Vec::new()))).collect();
        let read = all.iter().enumerate().map(|(number, trusted)| (hash(number), Some(trusted.clone())));
        let ending = Certificates(read.collect()).ending(&roots, WallTime(100 * DAY));
        ending.iter().map(|(found, _)| usize::from(found.as_bytes()[0])).collect()
    }

    #[test]
    fn a_certificate_is_reported_thirty_days_before_its_end_unless_another_replaces_it() {
        assert_eq!(pointed_out(&[trusted("a", 0, 129, false)]), [0]);
        assert_eq!(pointed_out(&[trusted("a", 0, 131, false)]), Vec::<usize>::new());
        assert_eq!(pointed_out(&[trusted("a", 0, 129, false), trusted("a", 90, 500, false)]), Vec::<usize>::new());
        assert_eq!(pointed_out(&[trusted("a", 0, 129, false), trusted("b", 90, 500, false)]), [0], "another region's");
        assert_eq!(pointed_out(&[trusted("a", 0, 99, false)]), [0], "it verifies no machine that starts now");
        assert_eq!(pointed_out(&[trusted("a", 0, 99, false), trusted("a", 90, 500, false)]), Vec::<usize>::new());
    }

    #[test]
    fn the_newest_edition_of_each_file_is_reported_two_weeks_before_its_end() {
        let file = |subject, number, from| {
            let edition = Some(keymesh_mesh::evidence::Edition { number, issued: WallTime(from * DAY) });
            Trusted { edition, ..trusted(subject, from, from + 30, true) }
        };
        assert_eq!(pointed_out(&[file("levels", 1, 85)]), Vec::<usize>::new());
        assert_eq!(pointed_out(&[file("levels", 1, 83), file("enclave", 1, 99)]), [0], "another file is no successor");
        assert_eq!(pointed_out(&[file("levels", 1, 60), file("levels", 1, 83)]), [1]);
        assert_eq!(pointed_out(&[file("levels", 1, 83), file("levels", 1, 99)]), Vec::<usize>::new());
        assert_eq!(
            pointed_out(&[file("levels", 2, 60), file("levels", 1, 99)]),
            [0],
            "an earlier review does not count"
        );
    }

    #[test]
    fn keys_that_are_replaced_every_week_cause_no_warning() {
        let keys = [trusted("k1", 88, 102, true), trusted("k2", 95, 109, true)];
        assert_eq!(pointed_out(&keys), Vec::<usize>::new());
        assert_eq!(pointed_out(&keys[..1]), [0]);
        assert_eq!(pointed_out(&[trusted("k1", 80, 94, true)]), [0], "no instance can enrol");
    }
}
