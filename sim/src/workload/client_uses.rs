//! Gateways use keys for their clients: they open keys, derive others, and exchange points with Tang keys.

use std::collections::BTreeSet;

use keymesh_custody::seats::SeatPlan;
use keymesh_mesh::view::releasable;
use keymesh_opening::{Point, Reply, Unusable};
use keymesh_wire::api::QuorumReleased;
use keymesh_wire::body::{ClientOperation, ClientProtocol, NewClient};
use keymesh_wire::gateway::{DerivationInput, DerivationPurpose, GatewayTask, SELECTOR_BYTES, TangMachine};
use keymesh_wire::ids::{KeyId, NodeId};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose};
use keymesh_wire::suite::Suite;

use super::{PendingRequest, Run, Tenancy};
use crate::collect::Collected;
use crate::draw;
use crate::gateways::ClientRequest;
use crate::world::{Handle, Outcome};

/// The token of all Tang clients.
pub(super) const TOKEN: &[u8] = b"token";
/// The machines that use Tang. Admins revoke the second one.
pub(super) const MACHINES: [&str; 2] = ["server", "laptop"];

/// A gateway's request for one of its clients, through a node.
#[derive(Debug)]
pub(crate) struct ClientUse {
    tenant: usize,
    node: usize,
    request: ClientRequest,
    /// The custodians whose answers were invalid.
    without: Vec<NodeId>,
}

impl Run {
    /// Lets the first agent use a key as a gateway, for a client that the node knows. Admins register one if there is none.
    pub(super) fn use_for_client(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let Some(state) = self.state(node, tenant) else { return };
        // Some keys cannot be released any more, but other acts produce enough refusals.
        let is_alive = |key: &KeyId| state.keys.get(key).is_some_and(|key| releasable(key.state));
        let keys = self.tenants[tenant].keys.iter().filter(|known| !known.leased && is_alive(&known.key));
        let uses = keys.flat_map(|known| {
            let clients = state.clients.get(&known.keyring).into_iter().flat_map(|clients| clients.values());
            clients.map(|client| (known.key, client.new.clone()))
        });
        let uses: Vec<(KeyId, NewClient)> = uses.collect();
        if uses.is_empty() {
            return self.client(tenant, node);
        }
        let (key, client) = uses[self.place(uses.len())].clone();
        let task = self.client_task(tenant, key, &client.protocol);
        let tenancy = &self.tenants[tenant];
        let of = (tenancy.id, client.name.as_str(), key);
        let request = ClientRequest::new(&tenancy.agents[0], of, task, self.world.at(), &mut self.world.rng);
        self.world.describe_act(|| format!("a gateway uses {key:?} for {} through n{}", client.name, node + 1));
        self.ask_for_client(ClientUse { tenant, node, request, without: Vec::new() });
    }

    /// Lets the gateway work after the recovery. Its clients get the same keys, whoever the custodians are now.
    pub(super) fn use_in_the_end(&mut self, tenant: usize) {
        for _ in 0..10 {
            self.use_for_client(tenant);
            self.pass(1_500);
        }
    }

    fn client_task(&mut self, tenant: usize, key: KeyId, protocol: &ClientProtocol) -> GatewayTask {
        if *protocol != ClientProtocol::Tang {
            // Two selectors, so that the custodians derive the same values again.
            let selector = |number: usize| vec![number as u8; SELECTOR_BYTES].into();
            return match self.place(3) {
                0 => GatewayTask::Open(ClientOperation::Read),
                1 => GatewayTask::Open(ClientOperation::Decrypt),
                _ => GatewayTask::Derive((0..=self.place(2)).map(selector).collect()),
            };
        }
        let name = MACHINES[self.place(MACHINES.len())];
        let token = if draw::chance(&mut self.world.rng, 100) { b"guess" } else { TOKEN };
        let machine = TangMachine { name: name.to_owned(), token: token.to_vec() };
        match self.tenants[tenant].tang_keys.get(&(key, name)).and_then(|points| points.values().next()).copied() {
            // Any valid point is as good as another.
            Some(point) if self.place(2) == 0 => GatewayTask::Exchange(machine, point.to_vec()),
            _ => GatewayTask::Advertise(machine),
        }
    }

    fn ask_for_client(&mut self, usage: ClientUse) {
        let handle = self.world.use_for_client(usage.node, &usage.request, &usage.without);
        self.wait(handle, PendingRequest::Client(Box::new(usage)));
    }

    /// Combines the custodians' answers. If some are invalid, the gateway repeats the request without their custodians.
    pub(super) fn used_for_client(&mut self, handle: Handle, mut usage: ClientUse) {
        let result = match self.world.take_outcome(handle) {
            Some(Outcome::Gathered(gathered)) => gathered.result,
            Some(Outcome::Submitted(_) | Outcome::Released(_)) | None => None,
        };
        let answer = match result {
            Some(Ok(Collected::Released(answer))) => answer,
            Some(Err(error)) => return self.count(format!("uses for clients: {:?}", error.code)),
            Some(Ok(Collected::Enrolled(_) | Collected::VersionAdded(_) | Collected::Counted(_))) | None => {
                return self.count("uses for clients without an answer");
            }
        };
        let (reply, mut culprits) = match usage.request.open(&answer) {
            Ok(opened) => opened,
            Err(why) => return self.world.violation(format!("n{} sends false public keys: {why}", usage.node + 1)),
        };
        match self.combined(&usage, &answer, &reply) {
            Ok(value) => {
                let task = &usage.request.signed.task;
                if matches!(task, GatewayTask::Open(operation) if *operation != ClientOperation::Read)
                    && reply.open(&[self.label(&usage, &answer, true)], &[]).is_ok()
                {
                    self.world.violation(format!("I5: custodians open the secret {} to decrypt data", answer.key));
                }
                self.check_value(&usage, &answer, value);
            }
            Err(unusable) => {
                culprits.extend(unusable.culprits);
                culprits.retain(|custodian| !usage.without.contains(custodian));
                if culprits.is_empty() {
                    return self.count("uses for clients without a result");
                }
                usage.without.extend(culprits);
                self.count("uses for clients repeated without culprits");
                self.ask_for_client(usage);
            }
        }
    }

    /// Returns the label of the version's capsule, if it is a secret or not.
    fn label(&self, usage: &ClientUse, answer: &QuorumReleased, is_secret: bool) -> Vec<u8> {
        let (mesh, tenant, root, keyring) = (self.mesh, usage.request.signed.tenant, answer.root, answer.keyring);
        let [usual, secret] = CapsulePurpose::of_version(answer.key, answer.version);
        let purpose = if is_secret { secret } else { usual };
        CapsuleLabel { suite: Suite::V1, mesh, tenant, root, keyring, purpose }.bytes()
    }

    fn combined(&self, usage: &ClientUse, answer: &QuorumReleased, reply: &Reply) -> Result<Vec<u8>, Unusable> {
        let request = &usage.request.signed;
        let (suite, tenant, root) = (Suite::V1, request.tenant, answer.root);
        let (key, version) = (answer.key, answer.version);
        match &request.task {
            GatewayTask::Open(_) | GatewayTask::Unseal(_) => {
                let labels = [false, true].map(|is_secret| self.label(usage, answer, is_secret));
                reply.open(&labels, &[]).map(|key| key.expose_secret().to_vec())
            }
            GatewayTask::Derive(selectors) => {
                let inputs = selectors.iter().map(|selector| {
                    let purpose = DerivationPurpose::Selector { key, version, selector: selector.to_vec() };
                    DerivationInput { suite, tenant, root, purpose }.bytes()
                });
                let derived = reply.derive(&inputs.collect::<Vec<_>>())?;
                Ok(derived.iter().flat_map(|secret| secret.expose_secret()).copied().collect())
            }
            GatewayTask::Advertise(_) | GatewayTask::Exchange(..) => {
                let unknown = || Unusable { reason: "the root has no seats".to_owned(), ..Unusable::default() };
                let state = self.state(usage.node, usage.tenant).and_then(|state| state.roots.get(&root));
                let committee = state.and_then(|root| root.committees.first()).ok_or_else(unknown)?;
                let first = committee.specs.first().ok_or_else(unknown)?;
                let plan = SeatPlan::new(first.threshold.into(), first.members.len()).ok_or_else(unknown)?;
                if let GatewayTask::Exchange(machine, point) = &request.task {
                    let points = self.tenants[usage.tenant].tang_keys.get(&(key, named(machine)));
                    let known = points.and_then(|points| points.get(&root)).ok_or_else(Unusable::default)?;
                    let point = Point::try_from(point.as_slice()).map_err(|_| unknown())?;
                    let exchanged = reply.tang_exchange(plan, &point, &|public| public == known);
                    return exchanged.map(|point| point.to_vec()).map_err(|error| reply.suspicious(&error));
                }
                let custodians: BTreeSet<NodeId> = committee.spec.members.iter().copied().collect();
                reply.tang_key(plan, &custodians, committee.spec.faults.into()).map(|point| point.to_vec())
            }
        }
    }

    /// Compares a result with what custodians returned before, whatever committee the root had then.
    fn check_value(&mut self, usage: &ClientUse, answer: &QuorumReleased, value: Vec<u8>) {
        let (tenant, key) = (usage.tenant, answer.key);
        let task = &usage.request.signed.task;
        self.count(format!("used for clients to {}", task.name()));
        self.count("used for clients");
        let is_right = match task {
            GatewayTask::Open(_) | GatewayTask::Unseal(_) => {
                self.known_key(tenant, &key).is_some_and(|known| known.data.iter().any(|version| *version == *value))
            }
            GatewayTask::Derive(selectors) => {
                let values = value.chunks(value.len() / selectors.len());
                let derived = &mut self.tenants[tenant].derived;
                let of = |selector: &[u8]| (answer.version, selector.to_vec());
                let mut pairs = selectors.iter().zip(values);
                pairs.all(|(selector, value)| *derived.entry(of(selector)).or_insert_with(|| value.to_vec()) == *value)
            }
            GatewayTask::Advertise(machine) => {
                let Ok(point) = Point::try_from(value.as_slice()) else { return };
                // Only a rotation under another root changes it. Commands refuse that, but these admins sign it.
                let Tenancy { tang_keys, derived, .. } = &mut self.tenants[tenant];
                let of_root = tang_keys.entry((key, named(machine))).or_default().entry(answer.root).or_insert(point);
                let of_version = derived.entry((answer.version, machine.name.clone().into())).or_insert(point.to_vec());
                *of_root == point && *of_version == point
            }
            GatewayTask::Exchange(machine, point) => {
                let of = (answer.version, [machine.name.as_bytes(), point].concat());
                *self.tenants[tenant].derived.entry(of).or_insert_with(|| value.clone()) == value
            }
        };
        if !is_right {
            let what = task.name();
            self.world.violation(format!("I8: custodians {what} {key} for a client with another result than before"));
        }
    }
}

fn named(machine: &TangMachine) -> &'static str {
    MACHINES.into_iter().find(|name| *name == machine.name).unwrap_or_default()
}
