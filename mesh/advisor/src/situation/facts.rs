//! Collects a situation from a document and from what is known about the nodes.

use std::collections::BTreeMap;

use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::tenant::{Admin, Root, RootCommittee, RootState};
use keymesh_mesh::state::{Document, DocumentState, MeshState, TenantState};
use keymesh_wire::body::{BackupRequirement, CustodyClass, Holder, NodeCard, Scope};
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, RootId};
use keymesh_wire::sealing::SealingPublic;

use super::losses::Loss;
use super::{Committee, Custody, Hindrance, KeyKinds, Member, Purpose, RootFacts, Signers, Situation, Surroundings};
use crate::names::Names;

impl Situation {
    pub fn of(state: &DocumentState, around: &Surroundings) -> Self {
        match state {
            DocumentState::Mesh(mesh) => Self::of_mesh(mesh, around),
            DocumentState::Tenant(tenant) => Self::of_tenant(tenant, around),
        }
    }

    pub fn of_mesh(mesh: &MeshState, around: &Surroundings) -> Self {
        // Removed nodes stay connected while they vote.
        let voters = mesh.voters.iter().map(|node| Member::new(*node, around.name(node), None));
        let nodes = voters.chain(mesh.nodes.values().chain(mesh.former.values()).map(Member::of_mesh)).map(|member| {
            let hindrance = (!around.up.contains(&member.node)).then_some(Hindrance::Silent);
            (member.node, Member { hindrance, is_lost: mesh.lost_voters.contains(&member.node), ..member })
        });
        Self {
            subject: format!("mesh {}", mesh.name),
            signers: Signers::of(Loss::Operator, &mesh.admins, mesh.endorsements),
            nodes: nodes.collect(),
            voters: mesh.voters.clone(),
            has_backup_file: mesh.backup.is_some(),
            ..Self::default()
        }
    }

    pub fn of_tenant(tenant: &TenantState, around: &Surroundings) -> Self {
        if tenant.has_ended() {
            return Self::default();
        }
        let roots = tenant.kept_roots().filter(|root| !is_given_up(tenant, &root.id));
        Self::with_roots(tenant, roots.map(|root| RootFacts::of(tenant, root, around)).collect(), around)
    }

    /// Returns the situation of a tenant whose nodes all run, except the `silent` ones.
    pub fn of_document(tenant: &TenantState, names: &Names, silent: impl Fn(&Member) -> bool) -> Self {
        Self::of_tenant(tenant, &Surroundings::of_document(tenant, names)).without(silent)
    }

    /// Returns the situation of a tenant as if all its keys were under this root.
    pub fn of_root(tenant: &TenantState, root: &Root, around: &Surroundings) -> Self {
        let root = RootFacts { purpose: Purpose::Keys, is_retired: false, ..RootFacts::of(tenant, root, around) };
        Self::with_roots(tenant, vec![root], around)
    }

    /// Returns the situation of a root with these committees, without other nodes.
    pub fn of_layout(committees: &[Committee]) -> Self {
        let members = committees.iter().flat_map(|committee| &committee.members);
        Self {
            nodes: members.map(|member| (member.node, member.clone())).collect(),
            roots: vec![RootFacts { committees: committees.to_vec(), ..RootFacts::default() }],
            ..Self::default()
        }
    }

    /// Adds the last locations of displaced custodians.
    #[must_use]
    pub fn with_former_locations(mut self, document: &Document) -> Self {
        for committee in self.roots.iter_mut().flat_map(|root| &mut root.committees) {
            *committee = std::mem::take(committee).with_former_locations(document);
        }
        self
    }

    fn with_roots(tenant: &TenantState, roots: Vec<RootFacts>, around: &Surroundings) -> Self {
        let leased = || tenant.keyrings.iter().filter(|(_, keyring)| keyring.class != CustodyClass::Quorum);
        let holders = tenant.recovery_sets.values().flat_map(|set| &set.holders.holders);
        Self {
            subject: format!("tenant {}", tenant.name),
            signers: Signers::of(Loss::Admin, &tenant.admins, tenant.endorsements),
            nodes: tenant.nodes.keys().map(|node| (*node, Member::of_tenant(node, tenant, around))).collect(),
            roots,
            keys: KeyKinds {
                has_leased: leased().any(|(id, _)| tenant.keys_in(&Scope::Keyring(*id)) > 0),
                are_all_leased: !tenant.keyrings.is_empty() && leased().count() == tenant.keyrings.len(),
                need_approvals: reads_approvals(tenant),
            },
            has_backup_file: tenant.backup.is_some(),
            required_backup: tenant.required_backup.clone().filter(|_| tenant.awaits_backups(around.now)),
            offline_keys: holders.filter_map(as_recipient).collect(),
            ..Self::default()
        }
    }
}

impl Signers {
    fn of(role: Loss, admins: &BTreeMap<PrincipalId, Admin>, endorsements: u8) -> Self {
        let suspended = admins.iter().filter(|(_, admin)| admin.suspended).map(|(id, _)| *id).collect();
        Self { role, all: admins.keys().copied().collect(), suspended, endorsements }
    }
}

impl Member {
    pub(super) fn of_mesh(card: &NodeCard) -> Self {
        Self {
            zone: card.zone.clone(),
            provider: card.provider.clone(),
            ..Self::new(card.node, card.name.clone(), None)
        }
    }
}

impl RootFacts {
    fn of(tenant: &TenantState, root: &Root, around: &Surroundings) -> Self {
        let committee = |held: &RootCommittee| {
            let member = |node: &NodeId| {
                // While a new epoch begins, custodians still have their earlier shares.
                let had_share = held.past.iter().any(|past| past.spec.members.contains(node));
                let lacks_share = around.without_share.contains(&(*node, root.id)) && !had_share;
                let hindrance = around.of_custodian(tenant, node).or(lacks_share.then_some(Hindrance::WithoutShare));
                let member = Member::of_tenant(node, tenant, around);
                let has_returned = member.is_lost && member.hindrance.is_none() && !lacks_share && !around.is_assumed;
                Member { hindrance, has_returned, ..member }
            };
            Committee { is_frozen: held.frozen, ..Committee::of(&held.spec, member) }
        };
        let terms =
            root.hardware.iter().map(|one| (one.term.name.clone(), &tenant.servers_of(one) - &around.without_token));
        let set = tenant.newest_recovery_set(&root.id).filter(|_| tenant.why_unrecoverable(root).is_none());
        Self {
            id: Some(root.id),
            committees: root.committees.iter().map(committee).collect(),
            terms: terms.collect(),
            purpose: purpose(tenant, root),
            custody: match tenant.root_state(root, |_| false) {
                RootState::Lost => Custody::Lost,
                RootState::Recoverable => Custody::Recoverable,
                _ => Custody::Held,
            },
            is_replaced: root.replaced_by.is_some(),
            is_retired: root.retired,
            holders: set.map(|(_, set)| (set.holders.holders.len(), set.holders.threshold.into())),
            holder_set: tenant.dealt_sets(root).max_by_key(|(id, set)| (set.named, **id)).map(|(id, _)| *id),
            has_others: tenant.live_roots().any(|other| other.id != root.id),
        }
    }
}

fn purpose(tenant: &TenantState, root: &Root) -> Purpose {
    let gets_keys = || root.replaced_by.is_none() || tenant.keyrings.values().any(|keyring| keyring.root == root.id);
    // Volumes may keep their old versions until admins retire the root.
    if !tenant.usage_of(&root.id).is_over(root.retired) || !root.retired && gets_keys() {
        Purpose::Keys
    } else if tenant.needs_root(root) {
        Purpose::OldVersions
    } else {
        Purpose::Nothing
    }
}

fn as_recipient(holder: &Holder) -> Option<BlobHash> {
    Some(BackupRequirement::recipient((&SealingPublic::from_bytes(holder.sealing).ok()?, holder.hybrid.as_ref()?)))
}

/// Returns true if a rule of a tenant's policies asks for approvals.
pub fn reads_approvals(tenant: &TenantState) -> bool {
    let mut texts = tenant.policies.values().flatten().map(|head| &head.text).filter(|text| text.contains("approvals"));
    texts.any(|text| Policy::parse(text).is_ok_and(|policy| policy.reads("approvals")))
}

/// Returns true if neither custodians nor recovery holders can open a root.
pub fn is_lost(tenant: &TenantState, root: &RootId) -> bool {
    tenant.roots.get(root).is_some_and(|root| tenant.root_state(root, |_| false) == RootState::Lost)
}

/// Returns true if a root is lost, and the admins have given up its versions.
pub fn is_given_up(tenant: &TenantState, root: &RootId) -> bool {
    tenant.roots.get(root).is_some_and(|root| root.retired && root.ends_versions)
        && is_lost(tenant, root)
        && tenant.usage_of(root).keys == 0
}
