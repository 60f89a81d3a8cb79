//! The keys that machines create and rotate themselves.
//!
//! They join the tenant's other keys, so admins also rotate, assign and destroy them, and they must survive disasters.

use keymesh_mesh::masks::{Authors, Recipient};
use keymesh_wire::body::{MaskScope, OwnKey, Owner, launcher_of_fleet};
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose};
use keymesh_wire::suite::Suite;

use crate::agents::request_id;
use crate::draw;
use crate::people::nonce;
use crate::workload::disasters::TENANT;
use crate::workload::{KnownKey, PendingRequest, Run};

impl Run {
    pub(super) fn owner(&self, member: usize) -> Owner {
        let vm = self.fleets.members[member].agent.instance;
        Owner { instance: vm.name(), launcher: launcher_of_fleet(vm.role) }
    }

    pub(super) fn own_key(&self, member: usize, number: u8) -> KeyId {
        OwnKey { owner: self.owner(member), number }.id(&self.tenants[TENANT].id, &self.fleet_keyring())
    }

    /// Lets a machine create or rotate a key, or repeat its last request, whose root may have been replaced since.
    pub(super) fn add_own_version(&mut self, node: usize, member: usize) {
        match self.fleets.members[member].last_version.clone().filter(|_| draw::chance(&mut self.world.rng, 300)) {
            Some(last) => self.send_version(node, member, last),
            None => {
                let number = [1, 1, 1, 8][self.place(4)];
                self.generate_version(node, member, self.own_key(member, number));
            }
        }
    }

    /// Lets a machine generate a version of any key, and request votes for it.
    pub(super) fn generate_version(&mut self, node: usize, member: usize, key: KeyId) {
        let data = self.fresh();
        let Some(request) = self.seal_version(node, member, key, &data) else { return };
        self.world.monitor.model.planted(key, request.version, &data);
        let (keyring, keys) = (self.fleet_keyring(), &mut self.tenants[TENANT].keys);
        match keys.iter_mut().find(|known| known.key == key) {
            Some(known) => known.data.push(data),
            None => keys.push(KnownKey { key, keyring, leased: false, data: vec![data] }),
        }
        self.fleets.members[member].last_version = Some(request.clone());
        self.send_version(node, member, request);
    }

    /// Signs a request for a version as this machine and at this time, and sends it.
    pub(super) fn send_version(&mut self, node: usize, member: usize, version: VersionRequest) {
        let (agent, key) = (&self.fleets.members[member].agent, version.key);
        self.world.describe_act(|| format!("{} adds a version to {key:?} at n{}", agent.instance.name(), node + 1));
        let (request, issued) = (request_id(&mut self.world.rng), self.world.time());
        let signed = Verified::sign(VersionRequest { request, issued, agent: agent.id(), ..version }, &agent.identity);
        let proof = self.proof(member, &Challenge::of_request(&signed));
        let handle = self.world.collect_key_votes(node, &signed, proof);
        self.wait(handle, PendingRequest::Member { node, member });
    }

    fn seal_version(&mut self, node: usize, member: usize, key: KeyId, data: &[u8; 32]) -> Option<VersionRequest> {
        let (tenant, root, now) = (self.tenants[TENANT].id, self.tenants[TENANT].root?, self.world.time());
        let held = self.world.node(node).view()?.tenant(&tenant)?.clone();
        let version = VersionId::from_bytes(*nonce(&mut self.world.rng).as_bytes());
        let (keyring, purpose) = (self.fleet_keyring(), CapsulePurpose::Version { key, version });
        let label = CapsuleLabel { suite: Suite::V1, mesh: self.mesh, tenant, root, keyring, purpose }.bytes();
        let sets = held.tenant().masks.keys_for(&root, MaskScope::All);
        let to = Recipient { committees: held.roots.get(&root)?, terms: &[], sets };
        let sealed = Authors::default().capsule(to, &label, data, now, &mut self.world.rng).expect("a live root");
        let (capsule, envelope) = (sealed.ciphertext.clone(), sealed.named_envelope());
        Some(VersionRequest {
            suite: Suite::V1,
            tenant,
            request: request_id(&mut self.world.rng),
            agent: self.fleets.members[member].agent.id(),
            issued: now,
            key,
            version,
            generated: now,
            root,
            envelope,
            envelope_bytes: sealed.into_blobs().find(|blob| *blob != capsule).unwrap_or_default(),
            capsule,
        })
    }
}
