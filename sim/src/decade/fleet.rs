//! A year of a fleet whose machines each create a key, and never renew.
//!
//! Memory grows with the keys. When the admins have destroyed them, almost nothing of the machines may be left.

use keymesh_mesh::custody::voting::Vote;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::BindingStatus;
use keymesh_wire::body::{
    Body, EnrolmentVote, EvidenceKind, FleetCloud, FurtherFacts, KeyVote, NewFleet, OwnKey, Owner, Scope, VoteTerm,
    launcher_of_fleet,
};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::limits;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::Millis;

use super::cluster::Failure;
use super::company::{Company, DAY};
use super::{TOGETHER, WEEKS, Weigh, paced, restart};

/// The term, in days.
const TERM: u64 = 30;

/// Prints the memory after each quarter of a year with `daily` new machines a day.
pub(super) fn year(
    company: &mut Company,
    daily: usize,
    weigh: Weigh,
    print: &mut impl FnMut(String),
) -> Result<(), Failure> {
    company.change(vec![Body::AdoptLevel(LEVEL)])?;
    company.wait_for("the present level", |tenant| tenant.has(Rule::KEYS_HAVE_OWNERS))?;
    let (node, keyring) = (company.nodes[0].node, company.create_keyring()?);
    let fleet = NewFleet {
        name: "web".into(),
        cloud: FleetCloud::Azure,
        account: "123456789012".into(),
        keyring,
        scope: Scope::Keyring(keyring),
        hourly: limits::FLEET_HOURLY,
        term: Millis(TERM * DAY),
    };
    company.change(vec![Body::SetFleet(fleet.clone())])?;
    print("                 launched  in memory    keys  memory in kB".to_owned());
    let mut row = |company: &mut Company, what: &str, launched: usize| {
        // This makes everything before it final.
        company.change_rights(1)?;
        let memory = restart(company, node, weigh, false)? / 1000;
        let tenant = company.document(node).tenant().ok_or("no tenant")?;
        let (machines, keys) = (tenant.enrolments.len(), tenant.keys_in(&fleet.scope));
        print(format!("{what:<15}  {launched:>8}  {machines:>9}  {keys:>6}  {memory:>12}"));
        Ok::<_, Failure>(())
    };
    row(company, "start", 0)?;
    let mut launched = Vec::new();
    for quarter in ["first", "second", "third", "fourth"] {
        for _ in 0..WEEKS / 4 {
            company.wait(7)?;
            launched.extend(launch(company, &fleet, 7 * daily)?);
        }
        row(company, &format!("{quarter} quarter"), launched.len())?;
    }
    company.wait(TERM + 1)?;
    row(company, "machines ended", launched.len())?;
    let keys: Vec<KeyId> = launched.iter().map(|(_, key)| *key).collect();
    keys.chunks(TOGETHER).try_for_each(|keys| paced(company).destroy_keys(keyring, keys).map(drop))?;
    company.wait_for_erasures()?;
    company.wait_for("the erasure of all keys", |tenant| keys.iter().all(|key| tenant.erased_by(key).len() == 3))?;
    row(company, "keys destroyed", launched.len())?;
    check_former_member(company, &launched[0].0)
}

/// Enrols machines, and lets each create a key.
fn launch(company: &mut Company, fleet: &NewFleet, count: usize) -> Result<Vec<(EnrolmentVote, KeyId)>, Failure> {
    let (mut launched, mut keys) = (Vec::new(), Vec::new());
    for _ in 0..count {
        let (mut machine, (version, capsule), keyring) = (company.new_machine(), company.new_version(), fleet.keyring);
        let (agent, time) = (machine.agent, machine.facts.pending);
        machine.facts.launched_by = launcher_of_fleet(&fleet.name);
        machine.facts.further = Some(FurtherFacts {
            attested_by: vec![EvidenceKind::AzureAttestedDocument],
            launcher_scope: Some(fleet.scope),
            own_keyring: Some(keyring),
            ..FurtherFacts::default()
        });
        machine.term = Some(VoteTerm { until: time.plus(fleet.term), admitted: None, promise: None });
        let own = OwnKey { owner: Owner::of(&machine.facts), number: 1 };
        let key = own.id(&company.tenant.into(), &keyring);
        keys.push(Vote::Key(KeyVote { key, keyring, own: Some(own), agent, time, version }.into(), vec![capsule]));
        launched.push((machine, key));
    }
    company.vote(launched.iter().map(|(machine, _)| machine.clone().into()).collect())?;
    paced(company).vote(keys).map(|()| launched)
}

/// Checks that every node still binds an ended machine to its agent's key, and that the machine can return.
fn check_former_member(company: &mut Company, machine: &EnrolmentVote) -> Result<(), Failure> {
    let (agent, instance) = (machine.agent, &machine.facts.instance);
    for node in company.nodes.iter().map(|card| card.node) {
        let tenant = company.document(node).tenant().ok_or("no tenant")?;
        let is_taken =
            tenant.binding_status(&PrincipalId::from_bytes([1; 32]), instance, &node) == BindingStatus::Taken(agent);
        if !is_taken || tenant.former_claim_of(&agent).is_none() || !tenant.enrolments.is_empty() {
            return Err("an ended machine is still in memory, or another agent could take its place".to_owned());
        }
    }
    let term = Some(VoteTerm { until: company.now().plus(Millis(TERM * DAY)), admitted: None, promise: None });
    company.vote(vec![EnrolmentVote { term, ..machine.clone() }.into()])?;
    company.wait_for("the renewal of an ended machine", |tenant| {
        tenant.claim_of(&agent).is_some() && tenant.former_claim_of(&agent).is_none()
    })
}
