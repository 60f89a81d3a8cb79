//! Who can get a key without a further decision of a person: owners, borrowers and other permitted machines, the clients of
//! gateways, members of fleets that only have to renew, and heirs.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Claim;
use keymesh_mesh::view::{BoundAgent, PolicyCache, TenantView};
use keymesh_wire::body::{KeyState, fleet_of_launcher};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::printable::list_words;
use keymesh_wire::time::WallTime;

use crate::fleets::{Obstacle, account_of, rule_in_words};
use crate::outlook::{ApprovalLogs, Outlook, outlook_for_client};

/// A tenant's machines at one time.
#[derive(Debug)]
pub struct Machines {
    pub view: Arc<TenantView>,
    /// The agents whose renewal the view assumes.
    renewed: BTreeSet<PrincipalId>,
    now: WallTime,
}

/// The access of one machine to one key.
#[derive(Debug)]
#[non_exhaustive]
pub struct Access {
    /// The decision about its own request or, for a gateway, the best one for any client.
    pub outlook: Outlook,
    /// The clients for which it gets the key.
    pub clients: Vec<String>,
    /// True if its membership has ended. It renews when it starts, but it may no longer exist.
    pub must_renew: bool,
}

impl Machines {
    /// Returns the machines as they are.
    pub fn present(view: &Arc<TenantView>, now: WallTime) -> Self {
        Self { view: view.clone(), renewed: BTreeSet::new(), now }
    }

    /// Also includes the ended members of open fleets. The state has no list of those that ended long ago, so the caller names the
    /// `former` instances of interest.
    pub fn with_renewals<'i>(view: &Arc<TenantView>, former: impl IntoIterator<Item = &'i str>, now: WallTime) -> Self {
        let tenant = view.tenant();
        let open = tenant.fleets.iter().filter(|(_, fleet)| Obstacle::of_fleet(tenant, fleet).is_empty());
        let open: BTreeSet<_> = open.map(|(name, fleet)| (name.as_str(), account_of(&fleet.definition))).collect();
        let mut parsed: PolicyCache = view.policies.values().flatten().cloned().collect();
        let copy =
            || TenantView::rebuild(&view.state, view.above, view.blobs.clone(), &mut parsed, Some(view), |_, _| None);
        let Some(mut assumed) = (!open.is_empty()).then(copy).flatten() else { return Self::present(view, now) };
        let can_renew = |claim: &&Claim| {
            let account = || format!("{}:{}", claim.facts.provider, claim.facts.account);
            claim.has_ended(now.max(tenant.last_block))
                && claim.facts.fleet().is_some_and(|fleet| open.contains(&(fleet, account())))
        };
        let mut renewed = BTreeSet::new();
        for enrolment in
            tenant.enrolments.values().cloned().chain(former.into_iter().filter_map(|id| tenant.enrolment(id)))
        {
            let latest = enrolment.holders.values().map(Arc::as_ref).max_by_key(|claim| claim.until);
            let Some(mut claim) = latest.filter(can_renew).cloned() else { continue };
            claim.until = None;
            let bound = BoundAgent { claim: Arc::new(claim) };
            renewed.insert(bound.claim.agent);
            assumed
                .agents
                .insert(bound.claim.agent, tenant.live_roots().map(|root| (root.id, bound.clone())).collect());
        }
        Self { view: Arc::new(assumed), renewed, now }
    }

    /// Returns whether a machine can get a key, and how.
    pub fn access(&self, agent: PrincipalId, key: KeyId, logs: &ApprovalLogs) -> Access {
        let outlook = |client| outlook_for_client(&self.view, agent, client, key, self.now, logs);
        let mut access =
            Access { outlook: outlook(None), clients: Vec::new(), must_renew: self.renewed.contains(&agent) };
        for client in clients_for(self.view.tenant(), agent, key) {
            let of_client = outlook(Some(client));
            access.clients.extend(of_client.refused.is_none().then(|| client.to_owned()));
            if access.outlook.refused.is_some() {
                access.outlook = of_client;
            }
        }
        access
    }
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

/// Describes who can inherit a key, if its owner belongs to a fleet with such a rule. Only the machines know which disks they have.
pub fn heirs(tenant: &TenantState, key: &KeyId) -> Option<String> {
    let owner = tenant.keys.get(key).filter(|key| key.state == KeyState::Active)?.owner.as_deref()?;
    let fleet = fleet_of_launcher(&owner.launcher).filter(|fleet| tenant.denial_of_fleet(fleet).is_none())?;
    Some(format!("in fleet {fleet}, {}", rule_in_words(Some(*tenant.inheritance.get(fleet)?))))
}
