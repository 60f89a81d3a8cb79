//! Manages the certificates with which a tenant verifies instances, and shows the facts of an instance.

pub mod facts;
mod list;
pub mod published;
pub mod trust;

use std::path::Path;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::evidence::{EvidenceRoots, describe, join, missing};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot, Role, Scope};
use keymesh_wire::certificates::{self, CertificatesError};
use keymesh_wire::hash::read_prefix;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::text;
use list::EvidenceList;
use serde::Serialize;

use crate::error::AdminError;
use crate::issuer;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::clock;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant;

/// Maximum size of a file. A certificate takes 2 KiB, and a much longer file is something else.
const MAX_BYTES: usize = 256 * 1024;

/// The facts about a kind of evidence that a tenant now accepts.
#[derive(Debug, Serialize)]
struct AcceptedKind {
    kind: EvidenceKind,
}

/// The facts about a certificate that is no longer trusted.
#[derive(Debug, Serialize)]
struct Distrusted {
    sha256: String,
}

/// Proposes to accept machines for which only a launcher vouches.
pub fn accept_join_tokens(env: &Env) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let root = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
    changes.decide(env, &Body::TrustEvidence(root))?;
    Ok(Draft::of(env, changes).send(NodeSelection::All, |_, sent| {
        let verb = if sent.is_effective() { "" } else { "proposed: " };
        let text = format!("{verb}machines may enrol with only a launch ticket for join:NAME");
        sent.outcome(text).facts(AcceptedKind { kind: EvidenceKind::JoinToken })
    }))
}

/// Stops trusting a certificate, which is given as a file or as a prefix of its SHA-256.
pub fn distrust(env: &Env, which: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let fingerprint = find(&changes, which)?;
    ensure_only_restricts(changes.held.tenant(), &fingerprint)?;
    let tenant = changes.held.tenant();
    let fleets = tenant.evidence_roots.get(&fingerprint).and_then(|file| issuer::after_distrust(tenant, file));
    // A waiting rotation of an issuer can contain the same keys.
    let issuer = tenant.issuers().find(|(hash, _)| *hash == fingerprint);
    let others = issuer.map(|(_, issuer)| crate::issuer::all_definitions(&changes.held.document, &issuer.name));
    for gone in [fingerprint].into_iter().chain(others.into_iter().flatten().filter(|other| *other != fingerprint)) {
        changes.add(env, &Body::DistrustEvidence(gone))?;
    }
    let report = Distrusted { sha256: hex(&fingerprint) };
    Ok(Draft::of(env, changes).send(NodeSelection::All, |_, sent| {
        sent.outcome(format!("{} is no longer trusted", report.sha256)).notes(fleets).facts(report)
    }))
}

/// Lists the trusted certificates and keys.
pub fn list(env: &Env) -> Result<EvidenceList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| {
        let me = env.signer()?.principal();
        if !part.tenant().holds(&me, Role::CertificateRenewer, Scope::Tenant) {
            part.ensure_reader("your roles do not show evidence")?;
        }
        Ok(EvidenceList::of(clock::now(env)?, part.tenant()))
    })
}

/// Returns what a tenant trusts for one kind of evidence.
fn roots_of(tenant: &PartialState, kind: EvidenceKind) -> Vec<Vec<u8>> {
    tenant.evidence_roots().values().filter(|(of, _)| *of == kind).map(|(_, root)| root.clone()).collect()
}

/// Returns a note if evidence of a kind needs more than these roots.
fn incomplete(kind: EvidenceKind, roots: &[Vec<u8>]) -> Option<String> {
    let missing = missing(kind, roots);
    (!missing.is_empty()).then(|| format!("{kind} evidence also needs: {}", missing.join("; ")))
}

pub(crate) fn hex(hash: &BlobHash) -> String {
    hash.to_string().trim_start_matches("blob_").to_owned()
}

/// Returns an error if the distrust of a file would let another one count, or would have no effect.
fn ensure_only_restricts(tenant: &TenantState, gone: &BlobHash) -> Result<(), AdminError> {
    let Some((kind, file)) = tenant.evidence_roots.get(gone) else { return Ok(()) };
    let without = |gone: Option<&BlobHash>| -> EvidenceRoots {
        tenant.evidence_roots.iter().filter(|(hash, _)| Some(*hash) != gone).map(|(_, root)| root.clone()).collect()
    };
    let (before, after) = (without(None), without(Some(gone)));
    let is_edition = describe(*kind, file).is_ok_and(|file| file.edition.is_some());
    let stop_all = "to refuse all such machines, distrust Intel's root";
    if is_edition && (before.of(*kind).contains(file) || tenant.has(Rule::EDITIONS_STAY)) {
        return Err(AdminError::usage(
            "only the newest edition of this file counts, and earlier ones must never count again",
        )
        .hint(format!("trust a newer edition instead; {stop_all}")));
    }
    match after.beyond(&before).next().and_then(|(kind, file)| describe(kind, file).ok()) {
        Some(revived) => Err(AdminError::usage(format!("an earlier edition of {} would count again", revived.subject))
            .hint(format!("first distrust the certificate that signed that edition; {stop_all}"))),
        None => Ok(()),
    }
}

fn find(changes: &ChangeSet, which: &str) -> Result<BlobHash, AdminError> {
    let path = Path::new(which);
    let tenant = changes.held.tenant();
    if path.exists() {
        let bytes = text::read_bytes(path, MAX_BYTES)?;
        let wrong = |source: CertificatesError| trust::invalid(path, &source.into());
        return match certificates::read(&bytes).map_err(wrong)?.as_slice() {
            [one] => Ok(BlobHash::of(one)),
            several => {
                let ids = several.iter().map(|root| hex(&BlobHash::of(root))).collect();
                Err(AdminError::ambiguous("certificate", which, ids))
            }
        };
    }
    // Any other text is the name of a missing file.
    let digits = read_prefix(which).unwrap_or_default();
    let fits = |hash: &&BlobHash| digits.len() >= 4 && hex(hash).starts_with(&digits);
    let found: Vec<BlobHash> = tenant.evidence_roots.keys().filter(fits).copied().collect();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(AdminError::not_found(
            "certificate",
            which,
            format!("the trusted certificates of tenant {}", tenant.name),
        )
        .hint("see `keymesh evidence list`")),
        several => {
            let ids = several.iter().map(hex).collect();
            Err(AdminError::ambiguous("certificate", which, ids))
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_clouds::tdx::{FAMILY, Intel, levels, signed};
    use keymesh_mesh::evidence::read_trusted;
    use keymesh_wire::ids::{MeshId, TenantId};
    use keymesh_wire::suite::Level;

    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn facts_about_sent_statements() {
        assert_json_matches("evidence-trust-join-tokens", &AcceptedKind { kind: EvidenceKind::JoinToken });
        assert_json_matches("evidence-distrust", &Distrusted { sha256: "5f3c".repeat(16) });
    }

    #[test]
    fn a_distrust_that_would_revive_an_edition_is_refused() {
        const ISSUED: u64 = 1_772_280_060;
        let (kind, intel) = (EvidenceKind::TdxQuote, Intel::default());
        let read = |(name, file): (&str, Vec<u8>)| read_trusted(kind, &file, None).expect(name).pop().expect("a file");
        let files = intel.files(ISSUED).map(read);
        let [root, .., earlier] = &files;
        // A later signer below the same root signs the newest edition.
        let ([of_root, of_authority, _], [.., of_signer]) = (intel.keys(), Intel::default().keys());
        let signer = Intel::load(&[of_root, of_authority, of_signer]).signer;
        let mut newest = levels(FAMILY, ISSUED + 60);
        newest["tcbEvaluationDataNumber"] = 99.into();
        let (newest, signer) = (signed(&signer, "tcbInfo", &newest), signer.der().to_vec());

        let mut tenant =
            TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        let all = files.iter().chain([&newest, &signer]);
        tenant.evidence_roots = all.map(|file| (BlobHash::of(file), (kind, file.clone()))).collect();
        for (level, refuses_earlier) in [(4, false), (5, true)] {
            tenant.level = Some(Level(level));
            let is_refused = |file: &Vec<u8>| ensure_only_restricts(&tenant, &BlobHash::of(file)).is_err();
            assert_eq!(
                [&newest, &signer, earlier, root].map(is_refused),
                [true, true, refuses_earlier, false],
                "level {level}"
            );
        }
    }
}
