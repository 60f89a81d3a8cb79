//! The machine's membership in a fleet: `keymesh-agent renew`, and what other commands do and show about it.

pub(super) mod options;
pub(super) mod service;
pub(super) mod succession;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use keymesh_access::{Answered, Evidence, Member, Times, enrol};
use keymesh_agent::config;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::proof::ProofFile;
use keymesh_client::pins::Pins;
use keymesh_client::system;
use keymesh_client::web_tls::system_authorities;
use keymesh_wire::body::EvidenceKind;
use keymesh_wire::error::Code;
use keymesh_wire::evidence::{Challenge, kind_named};
use keymesh_wire::fleet::{Application, FleetMembership};
use keymesh_wire::ids::Nonce;
use keymesh_wire::proof::{Promise, ProofDuty};
use keymesh_wire::reason::Reason;
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::boot::images;
use super::evidence::{self, Collected, EvidenceArgs};
use super::failure::{Failure, Status};
use super::finding::{Check, Finding};
use super::identity::{MIN_WAIT, record_instance};
use super::joined::{Fleet, Joined, Record};
use super::options::Common;
use super::report::{CommandResult, Report, texts};
use super::settings::Settings;

/// Time for which one token or document is sent. The tokens of AWS last five minutes.
const EVIDENCE_LIFE: Duration = Duration::from_secs(180);

/// The state of a member from before level 7.
const WITHOUT_PROOF: &str =
    "a snapshot of this machine still gets its keys, because it has not promised to prove its instance";

/// The outcome of the last renewals. The service does not read it, so a stale or read-only file delays none.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Renewals {
    confirmed: Option<FleetMembership>,
    /// The error of the last attempt.
    failure: Option<String>,
}

impl Record for Renewals {
    const EXTENSION: &str = "renewals";
}

/// Runs `keymesh-agent renew`.
pub fn renew(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    settings.machine_key()?;
    let none = "this machine has joined no fleet, and an enrolment with a ticket needs no renewal; to join one, run \
                `keymesh-agent join FILE`";
    let fleet = Joined::read(&settings)?.fleet.ok_or_else(|| Failure::new(Status::Usage, none))?;
    let member = fleet.renew(&mut settings, enrol::WAIT)?;
    let member = fleet.promise(&mut settings, member);
    Ok(fleet.report(&member, settings.warnings))
}

/// Returns the reason why one of this machine's requests may lack a proof.
fn obstacle_to_promise(settings: &mut Settings) -> Option<String> {
    let file = ProofFile::beside(&settings.identity_path());
    // Only an agent that sends proofs includes this file in an initramfs.
    let image = || Some(images::first_outdated(settings, images::tool_in_use(settings)?)?.to_string());
    let lacking = if file.exists() { image() } else { Some(format!("{} is missing", file.display())) };
    lacking.or_else(|| settings.machine_key().map_or_else(|failure| Some(failure.text), |key| key.missing_proof()))
}

/// Repeats a refused request after a renewal, because nodes do not tell a machine that its membership has ended.
pub(super) fn as_member<T>(
    settings: &mut Settings,
    request: impl Fn(&mut Settings) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let refusal = match request(settings) {
        Err(failure) if failure.code == Some(Code::Refused) => failure,
        result => return result,
    };
    let Some(fleet) = Fleet::of(settings) else { return Err(refusal) };
    // The mesh does not say whether it needs the proof, and the cloud may only have an outage.
    let unproved = settings.machine_key()?.missing_proof();
    match fleet.renew(settings, Times::default().total) {
        Err(failure)
            if failure.status != Status::Refused
                && let Some(why) = unproved =>
        {
            let text = format!(
                "{}\n{why}\nIn an outage of the cloud, admins can run: keymesh machine waive-proof MACHINE",
                refusal.text
            );
            Err(Failure { text, reason: Some(Reason::ProofMissing), status: Status::Other, ..refusal })
        }
        Ok(_) => request(settings),
        // The refusal only follows from the outage, so scripts must not take it for final.
        Err(failure)
            if failure.status != Status::Refused && last_end(settings).is_some_and(|end| end <= system::wall()) =>
        {
            let text = format!("this machine's membership has ended; {}", fleet.not_renewed(&failure));
            Err(Failure { text, ..failure })
        }
        Err(failure) => {
            let text = format!("{}\n{}", refusal.text, fleet.not_renewed(&failure));
            Err(Failure { text, reason: refusal.reason.or(failure.reason), ..refusal })
        }
    }
}

/// Returns true if the last confirmed membership has not ended.
pub(super) fn lasts(settings: &Settings) -> bool {
    last_end(settings).is_some_and(|end| system::wall() < end)
}

fn last_end(settings: &Settings) -> Option<WallTime> {
    Some(Renewals::read(settings).ok()?.confirmed?.until)
}

/// Returns the reason why the initramfs of this machine must not open volumes, if there is one.
pub(super) fn early_boot_problem(settings: &Settings) -> Option<Finding> {
    let fleet = Fleet::of(settings)?;
    let text = format!(
        "this machine renews its membership in fleet {} with {}, which an initramfs cannot show, so it would not boot after a long stop",
        fleet.named.name,
        fleet.further_evidence().next()?
    );
    let remedy = "declare data disks with `keymesh-agent join --mount`, or join without --evidence";
    Some(Check::Initramfs.problem(text, remedy))
}

/// Returns the files with which an initramfs renews the membership.
pub(super) fn early_boot_files(settings: &Settings) -> Vec<PathBuf> {
    let Some(Fleet { named, intermediate, sts, .. }) = Fleet::of(settings) else { return Vec::new() };
    let uses_sts = kind_named(&named.provider) == Some(EvidenceKind::AwsInstanceIdentity);
    let authorities = sts.authority.or_else(|| system_authorities().map(Path::to_owned)).filter(|_| uses_sts);
    [Joined::path(settings), Pins::path(Path::new(config::PATH))]
        .into_iter()
        .chain(authorities)
        .chain(intermediate)
        .collect()
}

/// Describes the membership without asking a node, as findings and as JSON. Returns nothing outside of fleets.
pub(super) fn state(settings: &Settings) -> (Vec<Finding>, Option<Value>) {
    let name = match Joined::read(settings) {
        Ok(Joined { fleet: Some(fleet), .. }) => fleet.named.name,
        Ok(_) => return (Vec::new(), None),
        Err(failure) => return (vec![Check::Fleet.warning("the record of `join` cannot be read", failure.text)], None),
    };
    let (Renewals { confirmed, failure }, now) = (Renewals::read(settings).unwrap_or_default(), system::wall());
    let (is_served, run) = (service::is_running(settings), "run `keymesh-agent renew`");
    let remedy = failure.as_ref().map_or_else(|| run.to_owned(), |why| format!("{run}, which last failed with: {why}"));
    let about = |what: String| format!("the membership in fleet {name} {what}");
    let finding = match confirmed.map(|times| (times, rfc3339::format(times.until))) {
        None => Check::Fleet.warning(about("has no known end".to_owned()), remedy),
        Some((times, end)) if times.until <= now => Check::Fleet.problem(about(format!("ended at {end}")), remedy),
        Some((times, end)) if times.renews <= now || failure.is_some() => {
            Check::Fleet.warning(about(format!("ends at {end} unless it is renewed")), remedy)
        }
        Some((times, end)) => Check::Fleet
            .ok(about(format!("was confirmed until {end}; it renews from {}", rfc3339::format(times.renews)))),
    };
    let json = json!({ "name": name, "membership": confirmed, "failure": failure, "service": is_served });
    let unproved = confirmed
        .filter(|times| times.proof == Some(ProofDuty::Optional))
        .map(|_| Check::Fleet.warning(WITHOUT_PROOF, run));
    ([finding].into_iter().chain(unproved).chain((!is_served).then(service::absence)).collect(), Some(json))
}

impl Fleet {
    /// Returns the fleet that the machine has joined.
    pub(super) fn of(settings: &Settings) -> Option<Self> {
        Joined::read(settings).ok()?.fleet
    }

    /// Like [`Fleet::enrol`], for a member. Also records a failure.
    pub(super) fn renew(&self, settings: &mut Settings, wait: Duration) -> Result<Member, Failure> {
        self.enrol(settings, wait).inspect_err(|failure| {
            let before = Renewals::read(settings).unwrap_or_default();
            let _ = Renewals { failure: Some(failure.text.chars().take(2000).collect()), ..before }.write(settings);
        })
    }

    /// Enrols the machine, or renews its membership if that is due. Tries for `wait`, unless the user set another time.
    pub(super) fn enrol(&self, settings: &mut Settings, wait: Duration) -> Result<Member, Failure> {
        self.enrol_with(settings, None, wait)
    }

    /// Promises that all requests of a member from before level 7 will have a proof, if this machine can keep that.
    pub(super) fn promise(&self, settings: &mut Settings, member: Member) -> Member {
        if member.membership.proof != Some(ProofDuty::Optional) {
            return member;
        }
        let promised = match obstacle_to_promise(settings) {
            Some(obstacle) => Err(obstacle),
            None => self
                .enrol_with(settings, Some(Promise::ProvesInstance), Times::default().total)
                .map_err(|failure| failure.text),
        };
        promised.unwrap_or_else(|why| {
            settings.warn(Some(format!("{WITHOUT_PROOF}: {why}")));
            member
        })
    }

    fn enrol_with(&self, settings: &mut Settings, promise: Option<Promise>, wait: Duration) -> Result<Member, Failure> {
        let until = Instant::now() + settings.wait.unwrap_or(wait);
        let Answered { value: member, failures, .. } = loop {
            let began = Instant::now();
            match self.apply(settings, promise, until) {
                // Only temporary errors last this long.
                Err(_) if began.elapsed() > EVIDENCE_LIFE / 2 && Instant::now() + MIN_WAIT < until => {}
                result => break result?,
            }
        };
        settings.warn(texts(&failures));
        if clone_check::instance(&settings.identity_path()).as_ref() != Some(&member.instance) {
            record_instance(settings, &member.instance);
        }
        let written = Renewals { confirmed: Some(member.membership), failure: None }.write(settings);
        settings.warn(written.err().map(|failure| failure.text));
        Ok(member)
    }

    /// Gets fresh evidence and sends it, while it is valid.
    fn apply(
        &self,
        settings: &mut Settings,
        promise: Option<Promise>,
        until: Instant,
    ) -> Result<Answered<Member>, Failure> {
        let (mesh, tenant, identity) =
            (settings.mesh()?, settings.tenant()?, settings.machine_key()?.without_check().clone());
        let (fleet, nonce) = (self.named.name.clone(), Nonce::from_bytes(system::random_bytes()));
        let application = Application { fleet, nonce, promise };
        let collected =
            self.evidence(settings, &Challenge::of_fleet(&tenant, &application, &identity.principal()), until)?;
        let mut pool = settings.pool(mesh, EVIDENCE_LIFE);
        pool.times.total =
            until.saturating_duration_since(Instant::now()).clamp(MIN_WAIT.min(pool.times.total), EVIDENCE_LIFE);
        // Damaged pins must not end the membership.
        let known = settings.known(tenant).unwrap_or_default();
        let answered = settings.agent_of(pool, identity).join_fleet(
            tenant,
            &application,
            &Evidence::Pieces(collected.pieces.clone()),
            &known,
        );
        let answered =
            answered.map_err(|error| evidence::with_failed_download(error.into(), collected.failed_download))?;
        if let Some(duty) = answered.value.membership.proof {
            let file = ProofFile::beside(&settings.identity_path());
            if let Err(error) = ProofFile::update(&file, &self.named.provider, &self.sts, &collected.pieces) {
                let text =
                    format!("cannot write {}, with which this machine proves its instance: {error}", file.display());
                if duty == ProofDuty::Required && !file.exists() {
                    return Err(Failure::other(text));
                }
                settings.warn(Some(text));
            }
        }
        Ok(answered)
    }

    pub(super) fn evidence(
        &self,
        settings: &Settings,
        challenge: &Challenge,
        until: Instant,
    ) -> Result<Collected, Failure> {
        let cloud = kind_named(&self.named.provider);
        let evidence = [&self.named.provider].into_iter().chain(self.further_evidence()).cloned().collect();
        let shown = EvidenceArgs { evidence, intermediate: self.intermediate.clone(), ..EvidenceArgs::default() };
        let mut collected = evidence::collect(settings, &shown, challenge, until)?;
        if cloud == Some(EvidenceKind::AwsInstanceIdentity) {
            collected.pieces.push(settings.role_token(&self.sts, challenge, until)?);
        }
        Ok(collected)
    }

    /// Returns the kinds of evidence besides the cloud's own.
    fn further_evidence(&self) -> impl Iterator<Item = &String> {
        self.evidence.iter().filter(|kind| kind_named(kind) != kind_named(&self.named.provider))
    }

    fn lasts_until(&self, end: WallTime) -> String {
        format!("member of fleet {} until {}", self.named.name, rfc3339::format(end))
    }

    pub(super) fn not_renewed(&self, failure: &Failure) -> String {
        format!("cannot renew the membership in fleet {}: {}", self.named.name, failure.text)
    }

    pub(super) fn report(&self, Member { instance, membership }: &Member, warnings: Vec<String>) -> Report {
        let (name, [until, renews]) = (&self.named.name, [membership.until, membership.renews].map(rfc3339::format));
        let text = format!("{instance} is enrolled in fleet {name}\n  until        {until}\n  renews from  {renews}");
        Report::new(text, json!({ "instance": instance, "fleet": name, "membership": membership }), warnings)
    }
}
