//! The policies, clients and other rules that commands proposed or endorsed on this machine.
//!
//! A new policy can shut a machine out, and a new definition of a client can drop a leaked token. But each rule can also give access,
//! so a restore only names those that it lost. They have their own file, because large policies would displace denials.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_advisor::proposal::fate::holds;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Owner, Target};
use keymesh_wire::ids::KeyId;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

/// Maximum lag of a person's clock behind a block's time.
const CLOCKS: Millis = Millis::seconds(3600);

/// The object of a rule. A later rule for the same one replaces it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Object<'b> {
    Targets(Vec<Target>),
    Inheritance(&'b str),
    Loan(KeyId, &'b Owner),
    Agent(&'b str),
    Endorsements,
    BackupRequirement,
}

fn object(body: &Body) -> Option<Object<'_>> {
    Some(match body {
        Body::SetPolicy(_) | Body::AddClient(_) => Object::Targets(body.targets()),
        Body::SetInheritance(rule) => Object::Inheritance(&rule.fleet),
        Body::LendKey(loan) => Object::Loan(loan.key, &loan.machine),
        // Without a successor, the old agents get revocations, which return.
        Body::ReplaceAgents(old) if old.successor.is_some() => Object::Agent(&old.instance),
        Body::SetEndorsements(_) => Object::Endorsements,
        Body::RequireBackup(_) => Object::BackupRequirement,
        _ => return None,
    })
}

/// Returns the path of the file that belongs to a context.
pub fn path(context: &Path) -> PathBuf {
    context.with_extension("rules")
}

/// Returns true if the file records proposals with this content.
pub(crate) fn is_rule(body: &Body) -> bool {
    object(body).is_some()
}

pub fn append(context: &Path, proposals: &[&CheckedStatement]) -> io::Result<()> {
    super::append_to(&path(context), proposals)
}

pub fn read(context: &Path) -> io::Result<Vec<CheckedStatement>> {
    super::read_all(&path(context))
}

/// Returns the last proposal for each object, if it is newer than the backup of a restored tenant, and not in effect.
pub fn lost<'r>(recorded: &'r [CheckedStatement], document: &Document, now: WallTime) -> Vec<&'r Body> {
    let Some((tenant, restored)) = document.tenant().and_then(|tenant| Some((tenant, tenant.restored.as_ref()?)))
    else {
        return Vec::new();
    };
    let ours = recorded.iter().filter(|proposal| proposal.document() == document.id());
    let last: BTreeMap<_, _> = ours.filter_map(|proposal| Some((object(proposal.body()?)?, proposal))).collect();
    let newer = last
        .into_values()
        .filter(|one| one.time().plus(CLOCKS) > restored.since && !document.graph().contains(&one.id()));
    newer.filter(|one| is_missed(document, tenant, one, now)).filter_map(CheckedStatement::body).collect()
}

/// Returns true if a tenant has another rule than a proposal. A loan counts only if the proposal would shorten it.
fn is_missed(document: &Document, tenant: &TenantState, proposal: &CheckedStatement, now: WallTime) -> bool {
    match proposal.body() {
        Some(Body::LendKey(loan)) => {
            let until = tenant.keys.get(&loan.key).and_then(|key| key.tenure.as_deref()?.loans.get(&loan.machine));
            until.is_some_and(|until| *until > loan.until.max(now))
        }
        Some(Body::ReplaceAgents(old)) => tenant
            .enrolment(&old.instance)
            .is_some_and(|enrolment| old.agents.iter().any(|one| enrolment.is_held_by(one))),
        body => !body.and_then(|body| tenant.shows(body)).unwrap_or_else(|| holds(document, proposal)),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::Loan;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn the_end_of_a_running_loan_and_another_setting_are_missed() {
        let mut tenant = TestDocument::tenant(1);
        tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
        tenant.make_block();
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "db");
        let machine = Owner { instance: "join:db".into(), launcher: "ci".into() };
        let loan = |until| Body::LendKey(Loan::new(key, machine.clone(), WallTime(until)));
        tenant.sign("ann", &loan(100));
        tenant.make_block();
        for (body, now, expected) in [
            (loan(0), 50, true),
            (loan(0), 150, false),
            (loan(200), 50, false),
            (Body::SetEndorsements(2), 50, true),
            (Body::SetEndorsements(1), 50, false),
        ] {
            let signed =
                CheckedStatement::sign(&body, Some(tenant.document.id()), tenant.heads(), WallTime(2), &key_of("ann"));
            let found = is_missed(&tenant.document, tenant.state(), &signed.expect("valid"), WallTime(now));
            assert_eq!((is_rule(&body), found), (true, expected), "{body:?} at {now}");
        }
    }
}
