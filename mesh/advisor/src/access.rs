//! Who can get a key without a further decision of a person: owners, borrowers and other permitted machines, the clients of
//! gateways, members of fleets that only have to renew, and heirs.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_mesh::state::tenant::{Claim, Key};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::{BoundAgent, PolicyCache, TenantView};
use keymesh_wire::body::{KeyState, Owner, fleet_of_launcher};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::printable::list_words;
use keymesh_wire::time::WallTime;

use crate::fleets::{Obstacle, account_of, rule_in_words};
use crate::outlook::{ApprovalLogs, Outlook, outlook_for_client};

/// A tenant's machines at one time.
#[derive(Debug, Clone)]
pub struct Machines {
    pub view: Arc<TenantView>,
    /// The agents whose renewal the view assumes.
    renewed: BTreeSet<PrincipalId>,
    /// A key, and a view in which all its possible heirs hold it.
    inherited: Option<(KeyId, Arc<TenantView>)>,
    now: WallTime,
}

/// The access of one machine to one key.
#[derive(Debug)]
pub struct Access {
    /// The decision about its own request or, for a gateway, the best one for any client.
    pub outlook: Outlook,
    /// The clients for which it gets the key.
    pub clients: Vec<String>,
    /// True if its membership has ended. It renews when it starts, but it may no longer exist.
    pub must_renew: bool,
    /// True if it gets the key only by its fleet's rule: with the disk, and after the owner's silence.
    pub must_inherit: bool,
}

impl Machines {
    /// Returns the machines as they are.
    pub fn present(view: &Arc<TenantView>, now: WallTime) -> Self {
        Self { view: view.clone(), renewed: BTreeSet::new(), inherited: None, now }
    }

    /// Also includes the ended members of open fleets. The state has no list of those that ended long ago, so the caller names the
    /// `former` instances of interest.
    pub fn with_renewals<'i>(view: &Arc<TenantView>, former: impl IntoIterator<Item = &'i str>, now: WallTime) -> Self {
        let tenant = view.tenant();
        let open = OpenFleets::of(tenant);
        let Some(mut assumed) = (!open.0.is_empty()).then(|| with_state(view, &view.state)).flatten() else {
            return Self::present(view, now);
        };
        let can_renew = |claim: &Arc<Claim>| claim.has_ended(now.max(tenant.last_block)) && open.accept(claim);
        let mut renewed = BTreeSet::new();
        for mut claim in latest_claims(tenant, former).filter(can_renew) {
            Arc::make_mut(&mut claim).until = None;
            let bound = BoundAgent { claim };
            renewed.insert(bound.claim.agent);
            assumed
                .agents
                .insert(bound.claim.agent, tenant.live_roots().map(|root| (root.id, bound.clone())).collect());
        }
        Self { view: Arc::new(assumed), renewed, inherited: None, now }
    }

    /// Also assumes that each member has the disk of a key, and that its owner is silent. Returns `None` if no rule moves this key.
    pub fn with_heirs(&self, id: KeyId) -> Option<Self> {
        let tenant = self.view.tenant();
        let (fleet, mut key) = (inheriting_fleet(tenant, &id)?, Key::clone(tenant.keys.get(&id)?));
        let machines = self.view.agents.values().flat_map(|bound| bound.values()).map(|bound| &bound.claim.facts);
        // Policies treat borrowers like owners. Former borrowers never inherit, so their loans stay as they are.
        let loans = &mut key.tenure.get_or_insert_default().loans;
        for member in machines.filter(|facts| facts.fleet() == Some(fleet)) {
            loans.entry(Owner::of(member)).or_insert(WallTime(u64::MAX));
        }
        let mut state = tenant.clone();
        state.keys.insert(id, Arc::new(key));
        let view = with_state(&self.view, &Arc::new(DocumentState::Tenant(state)))?;
        Some(Self { inherited: Some((id, Arc::new(view))), ..self.clone() })
    }

    /// Returns whether a machine can get a key, and how.
    pub fn access(&self, agent: PrincipalId, key: KeyId, logs: &ApprovalLogs) -> Access {
        let outlook = |client| outlook_for_client(&self.view, agent, client, key, self.now, logs);
        let mut access = Access {
            outlook: outlook(None),
            clients: Vec::new(),
            must_renew: self.renewed.contains(&agent),
            must_inherit: false,
        };
        for client in clients_for(self.view.tenant(), agent, key) {
            let of_client = outlook(Some(client));
            access.clients.extend(of_client.refused.is_none().then(|| client.to_owned()));
            if access.outlook.refused.is_some() {
                access.outlook = of_client;
            }
        }
        if let Some((_, view)) =
            self.inherited.as_ref().filter(|(id, _)| *id == key && access.outlook.refused.is_some())
        {
            let as_heir = outlook_for_client(view, agent, None, key, self.now, logs);
            if as_heir.refused.is_none() {
                (access.outlook, access.must_inherit) = (as_heir, true);
            }
        }
        access
    }
}

/// Returns the members that can renew only in the first state, including stopped ones that hold a key. The state does not show the
/// claims of their tokens.
pub(crate) fn cannot_renew(before: &TenantState, after: &TenantState) -> Vec<String> {
    let closed = OpenFleets(&OpenFleets::of(before).0 - &OpenFleets::of(after).0);
    if closed.0.is_empty() {
        return Vec::new();
    }
    let members = latest_claims(after, after.keys.values().flat_map(|key| holders(key)))
        .filter(|claim| closed.accept(claim) && after.denial_of(&claim.agent, &claim.facts.instance).is_none());
    BTreeSet::from_iter(members.map(|claim| claim.facts.instance.clone())).into_iter().collect()
}

/// Returns the longest membership of each enrolled machine, and of these `former` ones.
fn latest_claims<'i>(
    tenant: &TenantState,
    former: impl IntoIterator<Item = &'i str>,
) -> impl Iterator<Item = Arc<Claim>> {
    let former =
        former.into_iter().filter(|id| !tenant.enrolments.contains_key(*id)).filter_map(|id| tenant.enrolment(id));
    let all = tenant.enrolments.values().cloned().chain(former);
    all.filter_map(|enrolment| enrolment.holders.values().max_by_key(|claim| claim.until).cloned())
}

/// The fleets whose members can renew, each with its account.
struct OpenFleets<'t>(BTreeSet<(&'t str, String)>);

impl<'t> OpenFleets<'t> {
    fn of(tenant: &'t TenantState) -> Self {
        let open = tenant.fleets.iter().filter(|(_, fleet)| Obstacle::of_fleet(tenant, fleet).is_empty());
        Self(open.map(|(name, fleet)| (name.as_str(), account_of(&fleet.definition))).collect())
    }

    fn accept(&self, Claim { facts, .. }: &Claim) -> bool {
        facts.fleet().is_some_and(|fleet| self.0.contains(&(fleet, format!("{}:{}", facts.provider, facts.account))))
    }
}

/// Returns a view of a state that has the same machines and roots.
fn with_state(view: &TenantView, state: &Arc<DocumentState>) -> Option<TenantView> {
    let mut parsed: PolicyCache = view.policies.values().flatten().cloned().collect();
    let mut copy = TenantView::rebuild(state, view.above, view.blobs.clone(), &mut parsed, Some(view), |_, _| None)?;
    (copy.agents, copy.sharings) = (view.agents.clone(), view.sharings.clone());
    Some(copy)
}

/// Returns the instances that own a key or have ever borrowed it.
pub fn holders(key: &Key) -> impl Iterator<Item = &str> {
    let borrowers = key.tenure.iter().flat_map(|tenure| tenure.loans.keys());
    key.owner.as_deref().into_iter().chain(borrowers).map(|holder| holder.instance.as_str())
}

/// Returns the clients for which a gateway may ask for a key.
pub fn clients_for(tenant: &TenantState, gateway: PrincipalId, key: KeyId) -> impl Iterator<Item = &str> {
    let in_keyring = tenant.keys.get(&key).and_then(|key| tenant.clients.get(&key.keyring));
    let served = in_keyring.into_iter().flat_map(|all| all.values()).map(|client| &client.new).filter(move |client| {
        client.gateways.contains(&gateway)
            && (client.keys.is_empty() || client.keys.contains(&key) || client.index == Some(key))
    });
    served.map(|client| client.name.as_str())
}

/// Describes for what a machine gets a key. `own` is the purpose of a machine that is no gateway.
pub fn purpose(own: &str, clients: &[String], must_renew: bool) -> String {
    let clients: Vec<String> = clients.iter().map(|name| format!("client {name}")).collect();
    let purpose = if clients.is_empty() { own.to_owned() } else { list_words(&clients) };
    if must_renew { format!("{purpose}, if it starts and renews") } else { purpose }
}

/// Describes the rule under which members inherit a key. Only the machines know which disks they have.
pub fn heirs(tenant: &TenantState, key: &KeyId) -> Option<String> {
    let fleet = inheriting_fleet(tenant, key)?;
    Some(format!("in fleet {fleet}, {}", rule_in_words(tenant.inheritance.get(fleet).copied())))
}

/// Returns the fleet whose members can inherit a key.
///
/// These are the conditions of [`examine`](keymesh_mesh::custody::succession::examine) that need no signed claim. A missing mark is
/// no obstacle, because the owner can add one without a person, unless it is a confidential machine.
fn inheriting_fleet<'t>(tenant: &'t TenantState, key: &KeyId) -> Option<&'t str> {
    let owner = tenant.keys.get(key).filter(|key| key.state == KeyState::Active)?.owner.as_deref()?;
    let fleet = fleet_of_launcher(&owner.launcher).filter(|fleet| tenant.inheritance.contains_key(*fleet))?;
    let enrolment = tenant.enrolment(&owner.instance)?;
    let claim = enrolment.holder().filter(|claim| owner.is(&claim.facts))?;
    let can_mark =
        tenant.denial_of(&claim.agent, &owner.instance).is_none() && claim.facts.confidential_kind().is_none();
    (can_mark && tenant.open_fleet(fleet).is_ok() && !tenant.has_several_volumes(*key)).then_some(fleet)
}
