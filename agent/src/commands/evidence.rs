//! Selects the evidence for an enrolment: from the command line, or from what the cloud offers.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use keymesh_agent::confidential::LocalProcessor;
use keymesh_agent::evidence::{join, read};
use keymesh_agent::metadata::{self, MetadataError, nitro_tpm, with_intermediates};
use keymesh_client::tpm;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::error::Code;
use keymesh_wire::evidence::{Challenge, KIND_NAMES, Piece, kind_named};
use keymesh_wire::name::{self, NameError};
use keymesh_wire::text::trim_copied;
use keymesh_wire::{certificates, limits};

use super::failure::{Failure, Status};
use super::identity::sealing::Protection;
use super::settings::{METADATA_WAIT, Settings};

/// Time for which a failed download of Azure's issuer is repeated. Many machines have no internet at all.
const DOWNLOAD_WAIT: Duration = Duration::from_secs(5);

/// Options that choose the evidence of an enrolment.
#[derive(Debug, Default, Args)]
pub struct EvidenceArgs {
    /// Show this kind of evidence: aws, gcp, azure, nitro-tpm, tpm or spiffe. Also accepts a file, or KIND=FILE. Repeat
    /// it to show several; if none of them identifies the instance, the agent also queries the metadata service
    /// [default: what the cloud offers]
    #[arg(long, value_name = "KIND|FILE")]
    pub evidence: Vec<String>,
    /// Use this machine name where no cloud identifies the machine; its ticket is for instance join:NAME
    #[arg(long, value_name = "NAME", value_parser = machine_name)]
    pub join: Option<String>,
    /// Use this certificate of the issuer of Azure's signing certificate, if the agent cannot download it
    #[arg(long, value_name = "FILE")]
    pub intermediate: Vec<PathBuf>,
    /// Print what a provider has to sign for this enrolment, and exit: the audience of a token, or a nonce
    #[arg(long, value_name = "audience|nonce", num_args = 0..=1, default_missing_value = "audience")]
    pub print_challenge: Option<ChallengeForm>,
    #[command(flatten)]
    pub protection: Protection,
}

/// Parses the name of a machine, with or without `join:`.
fn machine_name(text: &str) -> Result<String, NameError> {
    let name = trim_copied(text).to_lowercase();
    let name = name.strip_prefix("join:").unwrap_or(&name);
    // A ticket can also contain a valid name that is unsuitable for new objects.
    if name::is_valid(name) { Ok(name.to_owned()) } else { name::new_name(name) }
}

/// Forms of the challenge that a provider signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ChallengeForm {
    /// The audience of a token: GCP, SPIFFE.
    Audience,
    /// A nonce: Azure, NitroTPM.
    Nonce,
}

/// One `--evidence` option.
struct Choice {
    kind: Option<EvidenceKind>,
    file: Option<PathBuf>,
}

impl Choice {
    /// Parses `KIND`, `FILE` or `KIND=FILE`. A name that could be a kind or a file is a kind.
    fn parse(text: &str) -> Self {
        if let Some((kind, file)) = text.split_once('=')
            && let Some(kind) = kind_named(kind)
        {
            return Self { kind: Some(kind), file: Some(file.into()) };
        }
        match kind_named(text) {
            Some(kind) => Self { kind: Some(kind), file: None },
            None => Self { kind: None, file: Some(text.into()) },
        }
    }
}

/// The evidence of this machine.
pub(super) struct Collected {
    /// The piece that identifies the instance comes first.
    pub pieces: Vec<Piece>,
    /// The reason why Azure's document lacks its issuer. That matters only if the tenant lacks it, too.
    pub failed_download: Option<MetadataError>,
}

pub(super) fn collect(
    settings: &Settings,
    shown: &EvidenceArgs,
    challenge: &Challenge,
    until: Instant,
) -> Result<Collected, Failure> {
    let mut given = Vec::new();
    for path in &shown.intermediate {
        let found = certificates::read(&read_file(path, "certificate", limits::EVIDENCE_BYTES)?);
        given.extend(found.map_err(|error| Failure::new(Status::Usage, format!("{}: {error}", path.display())))?);
    }
    let mut pieces: Vec<Piece> = shown.join.as_deref().map(join).into_iter().collect();
    for choice in shown.evidence.iter().map(|text| Choice::parse(text)) {
        let piece = match (choice.kind, &choice.file) {
            (kind, Some(path)) => from_file(kind, path)?,
            (Some(EvidenceKind::AwsNitroTpm), None) => nitro_tpm::evidence(challenge)?,
            (Some(EvidenceKind::TpmQuote), None) => tpm::evidence(challenge)?,
            // The configuration decides about it.
            (Some(kind), None) if kind.is_confidential() && settings.config.confidential.is_some() => continue,
            (Some(kind), None) if kind.is_confidential() => return Err(not_confidential()),
            (Some(kind), None) if metadata::issues_evidence(kind) => {
                settings.identity_evidence(Some(kind), challenge, until)?
            }
            (kind, None) => {
                let name = kind.map(|kind| kind.to_string()).unwrap_or_default();
                return Err(Failure::new(
                    Status::Usage,
                    format!("{name} evidence must come from a file; pass --evidence {name}=FILE"),
                ));
            }
        };
        pieces.push(piece);
    }
    if pieces.iter().any(|piece| piece.kind.is_confidential()) {
        return Err(not_confidential());
    }
    if let Some(confidential) = settings.config.confidential.clone() {
        let processor = LocalProcessor { settings: confidential, metadata: settings.metadata_address() };
        pieces.push(processor.evidence(challenge).map_err(Failure::other)?);
    }
    let identifies_instance =
        |piece: &Piece| piece.kind == EvidenceKind::JoinToken || metadata::issues_evidence(piece.kind);
    if !pieces.iter().any(identifies_instance) {
        pieces.insert(0, settings.identity_evidence(None, challenge, until)?);
    }
    let mut failed_download = None;
    for piece in &mut pieces {
        if piece.kind == EvidenceKind::AzureAttestedDocument && (piece.parts.len() == 1 || !given.is_empty()) {
            let complete = || with_intermediates(piece.parts[0].to_vec(), &given, METADATA_WAIT);
            match metadata::ask_until(until.min(Instant::now() + DOWNLOAD_WAIT), complete, |_| {}) {
                Ok(complete) => *piece = complete,
                Err(error) => failed_download = Some(error),
            }
        }
    }
    Ok(Collected { pieces, failed_download })
}

/// Adds [`Collected::failed_download`] to a refusal of the evidence.
pub(super) fn with_failed_download(failure: Failure, failed_download: Option<MetadataError>) -> Failure {
    match failed_download.filter(|_| failure.code == Some(Code::EvidenceInvalid)) {
        Some(error) => Failure { text: format!("{}\n{error}", failure.text), ..failure },
        None => failure,
    }
}

fn not_confidential() -> Failure {
    let text = "a confidential machine needs a new quote for each request; instead of passing one with --evidence, set \
                `confidential` to \"tdx\", \"snp\" or \"azure\" in the configuration";
    Failure::new(Status::Usage, text)
}

fn from_file(kind: Option<EvidenceKind>, path: &Path) -> Result<Piece, Failure> {
    let bytes = read_file(path, "evidence", limits::EVIDENCE_BYTES).map_err(|failure| match kind {
        Some(_) => failure,
        None => Failure { text: format!("{}; or pass a kind of evidence: {KIND_NAMES}", failure.text), ..failure },
    })?;
    read(kind, &bytes).map_err(|error| Failure::new(Status::Usage, format!("{} {error}", path.display())))
}

/// Reads a file of at most `limit` bytes.
pub(super) fn read_file(path: &Path, what: &str, limit: usize) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let most = limit as u64 + 1;
    let read = File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes));
    read.map_err(|error| Failure::other(format!("cannot read {what} {}: {error}", path.display())))?;
    if bytes.len() > limit {
        return Err(Failure::other(format!("{} is not a {what}: it is larger than {limit} bytes", path.display())));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_name_follows_the_rule_of_tickets() {
        for text in ["rack-7", "join:rack-7", " Join:Rack-7\n"] {
            assert_eq!(machine_name(text).as_deref(), Ok("rack-7"), "{text}");
        }
        assert!(machine_name("a b").is_err_and(|error| error.to_string().contains("`a b`")));
    }
}
