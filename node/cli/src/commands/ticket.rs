//! `keymesh ticket`: signs launch tickets for instances. Needs no node, so that CI systems can run it anywhere.

use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, Subcommand};
use data_encoding::HEXLOWER;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names;
use keymesh_admin::session::tenant_lookup;
use keymesh_admin::text::Render;
use keymesh_admin::text::time::{moment, parse_span};
use keymesh_admin::text::view::{Detail, View};
use keymesh_admin::ticket::{Holder, find_own_keyring, sign};
use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::hash;
use keymesh_wire::ids::{Nonce, PrincipalId, TenantId};
use keymesh_wire::text;
use keymesh_wire::time::{Millis, WallTime};
use keymesh_wire::tpm::TpmKeys;
use serde::Serialize;

use crate::output::Output;

/// Manage launch tickets.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Sign a single-use ticket for one instance or one agent's key
    #[command(after_help = "\
Example:
  keymesh ticket issue --tenant acme --instance aws:123456789012:i-0abc --valid 10m --as deploy.key --out launch.ticket

Works without a node if the tenant is in the context or given by id.

  keymesh ticket issue --tenant acme --new-instance --valid 15m --as deploy.key --out launch.ticket   # before it is launched

A ticket that names an instance works for a running one, and binds a new agent's key after `keymesh agent revoke` of
the old one and `keymesh agent replace`.
A ticket that names only an agent's key, or nothing, is for an instance launched later. Anyone with a
ticket that names nothing can enrol an instance of any account, so let policies check `context.account`.")]
    Issue(Issue),
}

/// A ticket to sign.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("for").args(["instance", "agent", "new_instance"]).required(true).multiple(true))]
pub(crate) struct Issue {
    /// Issue it for this instance, such as aws:123456789012:i-0abc
    #[arg(long, value_name = "ID", value_parser = names::instance)]
    instance: Option<String>,
    /// Issue it for this agent's key, by id or key file
    #[arg(long, value_name = "ID|KEYFILE")]
    agent: Option<String>,
    /// Issue it for a new instance: the first one that uses it, with the ticket in its user data
    #[arg(long, conflicts_with = "instance")]
    new_instance: bool,
    /// Bind it to the machine's TPM, using the output of `keymesh-agent identity tpm` on that machine; needs tpm2-tools
    #[arg(long, value_name = "FILE", conflicts_with = "agent")]
    tpm: Option<PathBuf>,
    /// Verify the TPM's endorsement key against this SHA-256 from the machine's manufacturer or provider
    #[arg(long, value_name = "HASH", requires = "tpm")]
    endorsement: Option<String>,
    /// Let the machine create its own keys in this quorum keyring, in which you are a key-maker; only its complete id works
    /// without a node
    #[arg(long, value_name = "KEYRING")]
    own_keys: Option<String>,
    /// Let it expire after this time
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_span)]
    valid: Millis,
    /// Write the ticket to this file
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    let Command::Issue(issue) = command;
    let tenant = match env.tenant_offline(None)? {
        Some(tenant) => tenant,
        None => tenant_lookup::tenant_id(env, None)?,
    };
    let launcher = env.signer()?;
    let agent = issue.agent.as_deref().map(names::principal).transpose()?;
    let machine = issue.tpm.as_deref().map(|path| read_tpm(path, issue.endorsement.as_deref())).transpose()?;
    let machine = machine.as_deref().and_then(TpmKeys::read);
    let keyring = issue.own_keys.as_deref().map(|text| find_own_keyring(env, text)).transpose()?;
    let holder = Holder { instance: issue.instance.clone(), agent, tpm: machine.as_ref(), keyring };
    let (signed, file) = sign(env, tenant, holder, &*launcher, issue.valid)?;
    let written = AtomicFile::private(&issue.out, &file).and_then(AtomicFile::place);
    written.map_err(|source| AdminError::file(&issue.out, "write", source))?;
    let report = IssuedTicket {
        ticket: issue.out.to_string_lossy().into_owned(),
        tenant,
        launcher: signed.launcher,
        instance: signed.instance.clone(),
        agent: signed.agent,
        is_for_new_agent: agent.is_none(),
        endorsement: machine.map(|keys| HEXLOWER.encode(keys.endorsement.hash().as_bytes())),
        nonce: signed.nonce,
        issued: signed.issued,
        expires: signed.expires,
    };
    Ok(Output::of(&report, Detail::Summary))
}

/// The result of `keymesh ticket issue`.
#[derive(Debug, Serialize)]
struct IssuedTicket {
    /// The path of the file.
    ticket: String,
    tenant: TenantId,
    launcher: PrincipalId,
    instance: Option<String>,
    /// The agent's key, or the one-time key that is delivered with the ticket.
    agent: Option<PrincipalId>,
    /// True if `agent` is a one-time key.
    #[serde(skip)]
    is_for_new_agent: bool,
    /// The SHA-256 of the endorsement key of the machine's TPM.
    endorsement: Option<String>,
    nonce: Nonce,
    issued: WallTime,
    expires: WallTime,
}

impl Render for IssuedTicket {
    fn text(&self, _: &View) -> String {
        let agent = self.agent.filter(|_| !self.is_for_new_agent).map(|agent| agent.to_string());
        let whom = self.instance.clone().or(agent);
        let whom = whom.unwrap_or_else(|| "the first instance that uses it".to_owned());
        format!("ticket for {whom}, usable once until {}, in {}", moment(self.expires), self.ticket)
    }
}

/// Reads the output of `keymesh-agent identity tpm`, and verifies the endorsement key.
fn read_tpm(path: &Path, expected: Option<&str>) -> Result<Vec<u8>, AdminError> {
    let bytes = text::read_bytes(path, 4 * TpmKeys::SIZE).map_err(AdminError::usage)?;
    let bytes = text::decode_armour(bytes);
    let Some(keys) = TpmKeys::read(&bytes) else {
        let why = text::explain_invalid_file(&bytes, "expected two public keys");
        return Err(AdminError::usage(format!("{} does not contain the keys of a TPM: {why}", path.display()))
            .hint("`keymesh-agent identity tpm` prints them on the machine"));
    };
    let found = keys.endorsement.hash();
    let expected =
        expected.map(hash::read).transpose().map_err(|error| AdminError::usage(format!("--endorsement: {error}")))?;
    match expected.filter(|expected| expected != found.as_bytes()) {
        Some(_) => Err(AdminError::usage(format!(
            "{} belongs to another TPM than --endorsement; the SHA-256 of its endorsement key is {}",
            path.display(),
            HEXLOWER.encode(found.as_bytes())
        ))),
        None => Ok(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn tickets() {
        let issued = WallTime(1_790_000_000_000);
        let ticket = |instance: Option<&str>, endorsement, is_for_new_agent| IssuedTicket {
            ticket: "launch.ticket".into(),
            tenant: TenantId::from_bytes([9; 32]),
            launcher: PrincipalId::from_bytes([12; 32]),
            instance: instance.map(str::to_owned),
            agent: Some(PrincipalId::from_bytes([11; 32])),
            is_for_new_agent,
            endorsement,
            nonce: Nonce::from_bytes([1; 16]),
            issued,
            expires: issued.plus(Millis::seconds(600)),
        };
        assert_matches("ticket-issue", &ticket(Some("aws:123456789012:i-0abc"), Some("5f03ab".into()), true));
        assert_matches("ticket-issue-agent", &ticket(None, None, false));
        assert_matches("ticket-issue-new-instance", &ticket(None, None, true));
    }
}
