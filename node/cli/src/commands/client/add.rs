//! `keymesh client add`: registers a client of gateways, and prints its configuration.

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use keymesh_admin::client::add::{self, Registration};
use keymesh_admin::client::login::LoginOptions;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_server::config::AdvertisedHost;
use keymesh_wire::body::{ClientOperation, ClientProtocol};
use keymesh_wire::limits::CLIENT_HOURLY;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::Millis;
use keymesh_wire::volumes;

use crate::input::confirm::Consent;
use crate::output::Output;

/// A client to register. Options that the user omits keep their values if it exists.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Namespace and keyring, such as payments/app
    #[arg(value_name = "NAMESPACE/KEYRING")]
    keyring: String,
    /// The client's name, by which policies, reports and revocations refer to it
    name: String,
    /// Select the protocol; required for a new client
    #[arg(long)]
    protocol: Option<ProtocolWord>,
    /// Select the machines with a gateway, by instance id, its last part, or their agent's id; required for a new client
    #[arg(long, num_args = 1.., value_name = "MACHINE")]
    gateway: Vec<String>,
    /// Permit only these operations [default: those of the protocol]
    #[arg(long, num_args = 1.., value_name = "OPERATION")]
    operations: Vec<OperationWord>,
    /// Limit how many keys and ciphertexts each custodian opens per hour. All custodians together open up to about twice as
    /// many for the client [default: 1000; vault and xks 100000]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENT_HOURLY)))]
    hourly: Option<u32>,
    /// End the registration at a date such as 2027-06-30, or after a duration such as 90d
    #[arg(long, value_name = "WHEN")]
    until: Option<TimeInput>,
    /// Permit only these keys of the keyring, by name, path or id [default: all; for kms-v2, tang and xks, a key with the
    /// client's name]
    #[arg(long, num_args = 1.., value_name = "KEY")]
    keys: Vec<String>,
    /// Accept the certificates in these files, for KMIP
    #[arg(long, num_args = 1.., value_name = "FILE")]
    certificate: Vec<PathBuf>,
    /// Create a key and a certificate in this directory, for KMIP
    #[arg(long, value_name = "DIR", conflicts_with = "certificate")]
    new_certificate: Option<PathBuf>,
    /// Create another secret for an existing client; for KMIP, a password that it needs in addition to its certificate
    #[arg(long)]
    new_secret: bool,
    /// Accept only the credentials of this command from now on, or else the newest one; for KMIP, this keeps a certificate and
    /// a password
    #[arg(long)]
    drop_old: bool,
    /// Create a new secret, also as a token for programs that cannot log in, for Vault
    #[arg(long)]
    token: bool,
    /// Let the client log in with this issuer's tokens instead of a secret, for Vault; see `keymesh issuer list`
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// Require this exact claim in tokens; repeat it for several. One must be sub, repository_id or project_id
    #[arg(long, value_name = "NAME=VALUE")]
    claim: Vec<String>,
    /// Admit all pods of this Kubernetes namespace. Without --audience, the client gets the keys of their volumes
    #[arg(long, value_name = "NAME", value_parser = namespace)]
    kubernetes_namespace: Option<String>,
    /// Require this audience in tokens, such as the gateway's name
    #[arg(long, value_name = "TEXT")]
    audience: Option<String>,
    /// Refuse older tokens, even if they have not expired [default: 2h]
    #[arg(long, value_name = "DURATION")]
    max_age: Option<Millis>,
    /// Write the configuration to this new file, readable only by you, instead of showing it
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Put this name or address of the gateways into the configuration [default: the word GATEWAY]
    #[arg(long)]
    host: Option<AdvertisedHost>,
    /// Select the root of a new keyring, by id, as in `keymesh keyring create`
    #[arg(long, value_name = "ID")]
    root: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

/// A protocol, as written on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ProtocolWord {
    /// Kubernetes' KMS plug-in API, version 2
    KmsV2,
    /// KMIP, for hypervisors, databases and storage
    Kmip,
    /// The HTTP API of Vault and OpenBao
    Vault,
    /// Tang, for disks that clevis opens
    Tang,
    /// The external key store API of AWS KMS
    Xks,
}

impl From<ProtocolWord> for ClientProtocol {
    fn from(word: ProtocolWord) -> Self {
        match word {
            ProtocolWord::KmsV2 => Self::KmsV2,
            ProtocolWord::Kmip => Self::Kmip,
            ProtocolWord::Vault => Self::Vault,
            ProtocolWord::Tang => Self::Tang,
            ProtocolWord::Xks => Self::Xks,
        }
    }
}

/// An operation, as written on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OperationWord {
    /// Read keys and values
    Read,
    /// Create and change keys and values
    Write,
    /// Destroy keys and values
    Destroy,
    /// Encrypt under a key that stays hidden
    Encrypt,
    /// Decrypt such data
    Decrypt,
    /// Open disks with Tang
    Exchange,
}

impl From<OperationWord> for ClientOperation {
    fn from(word: OperationWord) -> Self {
        match word {
            OperationWord::Read => Self::Read,
            OperationWord::Write => Self::Write,
            OperationWord::Destroy => Self::Destroy,
            OperationWord::Encrypt => Self::Encrypt,
            OperationWord::Decrypt => Self::Decrypt,
            OperationWord::Exchange => Self::Exchange,
        }
    }
}

/// Runs the command.
pub fn run(env: &Env, mut add: Add) -> Result<Output, AdminError> {
    if let Some(namespace) = &add.kubernetes_namespace {
        add.protocol.get_or_insert(ProtocolWord::Vault);
        add.audience.get_or_insert_with(|| volumes::AUDIENCE.to_owned());
        add.claim.push(format!("sub={}", volumes::all_accounts(namespace)));
    }
    let registration = Registration {
        keyring: add.keyring,
        name: add.name,
        protocol: add.protocol.map(Into::into),
        gateway: add.gateway,
        operations: add.operations.into_iter().map(Into::into).collect(),
        hourly: add.hourly,
        until: add.until,
        keys: add.keys,
        certificate: add.certificate,
        new_certificate: add.new_certificate,
        new_secret: add.new_secret,
        drop_old: add.drop_old,
        token: add.token,
        login: LoginOptions { issuer: add.issuer, claims: add.claim, audience: add.audience, max_age: add.max_age },
        out: add.out,
        root: add.root,
    };
    let host = add.host.map(|host| match host {
        AdvertisedHost::Address(IpAddr::V6(address)) => format!("[{address}]"),
        other => other.to_string(),
    });
    let plan = add::plan_for_host(env, &registration, host.as_deref())?.and_then(|_, added| {
        added.value.as_ref().map_or(Ok(()), show)?;
        Ok(added.change)
    });
    add.consent.apply(env, plan)
}

fn namespace(text: &str) -> Result<String, &'static str> {
    let problem = "a namespace of Kubernetes has up to 63 small letters, digits and hyphens";
    volumes::is_namespace(text).then(|| text.to_owned()).ok_or(problem)
}

/// Shows a configuration with a secret. Writes it directly, because other output is copied in memory.
fn show(configuration: &SecretBytes) -> Result<(), AdminError> {
    let mut stdout = io::stdout().lock();
    let shown = stdout.write_all(configuration.expose_secret()).and_then(|()| stdout.write_all(b"\n"));
    shown.and_then(|()| stdout.flush()).map_err(|source| {
        AdminError::file("standard output", "show the new secret, which --new-secret can replace, on", source)
    })
}

#[cfg(test)]
mod tests {
    use keymesh_admin::client::protocols::defaults;

    use super::*;

    #[test]
    fn every_protocol_has_its_word_and_permits_something() {
        for word in ProtocolWord::value_variants() {
            let protocol = ClientProtocol::from(*word);
            assert_eq!(word.to_possible_value().expect("a value").get_name(), protocol.to_string());
            assert!(!defaults(protocol).0.is_empty());
        }
        for word in OperationWord::value_variants() {
            let operation = ClientOperation::from(*word);
            assert_eq!(word.to_possible_value().expect("a value").get_name(), operation.to_string());
        }
    }
}
