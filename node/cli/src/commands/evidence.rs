//! `keymesh evidence`: manages the certificates with which this tenant verifies instances, and shows an instance's
//! facts.

mod facts;
mod list;
mod trust;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_final_rights;
use keymesh_admin::session::partial_tenant;
use keymesh_admin::text::view::Detail;
use keymesh_mesh::evidence::snp::{Family, Firmware};
use keymesh_mesh::evidence::{EvidenceRoots, describe, join, missing};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot, Role, Scope};
use keymesh_wire::certificates::{self, CertificatesError};
use keymesh_wire::evidence::{KIND_NAMES, kind_named};
use keymesh_wire::hash::read_prefix;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::text;
use list::EvidenceList;
use serde::Serialize;

use crate::output::Output;

/// Manage evidence.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose to trust the certificates or keys with which a cloud signs the evidence of its instances
    #[command(after_help = "\
Examples:
  keymesh evidence trust --cert aws-eu-west-1-rsa2048.pem --as ann.key       # AWS, one certificate for each region
  keymesh evidence trust --cert google-certs.json --as ann.key               # https://www.googleapis.com/oauth2/v1/certs
  keymesh evidence trust --cert digicert-global-root-g2.pem --as ann.key     # Azure
  keymesh evidence trust --kind nitro-tpm --cert aws-nitro-root.pem --as ann.key
  keymesh evidence trust --trust-domain example.org --cert bundle.json --as ann.key    # SPIFFE
  keymesh evidence trust --cert intel-root.der --as ann.key                  # Intel TDX; then Intel's other files
  keymesh evidence trust --cert amd-genoa.pem --as ann.key                   # AMD SEV-SNP; then:
  keymesh evidence trust --amd-firmware genoa:23:84 --as ann.key
  keymesh evidence trust --join-tokens --as ann.key       # machines elsewhere: a launcher's ticket names them

Download certificates from the provider's own documentation and compare their SHA-256. The command trusts all
certificates in a file and skips those that are trusted already, so a timer can repeat it when Google's change. Its key
needs no admin's rights: `keymesh role grant ci=ci.key certificate-renewer` lets it replace trusted certificates by newer
ones of the same signer, and add the files that Intel's root vouches for.")]
    Trust {
        /// Read this file, as the provider publishes it: PEM, DER, PKCS#7, or JSON with several
        #[arg(long, value_name = "FILE", required_unless_present_any = ["join_tokens", "amd_firmware"])]
        cert: Option<PathBuf>,
        /// Trust it for this kind of evidence: aws, gcp, azure, nitro-tpm, tdx, snp or spiffe [default: detected from the file]
        #[arg(long, value_name = "KIND", value_parser = kind)]
        kind: Option<EvidenceKind>,
        /// Use the file as the bundle of this SPIFFE trust domain
        #[arg(long, value_name = "DOMAIN")]
        trust_domain: Option<String>,
        /// Accept machines for which only a launcher vouches
        #[arg(long, conflicts_with = "cert")]
        join_tokens: bool,
        /// Accept AMD's processors of a family (milan, genoa or turin) from these versions of SNP firmware and microcode on
        #[arg(long, value_name = "FAMILY:SNP:MICROCODE", conflicts_with_all = ["cert", "join_tokens", "kind", "trust_domain"])]
        amd_firmware: Option<Firmware>,
        /// Accept the family milan, although researchers report that software can forge its reports
        #[arg(long, requires = "amd_firmware")]
        allow_milan: bool,
    },
    /// Stop trusting a certificate or key at once
    #[command(after_help = "Example:\n  keymesh evidence distrust 5f3c… --as ann.key")]
    Distrust {
        /// The file of a certificate, or a prefix of its SHA-256 in hex
        #[arg(value_name = "PEM|SHA256")]
        which: String,
    },
    /// List trusted certificates and keys, with their validity
    #[command(after_help = "Example:\n  keymesh evidence list --tenant acme")]
    List,
    /// Show the facts of an instance, as policies read them
    #[command(after_help = "Example:\n  keymesh evidence facts i-0abc1234def567890")]
    Facts {
        /// The instance, by full id or as the cloud's console shows it
        #[arg(value_name = "ID")]
        instance: String,
    },
}

fn kind(text: &str) -> Result<EvidenceKind, String> {
    kind_named(text).ok_or_else(|| format!("unknown kind of evidence; the kinds are {KIND_NAMES}"))
}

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

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Trust { amd_firmware: Some(lowest), allow_milan: false, .. }
            if lowest.family.of_root() == Family::Milan =>
        {
            let what = "researchers report that software alone can forge the reports of AMD's family milan";
            Err(AdminError::new(ErrorKind::Certificate, what)
                .hint("use a later family, or accept this risk with --allow-milan"))
        }
        Command::Trust { amd_firmware: Some(lowest), .. } => trust::firmware(env, lowest),
        Command::Trust { cert: None, .. } => {
            let mut changes = ChangeSet::on_tenant(env)?;
            ensure_final_rights(env, changes.held.tenant())?;
            let root = EvidenceRoot { kind: EvidenceKind::JoinToken, certificate: join::TRUSTED.to_vec() };
            changes.add(env, &Body::TrustEvidence(root))?;
            let sent = changes.send(env, NodeSelection::All)?;
            let verb = if sent.is_effective() { "" } else { "proposed: " };
            let text = format!("{verb}machines may enrol with only a launch ticket for join:NAME");
            Ok(sent.outcome(text).facts(AcceptedKind { kind: EvidenceKind::JoinToken }).into())
        }
        Command::Trust { cert: Some(cert), kind, trust_domain, .. } => {
            trust::run(env, &cert, kind, trust_domain.as_deref())
        }
        Command::Distrust { which } => {
            let mut changes = ChangeSet::on_tenant(env)?;
            let fingerprint = find(&changes, &which)?;
            ensure_only_restricts(changes.held.tenant(), &fingerprint)?;
            changes.add(env, &Body::DistrustEvidence(fingerprint))?;
            let sent = changes.send(env, NodeSelection::All)?;
            let report = Distrusted { sha256: hex(&fingerprint) };
            Ok(sent.outcome(format!("{} is no longer trusted", report.sha256)).facts(report).into())
        }
        Command::Facts { instance } => {
            partial_tenant::with(env, NodeSelection::All, |mut part| facts::run(env, &mut part, &instance))
        }
        Command::List => partial_tenant::with(env, NodeSelection::All, |part| {
            let me = env.signer()?.principal();
            if !part.tenant().holds(&me, Role::CertificateRenewer, Scope::Tenant) {
                part.ensure_reader("your roles do not show evidence")?;
            }
            Ok(Output::of(&EvidenceList::of(env.now(), part.tenant()), Detail::Summary))
        }),
    }
}

/// Returns what a tenant trusts for one kind of evidence.
fn roots_of(tenant: &TenantState, kind: EvidenceKind) -> Vec<Vec<u8>> {
    tenant.evidence_roots.values().filter(|(of, _)| *of == kind).map(|(_, root)| root.clone()).collect()
}

/// Returns a note if evidence of a kind needs more than these roots.
fn incomplete(kind: EvidenceKind, roots: &[Vec<u8>]) -> Option<String> {
    let missing = missing(kind, roots);
    (!missing.is_empty()).then(|| format!("{kind} evidence also needs: {}", missing.join("; ")))
}

fn hex(hash: &BlobHash) -> String {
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
    use super::*;
    use crate::testing::golden::assert_json_matches;

    #[test]
    fn facts_about_sent_statements() {
        assert_json_matches("evidence-trust-join-tokens", &AcceptedKind { kind: EvidenceKind::JoinToken });
        assert_json_matches("evidence-distrust", &Distrusted { sha256: "5f3c".repeat(16) });
    }
}
