//! Generations of leased keyrings: which one new versions are sealed to, who could read each, and how to renew them
//! after a reader was expelled.
//!
//! Versions are sealed only to a generation that a lessee other than its creator attested. Lessees attest automatically
//! as soon as they reach enough custodians; until then, commands wait a while and say for what. In a partition without
//! a quorum, no lessee can attest; to create keys there, pass `--unattested`.
//!
//! During a halt, no lessee can attest either, but keys have to be replaced before it is lifted. Commands then seal to a
//! generation that their own signer opened. An attestation protects against a dishonest creator, and this one knows the new
//! versions anyway. No machine gets them before a lessee has opened the generation.

use std::time::Duration;

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::{Body, CustodyClass, GenerationRef, MaskScope, NewGeneration, Role, Scope};
use keymesh_wire::ids::{KeyringId, PrincipalId, RootId};
use keymesh_wire::masks::SetKeys;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::time::WallTime;

use super::change_set::{BaseState, ChangeSet};
use super::connect::NodeSelection;
use super::env::Env;
use super::partial_tenant::PartialTenant;
use super::{names, sealing};
use crate::error::{AdminError, ErrorKind};
use crate::rules::generations::{Members, Readiness, best_readiness, readiness};
use crate::text::format::count;
use crate::text::names::keyring_path;
use crate::warning::WarningKind;

/// Time that a command waits for a lessee.
const ATTESTATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Number of generations in one submission.
const BATCH_SIZE: usize = 64;

impl Members {
    /// Reads the members from the mesh's document. If no node returns it, every node counts as a member.
    pub(crate) fn of_mesh(env: &Env) -> Self {
        Self::new(env.mesh_state())
    }
}

/// The signer of new versions, with everything outside the tenant that decides which generations it can use.
#[derive(Debug)]
pub(crate) struct Sealer {
    pub who: PrincipalId,
    pub members: Members,
    /// The start of the command.
    pub now: WallTime,
    is_mesh_halted: bool,
}

impl Sealer {
    pub fn of<G>(env: &Env, changes: &ChangeSet<G>) -> Self {
        let (now, halt) = (env.now(), env.mesh_state().and_then(|mesh| mesh.halt.as_ref()));
        let is_mesh_halted = halt.is_some_and(|halt| halt.is_active(now));
        Self { who: changes.signer.principal(), members: Members::of_mesh(env), now, is_mesh_halted }
    }

    /// Returns true if a halt keeps lessees from opening, and so from attesting, a keyring's generations.
    pub fn is_halted(&self, tenant: &PartialState, keyring: &KeyringId) -> bool {
        self.is_mesh_halted || tenant.halt_of(keyring, self.now).is_some()
    }

    /// Returns true if the signer may open a generation of a keyring.
    pub(crate) fn may_open(&self, tenant: &PartialState, keyring: &KeyringId) -> bool {
        tenant.may(&self.who, Role::KeyringMaker, Scope::Keyring(*keyring))
    }

    /// Returns a keyring's readiness for this signer, which differs during a halt: see the [module](self).
    pub(crate) fn readiness(&self, tenant: &PartialState, id: &KeyringId, usual: Readiness) -> Readiness {
        let (Readiness::Awaited(awaited), Some(keyring)) = (&usual, tenant.keyrings().get(id)) else { return usual };
        // Nodes accept an unattested generation only if they know no better one.
        if !self.is_halted(tenant, id) || keyring.current(|_| true).is_some() {
            usual
        } else if keyring.generation(awaited).is_some_and(|generation| generation.creator == self.who) {
            Readiness::Current(*awaited)
        } else if self.may_open(tenant, id) {
            Readiness::None
        } else {
            usual
        }
    }
}

/// Waits until the keyrings have a generation to seal to, and returns a change set on the tenant's new state. Call this
/// first, because it drops earlier statements. When the time is over, it returns even if some keyrings have none. It does not
/// wait for halted keyrings.
pub(crate) fn await_attested<G: BaseState>(
    env: &Env,
    mut changes: ChangeSet<G>,
    keyrings: &[KeyringId],
    sealer: &Sealer,
) -> Result<ChangeSet<G>, AdminError> {
    let tenant = changes.held.tenant();
    let mut known = keyrings.iter().filter_map(|id| tenant.keyrings().get(id));
    known.try_for_each(|keyring| sealing::ensure_not_lost(tenant, &keyring.root))?;
    let until = env.platform.instant() + ATTESTATION_TIMEOUT;
    let mut was_shown = false;
    loop {
        let waits = |changes: &ChangeSet<G>| {
            let tenant = changes.held.tenant();
            let known =
                keyrings.iter().filter(|id| !sealer.is_halted(tenant, id)).filter_map(|id| tenant.keyrings().get(id));
            let best = known.map(|ring| best_readiness(tenant, ring, &sealer.members));
            best.filter(|readiness| matches!(readiness, Some(Readiness::Awaited(_)))).count()
        };
        let waiting = waits(&changes);
        if waiting == 0 || env.platform.instant() >= until {
            return Ok(changes);
        }
        if !was_shown {
            let keyrings = count(waiting, "keyring");
            env.progress(format!("waiting for a lessee to attest the generation of {keyrings} ..."));
            was_shown = true;
        }
        env.platform.sleep(POLL_INTERVAL);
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
    fn of(tenant: &PartialState, keyring: &str, sealer: &Sealer, caution: Caution) -> Option<Self> {
        let id = names::keyring(tenant, keyring).ok()?;
        let known = tenant.keyrings().get(&id)?;
        let generation = match readiness(known, &sealer.members).map(|usual| sealer.readiness(tenant, &id, usual)) {
            None => None,
            Some(Readiness::Current(generation)) => Some(generation),
            Some(Readiness::Awaited(generation)) if caution == Caution::Unattested => Some(generation),
            Some(Readiness::Awaited(_) | Readiness::None) => return None,
        };
        let publics = match generation {
            Some(generation) => vec![known.generation(&generation)?.generation.public.to_vec()],
            None => {
                let root = tenant.roots().get(&known.root).filter(|root| root.live)?;
                let committees = root.committees.iter().map(|committee| committee.public.clone());
                let terms = root.hardware.iter().map(|served| Some(served.term.key.clone()));
                committees.chain(terms).collect::<Option<_>>()?
            }
        };
        let hybrid = generation.and_then(|id| known.generation(&id)?.generation.hybrid_key().cloned());
        let sets = tenant.masks().keys_for(&known.root, MaskScope::All).filter(|_| generation.is_none()).cloned();
        Some(Self { keyring: id, generation, root: known.root, first_root: known.first_root, publics, hybrid, sets })
    }
}

/// Returns the recipient of a new version in a keyring, named by path or id. Custodians that could open the root have
/// to agree on it. If no generation is usable, opens one, provided that the signer may.
pub fn ready(
    env: &Env,
    mut changes: ChangeSet<PartialTenant>,
    named: &str,
    caution: Caution,
) -> Result<(ChangeSet<PartialTenant>, Recipient), AdminError> {
    let sealer = Sealer::of(env, &changes);
    let keyring = names::keyring(changes.held.tenant(), named)?;
    let state = |tenant: &PartialState| {
        let usual = readiness(tenant.keyrings().get(&keyring)?, &sealer.members)?;
        Some(sealer.readiness(tenant, &keyring, usual))
    };
    let path = keyring_path(changes.held.tenant(), &keyring);
    // After the admins have turned masks on, the generations from before are usable, but too weak.
    let tenant = changes.held.tenant();
    let best = tenant.keyrings().get(&keyring).and_then(|known| best_readiness(tenant, known, &sealer.members));
    let is_weak = best == Some(Readiness::None) && caution == Caution::Attested && !sealer.is_halted(tenant, &keyring);
    if (is_weak || state(tenant) == Some(Readiness::None)) && sealer.may_open(tenant, &keyring) {
        env.progress(format!("opening a new generation of {path}"));
        let opened = renew(env, &mut changes, named)?;
        changes = send_generation(env, changes, &opened)?;
    }
    if caution == Caution::Attested {
        changes = await_attested(env, changes, &[keyring], &sealer)?;
    }
    let is_halted = sealer.is_halted(changes.held.tenant(), &keyring);
    match state(changes.held.tenant()) {
        Some(Readiness::Awaited(generation)) if caution == Caution::Attested && is_halted => {
            let what = format!("no lessee can attest generation {} of {path} during the halt", generation.number);
            let hint = "let the person who opened it run this command, or repeat it after `keymesh halt lift`";
            return Err(AdminError::new(ErrorKind::Unattested, what).hint(hint));
        }
        Some(Readiness::Awaited(generation)) if caution == Caution::Attested => {
            let what = format!(
                "no lessee attested generation {} of {path} within {} s, and keys are sealed only to attested generations",
                generation.number,
                ATTESTATION_TIMEOUT.as_secs()
            );
            return Err(AdminError::new(ErrorKind::Unattested, what).hint(
                "lessees attest automatically once they reach enough custodians: check `keymesh status` and try again, \
                 or pass `--unattested` to seal to it anyway",
            ));
        }
        Some(Readiness::None) => return Err(sealing::no_generation(&path)),
        None | Some(Readiness::Current(_) | Readiness::Awaited(_)) => {}
    }
    let what = format!("the recipient of new versions in keyring {path}");
    let recipient = changes.held.decide(&what, |tenant| Recipient::of(tenant, named, &sealer, caution))?;
    let recipient = recipient.ok_or_else(|| AdminError::no_root(changes.held.tenant().name()))?;
    warn_if_exposed(env, changes.held.tenant(), &recipient, &path);
    Ok((changes, recipient))
}

/// Warns if a new version is protected worse against quantum computers than the admins decided.
fn warn_if_exposed(env: &Env, tenant: &PartialState, recipient: &Recipient, path: &str) {
    let Some(keyring) = tenant.keyrings().get(&recipient.keyring) else { return };
    let best = tenant.best_protection(keyring);
    let generation = recipient.generation.and_then(|id| keyring.generation(&id));
    if generation.is_some_and(|generation| tenant.protection_of_generation(keyring, generation) < best) {
        env.warn(
            WarningKind::WeakProtection,
            format!(
                "this version is not fully protected against quantum computers, because its generation is older than \
             the protection; run `keymesh key rotate --due --keyring {path}` before you use it"
            ),
        );
    } else if best == 0
        && tenant.masks().covers(keyring.mask_scope())
        && !tenant.masks().is_awaited(&keyring.root, keyring.mask_scope())
    {
        env.warn(
            WarningKind::WeakProtection,
            "this version is not protected against quantum computers yet; `keymesh tenant post-quantum` shows why",
        );
    }
}

/// Like [`open`], for a keyring named by path or id in a tenant that was read in part. Custodians that could open the root
/// have to agree on it.
pub fn renew(env: &Env, changes: &mut ChangeSet<PartialTenant>, named: &str) -> Result<GenerationRef, AdminError> {
    let keyring = names::keyring(changes.held.tenant(), named)?;
    let root = changes.held.tenant().keyrings().get(&keyring).map(|known| known.root);
    let is_it = |tenant: &PartialState| names::keyring(tenant, named).is_ok_and(|found| found == keyring);
    if let Some(root) = root {
        changes.held.agree_on_root(root, is_it)?;
    }
    open(env, changes, keyring)
}

/// Sends a new generation, and returns a change set on a state that has it, unless the nodes do not show it in time.
fn send_generation(
    env: &Env,
    changes: ChangeSet<PartialTenant>,
    opened: &GenerationRef,
) -> Result<ChangeSet<PartialTenant>, AdminError> {
    let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
    let mut changes = ChangeSet::on(changes.send(env, NodeSelection::All)?.held, doors, signer);
    let until = env.platform.instant() + ATTESTATION_TIMEOUT;
    let has_it = |tenant: &PartialState| tenant.keyrings().get(&opened.keyring)?.generation(opened).map(drop);
    while has_it(changes.held.tenant()).is_none() && env.platform.instant() < until {
        env.platform.sleep(POLL_INTERVAL);
        changes.reread(env)?;
    }
    Ok(changes)
}

/// Opens a generation in each leased keyring, of one root or of all, that has none with the best protection. Returns the number of
/// these keyrings.
pub(crate) fn open_missing(
    env: &Env,
    mut changes: ChangeSet,
    root: Option<RootId>,
) -> Result<(usize, ChangeSet), AdminError> {
    let (sealer, tenant) = (Sealer::of(env, &changes), changes.held.tenant());
    let lacking = tenant.keyrings.iter().filter(|(id, keyring)| {
        root.is_none_or(|root| keyring.root == root)
            && best_readiness(tenant, keyring, &sealer.members) == Some(Readiness::None)
            && sealer.may_open(tenant, id)
    });
    let lacking: Vec<KeyringId> = lacking.map(|(id, _)| *id).collect();
    let mut done = 0;
    for batch in lacking.chunks(BATCH_SIZE) {
        for keyring in batch {
            open(env, &mut changes, *keyring)?;
        }
        let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
        changes = ChangeSet::on(changes.send(env, NodeSelection::First)?.held, doors, signer);
        done += batch.len();
        env.progress(format!("opened {done} of {}", count(lacking.len(), "generation")));
    }
    Ok((done, changes))
}

/// Adds a statement that opens a new generation of a keyring.
pub fn open<G: BaseState>(
    env: &Env,
    changes: &mut ChangeSet<G>,
    keyring: KeyringId,
) -> Result<GenerationRef, AdminError> {
    let tenant = changes.held.confirmed_tenant(env)?;
    let known = tenant.keyrings().get(&keyring);
    let Some(known) = known.filter(|known| matches!(known.class, CustodyClass::Leased { .. })) else {
        return Err(AdminError::usage("a quorum keyring has no generations; each version is a separate capsule"));
    };
    let number = known.next_number();
    let (generation, capsule) = sealing::generation(env, tenant, known.root, keyring, number)?;
    let root = known.named_root();
    changes.add_ciphertext(capsule);
    let opened = Some(changes.add(env, &Body::OpenGeneration(NewGeneration { keyring, generation, root }))?);
    Ok(GenerationRef { keyring, number, opened })
}
