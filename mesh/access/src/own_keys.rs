//! Generates a version of a key that the machine owns, so that no person or node ever sees it.
//!
//! The agent seals it only to the pinned root, and returns it only after custodians have released the same bytes (I11).
//!
//! The nearest node names the public keys. The pin covers the committees, and custodians refuse a capsule with another label or
//! other hardware terms; the agent then starts again with keys that several nodes confirm. Custodians would accept a mask under
//! false or outdated set keys, so those always need a confirmation.
//!
//! If nodes name another root or keyring than the join file, only the agent knows that it fails. It tells the custodians, so that
//! their audit logs show admins which machines need a new file.
//!
//! Each attempt generates a new version. An interruption can therefore leave an unused version, but no secret on a disk
//! and no state to resume. The set keys are not in the join file, so that a launch template survives a reshare.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use keymesh_client::client::Client;
use keymesh_client::data_key::DataKey;
use keymesh_client::error::ClientError;
use keymesh_custody::hardware::TermKey;
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_opening::{Authors, Recipient};
use keymesh_wire::body::{InstanceName, OwnKey, Owner};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::{AddOwnVersion, OwnVersionAdded, SealingKeys, VersionRequest};
use keymesh_wire::ids::{KeyId, KeyringId, MeshId, RequestId, RootId, TenantId, VersionId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::Receipt;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::{Identity, Signer as _};
use keymesh_wire::suite::Suite;
use keymesh_wire::time::Millis;
use rand_core::Rng as _;

use crate::agent::Agent;
use crate::agreement::Confirmable;
use crate::keys::{self, Basis, CheckedKey, Known, NewSlot, ReleasedKey, SIGNED_LIFE};
use crate::node_pool::{Answered, CachedRequest, NodePoolError};
use crate::quorum::{KeyRequest, RootPin, decode_committees};

/// The length of a new key, as for `keymesh key create`.
const KEY_BYTES: usize = 32;

/// The pauses before a refused release is repeated. Custodians may not have received each other's votes yet.
const PAUSES: [Duration; 3] = [Duration::from_millis(200), Duration::from_secs(1), Duration::from_secs(4)];

/// A version to generate.
#[derive(Debug, Clone)]
pub struct NewVersion<'k> {
    pub mesh: MeshId,
    pub tenant: TenantId,
    /// The keyring in the machine's join file.
    pub keyring: KeyringId,
    /// The root in that file.
    pub root: RootPin,
    pub key: OwnedKey<'k>,
    /// The receipt for its release.
    pub receipt: Receipt,
}

/// The key that gets a new version.
#[derive(Debug, Clone)]
pub enum OwnedKey<'k> {
    /// One of the keys that this machine can create, from 1 to [`keymesh_wire::limits::OWN_KEYS`]. It need not exist.
    Numbered { instance: InstanceName, number: u8 },
    /// A key that exists. The new version has the length of the `present` one.
    Existing { id: KeyId, present: &'k DataKey },
}

impl OwnedKey<'_> {
    /// Returns a function that finds the key's id in the keyring that a node names.
    fn id(&self, tenant: TenantId) -> impl Fn(&SealingKeys) -> KeyId + use<> {
        let known = match self.clone() {
            Self::Existing { id, .. } => Ok(id),
            Self::Numbered { instance, number } => Err((instance, number)),
        };
        move |shown| {
            known.clone().unwrap_or_else(|(instance, number)| {
                OwnKey { owner: Owner { instance, launcher: shown.launcher.clone() }, number }
                    .id(&tenant, &shown.keyring)
            })
        }
    }
}

/// A version that the custodians have stored and released.
#[derive(Debug)]
pub struct OwnVersion {
    pub key: KeyId,
    /// The name of an [`OwnedKey::Numbered`] in its keyring.
    pub name: Option<String>,
    pub got: CheckedKey<NewSlot>,
}

/// True if a node knows an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Enrolment(bool);

impl Confirmable for Enrolment {
    fn agrees_with(&self, other: &Self) -> bool {
        self == other
    }
}

impl Agent {
    /// Adds a new version to a key of this machine. Each call generates another one, and the daily limit also counts
    /// calls that failed after the votes.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn add_version(&self, new: &NewVersion<'_>, known: &Known) -> Result<OwnVersion, NodePoolError> {
        let first = self.public_keys(new, known, Source::Nearest)?;
        self.generate(new, &first).or_else(|error| match self.public_keys(new, known, Source::Several) {
            Ok(confirmed) if !confirmed.value.agrees_with(&first.value) => self.generate(new, &confirmed),
            _ => Err(error),
        })
    }

    /// Returns true if enough nodes know the agent's identity as that of a machine.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn is_enrolled(&self, tenant: TenantId, known: &Known) -> Result<bool, NodePoolError> {
        let identity = self.identity.clone();
        let exchange = move |client: Client| {
            let shown = client.open_session(&identity, tenant)?.get_json::<SealingKeys>("/v1/sealing-keys");
            match shown {
                Err(ClientError::Wire { source, .. }) if source.cause() == Some(Reason::NotEnrolled) => {
                    Ok(Enrolment(false))
                }
                Err(ClientError::Wire { source, .. })
                    if matches!(source.cause(), Some(Reason::NoOwnKeys | Reason::MaskOutdated)) =>
                {
                    Ok(Enrolment(true))
                }
                shown => shown.map(|_| Enrolment(true)),
            }
        };
        self.ask_for_agreement(known, exchange).map(|(answered, _)| answered.value.0)
    }

    fn public_keys(
        &self,
        new: &NewVersion<'_>,
        known: &Known,
        source: Source,
    ) -> Result<Answered<PublicKeys>, NodePoolError> {
        let (identity, NewVersion { tenant, keyring, root, .. }) = (self.identity.clone(), new.clone());
        let key = new.key.id(tenant);
        let exchange = move |client: Client| {
            let address = client.address();
            let mut session = client.open_session(&identity, tenant)?;
            let shown: SealingKeys = session.get_json("/v1/sealing-keys")?;
            let malformed = |what: &dyn ToString| ClientError::Malformed { address, what: what.to_string() };
            let mut refused = |reason| {
                // The report is refused, too.
                let _ = report_outdated_file(session.client_mut(), &identity, tenant, key(&shown));
                Err(ClientError::Wire { address, source: WireError::because(Code::Refused, reason) })
            };
            let committees = decode_committees(&shown.committees).map_err(|error| malformed(&error))?;
            if shown.keyring != keyring {
                return refused(Reason::NoOwnKeys);
            }
            if RootPin::of(&committees) != root {
                return refused(Reason::RootReplaced);
            }
            let terms: Result<_, _> = shown.hardware.iter().map(|term| TermKey::from_bytes(&term.key)).collect();
            let terms = terms.map_err(|error| malformed(&error))?;
            Ok(PublicKeys { shown: SealingKeys { committees: Vec::new(), ..shown }, committees, terms, source })
        };
        self.ask_for_agreement(known, exchange).map(|(answered, _)| answered)
    }

    fn generate(&self, new: &NewVersion<'_>, to: &Answered<PublicKeys>) -> Result<OwnVersion, NodePoolError> {
        let (NewVersion { mesh, tenant, keyring, .. }, PublicKeys { shown, committees, terms, .. }) =
            (new.clone(), &to.value);
        let (key, name, length) = match new.key.clone() {
            OwnedKey::Existing { id, present } => (id, None, present.expose_secret().len()),
            OwnedKey::Numbered { instance, number } => {
                let own = OwnKey { owner: Owner { instance, launcher: shown.launcher.clone() }, number };
                (own.id(&tenant, &keyring), Some(own.name()), KEY_BYTES)
            }
        };
        let (mut rng, now) = (self.platform.rng(), self.platform.wall());
        let secret = SecretBytes::build(length, |out| rng.fill_bytes(out));
        let (suite, root, version) = (Suite::V1, shown.root, VersionId::from_bytes(self.platform.random_bytes()));
        let label =
            CapsuleLabel { suite, mesh, tenant, root, keyring, purpose: CapsulePurpose::Version { key, version } };
        let recipient = Recipient { committees, terms, sets: shown.sets.as_ref() };
        let sealed = Authors::default().capsule(recipient, &label.bytes(), secret.expose_secret(), now, &mut rng);
        let sealed = sealed.map_err(|error| {
            let source = Box::new(ClientError::Malformed { address: to.address, what: error.to_string() });
            NodePoolError::Refused { source, failures: Vec::new() }
        })?;
        let (envelope, envelope_bytes) = sealed.envelope.unzip();
        let request = VersionRequest {
            suite,
            tenant,
            request: RequestId::from_bytes([0; 16]),
            agent: self.identity.principal(),
            issued: now,
            key,
            version,
            generated: now,
            root,
            capsule: sealed.ciphertext,
            envelope,
            envelope_bytes: envelope_bytes.unwrap_or_default(),
        };
        let wanted = KeyRequest {
            mesh,
            tenant,
            key,
            version: Some(version),
            root: Some(new.root),
            receipt: new.receipt.clone(),
        };
        let mut pauses = PAUSES.into_iter();
        loop {
            match (self.submit(request.clone(), wanted.clone(), &secret), pauses.next()) {
                (Err(NodePoolError::Refused { source, .. }), Some(pause))
                    if source.code() == Some(Code::Refused) && source.cause().is_none() =>
                {
                    self.platform.sleep(pause)
                }
                (got, _) => return Ok(OwnVersion { key, name, got: CheckedKey::new(got?, Basis::Proofs) }),
            }
        }
    }

    /// Submits a version and requests it through the same node, so that the next node gets both if one drops the version.
    fn submit(
        &self,
        request: VersionRequest,
        wanted: KeyRequest,
        secret: &SecretBytes,
    ) -> Result<ReleasedKey, NodePoolError> {
        let (platform, identity) = (self.platform.clone(), self.identity.clone());
        let (release, generated) = (keys::quorum(self.clone(), wanted), DataKey::new(secret));
        let signed = CachedRequest::on(platform.clone(), SIGNED_LIFE);
        let awaiting_backup = Mutex::new(BTreeSet::new());
        // The version's date is fixed once a custodian may have voted for it. A node that waits for its backup asks for no votes.
        let (date, is_date_fixed) = (Mutex::new(request.generated), AtomicBool::new(false));
        let was_delayed = AtomicBool::new(false);
        let exchange = move |mut client: Client| {
            let (address, date) = (client.address(), || date.lock().unwrap_or_else(PoisonError::into_inner));
            let body = signed.get(|| {
                if was_delayed.load(Ordering::SeqCst) && !is_date_fixed.load(Ordering::SeqCst) {
                    *date() = platform.wall().max(request.generated);
                }
                let (id, generated) = (RequestId::from_bytes(platform.random_bytes()), *date());
                let issued = platform.wall().max(generated);
                let signed =
                    Verified::sign(VersionRequest { request: id, issued, generated, ..request.clone() }, &identity);
                let quote = identity.quote(&Challenge::of_request(&signed));
                quote.map(|quote| AddOwnVersion { request: signed.bytes().to_vec(), quote })
            });
            let body = (*body).as_ref().map_err(|source| ClientError::NoQuote { address, source: source.clone() })?;
            // A wait for the backup must not use up the limit of enrolments. It can also last longer than custodians accept a version.
            let is_old = platform.wall() > date().plus(Millis(limits::OWN_VERSION_AGE_MS / 2));
            let waiting = || awaiting_backup.lock().unwrap_or_else(PoisonError::into_inner);
            if !waiting().remove(&address) && !is_old {
                let added: Result<OwnVersionAdded, _> = client.post_json("/v1/own-keys", body);
                let is_delayed = added.as_ref().is_err_and(|error| error.cause() == Some(Reason::AwaitsBackup));
                if is_delayed { &was_delayed } else { &is_date_fixed }.store(true, Ordering::SeqCst);
                added?;
            }
            let note_wait = |error: &ClientError| {
                waiting().extend((error.cause() == Some(Reason::AwaitsBackup)).then_some(address))
            };
            let got = release(client).inspect_err(note_wait)?;
            if !generated.as_ref().is_some_and(|generated| generated.ct_eq(&got.key)) {
                let what = "the released key is not the one that this machine generated".to_owned();
                return Err(ClientError::Useless { address, what, passing: false });
            }
            Ok(got)
        };
        self.for_votes().ask(exchange).map(|answered| keys::with_failures(self, answered))
    }
}

/// Submits a version without a root and a capsule. Custodians record their refusal, and cast no vote.
fn report_outdated_file(
    client: &mut Client,
    identity: &Identity,
    tenant: TenantId,
    key: KeyId,
) -> Option<OwnVersionAdded> {
    let platform = client.platform().clone();
    let request = VersionRequest {
        suite: Suite::V1,
        tenant,
        request: RequestId::from_bytes(platform.random_bytes()),
        agent: identity.principal(),
        issued: platform.wall(),
        key,
        version: VersionId::from_bytes([0; 16]),
        generated: platform.wall(),
        root: RootId::from_bytes([0; 32]),
        capsule: Vec::new(),
        envelope: None,
        envelope_bytes: Vec::new(),
    };
    let signed = Verified::sign(request, identity);
    let quote = identity.quote(&Challenge::of_request(&signed)).ok()?;
    client.post_json("/v1/own-keys", &AddOwnVersion { request: signed.bytes().to_vec(), quote }).ok()
}

/// The nodes that name the public keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Nearest,
    Several,
}

/// The public keys of the pinned root.
#[derive(Clone)]
struct PublicKeys {
    /// The answer without its committees, whose encodings differ between epochs.
    shown: SealingKeys,
    committees: Vec<RootPublic<Ristretto>>,
    terms: Vec<TermKey>,
    source: Source,
}

impl Confirmable for PublicKeys {
    fn agrees_with(&self, other: &Self) -> bool {
        self.shown == other.shown
    }

    fn is_enough_alone(&self) -> bool {
        self.source == Source::Nearest && self.shown.sets.is_none()
    }
}

#[cfg(test)]
#[path = "own_keys_tests.rs"]
mod tests;
