//! Finds keys that are not sealed to their whole root, and pins that name another root (I1, I12).
//!
//! A capsule's proof covers all committees and hardware terms to which it is sealed, so no custodian has to open it. Versions in
//! leased keyrings have no proof; only their generations are checked.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use keymesh_advisor::partial_state::PartialState;
use keymesh_client::pins::{PinnedRoot, Pins};
use keymesh_custody::hardware::{StoredCapsule, TermKey};
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_wire::body::{CustodyClass, EnvelopeRef, KeyState};
use keymesh_wire::ids::{BlobHash, KeyringId, RootId};
use keymesh_wire::label::CapsulePurpose;
use serde::Serialize;

use crate::error::AdminError;
use crate::report::roots::hash_of;
use crate::session::change_set::BaseState as _;
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::sealing;
use crate::session::snapshot::Source;
use crate::text::Render;
use crate::text::format::{count, path_text, printable};
use crate::text::names::{key_path, keyring_path};
use crate::text::view::View;

/// Checks all keys of a tenant, and these files with pins.
pub fn check(env: &Env, name: Option<&str>, pins: &[PathBuf]) -> Result<SealingReport, AdminError> {
    let read = connect::tenant_document(env, name, NodeSelection::All)?;
    let tenant = read.held.confirmed_tenant(env)?;
    let mut report = SealingReport { tenant: tenant.name().clone(), pins: pins.len(), ..SealingReport::default() };
    for path in pins {
        if !has_true_roots(tenant, path)? {
            report.false_pins.push(path_text(path));
        }
    }
    let (roots, mut capsules) = (roots(tenant), capsules(tenant));
    let (source, mut missing) = (Source::all_nodes(env)?, capsules.keys().copied().collect::<BTreeSet<_>>());
    for mut reader in read.doors.iter().filter_map(|door| source.open(tenant.id().into(), door).ok()) {
        // The report names what no node returned.
        let _ = reader.find_ciphertexts(&mut missing, |bytes| {
            for capsule in capsules.remove(&BlobHash::of(&bytes)).into_iter().flatten() {
                report.checked += 1;
                if !roots.get(&capsule.root).is_some_and(|keys| capsule.is_sealed_to(tenant, keys, &bytes)) {
                    report.affected.insert(capsule.name);
                }
            }
            Ok(())
        });
    }
    report.unchecked = capsules.into_values().flatten().map(|capsule| capsule.name).collect();
    Ok(report)
}

/// Returns true if all roots in a file are roots of the tenant, with all their committees.
fn has_true_roots(tenant: &PartialState, path: &Path) -> Result<bool, AdminError> {
    let pins = Pins::read(path).map_err(AdminError::usage)?;
    let pins = pins.ok_or_else(|| AdminError::usage(format!("{} does not exist", path_text(path))))?;
    if pins.tenant != tenant.id() {
        let what = format!("{} belongs to another tenant, {}", path_text(path), pins.tenant);
        return Err(AdminError::usage(what).hint("name that tenant"));
    }
    let is_true = |pinned: &PinnedRoot| {
        tenant
            .roots()
            .values()
            .any(|root| hash_of(root).is_some_and(|hash| hash.eq_ignore_ascii_case(&pinned.public_hash)))
    };
    Ok(pins.roots.iter().all(is_true))
}

/// The public keys of a root's committees and hardware terms.
type RootKeys = (Vec<RootPublic<Ristretto>>, Vec<TermKey>);

fn roots(tenant: &PartialState) -> BTreeMap<RootId, RootKeys> {
    tenant.roots().keys().filter_map(|root| Some((*root, sealing::publics(tenant, root).ok()?))).collect()
}

/// A capsule as the tenant's statements describe it.
struct Capsule {
    name: String,
    keyring: KeyringId,
    root: RootId,
    /// It has one of these.
    purposes: Vec<CapsulePurpose>,
    envelope: Option<EnvelopeRef>,
}

impl Capsule {
    fn is_sealed_to(&self, tenant: &PartialState, (committees, terms): &RootKeys, bytes: &[u8]) -> bool {
        let label = |purpose: &CapsulePurpose| sealing::label(tenant, self.root, self.keyring, purpose.clone());
        let labels: Vec<Vec<u8>> = self.purposes.iter().map(label).collect();
        let envelope = self.envelope.as_ref().map(|envelope| envelope.hash.as_bytes());
        StoredCapsule::from_bytes(bytes, !terms.is_empty())
            .is_ok_and(|capsule| capsule.verify_layers(&labels, envelope, committees, terms).is_ok())
    }
}

/// Returns the capsules under live roots, by their hashes. Destroyed keys have none.
fn capsules(tenant: &PartialState) -> BTreeMap<BlobHash, Vec<Capsule>> {
    let mut all: BTreeMap<BlobHash, Vec<Capsule>> = BTreeMap::new();
    let mut add = |hash, capsule: Capsule| {
        if tenant.roots().get(&capsule.root).is_some_and(|root| root.live) {
            all.entry(hash).or_default().push(capsule);
        }
    };
    for (id, keyring) in tenant.keyrings() {
        for state in &keyring.generations {
            let (generation, root) = (&state.generation, state.root.unwrap_or(keyring.root));
            let name = format!("generation {} of {}", generation.number, keyring_path(tenant, id));
            let purposes = vec![CapsulePurpose::Generation { number: generation.number, public: generation.public }];
            add(generation.capsule, Capsule { name, keyring: *id, root, purposes, envelope: generation.envelope() });
        }
    }
    for (id, key) in tenant.loaded_keys().iter().filter(|(_, key)| key.state != KeyState::Destroyed) {
        let keyring = tenant.keyrings().get(&key.keyring).filter(|keyring| keyring.class == CustodyClass::Quorum);
        for wrapped in key.versions.iter().map(|version| &version.wrapped) {
            let Some(root) = keyring.and_then(|keyring| keyring.root_of(&wrapped.sealed_to(key.keyring))) else {
                continue;
            };
            let name = format!("version {} of {}", wrapped.version, key_path(tenant, id));
            let purposes = CapsulePurpose::of_version(*id, wrapped.version).into();
            add(wrapped.ciphertext, Capsule { name, keyring: key.keyring, root, purposes, envelope: wrapped.envelope });
        }
    }
    all
}

/// The result of `keymesh tenant check --keys`.
#[derive(Debug, Default, Serialize)]
pub struct SealingReport {
    tenant: String,
    /// The number of versions and generations whose ciphertexts were checked.
    checked: usize,
    /// The ones that are not sealed to their whole root.
    affected: BTreeSet<String>,
    /// The ones whose ciphertexts no node returned.
    unchecked: BTreeSet<String>,
    /// The number of files with pins.
    pins: usize,
    /// The files that pin a root which the tenant does not have.
    false_pins: Vec<String>,
}

impl Render for SealingReport {
    fn text(&self, _: &View) -> String {
        let (ciphertexts, files) = (count(self.checked, "ciphertext"), count(self.pins, "file"));
        let mut lines = vec![format!("tenant {}: checked {ciphertexts} and {files} with pins", self.tenant)];
        let mut list = |title: &str, names: Vec<&String>| {
            lines.extend((!names.is_empty()).then(|| title.to_owned()));
            lines.extend(names.into_iter().map(|name| format!("  {}", printable(name))));
        };
        list(
            "These are not sealed to their whole root, so others may know them. Honest custodians do not open them. Move \
             their data to new keys:",
            self.affected.iter().collect(),
        );
        list("No node returned these ciphertexts; try again when all nodes answer:", self.unchecked.iter().collect());
        list(
            "These files pin a root that the tenant does not have. Write them again with `keymesh agent config`, and run \
             `keymesh-agent volume status --check` with them:",
            self.false_pins.iter().collect(),
        );
        if !self.is_bad() {
            lines
                .push("All have their whole root. Of leased keyrings, only the generations can be checked.".to_owned());
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !(self.affected.is_empty() && self.unchecked.is_empty() && self.false_pins.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;
    use keymesh_client::system::randomness;
    use keymesh_custody::hardware::SoftwareKey;
    use keymesh_wire::ids::{KeyId, VersionId};

    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn a_capsule_without_a_committee_or_a_hardware_term_is_affected() {
        let files = [
            include_str!("../../../custody/tests/golden/root_public.hex"),
            include_str!("../../../custody/tests/golden/epoch_old_root_public.hex"),
        ];
        let public =
            |hex: &str| RootPublic::from_bytes(&HEXLOWER.decode(hex.trim().as_bytes()).expect("hex")).expect("a root");
        let whole: RootKeys = (files.map(public).into(), vec![SoftwareKey::generate(&mut randomness()).public()]);
        let (tenant, keyring, root) =
            (TestDocument::tenant(1), KeyringId::from_bytes([1; 32]), RootId::from_bytes([2; 32]));
        let purpose =
            CapsulePurpose::Version { key: KeyId::from_bytes([3; 32]), version: VersionId::from_bytes([4; 16]) };
        let label = sealing::label(tenant.state(), root, keyring, purpose.clone());
        let capsule = Capsule { name: String::new(), keyring, root, purposes: vec![purpose], envelope: None };
        let passes = |committees: usize, terms: usize| {
            let sealed =
                StoredCapsule::seal(&label, &whole.0[..committees], &whole.1[..terms], &[7; 32], &mut randomness());
            capsule.is_sealed_to(tenant.state(), &whole, &sealed.expect("sealed").to_bytes())
        };
        assert_eq!([passes(2, 1), passes(1, 1), passes(2, 0)], [true, false, false]);
    }
}
