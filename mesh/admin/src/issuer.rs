//! Trusts, lists and distrusts the issuers of OIDC tokens. [`rule`] reads rules for their tokens.

mod keys;
mod list;
pub mod rule;

use std::collections::BTreeSet;
use std::path::PathBuf;

use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::Fleet;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, EvidenceKind, Issuer};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::printable::list_words;
use keymesh_wire::printable::printable;
use serde_json::json;

pub use list::list;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;

/// An issuer to trust. The fields are the options of `keymesh issuer trust`.
#[derive(Debug)]
pub struct NewIssuer {
    pub name: String,
    pub iss: String,
    /// An HTTPS address or a file.
    pub keys: String,
    pub authority: Option<PathBuf>,
}

impl NewIssuer {
    /// Reads its files, and checks it.
    pub(crate) fn read(&self) -> Result<Issuer, AdminError> {
        let (name, keys) = (names::new_name(&self.name)?, keys::read(&self.keys, self.authority.as_deref())?);
        let issuer = Issuer { name, iss: self.iss.trim().to_owned(), keys };
        let checked = Body::TrustEvidence(issuer.to_trusted()).check();
        checked.map_err(|error| AdminError::usage(format!("cannot trust issuer {}: {error}", issuer.name)))?;
        Ok(issuer)
    }
}

/// Proposes to trust an issuer. It replaces the one with the same name.
pub fn trust(env: &Env, new: &NewIssuer) -> Result<Plan, AdminError> {
    propose(env, new.read()?)
}

/// Warns unless an issuer of Amazon EKS has its public keys' address. The cluster itself names one that only its nodes reach.
fn warning_for_eks(issuer: &Issuer) -> Option<String> {
    let public = format!("{}/keys", issuer.iss);
    let is_public = issuer.address().is_some_and(|address| address.url == public);
    (issuer.iss.starts_with("https://oidc.eks.") && !is_public).then(|| {
        printable(&format!(
            "WARNING: EKS changes its keys every week, and publishes them at one address; use --keys {public}"
        ))
    })
}

pub(crate) fn propose(env: &Env, issuer: Issuer) -> Result<Plan, AdminError> {
    let (name, body) = (issuer.name.clone(), Body::TrustEvidence(issuer.to_trusted()));
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let facts = json!({ "issuer": name, "iss": issuer.iss });
    if tenant.issuer(&name).as_ref() == Some(&issuer) {
        let text = format!("issuer {name} is trusted like this already");
        return Ok(Plan::done(ChangeOutcome::new(SentReport::default(), text).facts(facts)));
    }
    let replaced = tenant.issuers().filter(|(_, known)| known.name == name);
    let replaced = replaced.map(|(_, known)| format!("This replaces {known}; its clients have to log in again"));
    let replaced = replaced.chain(warning_for_eks(&issuer)).collect();
    let next = match issuer.address() {
        Some(_) => {
            "The address was not tried. Once a rule names the issuer, failed fetches appear in `keymesh status` for fleets, \
             and in `keymesh-gateway check` for clients"
        }
        None => {
            "Run this command again before the issuer uses a new key; otherwise its clients cannot log in, and members of its fleets \
             cannot boot"
        }
    };
    changes.decide(env, &body)?;
    Ok(Draft::of(env, changes).warn(replaced).send(NodeSelection::All, move |_, sent| {
        let sent = sent.report();
        let text = format!("{issuer} {} trusted", sent.verb());
        ChangeOutcome::new(sent, text).notes([next]).facts(facts)
    }))
}

/// Stops trusting all issuers with this name.
pub fn distrust(env: &Env, name: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let gone: Vec<_> = tenant.issuers().filter(|(_, known)| known.name == name).map(|(hash, _)| hash).collect();
    if gone.is_empty() {
        return Err(rule::unknown_issuer(tenant, name));
    }
    let clients = list::clients_of(tenant, name);
    let mut effects = Vec::from_iter(after_distrust(tenant, &tenant.evidence_roots[&gone[0]]));
    if !clients.is_empty() {
        effects.push(format!("These clients lose their sessions and cannot log in: {}", list_words(&clients)));
    }
    let (text, facts) = (format!("issuer {name} is no longer trusted"), json!({ "issuer": name, "clients": clients }));
    for fingerprint in all_definitions(&changes.held.document, name) {
        changes.add(env, &Body::DistrustEvidence(fingerprint))?;
    }
    let draft = Draft::of(env, changes).warn(effects.clone());
    Ok(draft.send(NodeSelection::All, |_, sent| sent.outcome(text).notes(effects).facts(facts)))
}

/// Returns the fingerprints of all issuers with this name, even replaced ones. A restored backup may still trust one of those.
pub(crate) fn all_definitions(document: &Document, name: &str) -> BTreeSet<BlobHash> {
    let graph = document.graph();
    let valid = graph
        .frame()
        .iter()
        .map(|index| &graph.entries()[*index].statement)
        .filter(|one| !document.is_invalid(&one.id()));
    let issuers = valid.filter_map(|statement| match statement.body()? {
        Body::TrustEvidence(root) => Issuer::from_trusted(root.kind, &root.certificate),
        _ => None,
    });
    issuers.filter(|issuer| issuer.name == name).map(|issuer| issuer.fingerprint()).collect()
}

/// Describes how distrusting a file affects the fleets that use it: as their issuer, or as the root of Azure's documents.
pub(crate) fn after_distrust(tenant: &TenantState, (kind, file): &(EvidenceKind, Vec<u8>)) -> Option<String> {
    let issuer = Issuer::from_trusted(*kind, file);
    let names = fleets_using(tenant, |fleet| match &issuer {
        Some(issuer) => fleet.issuers.contains(&issuer.name),
        None => *kind == EvidenceKind::AzureAttestedDocument && fleet.definition.cloud.rule().is_none(),
    })?;
    match tenant.has(Rule::MEMBERS_PROVE_INSTANCES) {
        true => Some(format!(
            "In {names}, this can stop boots, enrolments and renewals, because members prove their instances with it. Open volumes \
             stay open until a member's term ends. To keep them booting: keymesh machine waive-proof fleet:NAME"
        )),
        false => issuer.map(|_| format!(
            "In {names}, this stops only enrolments and renewals: members get keys until their term ends. To refuse them now: \
             keymesh fleet revoke NAME"
        )),
    }
}

/// Names the fleets that pass a test, if there are any.
fn fleets_using(tenant: &TenantState, uses: impl Fn(&Fleet) -> bool) -> Option<String> {
    let names =
        Vec::from_iter(tenant.fleets.iter().filter(|(_, fleet)| uses(fleet)).map(|(name, _)| format!("fleet {name}")));
    (!names.is_empty()).then(|| list_words(&names))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{IssuerKeys, KeyAddress};

    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn a_distrust_covers_the_definitions_that_a_backup_may_have() {
        let mut tenant = TestDocument::tenant(1);
        tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
        tenant.keyring();
        tenant.make_block();
        let [old, new, _] = [("ci", "old"), ("ci", "new"), ("other", "new")].map(|(name, iss)| {
            let keys = IssuerKeys::Published(KeyAddress { url: "https://127.0.0.1/keys".into(), authority: None });
            let issuer = Issuer { name: name.into(), iss: iss.into(), keys };
            tenant.sign("ann", &Body::TrustEvidence(issuer.to_trusted()));
            tenant.make_block();
            issuer.fingerprint()
        });
        assert_eq!(all_definitions(&tenant.document, "ci"), [old, new].into());
    }

    #[test]
    fn an_issuer_of_eks_needs_its_public_address() {
        let iss = "https://oidc.eks.eu-west-1.amazonaws.com/id/AB12";
        let warning = |keys: &str| {
            let new = NewIssuer { name: "prod".into(), iss: iss.into(), keys: keys.into(), authority: None };
            warning_for_eks(&new.read().expect("an issuer"))
        };
        assert_eq!(warning(&format!("{iss}/keys")), None);
        assert!(
            warning("https://ip-10-0-1-5.ec2.internal:443/openid/v1/jwks")
                .is_some_and(|text| text.ends_with("AB12/keys"))
        );
    }
}
