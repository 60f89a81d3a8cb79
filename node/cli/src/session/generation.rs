//! Generations of leased keyrings: which one new versions are sealed to, who could read each, and how to renew them
//! after a reader was expelled.
//!
//! Versions are sealed only to a generation that a lessee other than its creator attested. Lessees attest automatically
//! as soon as they reach enough custodians; until then, commands wait a while and say for what. In a partition without
//! a quorum, no lessee can attest; to create keys there, pass `--unattested`.

use std::thread;
use std::time::{Duration, Instant};

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, CustodyClass, GenerationRef, MaskScope, NewGeneration};
use keymesh_wire::ids::{KeyringId, RootId};
use keymesh_wire::masks::SetKeys;
use keymesh_wire::sealing::hybrid::HybridPublic;

use super::change_set::{BaseState, ChangeSet};
use super::env::Env;
use super::partial_tenant::PartialTenant;
use super::{names, sealing};
use crate::error::{CliError, ErrorKind};
use crate::report::generations::{Members, Readiness, best_readiness, readiness};
use crate::text::names::keyring_path;
use crate::text::output::count;

/// Time that a command waits for a lessee.
const ATTESTATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

impl Members {
    /// Reads the members from the mesh's document. If no node returns it, every node counts as a member.
    pub fn of_mesh(env: &Env) -> Self {
        Self::new(env.mesh_state())
    }
}

/// Waits until the keyrings have a generation to seal to, and returns a change set on the tenant's new state. Call this
/// first, because it drops earlier statements. When the time is over, it returns even if some keyrings have none.
pub fn await_attested<G: BaseState>(
    env: &Env,
    mut changes: ChangeSet<G>,
    keyrings: &[KeyringId],
    members: &Members,
) -> Result<ChangeSet<G>, CliError> {
    let until = Instant::now() + ATTESTATION_TIMEOUT;
    let mut was_shown = false;
    loop {
        let waits = |changes: &ChangeSet<G>| {
            let known = keyrings.iter().filter_map(|id| changes.held.tenant().keyrings.get(id));
            let best = known.map(|ring| best_readiness(changes.held.tenant(), ring, members));
            best.filter(|readiness| matches!(readiness, Some(Readiness::Awaited(_)))).count()
        };
        let waiting = waits(&changes);
        if waiting == 0 || Instant::now() >= until {
            return Ok(changes);
        }
        if !was_shown {
            let keyrings = count(waiting, "keyring");
            env.progress(format!("waiting for a lessee to attest the generation of {keyrings} ..."));
            was_shown = true;
        }
        thread::sleep(POLL_INTERVAL);
        changes.reread(env)?;
    }
}

/// The generations that a version may be sealed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caution {
    /// Attested ones, after waiting for a lessee if necessary.
    Attested,
    /// Also an unattested one, if there is no better one, for use in a partition without a quorum.
    Unattested,
}

/// The recipient of a new version: a generation of a leased keyring, or the root of a quorum keyring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipient {
    pub keyring: KeyringId,
    /// `None` for a quorum keyring.
    pub generation: Option<GenerationRef>,
    root: RootId,
    /// The root that another one replaced. It decides whether versions name theirs.
    first_root: Option<RootId>,
    publics: Vec<Vec<u8>>,
    /// The hybrid key of the generation.
    hybrid: Option<HybridPublic>,
    /// The keys for the mask in a quorum keyring.
    sets: Option<SetKeys>,
}

impl Recipient {
    /// Determines the recipient from one state of the tenant. Returns `None` while there is none that `caution` allows.
    fn of(tenant: &TenantState, keyring: &str, members: &Members, caution: Caution) -> Option<Self> {
        let id = names::keyring(tenant, keyring).ok()?;
        let known = tenant.keyrings.get(&id)?;
        let generation = match readiness(known, members) {
            None => None,
            Some(Readiness::Current(generation)) => Some(generation),
            Some(Readiness::Awaited(generation)) if caution == Caution::Unattested => Some(generation),
            Some(Readiness::Awaited(_) | Readiness::None) => return None,
        };
        let publics = match generation {
            Some(generation) => vec![known.generation(&generation)?.generation.public.to_vec()],
            None => {
                let root = tenant.roots.get(&known.root).filter(|root| root.live)?;
                let committees = root.committees.iter().map(|committee| committee.public.clone());
                let terms = root.hardware.iter().map(|served| Some(served.term.key.clone()));
                committees.chain(terms).collect::<Option<_>>()?
            }
        };
        let hybrid = generation.and_then(|id| known.generation(&id)?.generation.hybrid_key().cloned());
        let sets = tenant.masks.keys_for(&known.root, MaskScope::All).filter(|_| generation.is_none()).cloned();
        Some(Self { keyring: id, generation, root: known.root, first_root: known.first_root, publics, hybrid, sets })
    }
}

/// Returns the recipient of a new version in a keyring, named by path or id. Custodians that could open the root have
/// to agree on it.
pub fn ready(
    env: &Env,
    changes: ChangeSet<PartialTenant>,
    named: &str,
    caution: Caution,
) -> Result<(ChangeSet<PartialTenant>, Recipient), CliError> {
    let members = Members::of_mesh(env);
    let keyring = names::keyring(changes.held.tenant(), named)?;
    let mut changes = match caution {
        Caution::Attested => await_attested(env, changes, &[keyring], &members)?,
        Caution::Unattested => changes,
    };
    let Some(known) = changes.held.tenant().keyrings.get(&keyring) else {
        unreachable!("a keyring that was found is there")
    };
    let path = keyring_path(changes.held.tenant(), &keyring);
    match readiness(known, &members) {
        Some(Readiness::Awaited(generation)) if caution == Caution::Attested => {
            let what = format!(
                "no lessee attested generation {} of {path} within {} s, and keys are sealed only to attested generations",
                generation.number,
                ATTESTATION_TIMEOUT.as_secs()
            );
            return Err(CliError::new(ErrorKind::Unattested, what).hint(
                "lessees attest automatically once they reach enough custodians: check `keymesh status` and try again, \
                 or pass `--unattested` to seal to it anyway",
            ));
        }
        Some(Readiness::None) => return Err(sealing::no_generation(&path)),
        None | Some(Readiness::Current(_) | Readiness::Awaited(_)) => {}
    }
    let what = format!("the recipient of new versions in keyring {path}");
    let recipient = changes.held.decide(&what, |tenant| Recipient::of(tenant, named, &members, caution))?;
    let recipient = recipient.ok_or_else(|| CliError::no_root(&changes.held.tenant().name))?;
    warn_if_exposed(env, changes.held.tenant(), &recipient, &path);
    Ok((changes, recipient))
}

/// Warns if a new version is protected worse against quantum computers than the admins decided.
fn warn_if_exposed(env: &Env, tenant: &TenantState, recipient: &Recipient, path: &str) {
    let Some(keyring) = tenant.keyrings.get(&recipient.keyring) else { return };
    let best = tenant.best_protection(keyring);
    let generation = recipient.generation.and_then(|id| keyring.generation(&id));
    if generation.is_some_and(|generation| tenant.protection_of_generation(keyring, generation) < best) {
        env.progress(format!(
            "warning: this version is not fully protected against quantum computers, because its generation is older than \
             the protection; run `keymesh key rotate --due --keyring {path}` before you use it"
        ));
    } else if best == 0
        && tenant.masks.covers(keyring.mask_scope())
        && !tenant.masks.is_awaited(&keyring.root, keyring.mask_scope())
    {
        env.progress(
            "warning: this version is not protected against quantum computers yet; `keymesh tenant post-quantum` shows why",
        );
    }
}

/// Adds a statement that opens a new generation of a keyring.
pub fn open<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    keyring: KeyringId,
) -> Result<GenerationRef, CliError> {
    let tenant = changes.held.tenant();
    let known = tenant.keyrings.get(&keyring);
    let Some(known) = known.filter(|known| matches!(known.class, CustodyClass::Leased { .. })) else {
        return Err(CliError::usage("a quorum keyring has no generations; each version is a separate capsule"));
    };
    let number = known.next_number();
    let (generation, capsule) = sealing::generation(&env.authors, tenant, known.root, keyring, number)?;
    let root = known.named_root();
    changes.add_ciphertext(capsule);
    let opened = Some(changes.add(env, &Body::OpenGeneration(NewGeneration { keyring, generation, root }))?);
    Ok(GenerationRef { keyring, number, opened })
}
