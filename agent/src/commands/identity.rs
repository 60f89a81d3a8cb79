//! The agent's identity: its key, and the instance that is bound to it.

pub(super) mod sealing;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Subcommand;
use data_encoding::{BASE64, HEXLOWER};
use keymesh_access::{Evidence, enrol};
use keymesh_agent::confidential::kept_key;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::proof::ProofFile;
use keymesh_agent::{config, machine_key};
use keymesh_client::keyfile::{self, KeyKind};
use keymesh_client::system;
use keymesh_client::tpm;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::sign::Identity;
use keymesh_wire::ticket::TicketFile;
use keymesh_wire::tpm::TpmKeys;
use serde_json::json;

use self::sealing::Protection;
use super::evidence::{self, ChallengeForm, Collected, EvidenceArgs};
use super::failure::{Failure, Status};
use super::joined::{Joined, Record as _};
use super::options::Common;
use super::patience::within_wait;
use super::report::{CommandResult, Report, path_json, texts};
use super::settings::{Settings, ZONE_FROM_METADATA};

/// Minimum time left for nodes after waiting for the metadata service.
pub(super) const MIN_WAIT: Duration = Duration::from_secs(5);

/// The commands of `keymesh-agent identity`.
#[derive(Debug, Subcommand)]
pub enum IdentityCommand {
    /// Create a key file, sealed to the TPM if there is one; never overwrites a file
    New(Protection),
    /// Give an enrolled machine a new key that is sealed to its TPM; repeat it after admins have changed to that key
    Seal,
    /// Write the key file from a partition without a file system, which gets a key first if it is empty
    Keep {
        /// Keep the key on this partition, which the host of a confidential machine may read
        #[arg(value_name = "PARTITION")]
        partition: PathBuf,
    },
    /// Show the public key
    Show,
    /// Show the public keys of this machine's TPM, for `keymesh ticket issue --tpm`
    Tpm,
}

pub fn run(common: &Common, command: IdentityCommand) -> CommandResult {
    match command {
        IdentityCommand::New(protection) => new(common, protection),
        IdentityCommand::Seal => sealing::seal(common),
        IdentityCommand::Keep { partition } => keep(common, &partition),
        IdentityCommand::Show => show(common),
        IdentityCommand::Tpm => tpm(),
    }
}

/// Creates the agent's key.
pub fn new(common: &Common, protection: Protection) -> CommandResult {
    let settings = Settings::read(common)?;
    let (file, tpm) = (settings.config.identity_file().0, protection.device(&settings));
    let of_earlier_key = [
        Joined::path(&settings),
        ProofFile::beside(file),
        machine_key::next_file(file),
        file.with_extension(clone_check::ENDING),
    ];
    if tpm.is_some() && !file.exists() {
        sealing::check_root()?;
    }
    let report = create(settings, &Identity::generate(&mut system::randomness()), tpm.as_deref())?;
    of_earlier_key.iter().for_each(|file| _ = fs::remove_file(file));
    Ok(report)
}

/// Gives the key file and a partition the same key: that of the one which has a key, or a new one.
fn keep(common: &Common, partition: &Path) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let (kept, path) = (kept_key::read(partition).map_err(Failure::other)?, settings.identity_path());
    let store = |identity: &Identity| kept_key::write(partition, identity).map_err(Failure::other);
    if !path.exists() {
        let is_new = kept.is_none();
        let identity = kept.unwrap_or_else(|| Identity::generate(&mut system::randomness()));
        is_new.then(|| store(&identity)).transpose()?;
        return create(settings, &identity, None);
    }
    let key = settings.machine_key()?;
    let identity = key.without_check();
    match kept {
        None => store(identity)?,
        Some(kept) if kept.principal() == identity.principal() => {}
        Some(_) => {
            let (path, partition) = (path.display(), partition.display());
            let text =
                format!("{path} has another key than {partition}; move the file away to use the partition's key");
            return Err(Failure::new(Status::Refused, text));
        }
    }
    Ok(report(&path, identity, settings.warnings))
}

fn create(mut settings: Settings, identity: &Identity, tpm: Option<&Path>) -> CommandResult {
    let path = settings.identity_path();
    if settings.config.identity.is_none() {
        let folder = Path::new(config::IDENTITY).parent().unwrap_or(Path::new("/"));
        fs::create_dir_all(folder).map_err(|error| {
            Failure::other(format!(
                "cannot create directory {}: {error}; name another file with --identity",
                folder.display()
            ))
        })?;
    }
    match tpm {
        Some(device) => keyfile::sealed::create(&path, identity, device)?,
        None => keyfile::create(&path, KeyKind::Agent, identity)?,
    }
    Ok(report(&path, identity, settings.warnings))
}

/// Shows the agent's public key.
fn show(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let key = settings.machine_key()?;
    Ok(report(&settings.identity_path(), key.without_check(), settings.warnings))
}

fn report(path: &Path, identity: &Identity, warnings: Vec<String>) -> Report {
    let agent = identity.principal();
    Report::new(
        agent.to_string(),
        json!({ "agent": agent, "file": path_json(path), "sealed": keyfile::sealed::exists(path) }),
        warnings,
    )
}

/// Shows the public keys of this machine's TPM, which a launcher needs for its ticket.
fn tpm() -> CommandResult {
    let keys = tpm::keys()?;
    let endorsement = TpmKeys::read(&keys).map(|keys| HEXLOWER.encode(keys.endorsement.hash().as_bytes()));
    let keys = BASE64.encode(&keys);
    Ok(Report::new(keys.clone(), json!({ "keys": keys, "endorsement": endorsement }), Vec::new()))
}

/// Binds this instance to the agent's key. Without a file, the ticket comes from the metadata service.
pub fn enrol(common: &Common, ticket: Option<&Path>, wanted: &EvidenceArgs) -> CommandResult {
    let settings = Settings::read(common)?;
    if settings.config.identity_file().0.exists() {
        wanted.protection.check_enrolment(&settings)?;
    }
    // The file may be a pipe, so read it only once.
    let file = ticket.map(|file| evidence::read_file(file, "launch ticket", TicketFile::TEXT_LIMIT));
    let read = |common: &Common| {
        let (source, bytes) = match ticket.zip(file.as_ref()) {
            Some((name, read)) => (name.display().to_string(), read.clone()?),
            None => ("the attribute keymesh-ticket".to_owned(), Settings::read(common)?.ticket()?.into_bytes()),
        };
        TicketFile::read(bytes).map_err(|error| Failure::new(Status::Usage, format!("{source} is {error}")))
    };
    // Reading the file again would not help.
    if matches!(file, Some(Err(_))) {
        return enrol_with(common, wanted, || read(common));
    }
    within_wait(common, |common| enrol_with(common, wanted, || read(common)))
}

/// Like [`enrol`], with a ticket from any source.
pub fn enrol_with(
    common: &Common,
    wanted: &EvidenceArgs,
    ticket: impl FnOnce() -> Result<TicketFile, Failure>,
) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let (tenant, key) = (settings.tenant()?, settings.machine_key()?);
    // A boot script repeats the enrolment, also while the machine changes its key.
    let is_next = key.next().is_some() && {
        let pool = settings.mesh().map(|mesh| settings.pool(mesh, enrol::WAIT))?;
        key.is_next_bound(&pool, tenant, &settings.known(tenant).unwrap_or_default())?
    };
    let identity = key.next().filter(|_| is_next).unwrap_or(key.without_check());
    let mut ticket = ticket()?;
    let challenge = enrol::challenge(tenant, &ticket, &identity.principal());
    if let Some(form) = wanted.print_challenge {
        let (audience, nonce) = (challenge.audience(), challenge.text().to_owned());
        let json = json!({ "audience": audience, "nonce": nonce });
        let text = if form == ChallengeForm::Nonce { nonce } else { audience };
        return Ok(Report::new(text, json, settings.warnings));
    }
    let mesh = settings.mesh()?;
    let until = Instant::now() + settings.wait.unwrap_or(enrol::WAIT);
    let Collected { mut pieces, failed_download } = evidence::collect(&settings, wanted, &challenge, until)?;
    if let Some(sealed) = &ticket.sealed {
        ticket.bearer = Some(tpm::open(sealed)?.to_vec());
        if !pieces.iter().any(|piece| piece.kind == EvidenceKind::TpmQuote) {
            pieces.push(tpm::evidence(&challenge)?);
        }
    }
    let evidence = Evidence::of(pieces);
    settings.config.zone.take_if(|zone| zone == ZONE_FROM_METADATA && wanted.join.is_some());
    let mut pool = settings.pool(mesh, enrol::WAIT);
    pool.times.total = until.saturating_duration_since(Instant::now()).max(MIN_WAIT.min(pool.times.total));
    let answered = settings.agent_of(pool, identity.clone()).enrol(tenant, &evidence, ticket);
    let answered = answered.map_err(|error| evidence::with_failed_download(error.into(), failed_download))?;
    let (enrolled, agent) = (answered.value, identity.principal());
    let facts = &enrolled.facts;
    let text = format!(
        "enrolled {}\n  agent        {agent}\n  zone         {}\n  image        {}\n  launched by  {}\n  votes        {}",
        facts.instance,
        facts.zone,
        if facts.image.is_empty() { "-" } else { &facts.image },
        facts.launched_by,
        enrolled.votes
    );
    let json = json!({ "agent": agent, "facts": facts, "votes": enrolled.votes, "node": answered.address });
    settings.warn(texts(&answered.failures));
    record_instance(&mut settings, &facts.instance);
    Ok(Report::new(text, json, settings.warnings))
}

/// Records the instance that the agent's key is bound to, or warns.
pub(super) fn record_instance(settings: &mut Settings, instance: &str) {
    let noted = clone_check::record_instance(&settings.identity_path(), instance);
    settings.warn(
        noted
            .err()
            .map(|error| format!("keymesh will not detect clones of this disk: cannot write next to the key: {error}")),
    );
}
