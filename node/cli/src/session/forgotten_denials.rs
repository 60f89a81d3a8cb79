//! Finds denials that the user signed on this computer, and that the nodes no longer have.
//!
//! If all nodes start from old copies of their directories, none of them can notice that. The [`denial_journal`] is the only
//! record that the copies do not replace.

use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;

use super::change_set::name_of;
use super::denial_journal::{self, SignedDenial};
use super::env::Env;

/// Names the documents that lack denials, each with their number.
pub fn describe<'d>(env: &Env, documents: impl Iterator<Item = &'d Document>) -> Vec<String> {
    let Ok(who) = env.signer().map(|signer| signer.principal()) else { return Vec::new() };
    let signed = denial_journal::signed_by(&env.context_path, &who).unwrap_or_default();
    let of_document = |document: &Document| {
        let number = forgotten(document, &who, &signed);
        (number > 0).then(|| format!("{number} in {}", name_of(document)))
    };
    documents.filter_map(of_document).collect()
}

/// Counts the denials that a document lacks, and that `who` could usefully sign again. `signed` has the oldest first.
fn forgotten(document: &Document, who: &PrincipalId, signed: &[SignedDenial]) -> usize {
    let graph = document.graph();
    let own = graph.frame().iter().map(|index| &graph.entries()[*index].statement).filter(|one| one.author() == *who);
    // After a restore, `keymesh backup resubmit` has decided about all earlier ones.
    let resubmitted = own.filter(|one| matches!(one.body(), Some(Body::Resubmitted(_)))).map(|one| one.time()).max();
    let here: Vec<&SignedDenial> = signed.iter().filter(|denial| denial.document == document.id()).collect();
    let is_forgotten = |(place, denial): &(usize, &&SignedDenial)| {
        !graph.contains(&denial.statement)
            && resubmitted.is_none_or(|time| denial.time > time)
            && here[place + 1..].iter().all(|later| later.body != denial.body)
            && would_change(document, who, denial)
    };
    here.iter().enumerate().filter(is_forgotten).count()
}

/// Returns false if the object of a denial was forgotten with it, or if the document has the same effect from another one.
fn would_change(document: &Document, who: &PrincipalId, denial: &SignedDenial) -> bool {
    match (&denial.body, document.tenant()) {
        // These end within hours.
        (Body::Approve(_), _) => false,
        (Body::Withdraw(proposal), _) => document.graph().contains(proposal),
        (Body::SetKeyState(change), Some(tenant)) => {
            tenant.keys.get(&change.key).is_some_and(|key| key.state < change.state)
        }
        (Body::RevokeClient(gone), Some(tenant)) => tenant.client(&gone.keyring, &gone.name).is_some(),
        (body, Some(tenant)) => tenant.follows_from(denial.statement, body) != Some(true),
        (_, None) => document.mesh().is_some_and(|mesh| mesh.admins.contains_key(who)),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Revocation, Subject};
    use keymesh_wire::ids::StatementId;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::test_document::{TestDocument, key_of};

    #[test]
    fn a_denial_is_forgotten_until_it_is_signed_again() {
        let (mut tenant, ann) = (TestDocument::tenant(1), key_of("ann").principal());
        let (document, lost) = (tenant.document.id(), StatementId::from_bytes([7; 32]));
        let denial =
            |statement, body: &Body| SignedDenial { document, statement, time: WallTime(5), body: body.clone() };
        let revocation = Body::Revoke(Revocation { subject: Subject::Instance("i-1".into()), reason: "stolen".into() });
        let of_unknown_admin = Body::RemoveAdmin(key_of("dan").principal());
        let mut signed = vec![denial(lost, &revocation), denial(lost, &of_unknown_admin)];
        assert_eq!(forgotten(&tenant.document, &ann, &signed), 1);
        assert_eq!(forgotten(&TestDocument::mesh().document, &ann, &signed), 0, "another document");
        signed.push(denial(tenant.sign("ann", &revocation), &revocation));
        assert_eq!(forgotten(&tenant.document, &ann, &signed), 0);
    }
}
