//! The proposals that would give a machine its key.

use std::fmt;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::permits::Permit;
use keymesh_entries::excerpts::machines::MachineExcerpt;
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use serde::Serialize;

use crate::policy::owners;
use crate::session::partial_tenant::excerpts::{Undecided, VerifiedProposal};
use crate::text::format::count;
use crate::text::ids::short;

/// A proposal that permits a key for the machine, or lifts its revocation.
#[derive(Debug, Serialize)]
pub(super) struct PendingChange {
    statement: StatementId,
    effect: &'static str,
    missing_endorsements: usize,
}

/// Returns the proposals about a machine.
pub(super) fn about(machine: &MachineExcerpt, tenant: &PartialState, undecided: &Undecided) -> Vec<PendingChange> {
    let change = |(VerifiedProposal { pending, .. }, decision): (&VerifiedProposal, &Body)| {
        let effect = match decision {
            Body::Lift(targets) if targets.contains(&machine.first_revocation()?.statement) => "lifts its revocation",
            Body::SetOwner(new) if new.owner.as_ref()?.instance == machine.instance => "assigns a key to it",
            Body::LendKey(loan) if loan.machine.instance == machine.instance && loan.until.0 > 0 => "lends a key to it",
            body if !machine.keys.is_empty() && owners::permits_owners(body, tenant).is_some() => {
                "lets owners get their keys"
            }
            Body::SetPolicy(new) => {
                let known: Vec<Permit> = permits::final_policies(tenant, &new.scope)
                    .into_iter()
                    .flat_map(|text| permits::in_text(text))
                    .collect();
                permits::in_text(&new.text)
                    .find(|permit| permit.instance == machine.instance && !known.contains(permit))?;
                "permits a key for it"
            }
            _ => return None,
        };
        let missing_endorsements = pending.required.saturating_sub(pending.persons.len());
        Some(PendingChange { statement: pending.statement, effect, missing_endorsements })
    };
    undecided.decisions().filter_map(change).collect()
}

impl fmt::Display for PendingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, effect) = (short(&self.statement), self.effect);
        match self.missing_endorsements {
            0 => write!(f, "note: {id} {effect} as soon as enough nodes confirm it"),
            missing => {
                write!(
                    f,
                    "note: {id} {effect}, but needs {}: keymesh approve {}",
                    count(missing, "more endorsement"),
                    self.statement
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{NewPolicy, Revocation, Scope, Subject};
    use keymesh_wire::ids::KeyId;

    use super::*;
    use crate::session::connect::{FetchedDocument, FetchedTenant};
    use crate::session::partial_tenant::PartialTenant;
    use crate::testing::document::TestDocument;

    #[test]
    fn a_proposed_permit_or_lift_is_named_only_for_its_machine() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let permit = Permit { key: KeyId::from_bytes([1; 32]), instance: "join:new".into(), launcher: "ann".into() };
        let added = tenant.sign("ann", &Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text: permit.text() }));
        let subject = Subject::Instance("join:old".into());
        let revocation = tenant.sign("ann", &Body::Revoke(Revocation { subject, reason: "stolen".into() }));
        let lift = tenant.sign("ann", &Body::Lift(vec![revocation]));
        let held = FetchedDocument::unread(tenant.document);
        let mut part = PartialTenant::of_document(FetchedTenant { held, doors: Vec::new() });
        let proposals = part.undecided().expect("the proposals");
        let found = ["join:new", "join:old", "join:other"].map(|instance| {
            let changes = about(&part.machine(instance).expect("an excerpt"), part.tenant(), &proposals);
            changes.iter().map(|change| change.statement).collect::<Vec<_>>()
        });
        assert_eq!(found, [vec![added], vec![lift], Vec::new()]);
    }
}
