//! Finds denials that the user signed on this computer, and that the nodes no longer have.
//!
//! If all nodes start from old copies of their directories, none of them can notice that. The [`Journal`] is the only
//! record that the copies do not replace.

use keymesh_entries::excerpts::summary::resubmitted;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::time::WallTime;

use super::change_set::{BaseState as _, name_of};
use super::denial_journal::{Decision, Journal, is_denial};
use super::env::Env;
use super::partial_tenant::{PartialTenant, excerpts};
use crate::error::AdminError;

/// The denials that the user signed on this computer.
#[derive(Debug)]
pub(crate) struct SignedDenials(Option<(PrincipalId, Journal)>);

impl SignedDenials {
    pub fn read(env: &Env) -> Self {
        let journal = |who| env.context_path().ok().and_then(|context| Journal::read(context, &who).ok());
        let who = env.signer().ok().map(|signer| signer.principal());
        Self(who.and_then(|who| Some((who, journal(who)?))))
    }

    /// Names a document with the number of denials that it lacks, if there are any.
    pub fn missing_in(&self, env: &Env, document: &Document) -> Option<String> {
        let (who, journal) = self.0.as_ref()?;
        let number = forgotten(document, who, journal, env.now());
        (number > 0).then(|| format!("{number} in {}", name_of(document)))
    }

    /// Like [`SignedDenials::missing_in`].
    ///
    /// # Errors
    /// [`excerpts::insufficient`] if nodes lack a signature, because only the document shows whether that matters.
    pub(crate) fn missing_in_tenant(&self, env: &Env, part: &mut PartialTenant) -> Result<Option<String>, AdminError> {
        if let Some(document) = part.whole_document() {
            return Ok(self.missing_in(env, document));
        }
        let Some((who, journal)) = &self.0 else { return Ok(None) };
        let is_lasting = |denial: &&Decision| is_denial(&denial.body) && !matches!(denial.body, Body::Approve(_));
        let denials = journal.in_document(part.id()).filter(is_lasting);
        let signatures: Vec<_> = denials.map(|denial| (denial.signature.id(), denial.signature.time())).collect();
        if part.has_all(who, &signatures)? { Ok(None) } else { Err(excerpts::insufficient()) }
    }
}

/// Counts the denials that a document lacks, and that `who` could usefully sign again.
fn forgotten(document: &Document, who: &PrincipalId, journal: &Journal, now: WallTime) -> usize {
    let resubmitted = resubmitted(document, who);
    let is_forgotten = |denial: &&Decision| {
        is_denial(&denial.body)
            && resubmitted.is_none_or(|time| denial.signature.time() > time)
            && would_change(document, who, denial)
            && !journal.steps(document, denial, now).is_empty()
    };
    journal.in_document(document.id()).filter(is_forgotten).count()
}

/// Returns false if the object of a denial was forgotten with it, or if the document has the same effect from another one.
fn would_change(document: &Document, who: &PrincipalId, denial: &Decision) -> bool {
    match (&denial.body, document.tenant()) {
        // These end within hours.
        (Body::Approve(_), _) => false,
        (Body::SetKeyState(change), Some(tenant)) => {
            tenant.keys.get(&change.key).is_some_and(|key| key.state < change.state)
        }
        (Body::RevokeClient(gone), Some(tenant)) => tenant.client(&gone.keyring, &gone.name).is_some(),
        (body, Some(tenant)) => tenant.follows_from(denial.signature.id(), body) != Some(true),
        (_, None) => document.mesh().is_some_and(|mesh| mesh.admins.contains_key(who)),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Revocation, Subject};

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn a_denial_is_forgotten_until_it_is_signed_again() {
        let (mut tenant, ann) = (TestDocument::tenant(1), key_of("ann").principal());
        let mut lost = TestDocument { document: tenant.document.clone() };
        let revocation = Body::Revoke(Revocation { subject: Subject::Instance("i-1".into()), reason: "stolen".into() });
        let of_unknown_admin = Body::RemoveAdmin(key_of("dan").principal());
        let signed = [&revocation, &of_unknown_admin].map(|body| lost.sign_at("ann", 5, body));
        let journal =
            Journal::of(signed.iter().filter_map(|id| lost.document.graph().get(id)).cloned().collect(), &ann);
        let forgotten = |test: &TestDocument| forgotten(&test.document, &ann, &journal, WallTime(6));
        assert_eq!(forgotten(&tenant), 1);
        assert_eq!(forgotten(&TestDocument::mesh()), 0, "another document");
        tenant.sign_at("ann", 6, &revocation);
        assert_eq!(forgotten(&tenant), 0);
    }
}
