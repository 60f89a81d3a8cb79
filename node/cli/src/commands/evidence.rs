//! `keymesh evidence`: manages the certificates with which this tenant verifies instances, and shows an instance's
//! facts.

use std::path::PathBuf;

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::evidence::published::Cloud;
use keymesh_admin::evidence::{self, facts, trust};
use keymesh_admin::session::env::Env;
use keymesh_mesh::evidence::snp::Firmware;
use keymesh_mesh::evidence::tdx::PlatformName;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::evidence::{KIND_NAMES, kind_named};
use keymesh_wire::moment::TimeInput;

use crate::input::confirm::{Consent, apply};
use crate::output::Output;

/// Manage evidence.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose to trust the certificates or keys with which a cloud signs the evidence of its instances
    #[command(after_help = "\
Examples:
  keymesh evidence trust --cloud aws                     # built-in roots; also azure, intel, amd
  keymesh evidence trust --cert aws-rsa2048.pem          # another region of AWS
  keymesh evidence trust --cert google-certs.json        # www.googleapis.com/oauth2/v1/certs
  keymesh evidence trust --cert azure-intermediate.crt   # for machines without internet
  keymesh evidence trust --kind nitro-tpm --cert aws-nitro-root.pem
  keymesh evidence trust --trust-domain example.org --cert bundle.json   # SPIFFE
  keymesh evidence trust --tdx-exception 00806F050000-5F3C91EB27A40084 --until 2027-06-30
  keymesh evidence trust --amd-firmware genoa:23:84      # after --cloud amd
  keymesh evidence trust --join-tokens                   # machines that only a ticket names

Download files for --cert from the provider's own documentation and compare their SHA-256. The command trusts all
certificates in a file and skips those that are trusted already, so a timer can repeat it when Google's change. Its key
needs no admin's rights: `keymesh role grant ci=ci.key certificate-renewer` lets it replace trusted certificates by newer
ones of the same signer, and add the files that Intel's root vouches for.")]
    Trust {
        /// Read this file, as the provider publishes it: PEM, DER, PKCS#7, or JSON with several
        #[arg(long, value_name = "FILE", required_unless_present_any = ["join_tokens", "amd_firmware", "cloud", "tdx_exception"])]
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
        /// Accept AMD's processors of a model, such as genoa or turin, from these versions of SNP firmware and microcode on
        #[arg(long, value_name = "FAMILY:SNP:MICROCODE", conflicts_with_all = ["cert", "join_tokens", "kind", "trust_domain"])]
        amd_firmware: Option<Firmware>,
        /// Accept the family milan, although researchers report that software can forge its reports
        #[arg(long, requires = "amd_firmware")]
        allow_milan: bool,
        /// Trust the published roots of aws, azure, intel or amd that this program contains
        #[arg(long, value_name = "NAME", conflicts_with_all = ["cert", "join_tokens", "kind", "trust_domain", "amd_firmware"])]
        cloud: Option<Cloud>,
        /// Accept this platform of Intel TDX although it is out of date, unless it is revoked; the audit log names it
        #[arg(long, value_name = "PLATFORM", requires = "until")]
        #[arg(conflicts_with_all = ["cert", "join_tokens", "kind", "trust_domain", "amd_firmware", "cloud"])]
        tdx_exception: Option<PlatformName>,
        /// End the exception at a date such as 2027-06-30, or a time such as 2027-06-30T18:00:00Z
        #[arg(long, value_name = "WHEN", conflicts_with_all = ["cert", "join_tokens", "amd_firmware", "cloud"])]
        until: Option<TimeInput>,
        /// Fail if the file lowers Intel's ratings, until three days before the current edition expires
        #[arg(long, conflicts_with_all = ["join_tokens", "trust_domain", "amd_firmware", "cloud", "tdx_exception"])]
        postpone_stricter: bool,
        #[command(flatten)]
        consent: Consent,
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

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Trust { amd_firmware: Some(lowest), allow_milan, .. } => {
            apply(env, trust::firmware(env, lowest, allow_milan)?)
        }
        Command::Trust { cloud: Some(cloud), .. } => apply(env, trust::cloud(env, cloud)?),
        Command::Trust { tdx_exception: Some(platform), until: Some(until), .. } => {
            apply(env, trust::exception(env, platform, until)?)
        }
        Command::Trust { cert: Some(cert), kind, postpone_stricter: true, consent, .. } => {
            consent.apply(env, trust::file_unless_stricter(env, &cert, kind)?)
        }
        Command::Trust { cert: None, .. } => apply(env, evidence::accept_join_tokens(env)?),
        Command::Trust { cert: Some(cert), kind, trust_domain, consent, .. } => {
            consent.apply(env, trust::file(env, &cert, kind, trust_domain.as_deref())?)
        }
        Command::Distrust { which } => apply(env, evidence::distrust(env, &which)?),
        Command::Facts { instance } => Ok(Output::summary(&facts::of_instance(env, &instance)?)),
        Command::List => Ok(Output::summary(&evidence::list(env)?)),
    }
}
