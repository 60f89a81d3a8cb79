//! Recovery holders of simulated tenants. Their keys are known, so every test and act can use them.

use std::collections::BTreeSet;

use keymesh_custody::epochs::holder;
use keymesh_custody::{MemberIndex, Ristretto};
use keymesh_mesh::recovery::{HolderRequest, HolderTask, RecoveryCall, choose_deals};
use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, CommitteeSpec, DrillPassed, EpochRef, Holder, HolderSet, Reshare};
use keymesh_wire::ids::TenantId;
use keymesh_wire::ids::{RootId, StatementId};
use keymesh_wire::sealing::hybrid::HybridSecret;
use keymesh_wire::secret::Secret32;
use rand_core::CryptoRng;

/// The result of a drill.
#[derive(Debug)]
pub struct Drill {
    /// The result to sign, if the holders opened the capsule.
    pub passed: Option<DrillPassed>,
    /// The deals that holders proved to be false.
    pub false_deals: BTreeSet<StatementId>,
}

/// Returns the seed of a holder's keys.
pub fn seed(holder: u8) -> [u8; 32] {
    [holder; 32]
}

/// Returns a holder's hybrid key.
pub fn hybrid(holder: u8) -> HybridSecret {
    HybridSecret::from_secret(Secret32::from_array(&mut seed(!holder)))
}

/// Like [`set`], with the holders' hybrid keys.
pub fn hybrid_set(root: RootId) -> HolderSet {
    let mut set = set(root);
    (1..).zip(&mut set.holders).for_each(|(index, holder)| holder.hybrid = Some(hybrid(index).public().clone()));
    set
}

/// Returns a set of which any two of three holders can recover a root.
pub fn set(root: RootId) -> HolderSet {
    let indexes = (1..=3).filter_map(MemberIndex::new);
    let holders = indexes.zip(["dan", "eve", "fay"]).map(|(index, name)| {
        let key = holder::secret::<Ristretto>(&seed(index.get()), index).public().to_bytes();
        Holder { name: name.to_owned(), sealing: seed(index.get()), key, hybrid: None, card: None }
    });
    HolderSet { root, threshold: 2, holders: holders.collect() }
}

/// Lets holders do a drill with the deals in a document. If some of these are false, repeats it without them. Returns
/// `None` if there are not enough deals.
pub fn drill(document: &Document, set: &StatementId, holders: &[u8], rng: &mut impl CryptoRng) -> Option<Drill> {
    let tenant = document.tenant()?;
    let named = tenant.recovery_sets.get_key_value(set)?;
    let committees = tenant.roots.get(&named.1.holders.root)?.committees.len();
    let mut false_deals = BTreeSet::new();
    loop {
        let may_use = |deal: &StatementId| !false_deals.contains(deal);
        let deals = (0u8..).take(committees).map(|place| choose_deals(document, tenant.mesh, named, place, may_use));
        let deals = deals.collect::<Result<Vec<_>, _>>().ok()?;
        let request = HolderRequest::drill(tenant.mesh, tenant, named, deals, &false_deals, rng).ok()?;
        let mut answers = Vec::new();
        for holder in holders {
            let answer = request.answer(&seed(*holder), &[], rng).ok()?;
            answers.push(request.answer_for_sets(answer, &hybrid(*holder), &[], rng).ok()?);
        }
        let result = request.evaluate_drill(&answers).ok()?;
        if result.false_deals.is_empty() {
            let deals = request.committees.iter().flat_map(|dealt| dealt.statements.clone()).collect();
            let passed = result.opened.then(|| DrillPassed { set: *set, holders: holders.to_vec(), deals });
            return Some(Drill { passed, false_deals });
        }
        false_deals.extend(result.false_deals);
    }
}

/// Returns the proposal that a set of holders gives a sharing to new custodians, or `None` if there are not enough deals.
pub fn recovery(
    document: &Document,
    set: &StatementId,
    (sharing, spec): (EpochRef, CommitteeSpec),
    false_deals: &BTreeSet<StatementId>,
) -> Option<Reshare> {
    let tenant = document.tenant()?;
    let named = tenant.recovery_sets.get_key_value(set)?;
    let deals = choose_deals(document, tenant.mesh, named, sharing.committee, |id| !false_deals.contains(id)).ok()?;
    Some(Reshare { sharing, spec, recovery: Some(deals.sharing((tenant.mesh, tenant.tenant), named).ok()?) })
}

/// Lets holders answer a call of new custodians, and returns what an admin submits for them. Returns `None` until the
/// custodians have also asked for the set secrets, if there are any.
pub fn answers(
    document: &Document,
    call: &RecoveryCall,
    holders: &[u8],
    rng: &mut impl CryptoRng,
) -> Option<Vec<Body>> {
    let tenant = document.tenant()?;
    let calls = [call.verify(tenant.tenant).ok()?];
    let (sharing, recovery) = (calls[0].reshare.sharing, calls[0].reshare.recovery.as_ref()?);
    let named = tenant.recovery_sets.get_key_value(&recovery.set)?;
    let deals = choose_deals(document, tenant.mesh, named, sharing.committee, |id| recovery.deals.contains(id)).ok()?;
    let task = HolderTask::Recover { proof: Vec::new(), calls: vec![call.clone()] };
    let request =
        HolderRequest::new(tenant.mesh, tenant, named, vec![deals], task).with_set_secrets(document, &calls)?;
    let mut bodies = Vec::new();
    for holder in holders {
        let answer = request.answer(&seed(*holder), &calls, rng).ok()?;
        let foreign = HolderRequest { tenant: TenantId::from_bytes([0; 32]), ..request.clone() };
        let is_refused = foreign.answer_for_sets(answer.clone(), &hybrid(*holder), &calls, rng).is_err();
        assert!(request.sets.is_none() || is_refused, "I1: a holder sends set secrets to another tenant");
        let answer = request.answer_for_sets(answer, &hybrid(*holder), &calls, rng).ok()?;
        bodies.extend(request.set_shares(&answer, &calls).ok()?.into_iter().map(Body::SendSetShares));
        bodies.extend(request.verify_deals(&answer, &calls).ok()?.into_iter().map(Body::DealForRecovery));
    }
    Some(bodies)
}
