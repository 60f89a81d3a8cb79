//! Proposes to trust the certificates in a file.

use std::collections::BTreeMap;
use std::path::Path;

use keymesh_advisor::effects::Warning;
use keymesh_advisor::expiry::Stage;
use keymesh_mesh::evidence::snp::{Family, Firmware};
use keymesh_mesh::evidence::tdx::{Exception, Lockout, PlatformName};
use keymesh_mesh::evidence::{
    CertificateError, Trusted, describe, is_azure_intermediate, is_needed, read_trusted, recognise,
};
use keymesh_wire::body::{Body, EvidenceKind, EvidenceRoot};
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::moment::TimeInput;
use keymesh_wire::text;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::published::{COMPARED, Cloud};
use super::{MAX_BYTES, hex, incomplete, roots_of};
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::outcome::ChangeOutcome;
use crate::session::change_set::ChangeSet;
use crate::session::clock;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::Render;
use crate::text::one_of::OneOf;
use crate::text::time::moment;
use crate::text::view::View;
use crate::warning::WarningKind;

/// Stricter ratings are not postponed once the current edition has less time left. A daily timer then has two attempts or more.
const LAST_DAYS: Millis = Millis::seconds(3 * 24 * 3600);

/// The certificates and keys in a file.
#[derive(Debug, Serialize)]
struct TrustReport {
    /// For compatibility, the fields of a single certificate stay at the top level.
    sha256: Option<String>,
    subject: Option<String>,
    kind: EvidenceKind,
    certificates: Vec<CertificateReport>,
    /// True if the kind was detected from the file.
    #[serde(skip)]
    is_detected: bool,
    /// A note on files that this kind of evidence still needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    incomplete: Option<String>,
    /// A warning for each certificate that has expired, and each file that can lock machines out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// A certificate or key in a file.
#[derive(Debug, Serialize)]
struct CertificateReport {
    sha256: String,
    subject: String,
    /// True if it was not trusted before.
    new: bool,
    /// True if it is left out, because the trusted edition is newer, or says the same and lasts long enough.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    skipped: bool,
    #[serde(skip)]
    validity: Option<(WallTime, WallTime)>,
    /// The source of a built-in root, or the limits of an entry that is no root.
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

/// The result if all certificates are trusted already. It has the same keys as after signing something.
#[derive(Debug, Serialize)]
pub struct AlreadyTrusted {
    #[serde(flatten)]
    trust: TrustReport,
    /// Always empty, like the following fields.
    statements: Vec<StatementId>,
    accepted_by: Vec<String>,
    not_reached: BTreeMap<String, String>,
}

type TrustPlan = Plan<OneOf<ChangeOutcome, AlreadyTrusted>>;

/// The content of a file.
struct CertificateFile {
    kind: EvidenceKind,
    /// True if the kind was detected from the file.
    is_detected: bool,
    /// The certificates or keys, with what they contain.
    roots: Vec<(Vec<u8>, Trusted)>,
    /// Notes for the report, by the hash of their certificate.
    notes: BTreeMap<BlobHash, String>,
}

/// Proposes to trust all certificates in a file that are not trusted yet.
pub fn file(
    env: &Env,
    path: &Path,
    asked: Option<EvidenceKind>,
    domain: Option<&str>,
) -> Result<TrustPlan, AdminError> {
    let file = CertificateFile::read(path, asked, domain)?;
    // Those who only renew certificates do not see the whole tenant.
    partial_tenant::with(env, NodeSelection::First, |part| trust(env, part, path, &file))
}

/// Returns the kind of a file that a tenant's file names, and its entries as a tenant stores them.
pub(crate) fn entries_in(path: &Path) -> Result<(EvidenceKind, Vec<Vec<u8>>), AdminError> {
    let bytes = text::read_bytes(path, MAX_BYTES)?;
    let entries = recognise(&bytes).and_then(|kind| Ok((kind, read_trusted(kind, &bytes, None)?)));
    let (kind, roots) = entries.map_err(|problem| match problem {
        CertificateError::KeySet => {
            invalid(path, &problem).hint("this file has no field for --kind, and lists issuers under `issuers`")
        }
        CertificateError::Unrecognised { .. } | CertificateError::NoDomain => invalid(path, &problem).hint(
            "only `keymesh evidence trust` has that option, so trust the file with it, and replace this entry with the \
             fingerprints in `keep` that `keymesh export` then shows",
        ),
        _ => invalid(path, &problem),
    })?;
    roots.iter().try_for_each(|root| describe(kind, root).map(drop)).map_err(|problem| invalid(path, &problem))?;
    Ok((kind, roots))
}

/// Like [`file`], but fails if the file lowers Intel's ratings while the current edition lasts, so that admins have time
/// to react. It never postpones a revocation.
///
/// Lower ratings would lock running machines out without notice. The price is that flawed hosts get keys meanwhile.
pub fn file_unless_stricter(env: &Env, path: &Path, asked: Option<EvidenceKind>) -> Result<TrustPlan, AdminError> {
    let file = CertificateFile::read(path, asked, None)?;
    partial_tenant::with(env, NodeSelection::First, |part| {
        let roots = roots_of(part.tenant(), file.kind);
        // The plan comes first, because it verifies Intel's signature.
        let plan = trust(env, part, path, &file)?;
        let lockout = file.roots.iter().find_map(|(root, _)| Lockout::of(&roots, root));
        match lockout.and_then(|lockout| Some((postponed_until(&lockout, env.now())?, lockout))) {
            Some((until, lockout)) => {
                let what = format!("{} is postponed until {}: {lockout}", path.display(), moment(until));
                Err(AdminError::new(ErrorKind::Certificate, what)
                    .hint("to trust it now, leave out --postpone-stricter"))
            }
            None => Ok(plan),
        }
    })
}

fn postponed_until(lockout: &Lockout, now: WallTime) -> Option<WallTime> {
    let until = WallTime(lockout.current_until.0.saturating_sub(LAST_DAYS.0));
    (!lockout.revokes && now < until).then_some(until)
}

/// Proposes to trust the roots of a provider that this program contains.
pub fn cloud(env: &Env, cloud: Cloud) -> Result<TrustPlan, AdminError> {
    let (name, mut file) = (Path::new("--cloud"), CertificateFile::empty(cloud.kind));
    for (source, root) in cloud.certificates() {
        file.add(name, root, Some(format!("{source} (copies compared on {COMPARED})")))?;
    }
    let plan = partial_tenant::with(env, NodeSelection::First, |part| trust(env, part, name, &file))?;
    env.warn(WarningKind::LimitedEffect, cloud.limits);
    Ok(plan)
}

/// Proposes to accept a platform of Intel TDX until a date, although it is not up to date.
pub fn exception(env: &Env, platform: PlatformName, until: TimeInput) -> Result<TrustPlan, AdminError> {
    let end = clock::ahead(env, "--until", until)?;
    if matches!(until, TimeInput::Away(_)) {
        return Err(AdminError::usage("--until needs a date here, so that all admins propose the same exception")
            .hint(format!("write --until {}", moment(end))));
    }
    let (name, mut file) = (Path::new("--tdx-exception"), CertificateFile::empty(EvidenceKind::TdxQuote));
    let note = format!("until {}; known flaws of such hosts can expose the keys of their machines", moment(end));
    file.add(name, Exception { platform: platform.clone(), until: end }.to_trusted(), Some(note))?;
    partial_tenant::with(env, NodeSelection::First, |part| {
        let roots = roots_of(part.tenant(), EvidenceKind::TdxQuote);
        if let Some(longer) =
            Exception::in_force(&roots, end).find(|other| other.platform == platform && other.until > end)
        {
            let (until, hash) = (moment(longer.until), hex(&BlobHash::of(&longer.to_trusted())));
            return Err(AdminError::usage(format!("{platform} has an exception until {until}, which a shorter one would not end"))
                .hint(format!("end it first, which locks its machines out until the new one is in effect: keymesh evidence distrust {hash}")));
        }
        trust(env, part, name, &file)
    })
}

/// Proposes to accept AMD's processors of one family from this firmware on.
pub fn firmware(env: &Env, lowest: Firmware, allow_milan: bool) -> Result<TrustPlan, AdminError> {
    if lowest.family.of_root() == Family::Milan && !allow_milan {
        let what = "researchers report that software alone can forge the reports of AMD's family milan";
        return Err(AdminError::new(ErrorKind::Certificate, what)
            .hint("use a later family, or accept this risk with --allow-milan"));
    }
    let (name, mut file) = (Path::new("--amd-firmware"), CertificateFile::empty(EvidenceKind::SnpReport));
    file.add(name, lowest.to_trusted(), None)?;
    partial_tenant::with(env, NodeSelection::First, |part| trust(env, part, name, &file))
}

fn trust(env: &Env, part: PartialTenant, path: &Path, file: &CertificateFile) -> Result<TrustPlan, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let (kind, tenant) = (file.kind, changes.held.tenant());
    // Admins can endorse a renewer's file, which fleets need. They do not use Google's certificates.
    let can_endorse = file.kind != EvidenceKind::GcpIdentityToken && tenant.is_admin(&changes.signer.principal());
    let endorses = |root: &[u8]| can_endorse && tenant.unendorsed_roots().contains(&BlobHash::of(root));
    let is_known =
        |(root, _): &&(Vec<u8>, Trusted)| tenant.evidence_roots().contains_key(&BlobHash::of(root)) && !endorses(root);
    let (known, unknown): (Vec<_>, Vec<_>) = file.roots.iter().partition(is_known);
    let report = |(root, trusted): &(Vec<u8>, Trusted), new, skipped| CertificateReport {
        sha256: hex(&BlobHash::of(root)),
        subject: trusted.subject.clone(),
        new,
        skipped,
        validity: trusted.validity.filter(|_| Exception::from_trusted(root).is_none()),
        note: file.notes.get(&BlobHash::of(root)).cloned(),
    };
    let mut certificates: Vec<_> = known.iter().map(|root| report(root, false, false)).collect();
    let (mut roots, mut new, mut lockouts) = (roots_of(tenant, kind), Vec::new(), Vec::new());
    for entry @ (root, _) in unknown {
        let body = Body::TrustEvidence(EvidenceRoot { kind, certificate: root.clone() });
        let is_needed =
            endorses(root) || is_needed(kind, &roots, root, env.now()).map_err(|problem| invalid(path, &problem))?;
        certificates.push(report(entry, is_needed, !is_needed));
        if is_needed {
            lockouts.extend(Lockout::of(&roots, root).map(|lockout| lockout.to_string()));
            roots.push(root.clone());
            new.push(body);
        }
    }
    let warnings =
        file.roots.iter().filter_map(|(_, trusted)| expired(trusted, env.now())).chain(lockouts.clone()).collect();
    let trust = TrustReport {
        incomplete: incomplete(kind, &roots),
        warnings,
        ..TrustReport::new(kind, certificates, file.is_detected)
    };
    if new.is_empty() {
        return Ok(Plan::done(OneOf::Other(AlreadyTrusted::new(trust))));
    }
    changes.leave_to_command(|warning| matches!(warning, Warning::StricterRatings { .. }));
    for body in &new {
        changes.add(env, body)?;
    }
    // Two admins who add several certificates at once could otherwise both wait for the other.
    let changes = if new.len() > 1 { changes.raced() } else { changes };
    Ok(Draft::of(env, changes).warn(lockouts).send(NodeSelection::All, |_, sent| {
        OneOf::Usual(sent.outcome(trust.describe(sent.is_effective())).facts(trust))
    }))
}

/// Returns a warning if a certificate has expired. It is no error, because a provider's file can contain valid ones, too.
fn expired(trusted: &Trusted, now: WallTime) -> Option<String> {
    let (_, until) = trusted.validity.filter(|_| Stage::of(trusted, now) == Stage::Ended)?;
    let effect = match trusted.ends {
        true => "so custodians accept no evidence with it",
        false => "so its provider probably signs no new evidence with it",
    };
    Some(format!("{} expired at {}, {effect}; trust the provider's current file", trusted.subject, moment(until)))
}

/// Returns the error for a certificate that cannot verify evidence.
pub fn invalid(path: &Path, problem: &CertificateError) -> AdminError {
    AdminError::new(ErrorKind::Certificate, format!("{}: {problem}", path.display()))
}

impl CertificateFile {
    /// Reads a file. Without a kind, detects it from the content.
    fn read(path: &Path, asked: Option<EvidenceKind>, domain: Option<&str>) -> Result<Self, AdminError> {
        let bytes = text::read_bytes(path, MAX_BYTES)?;
        let wrong = |source| invalid(path, &source);
        let kind = asked.map_or_else(|| recognise(&bytes), Ok).map_err(wrong)?;
        let mut file = Self { is_detected: asked.is_none(), ..Self::empty(kind) };
        for root in read_trusted(kind, &bytes, domain).map_err(wrong)? {
            let note = "only as an intermediate certificate: it proves nothing unless it leads to a trusted root";
            let note = is_azure_intermediate(kind, &root).then(|| note.to_owned());
            file.add(path, root, note)?;
        }
        Ok(file)
    }

    fn empty(kind: EvidenceKind) -> Self {
        Self { kind, is_detected: false, roots: Vec::new(), notes: BTreeMap::new() }
    }

    fn add(&mut self, path: &Path, root: Vec<u8>, note: Option<String>) -> Result<(), AdminError> {
        let trusted = describe(self.kind, &root).map_err(|problem| invalid(path, &problem))?;
        self.notes.extend(note.map(|note| (BlobHash::of(&root), note)));
        self.roots.push((root, trusted));
        Ok(())
    }
}

impl TrustReport {
    fn new(kind: EvidenceKind, certificates: Vec<CertificateReport>, is_detected: bool) -> Self {
        let first = certificates.iter().find(|certificate| certificate.new).or(certificates.first());
        Self {
            sha256: first.map(|certificate| certificate.sha256.clone()),
            subject: first.map(|certificate| certificate.subject.clone()),
            kind,
            certificates,
            is_detected,
            incomplete: None,
            warnings: Vec::new(),
        }
    }

    /// Describes the certificates. `is_effective` is false if the new ones are only proposed.
    fn describe(&self, is_effective: bool) -> String {
        let line = |CertificateReport { sha256, subject, new, skipped, validity, note }: &CertificateReport| {
            let verb = match (new, is_effective) {
                _ if *skipped => "skipped, because the trusted edition is newer or still says the same:",
                (false, _) => "trusted already:",
                (true, true) => "trusted:",
                (true, false) => "proposed to trust",
            };
            let valid = validity
                .map(|(from, until)| format!("\n  validity in the certificate: {} to {}", moment(from), moment(until)));
            let note = note.as_ref().map(|note| format!("\n  {note}")).unwrap_or_default();
            format!("{verb} {subject}\n  SHA-256 {sha256}{}{note}", valid.unwrap_or_default())
        };
        let lines: Vec<String> = self.certificates.iter().map(line).collect();
        let chosen = self
            .is_detected
            .then(|| format!("\nfor evidence of kind {}, as detected from the file; change it with --kind", self.kind));
        let incomplete = self.incomplete.as_ref().map(|note| format!("\n{note}"));
        let warnings: Vec<String> = self.warnings.iter().map(|warning| format!("\nWARNING: {warning}")).collect();
        lines.join("\n") + &chosen.unwrap_or_default() + &incomplete.unwrap_or_default() + &warnings.concat()
    }
}

impl AlreadyTrusted {
    fn new(trust: TrustReport) -> Self {
        Self { trust, statements: Vec::new(), accepted_by: Vec::new(), not_reached: BTreeMap::new() }
    }
}

impl Render for AlreadyTrusted {
    fn text(&self, _: &View) -> String {
        self.trust.describe(true)
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::testing::golden::{assert_json_matches, assert_matches};

    #[test]
    fn certificates_in_a_file() {
        let certificate = |digits: &str, new| CertificateReport {
            sha256: digits.repeat(16),
            subject: format!("CN={digits}"),
            new,
            skipped: false,
            note: None,
            validity: Some((WallTime(1_700_000_000_000), WallTime(1_790_000_000_000))),
        };
        let report = |new| {
            let certificates = vec![certificate("5f3c", false), certificate("00aa", new)];
            TrustReport::new(EvidenceKind::GcpIdentityToken, certificates, true)
        };
        assert_json_matches("evidence-trust", &report(true));
        assert_matches("evidence-trust-already", &AlreadyTrusted::new(report(false)));
    }

    #[test]
    fn lower_ratings_are_postponed_until_the_last_days_and_revocations_never() {
        use keymesh_clouds::tdx::{FAMILY, Intel, levels, signed};
        const ISSUED: u64 = 1_772_280_060;
        let (intel, day) = (Intel::default(), |day: u64| WallTime((ISSUED + day * 86_400) * 1000));
        let read = |(name, file): (&str, Vec<u8>)| read_trusted(EvidenceKind::TdxQuote, &file, None).expect(name);
        let roots = intel.files(ISSUED).map(read).concat();
        let postponed = |status: &str, now| {
            let mut new = levels(FAMILY, ISSUED + 60);
            new["tcbLevels"][0]["tcbStatus"] = status.into();
            postponed_until(&Lockout::of(&roots, &signed(&intel.signer, "tcbInfo", &new)).expect("stricter"), now)
        };
        assert_eq!(postponed("OutOfDate", day(26)), Some(day(27)));
        assert_eq!((postponed("OutOfDate", day(27)), postponed("Revoked", day(1))), (None, None));
    }

    #[test]
    fn an_expired_certificate_gets_a_warning() {
        let validity = Some((WallTime(0), WallTime(1000)));
        let trusted = Trusted { subject: "CN=old".into(), validity, ends: true, edition: None };
        assert_eq!(expired(&trusted, WallTime(1000)), None);
        assert_eq!(expired(&Trusted { validity: None, ..trusted.clone() }, WallTime(1001)), None);
        let warnings = expired(&trusted, WallTime(1001)).into_iter().collect();
        let report = TrustReport { warnings, ..TrustReport::new(EvidenceKind::GcpIdentityToken, Vec::new(), false) };
        assert!(report.describe(true).contains("WARNING: CN=old expired at 1970-01-01T00:00:01Z"));
        assert!(serde_json::to_value(&report).expect("JSON")["warnings"][0].is_string());
    }
}
