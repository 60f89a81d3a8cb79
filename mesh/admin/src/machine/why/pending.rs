//! The proposals that would give a machine its key.

use std::fmt;

use keymesh_advisor::policy::permits;
use keymesh_advisor::policy::permits::Permit;
use keymesh_entries::excerpts::machines::MachineExcerpt;
use keymesh_wire::body::{Body, Scope};
use keymesh_wire::ids::StatementId;
use serde::Serialize;

use crate::error::AdminError;
use crate::policy::owners;
use crate::session::partial_tenant::PartialTenant;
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
pub(super) fn about(
    machine: &MachineExcerpt,
    part: &mut PartialTenant,
    undecided: &Undecided,
) -> Result<Vec<PendingChange>, AdminError> {
    if undecided.policies().next().is_some() {
        part.load_ids(&machine.keys)?;
    }
    let tenant = part.tenant();
    let owns_in = |scope: &Scope| machine.keys.iter().any(|key| tenant.covers(scope, &tenant.place_of_key(key)));
    let change = |(VerifiedProposal { pending, .. }, decision): (&VerifiedProposal, &Body)| {
        let effect = match decision {
            Body::Lift(targets) if targets.contains(&machine.first_revocation()?.statement) => "lifts its revocation",
            Body::SetOwner(new) if new.owner.as_ref()?.instance == machine.instance => "assigns a key to it",
            Body::LendKey(loan) if loan.machine.instance == machine.instance && loan.until.0 > 0 => "lends a key to it",
            Body::SetPolicy(new) if owns_in(&new.scope) && owners::permits_owners(decision, tenant).is_some() => {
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
    Ok(undecided.decisions().filter_map(change).collect())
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
    use keymesh_wire::body::{NewPolicy, Revocation, Subject};
    use keymesh_wire::ids::{KeyId, KeyringId};

    use super::*;
    use crate::session::connect::{FetchedDocument, FetchedTenant};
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
            let changes = about(&part.machine(instance).expect("an excerpt"), &mut part, &proposals).expect("a list");
            changes.iter().map(|change| change.statement).collect::<Vec<_>>()
        });
        assert_eq!(found, [vec![added], vec![lift], Vec::new()]);
    }

    #[test]
    fn a_permit_for_owners_is_named_only_if_it_covers_a_key_of_the_machine() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let (keyring, other) = (tenant.keyring(), KeyringId::from_bytes([7; 32]));
        let key = tenant.key("ann", keyring, "db.data");
        let [own, _] = [keyring, other].map(|keyring| {
            let (scope, text) = (Scope::Keyring(keyring), permits::FOR_OWNERS.to_owned());
            tenant.sign("ann", &Body::SetPolicy(NewPolicy { scope, text }))
        });
        let held = FetchedDocument::unread(tenant.document);
        let mut part = PartialTenant::of_document(FetchedTenant { held, doors: Vec::new() });
        let (proposals, mut machine) = (part.undecided().expect("the proposals"), MachineExcerpt::unknown("join:db"));
        machine.keys.insert(key);
        let named = about(&machine, &mut part, &proposals).expect("a list");
        assert_eq!((proposals.proposals.len(), Vec::from_iter(named.iter().map(|one| one.statement))), (2, vec![own]));
    }
}
