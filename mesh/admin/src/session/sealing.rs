//! Generates secrets and seals them: generations of leased keyrings, and versions of keys.
//!
//! Guarantees (I1, I10): a generated secret exists only during one call, in locked memory. It is sealed together with
//! the ids for which it was generated, and only its ciphertext is returned. The root keys come from the tenant's own
//! folded document.

use keymesh_advisor::partial_state::PartialState;
use keymesh_custody::hardware::TermKey;
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_mesh::masks::{Recipient, Sealed, SealingError};
use keymesh_mesh::state::tenant::RootState;
use keymesh_wire::body::{CommitteeSpec, CustodyClass, Generation, GenerationRef, MaskScope};
use keymesh_wire::ids::{KeyId, KeyringId, RootId, VersionId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose, VersionLabel};
use keymesh_wire::secret::{Secret32, Secret64, SecretBytes};
use keymesh_wire::suite::Suite;

use super::env::Env;
use crate::error::{AdminError, ErrorKind};
use crate::text::names::keyring_path;
use crate::warning::WarningKind;

/// The length of a data key in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyBytes {
    /// 256 bits.
    Short,
    /// 512 bits, for AES-256 in XTS mode without key derivation.
    Long,
}

impl KeyBytes {
    /// Returns `None` for a length that keymesh does not generate.
    pub fn of(bytes: usize) -> Option<Self> {
        match bytes {
            32 => Some(Self::Short),
            64 => Some(Self::Long),
            _ => None,
        }
    }
}

/// The plaintext of a new version.
#[derive(Debug)]
pub enum Material {
    /// Random bytes of this length.
    Generated(KeyBytes),
    /// A key that the user has.
    Imported(SecretBytes),
    /// A generated secret that another program needs as text.
    Text(SecretBytes),
}

/// Returns the public keys of a root's committees and of its hardware terms.
pub(crate) fn publics(
    tenant: &PartialState,
    root: &RootId,
) -> Result<(Vec<RootPublic<Ristretto>>, Vec<TermKey>), AdminError> {
    let none = || AdminError::no_root(tenant.name());
    let root = tenant.roots().get(root).filter(|root| root.live).ok_or_else(none)?;
    let public = |bytes: &Option<Vec<u8>>| {
        let parsed = bytes.as_deref().and_then(|bytes| RootPublic::<Ristretto>::from_bytes(bytes).ok());
        parsed.ok_or_else(none)
    };
    let committees: Result<_, AdminError> = root.committees.iter().map(|committee| public(&committee.public)).collect();
    let terms: Result<_, AdminError> =
        root.hardware.iter().map(|served| TermKey::from_bytes(&served.term.key).map_err(|_| none())).collect();
    Ok((committees?, terms?))
}

/// Calls `seal` with the keys of a root. They include those of its sets if capsules in this scope get masks.
fn to_root<T>(
    tenant: &PartialState,
    root: RootId,
    scope: MaskScope,
    seal: impl FnOnce(Recipient<'_>) -> Result<T, SealingError>,
) -> Result<T, AdminError> {
    let (committees, terms) = publics(tenant, &root)?;
    if tenant.masks().is_awaited(&root, scope) {
        let what = format!("root {root} accepts no keys until they are protected against quantum computers");
        return Err(AdminError::new(ErrorKind::Seal, what).hint("see what it waits for: keymesh tenant post-quantum"));
    }
    Ok(seal(Recipient { committees: &committees, terms: &terms, sets: tenant.masks().keys_for(&root, scope) })?)
}

pub(crate) fn label(tenant: &PartialState, root: RootId, keyring: KeyringId, purpose: CapsulePurpose) -> Vec<u8> {
    CapsuleLabel { suite: Suite::V1, mesh: tenant.mesh(), tenant: tenant.id(), root, keyring, purpose }.bytes()
}

/// Generates a new generation. Also returns the capsule with its secret key.
pub fn generation(
    env: &Env,
    tenant: &PartialState,
    root: RootId,
    keyring: KeyringId,
    number: u32,
) -> Result<(Generation, Sealed), AdminError> {
    let label = |public| label(tenant, root, keyring, CapsulePurpose::Generation { number, public });
    let seal = |to: Recipient<'_>| env.authors.generation(to, number, label, env.now(), &mut env.platform.rng());
    to_root(tenant, root, MaskScope::Leased, seal).map(|(generation, capsule, _)| (generation, capsule))
}

/// Seals a new version of a key: to `generation` in a leased keyring, to the root in a quorum keyring.
pub fn version(
    env: &Env,
    tenant: &PartialState,
    place: (KeyringId, Option<GenerationRef>),
    (key, version): (KeyId, VersionId),
    material: &Material,
) -> Result<Sealed, AdminError> {
    let seal = |secret: &[u8]| seal_version(env, tenant, place, key, version, secret);
    match material {
        Material::Imported(secret) | Material::Text(secret) => seal(secret.expose_secret()),
        Material::Generated(KeyBytes::Short) => seal(Secret32::random(&mut env.platform.rng()).expose_secret()),
        Material::Generated(KeyBytes::Long) => seal(Secret64::random(&mut env.platform.rng()).expose_secret()),
    }
}

fn seal_version(
    env: &Env,
    tenant: &PartialState,
    (keyring, generation): (KeyringId, Option<GenerationRef>),
    key: KeyId,
    version: VersionId,
    secret: &[u8],
) -> Result<Sealed, AdminError> {
    let known = tenant.keyrings().get(&keyring).ok_or_else(|| {
        AdminError::not_found("keyring", keyring, format!("tenant {}", tenant.name()))
            .hint("see `keymesh keyring list`")
    })?;
    ensure_not_lost(tenant, &known.root)?;
    warn_of_lost_custodians(env, tenant, &known.root);
    let rng = &mut env.platform.rng();
    match &known.class {
        CustodyClass::Leased { .. } => {
            let chosen = generation.and_then(|generation| known.generation(&generation));
            let chosen = chosen.ok_or_else(|| no_generation(&keyring_path(tenant, &keyring)))?;
            let label = VersionLabel {
                suite: Suite::V1,
                mesh: tenant.mesh(),
                tenant: tenant.id(),
                keyring,
                generation: chosen.id.number,
                key,
                version,
            };
            Ok(env.authors.version(&chosen.generation, &label.bytes(), secret, env.now(), rng)?)
        }
        CustodyClass::Quorum => {
            let label = label(tenant, known.root, keyring, CapsulePurpose::Version { key, version });
            to_root(tenant, known.root, MaskScope::All, |to| env.authors.capsule(to, &label, secret, env.now(), rng))
        }
    }
}

/// Returns an error if nothing that is sealed to a root could ever open.
pub(crate) fn ensure_not_lost(tenant: &PartialState, root: &RootId) -> Result<(), AdminError> {
    // No quorum shows a lost root, so the command has then read the whole document.
    let state = tenant.roots().get(root).map(|root| tenant.assume_loaded().root_state(root, |_| false));
    if state != Some(RootState::Lost) {
        return Ok(());
    }
    let what =
        format!("root {root} has lost its custodians and has no recovery holders, so a new key would never open");
    Err(AdminError::new(ErrorKind::Seal, what).hint("see `keymesh status`"))
}

/// Warns if the tenant's nodes cannot open what is sealed to a root, as after a restore.
fn warn_of_lost_custodians(env: &Env, tenant: &PartialState, root: &RootId) {
    let has_too_few = |spec: &CommitteeSpec| {
        spec.members.iter().filter(|member| !tenant.nodes().contains_key(member)).count() >= spec.quorum().to_lose()
    };
    if tenant.roots().get(root).is_some_and(|root| root.committees.iter().any(|committee| has_too_few(&committee.spec)))
    {
        let what = format!("root {root} has lost its custodians, so new keys open only if recovery holders recover it");
        env.warn(WarningKind::LossOfKeys, format_args!("{what}; see `keymesh status`"));
    }
}

/// Returns the error for a keyring of which no generation accepts new versions.
pub(crate) fn no_generation(keyring: &str) -> AdminError {
    let what = format!(
        "no generation of {keyring} accepts new key versions, because a reader was expelled, a lessee reported a false \
         public key, or the root was replaced (`keymesh keyring show`)"
    );
    let hint = format!("an admin or a keyring-maker opens a new one with `keymesh keyring renew {keyring}`");
    AdminError::new(ErrorKind::NoGeneration, what).hint(hint)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use keymesh_client::platform::System;
    use keymesh_mesh::state::Document;
    use keymesh_wire::body::{Body, NewKeyring, NewNamespace, Person, Placement, TenantGenesis, keyring_id};
    use keymesh_wire::ids::{BlobHash, MeshId, NodeId, Nonce};
    use keymesh_wire::sealing::{SealingSecret, open_with};
    use keymesh_wire::sign::Identity;
    use keymesh_wire::statement::CheckedStatement;
    use keymesh_wire::time::{Millis, WallTime};

    use super::*;
    use crate::testing::document::key_of;
    use crate::{Context, Options};

    /// Returns a tenant with one keyring of this class, whose root does not exist.
    fn tenant(class: CustodyClass) -> (Document, KeyringId) {
        let ann = Identity::from_seed(Secret32::build(|out| out.fill(1)));
        let node = Placement {
            node: NodeId::from_bytes([2; 32]),
            sealing: [0; 32],
            zone: "aws/a".into(),
            provider: "aws".into(),
            lessee: true,
            own: false,
        };
        let genesis = TenantGenesis {
            mesh: MeshId::from_bytes([3; 32]),
            name: "acme".into(),
            admins: vec![Person { principal: ann.principal(), name: "ann".into() }],
            endorsements: 1,
            nodes: vec![node],
            salt: Nonce::from_bytes([0; 16]),
        };
        let genesis =
            CheckedStatement::sign(&Body::TenantGenesis(genesis), None, vec![], WallTime(0), &ann).expect("valid");
        let mut document = Document::begin(genesis).expect("begins");
        let say = |document: &mut Document, body: &Body| {
            let parents = document.graph().parents_for_new();
            let statement =
                CheckedStatement::sign(body, Some(document.id()), parents, WallTime(1), &ann).expect("valid");
            let id = statement.id();
            document.insert(statement);
            document.refold();
            id
        };
        let space = Body::CreateNamespace(NewNamespace { parent: None, name: "payments".into() });
        let namespace = say(&mut document, &space).into();
        let (nonce, root) = (Nonce::from_bytes([4; 16]), RootId::from_bytes([5; 32]));
        let ring = NewKeyring { nonce, namespace, name: "volumes".into(), root, class };
        say(&mut document, &Body::CreateKeyring(ring));
        let id = keyring_id(&document.id(), &ann.principal(), &nonce);
        (document, id)
    }

    fn env() -> Env {
        Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("ann")))
    }

    #[test]
    fn a_leased_version_opens_only_with_its_generation_and_for_its_own_key() {
        let rng = &mut keymesh_client::system::randomness();
        let pair = SealingSecret::random(rng);
        let generation = Generation {
            number: 1,
            public: *pair.public().as_bytes(),
            capsule: BlobHash::from_bytes([6; 32]),
            hybrid: None,
        };
        let (document, keyring) = tenant(CustodyClass::Leased { generation, lease: Millis::seconds(60) });
        let state = document.tenant().expect("a tenant");
        let (key, id) = (KeyId::from_bytes([7; 32]), VersionId::from_bytes([8; 16]));
        let imported = Material::Imported(SecretBytes::from_vec(vec![9; 64]));
        let [short, long] = [KeyBytes::Short, KeyBytes::Long].map(Material::Generated);
        for (material, len) in [(short, 32), (long, 64), (imported, 64)] {
            let first = GenerationRef { keyring, number: 1, opened: None };
            let sealed =
                version(&env(), state, (keyring, Some(first)), (key, id), &material).expect("sealed").ciphertext;
            let unknown = GenerationRef { number: 2, ..first };
            for none in [None, Some(unknown)] {
                let refused = version(&env(), state, (keyring, none), (key, id), &material);
                assert_eq!(refused.expect_err("no generation"), no_generation("payments/volumes"));
            }
            let label = |key| VersionLabel {
                suite: Suite::V1,
                mesh: state.mesh,
                tenant: state.tenant,
                keyring,
                generation: 1,
                key,
                version: id,
            };
            assert_eq!(open_with(&pair, &label(key).bytes(), &[], &sealed).expect("opens").len(), len);
            let other = KeyId::from_bytes([9; 32]);
            assert!(open_with(&pair, &label(other).bytes(), &[], &sealed).is_err());
        }
    }

    #[test]
    fn nothing_is_sealed_to_a_root_that_is_not_live() {
        let (document, keyring) = tenant(CustodyClass::Quorum);
        let state = document.tenant().expect("a tenant");
        let (key, id) = (KeyId::from_bytes([7; 32]), VersionId::from_bytes([8; 16]));
        let refused = version(&env(), state, (keyring, None), (key, id), &Material::Generated(KeyBytes::Short));
        assert_eq!(refused.expect_err("not live"), AdminError::no_root("acme"));
    }
}
