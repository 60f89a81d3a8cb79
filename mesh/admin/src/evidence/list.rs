//! What a tenant trusts, with notes on what has expired or expires soon.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::expiry::{Certificates, Stage};
use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::evidence::tdx::Exception;
use keymesh_mesh::evidence::{Trusted, describe};
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::{hex, incomplete, roots_of};
use crate::text::Render;
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::View;

/// The state of an expired certificate.
const ENDED: &str = "ended";

/// The certificates and keys that a tenant trusts.
#[derive(Debug, Serialize)]
pub struct EvidenceList {
    evidence: Vec<EvidenceReport>,
    /// Notes on what has expired or expires soon.
    warnings: Vec<String>,
}

/// A trusted certificate or key.
#[derive(Debug, Serialize)]
struct EvidenceReport {
    sha256: String,
    kind: EvidenceKind,
    /// The owner, or the reason why the certificate cannot be read.
    subject: String,
    valid_until: Option<WallTime>,
    state: &'static str,
    /// The name and source of a root that this program contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    built_in: Option<&'static str>,
}

impl EvidenceList {
    pub fn of(now: WallTime, tenant: &PartialState) -> Self {
        let ending: BTreeMap<BlobHash, Stage> =
            Certificates::default().ending(tenant.evidence_roots(), now).into_iter().collect();
        let (mut evidence, mut warnings) = (Vec::new(), Vec::new());
        let all = tenant.evidence_roots().iter().map(|(hash, (kind, root))| (hash, kind, describe(*kind, root)));
        let all: Vec<_> = all.collect();
        let is_replaced =
            |trusted: &Trusted| all.iter().any(|(.., other)| other.as_ref().is_ok_and(|other| other.replaces(trusted)));
        // Earlier editions of Intel's files have no effect, and there are dozens each year.
        for (fingerprint, kind, trusted) in all.iter().filter(|(.., trusted)| !trusted.as_ref().is_ok_and(is_replaced))
        {
            let (fingerprint, kind, trusted) = (*fingerprint, *kind, trusted.clone());
            let stage = trusted.as_ref().map_or(Stage::Valid, |trusted| Stage::of(trusted, now));
            let (subject, validity, ends) = match trusted {
                Ok(trusted) => (trusted.subject, trusted.validity, trusted.ends),
                Err(error) => (error.to_string(), None, false),
            };
            let valid_until = validity.map(|(_, until)| until);
            let state = match stage {
                Stage::Valid => "valid",
                Stage::EndsSoon => "ends soon",
                Stage::Ended => ENDED,
            };
            if let Some(until) = valid_until.filter(|_| ending.contains_key(fingerprint)) {
                let is_exception = Exception::from_trusted(&tenant.evidence_roots()[fingerprint].1).is_some();
                let effect = match (ends, stage) {
                    _ if is_exception => {
                        "Without this exception, machines on hosts that are still out of date get no keys: make a new one, or \
                         remove it with `keymesh evidence distrust`"
                    }
                    (true, Stage::Ended) => {
                        "No instance can enrol with it: run `keymesh evidence trust` with the provider's current file"
                    }
                    (true, _) => "Before that, run `keymesh evidence trust` with the provider's current file",
                    (false, Stage::Ended) => {
                        "Machines that start now cannot enrol with it: trust its successor from the provider's page, or \
                         run `keymesh evidence distrust` if there will be no more such machines"
                    }
                    (false, _) => "Look for its successor in the provider's documentation",
                };
                warnings.push(format!("{}: {state}, {}. {effect}", &hex(fingerprint)[..12], moment(until)));
            }
            let built_in = super::published::source_of(*kind, &tenant.evidence_roots()[fingerprint].1);
            evidence.push(EvidenceReport {
                sha256: hex(fingerprint),
                kind: *kind,
                subject,
                valid_until,
                state,
                built_in,
            });
        }
        let kinds: BTreeSet<EvidenceKind> = evidence.iter().map(|report| report.kind).collect();
        warnings.extend(kinds.into_iter().filter_map(|kind| incomplete(kind, &roots_of(tenant, kind))));
        Self { evidence, warnings }
    }
}

impl Render for EvidenceList {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["SHA-256", "KIND", "VALID UNTIL", "SUBJECT"]);
        for EvidenceReport { sha256, kind, subject, valid_until, state, built_in } in &self.evidence {
            let until = match valid_until.map(moment) {
                Some(until) if *state == ENDED => format!("{until} (EXPIRED)"),
                until => until.unwrap_or_else(|| "-".to_owned()),
            };
            let subject = built_in.map_or_else(|| subject.clone(), |source| format!("{source}: {subject}"));
            table.row([sha256.clone(), kind.to_string(), until, subject]);
        }
        let table = table.text(view, "no evidence is trusted, so no instance can enrol");
        [table, self.warnings.join("\n")].join("\n").trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn trusted_evidence() {
        let evidence = |kind, valid_until, state| EvidenceReport {
            sha256: "5f3c".repeat(16),
            kind,
            subject: "CN=aws".into(),
            valid_until,
            state,
            built_in: None,
        };
        let list = EvidenceList {
            evidence: vec![
                evidence(EvidenceKind::AwsInstanceIdentity, Some(WallTime(1_790_000_000_000)), "ended"),
                evidence(EvidenceKind::JoinToken, None, "valid"),
            ],
            warnings: vec!["5f3c5f3c5f3c: ended".into()],
        };
        assert_matches("evidence-list", &list);
    }
}
