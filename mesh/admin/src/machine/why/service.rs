//! Finds out whether the nodes can release a key now, from the reports and conditions that `keymesh status` uses.

use std::collections::BTreeSet;

use keymesh_advisor::conditions::list::{NO_HARDWARE_TERM, NO_LEASE, NO_LESSEE};
use keymesh_advisor::conditions::{self, Finding};
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::situation::{Hindrance, Operation, Surroundings};
use keymesh_entries::excerpts::summary::SummaryQuery;
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::view::releasable;
use keymesh_wire::api::{Blob, Status};
use keymesh_wire::body::{CustodyClass, GenerationRef};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, NodeId, RootId, TenantId, VersionId};

use crate::error::AdminError;
use crate::report::status::NodeReport;
use crate::report::status::conditions::{in_tenant, reached_by};
use crate::session::audit_log::placed_doors;
use crate::session::connect::{self, FetchedDocument};
use crate::session::env::Env;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::status;
use crate::text::format::printable;

/// What the nodes report about themselves and one tenant.
#[derive(Debug)]
pub(super) struct Service<'n> {
    nodes: &'n [NodeReport],
    around: Surroundings,
    /// The conditions of the mesh that stop all releases.
    halts: Vec<Finding>,
}

/// The reason why the nodes cannot release a key, or only until a lease ends.
#[derive(Debug)]
pub(super) struct Outage {
    /// `halted` or `unavailable`.
    pub(super) because: &'static str,
    pub(super) why: Vec<String>,
    pub(super) next: Vec<String>,
    /// Describes the lease from which a node still releases the key.
    pub(super) lease: Option<String>,
}

/// What the release of one version of a key needs.
#[derive(Debug)]
struct Needs {
    root: RootId,
    /// For a leased key, the generations whose leases open it.
    leases: Option<[GenerationRef; 2]>,
    /// The ciphertexts that custodians need.
    at_custodians: Vec<BlobHash>,
    /// The ciphertexts that the lessee needs.
    at_lessee: Vec<BlobHash>,
    is_counted: bool,
}

/// Nodes that answer, but cannot take these parts in a release.
#[derive(Debug, Default)]
struct Excluded {
    custodians: BTreeSet<NodeId>,
    lessees: BTreeSet<NodeId>,
}

impl<'n> Service<'n> {
    pub(super) fn new(env: &Env, mesh: Option<&FetchedDocument>, nodes: &'n [NodeReport], tenant: TenantId) -> Self {
        let around = in_tenant(&status::surroundings(env, mesh, nodes), nodes, tenant);
        let mut halts = mesh.map(|held| conditions::of_mesh(held.mesh(), &around)).unwrap_or_default();
        halts.retain(|finding| finding.condition.stops.is_some());
        Self { nodes, around, halts }
    }

    /// Returns the halts of the mesh, and all conditions of the tenant.
    pub(super) fn conditions(&self, part: &mut PartialTenant) -> Result<Vec<Finding>, AdminError> {
        let summary = part.summary(&SummaryQuery::new(&self.around, BTreeSet::new()))?;
        let found = summary.findings(part.tenant().id()).ok_or_else(excerpts::insufficient)?;
        Ok([self.halts.clone(), found].concat())
    }

    /// Returns what keeps the nodes from releasing a version of a loaded key, or else its newest one. `is_counted` is true if
    /// custodians have to count approvals for it.
    pub(super) fn outage(
        &self,
        env: &Env,
        part: &mut PartialTenant,
        (key, version): (KeyId, Option<VersionId>),
        is_counted: bool,
    ) -> Result<Option<Outage>, AdminError> {
        if let Some(halt) = self.halts.first() {
            return Ok(Some(Outage { because: "halted", ..Outage::of(part.tenant(), halt) }));
        }
        let Some(needs) = Needs::of(part.tenant(), key, version) else { return Ok(None) };
        let needs = Needs { is_counted, ..needs };
        // An overview does not say which nodes have the keys of hardware terms.
        let has_terms = part.tenant().roots().get(&needs.root).is_some_and(|root| !root.hardware.is_empty());
        let found = if has_terms { self.conditions(part)? } else { Vec::new() };
        let hardware = found.iter().find(|finding| finding.condition.code == NO_HARDWARE_TERM);
        let lacking = without_ciphertexts(env, part, &needs)?;
        let (tenant, outage) = (part.tenant(), self.evaluate(part.tenant(), &needs, &lacking, hardware));
        // Only the document shows whether the custodians that have left are lost, and whether a fence is permanent. A
        // permanent one also stops a lessee.
        let committees = tenant.roots().get(&needs.root).into_iter().flat_map(|root| &root.committees);
        let has_left = committees.flat_map(|one| &one.spec.members).any(|node| !tenant.nodes().contains_key(node));
        let fenced = self.around.hindered.iter().filter(|(_, hindrance)| **hindrance == Hindrance::Fenced);
        let fenced: BTreeSet<NodeId> = fenced.map(|(node, _)| *node).collect();
        let at_worst = Excluded { lessees: &lacking.lessees | &fenced, ..lacking };
        if (has_left && outage.is_some())
            || (!fenced.is_empty() && self.evaluate(tenant, &needs, &at_worst, hardware).is_some())
        {
            excerpts::whole(tenant)?;
        }
        Ok(outage)
    }

    /// `lacking` are the nodes without the ciphertexts, and `hardware` is the finding about the root's hardware terms.
    fn evaluate(
        &self,
        tenant: &PartialState,
        needs: &Needs,
        lacking: &Excluded,
        hardware: Option<&Finding>,
    ) -> Option<Outage> {
        let Some(root) = tenant.roots().get(&needs.root).filter(|root| root.live) else {
            let why = format!("root {}, which guards this key, is not live", needs.root);
            return Some(Outage::new(why, "see what it waits for: keymesh root status".to_owned()));
        };
        let stop = |up: &BTreeSet<NodeId>, excluded: &Excluded| self.stop(tenant, root, needs, up, excluded);
        let (up, none) = (&self.around.up, Excluded::default());
        let mut outage = if let Some(finding) = stop(up, &none).or_else(|| hardware.cloned()) {
            Outage::of(tenant, &finding)
        } else if stop(up, lacking).is_some() {
            let nodes = self.named(lacking.custodians.union(&lacking.lessees));
            let next =
                "start the node that has it, from which the others fetch it; if none has it, this version is lost";
            Outage::new(format!("its ciphertext is missing on {nodes}"), next.to_owned())
        } else if self.statuses().all(|status| stop(&reached_by(status), lacking).is_some()) {
            let why = "enough nodes answer, but they do not reach each other".to_owned();
            Outage::new(why, "check the network between them: keymesh status --all".to_owned())
        } else {
            let lessees = self.without_leases(tenant.id());
            stop(up, &Excluded { lessees, ..Excluded::default() })?;
            Outage::of(tenant, &Finding::about(tenant.assume_loaded(), NO_LEASE, String::new())?)
        };
        let silent: Vec<&NodeId> = tenant.nodes().keys().filter(|node| !up.contains(*node)).collect();
        if !silent.is_empty() {
            outage.why.push(format!(
                "the nodes that answer do not reach {}; a machine that reaches other nodes may get the key there",
                self.named(silent)
            ));
        }
        // A lease does not count approvals.
        outage.lease = self.lease(tenant, needs, &lacking.lessees).filter(|_| !needs.is_counted);
        Some(outage)
    }

    /// Returns the condition that stops a release among the nodes in `up`, if none has a lease.
    fn stop(
        &self,
        tenant: &PartialState,
        root: &Root,
        needs: &Needs,
        up: &BTreeSet<NodeId>,
        excluded: &Excluded,
    ) -> Option<Finding> {
        let without = |nodes: &BTreeSet<NodeId>| Surroundings { up: up - nodes, ..self.around.clone() };
        let tenant = tenant.assume_loaded();
        let stop = |release, excluded: &_| conditions::of_release(tenant, root, release, &without(excluded));
        let is_lessee = |finding: &Finding| finding.condition.code == NO_LESSEE;
        stop(Operation::BlindRelease, &excluded.custodians)
            .or_else(|| needs.leases.and_then(|_| stop(Operation::LeasedRelease, &excluded.lessees)).filter(is_lessee))
            .or_else(|| needs.is_counted.then(|| stop(Operation::ApprovedRelease, &BTreeSet::new()))?)
    }

    /// Describes the longest lease that opens the key.
    fn lease(&self, tenant: &PartialState, needs: &Needs, excluded: &BTreeSet<NodeId>) -> Option<String> {
        let generations = needs.leases?;
        let serves = |status: &&Status| {
            self.around.can_lease(tenant.assume_loaded(), &status.node) && !excluded.contains(&status.node)
        };
        let leases = self.statuses().filter(serves).flat_map(|status| {
            let opening = status.leases.iter().filter(move |lease| {
                generations.iter().any(|of| (of.keyring, of.number) == (lease.keyring, lease.generation))
            });
            opening.map(move |lease| (lease.remaining, status.node))
        });
        let (remaining, node) = leases.max()?;
        Some(format!("{} can release it only for another {remaining}, until its lease ends", self.named([&node])))
    }

    /// Returns the nodes that report that they get no leases for a tenant.
    fn without_leases(&self, tenant: TenantId) -> BTreeSet<NodeId> {
        let reports = |status: &&Status| {
            status.conditions.iter().any(|one| one.code == NO_LEASE && one.tenants.contains(&tenant))
        };
        self.statuses().filter(reports).map(|status| status.node).collect()
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(NodeReport::status)
    }

    fn named<'i>(&self, nodes: impl IntoIterator<Item = &'i NodeId>) -> String {
        printable(&self.around.name_all(nodes))
    }
}

impl Outage {
    fn new(why: String, next: String) -> Self {
        Self { because: "unavailable", why: vec![why], next: vec![next], lease: None }
    }

    fn of(tenant: &PartialState, finding: &Finding) -> Self {
        Self::new(printable(&finding.text()), finding.remedy(tenant.name()))
    }
}

impl Needs {
    /// Returns `None` for a key that nodes do not release anyway.
    fn of(tenant: &PartialState, key: KeyId, version: Option<VersionId>) -> Option<Self> {
        let key = tenant.loaded_keys().get(&key).filter(|key| releasable(key.state))?;
        let keyring = tenant.keyrings().get(&key.keyring)?;
        let named = key.versions.iter().find(|known| Some(known.wrapped.version) == version);
        let wrapped = &named.or(key.newest())?.wrapped;
        let sealed_to = wrapped.sealed_to(key.keyring);
        let envelope = wrapped.envelope.map(|envelope| envelope.hash);
        let own: Vec<BlobHash> = [wrapped.ciphertext].into_iter().chain(envelope).collect();
        if keyring.class == CustodyClass::Quorum {
            let root = keyring.root_of(&sealed_to)?;
            return Some(Self { root, leases: None, at_custodians: own, at_lessee: Vec::new(), is_counted: false });
        }
        let to_lease = tenant.to_lease(&sealed_to);
        Some(Self {
            root: keyring.root_of(&to_lease)?,
            leases: Some([to_lease, sealed_to]),
            at_custodians: keyring.generation(&to_lease)?.generation.ciphertexts().collect(),
            at_lessee: own,
            is_counted: false,
        })
    }
}

/// Returns the nodes that say that they lack a ciphertext which they need for the release.
fn without_ciphertexts(env: &Env, part: &PartialTenant, needs: &Needs) -> Result<Excluded, AdminError> {
    let (mesh, signer, tenant) = (env.mesh()?, env.signer()?, part.tenant().id());
    let path = format!("/v1/documents/{}/blobs", DocumentId::from(tenant));
    let answers = connect::query_all(env, &placed_doors(env, part.tenant(), part.doors()), |door| {
        let mut session = connect::open_session(env, door, mesh, &*signer, tenant)?;
        let node = session.client().node();
        let mut lacks = |hashes: &[BlobHash]| {
            let mut errors = hashes.iter().filter_map(|hash| session.get_json::<Blob>(&format!("{path}/{hash}")).err());
            errors.any(|error| error.code() == Some(Code::NotFound))
        };
        Ok((node, lacks(&needs.at_custodians), lacks(&needs.at_lessee)))
    });
    let mut lacking = Excluded::default();
    for (node, as_custodian, as_lessee) in answers.into_iter().filter_map(|(_, answer)| answer.ok()) {
        lacking.custodians.extend(as_custodian.then_some(node));
        lacking.lessees.extend(as_lessee.then_some(node));
    }
    Ok(lacking)
}

#[cfg(test)]
mod tests {
    use keymesh_mesh::state::TenantState;
    use std::collections::BTreeMap;

    use keymesh_entries::overview;
    use keymesh_wire::api::LeaseStatus;
    use keymesh_wire::body::{CommitteeSpec, Placement};
    use keymesh_wire::entries::{CommitteeEntry, RootEntry};
    use keymesh_wire::ids::KeyringId;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::report::status::NodeAnswer;
    use crate::report::status::conditions::surroundings;
    use crate::report::status::tests::healthy;
    use crate::testing::document::TestDocument;

    const ROOT: RootId = RootId::from_bytes([2; 32]);

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// Returns a tenant whose root opens with two of the nodes 1 to 3.
    fn tenant() -> TenantState {
        let mut shown = overview::of(TestDocument::tenant(1).state());
        let (members, first) = (vec![node(1), node(2), node(3)], shown.nodes[0].clone());
        shown.nodes = members.iter().map(|node| Placement { node: *node, ..first.clone() }).collect();
        let spec = CommitteeSpec { members, threshold: 2, faults: 0 };
        shown.roots = vec![RootEntry {
            root: ROOT,
            live: true,
            committees: vec![CommitteeEntry { spec, epoch: 0, public: Vec::new() }],
            hardware: Vec::new(),
            replaced_by: None,
            retired: false,
            seats: Vec::new(),
            seat_threshold: None,
        }];
        overview::state(shown, [])
    }

    fn changed(mut nodes: Vec<NodeReport>, change: impl Fn(&mut Status)) -> Vec<NodeReport> {
        for node in &mut nodes {
            if let NodeAnswer::Status { status, .. } = &mut node.answer {
                change(status);
            }
        }
        nodes
    }

    fn outage(nodes: &[NodeReport], leases: Option<[GenerationRef; 2]>, lacking: &Excluded) -> Option<Outage> {
        let around = surroundings(nodes, BTreeMap::new(), WallTime(1));
        let needs = Needs { root: ROOT, leases, at_custodians: Vec::new(), at_lessee: Vec::new(), is_counted: false };
        Service { nodes, around, halts: Vec::new() }.evaluate(&tenant(), &needs, lacking, None)
    }

    #[test]
    fn a_release_needs_enough_custodians_that_reach_each_other_and_have_the_ciphertext() {
        let none = Excluded::default();
        assert!(outage(&healthy(2), None, &none).is_none());
        assert!(outage(&healthy(1), None, &none).is_some_and(|outage| outage.lease.is_none()));
        assert!(outage(&changed(healthy(3), |status| status.peers.clear()), None, &none).is_some());
        let first = Excluded { custodians: [node(1)].into(), ..Excluded::default() };
        assert!(outage(&healthy(3), None, &first).is_none());
        assert!(outage(&healthy(2), None, &first).is_some());
    }

    #[test]
    fn only_a_lease_of_the_keys_generation_bridges_an_outage() {
        let LeaseStatus { keyring, generation, .. } = healthy(1)[0].status().expect("an answer").leases[0].clone();
        let has_lease = |keyring: KeyringId, number: u32, lacking: &Excluded| {
            let leases = Some([GenerationRef { keyring, number, opened: None }; 2]);
            outage(&healthy(1), leases, lacking).expect("too few custodians").lease.is_some()
        };
        let (none, lessee) = (Excluded::default(), Excluded { lessees: [node(1)].into(), ..Excluded::default() });
        assert!(has_lease(keyring, generation, &none));
        assert!(!has_lease(keyring, generation + 1, &none));
        assert!(!has_lease(KeyringId::from_bytes([4; 32]), generation, &none));
        assert!(!has_lease(keyring, generation, &lessee), "the lessee lacks the ciphertext");
    }
}
