//! Lifts all revocations and all suspensions of keys by one person, for example after the person's key was stolen.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, KeyState, Person, Subject};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;
use serde_json::json;

use super::add;
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::author;
use crate::session::change_set::ChangeSet;
use crate::session::connect::{FetchedTenant, NodeSelection};
use crate::session::env::Env;
use crate::session::final_rights::settled_document;
use crate::text::format::{count, list_words, printable};
use crate::text::names::key_path;
use crate::text::words::subject_words;

/// Maximum number of examples in the confirmation.
const MAX_LISTED: usize = 8;

/// Lifts everything that a person revoked or suspended, whatever rights the person has now.
pub fn by_author(env: &Env, text: &str) -> Result<Plan, AdminError> {
    // A single node could leave some out.
    let FetchedTenant { held, doors } = settled_document(env, None, NodeSelection::All)?;
    let author = author::find(&held.document, text)?;
    let refusals = Refusals::by(&held.document, held.tenant(), &author.principal);
    let lifted: Vec<StatementId> = refusals.own.keys().copied().collect();
    let summary = refusals.summary(&author);
    if lifted.is_empty() {
        return Ok(Plan::done(summary.outcome(SentReport::default(), &lifted)));
    }
    let examples = refusals.examples(held.tenant(), &author);
    let mut changes = ChangeSet::on(held, doors, env.signer()?);
    add(env, &mut changes, &lifted)?;
    Ok(Draft::of(env, changes)
        .warn(examples)
        .send(NodeSelection::All, move |_, sent| summary.outcome(sent.report(), &lifted)))
}

/// Returns the number of revocations and suspensions of keys by a person that are in force.
pub fn refusals(document: &Document, tenant: &TenantState, author: &PrincipalId) -> usize {
    Refusals::by(document, tenant, author).own.len()
}

/// Returns a warning for each machine or key that stays refused after these proposals, although they lift a refusal of it.
pub(crate) fn remaining(document: &Document, proposals: &[StatementId]) -> Vec<String> {
    let lifts = proposals.iter().filter_map(|id| match document.graph().get(id)?.body()? {
        Body::Lift(targets) => Some(targets),
        _ => None,
    });
    let lifted: BTreeSet<&StatementId> = lifts.flatten().collect();
    let Some(tenant) = document.tenant().filter(|_| !lifted.is_empty()) else { return Vec::new() };
    let Refusals { own, by_others } = Refusals::select(document, tenant, |refusal| lifted.contains(&refusal.id()));
    let describe = |refused: &Refused| match refused {
        Refused::Subject(subject) => {
            format!("{} stays revoked, because this does not lift all its revocations", subject_words(subject))
        }
        Refused::Key(key) => {
            format!("key {} stays suspended, because this does not lift all its suspensions", key_path(tenant, key))
        }
    };
    by_others.intersection(&own.into_values().collect()).map(|refused| printable(&describe(refused))).collect()
}

/// A machine or key that gets or is released no more.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Refused {
    Subject(Subject),
    Key(KeyId),
}

/// The revocations and suspensions by one person that were not lifted.
#[derive(Debug, Default)]
struct Refusals {
    own: BTreeMap<StatementId, Refused>,
    /// Everything that others revoked or suspended.
    by_others: BTreeSet<Refused>,
}

impl Refusals {
    fn by(document: &Document, tenant: &TenantState, author: &PrincipalId) -> Self {
        Self::select(document, tenant, |refusal| refusal.author() == *author)
    }

    fn select(document: &Document, tenant: &TenantState, is_own: impl Fn(&CheckedStatement) -> bool) -> Self {
        let (graph, authority) = (document.graph(), Authority::made(document.graph(), document.judgement()));
        let lifts = graph.frame().iter().filter_map(|index| match graph.entries()[*index].statement.body()? {
            Body::Lift(targets) if authority.is_effective(*index) => Some(targets),
            _ => None,
        });
        let lifted: BTreeSet<&StatementId> = lifts.flatten().collect();
        let is_suspended = |key: &KeyId| tenant.keys.get(key).is_some_and(|key| key.state == KeyState::Suspended);
        let mut refusals = Self::default();
        for (index, statement) in graph.entries().iter().map(|entry| &entry.statement).enumerate() {
            let id = statement.id();
            let refused = match statement.body() {
                Some(Body::Revoke(revocation)) => Refused::Subject(revocation.subject.clone()),
                Some(Body::SetKeyState(change)) if change.state == KeyState::Suspended && is_suspended(&change.key) => {
                    Refused::Key(change.key)
                }
                _ => continue,
            };
            if lifted.contains(&id) || !authority.is_effective(index) {
                continue;
            }
            // A revocation by a former admin can become active later, when more custodians confirm that they stored it.
            let is_active = matches!(refused, Refused::Key(_)) || tenant.denials.contains_key(&id);
            if is_own(statement) {
                refusals.own.insert(id, refused);
            } else if is_active {
                refusals.by_others.insert(refused);
            }
        }
        refusals
    }

    fn summary(&self, author: &Person) -> LiftedRefusals {
        let suspensions = self.own.values().filter(|refused| matches!(refused, Refused::Key(_))).count();
        let subjects: BTreeSet<&Refused> = self.own.values().collect();
        LiftedRefusals {
            author: author.principal,
            revocations: self.own.len() - suspensions,
            suspensions,
            name: author.name.clone(),
            remaining: subjects.into_iter().filter(|refused| self.by_others.contains(refused)).count(),
        }
    }

    /// Describes what will be lifted, with some examples.
    fn examples(&self, tenant: &TenantState, author: &Person) -> Vec<String> {
        let summary = self.summary(author);
        let mut lines = vec![format!("lift {} by {} ({}):", summary.counts(), author.name, author.principal)];
        let describe = |refused: &Refused| match refused {
            Refused::Subject(subject) => format!("  {}", subject_words(subject)),
            Refused::Key(key) => format!("  key {}", key_path(tenant, key)),
        };
        lines.extend(self.own.values().take(MAX_LISTED).map(describe));
        if self.own.len() > MAX_LISTED {
            lines.push(format!("  and {} more", self.own.len() - MAX_LISTED));
        }
        lines.extend(summary.note());
        lines.push("These machines can then get keys again, and these keys are released again.".to_owned());
        lines.iter().map(|line| printable(line)).collect()
    }
}

/// What is lifted of a person's revocations and suspensions.
#[derive(Debug, Serialize)]
pub(super) struct LiftedRefusals {
    pub(super) author: PrincipalId,
    pub(super) revocations: usize,
    /// The number of suspensions of keys.
    pub(super) suspensions: usize,
    /// The author's name.
    #[serde(skip)]
    pub(super) name: String,
    /// The number of these machines and keys that others also revoked or suspended.
    #[serde(skip)]
    pub(super) remaining: usize,
}

impl LiftedRefusals {
    fn counts(&self) -> String {
        let revocations = (self.revocations > 0).then(|| count(self.revocations, "revocation"));
        let suspensions = (self.suspensions > 0).then(|| format!("{} of keys", count(self.suspensions, "suspension")));
        list_words(&revocations.into_iter().chain(suspensions).collect::<Vec<_>>())
    }

    fn note(&self) -> Option<String> {
        let what = "others revoked or suspended the same, and that stays in force";
        (self.remaining > 0).then(|| format!("  for {} of these, {what}", self.remaining))
    }

    pub(super) fn outcome(&self, sent: SentReport, lifted: &[StatementId]) -> ChangeOutcome {
        let what = self.describe(&sent);
        ChangeOutcome::new(sent, what).facts(json!({ "lifted": lifted })).facts(self)
    }

    fn describe(&self, sent: &SentReport) -> String {
        if self.revocations + self.suspensions == 0 {
            return format!("no revocation and no suspension of a key by {} is in force", self.name);
        }
        let verb = if sent.is_effective() { "lifted" } else { "proposed to lift" };
        let mut lines = vec![format!("{verb} {} by {}", self.counts(), self.name)];
        lines.extend(self.note());
        if sent.statements.iter().any(|sent| sent.status.missing_endorsements() > 0) {
            lines.push(format!(
                "  other admins agree with the same command: keymesh revocation lift --by {}",
                self.author
            ));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{KeyStateChange, Revocation};

    use super::*;
    use crate::lift::batches;
    use crate::testing::document::{TestDocument, key_of, person};

    fn revoke(instance: &str) -> Body {
        Body::Revoke(Revocation { subject: Subject::Instance(instance.to_owned()), reason: "lost".into() })
    }

    /// Returns the numbers of revocations, suspensions, and machines and keys that others refuse as well.
    fn of(tenant: &TestDocument, name: &str) -> (usize, usize, usize) {
        let refusals = Refusals::by(&tenant.document, tenant.state(), &key_of(name).principal());
        let summary = refusals.summary(&person(name));
        (summary.revocations, summary.suspensions, summary.remaining)
    }

    #[test]
    fn everything_by_one_author_is_found_although_the_author_was_removed() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        let keyring = tenant.keyring();
        let [web, db] = ["web", "db"].map(|name| tenant.key("ann", keyring, name));
        let suspend =
            |key| Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Suspended, is_unused: false });
        tenant.sign("bob", &revoke("i-1"));
        tenant.sign("bob", &revoke("i-2"));
        tenant.sign("ann", &revoke("i-2"));
        tenant.sign("bob", &suspend(web));
        tenant.sign("bob", &suspend(db));
        tenant.sign(
            "ann",
            &Body::SetKeyState(KeyStateChange { key: db, keyring, state: KeyState::Compromised, is_unused: false }),
        );
        assert_eq!(
            of(&tenant, "bob"),
            (2, 1, 1),
            "a compromised key stays so, whether its suspension is lifted or not"
        );
        assert_eq!(of(&tenant, "cem"), (0, 0, 0));

        tenant.make_block();
        let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of("bob").principal()));
        tenant.sign("cem", &Body::Endorse(removal));
        tenant.make_block();
        let refusals = Refusals::by(&tenant.document, tenant.state(), &key_of("bob").principal());
        let all: Vec<StatementId> = refusals.own.keys().copied().collect();
        assert_eq!(all.len(), 3);
        tenant.sign("ann", &Body::Lift(all));
        tenant.make_block();
        assert_eq!(of(&tenant, "bob"), (0, 0, 0));
        assert_eq!(tenant.state().denials.len(), 1, "ann's revocation stays");
        assert_eq!(tenant.state().keys[&web].state, KeyState::Active);
    }

    #[test]
    fn a_lift_names_what_a_later_refusal_still_blocks() {
        let mut tenant = TestDocument::tenant(2);
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "web");
        tenant.make_block();
        let refusals = [
            revoke("i-1"),
            Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Suspended, is_unused: false }),
        ];
        let first = refusals.iter().map(|refusal| tenant.sign("bob", refusal)).collect();
        let lift = tenant.sign("ann", &Body::Lift(first));
        tenant.sign("cem", &revoke("i-2"));
        assert!(remaining(&tenant.document, &[lift]).is_empty());
        let later = refusals.iter().map(|refusal| tenant.sign("cem", refusal)).collect();
        assert_eq!(remaining(&tenant.document, &[lift]).len(), 2);
        let second = tenant.sign("ann", &Body::Lift(later));
        assert!(remaining(&tenant.document, &[lift, second]).is_empty());
    }

    #[test]
    fn pending_lifts_are_endorsed_and_only_the_rest_is_proposed() {
        let mut tenant = TestDocument::tenant(2);
        tenant.make_block();
        let revoked: Vec<StatementId> = (0..70).map(|i| tenant.sign("bob", &revoke(&format!("i-{i}")))).collect();
        let sizes =
            |tenant: &TestDocument| batches(&tenant.document, &revoked).iter().map(Vec::len).collect::<Vec<_>>();
        assert_eq!(sizes(&tenant), [64, 6]);
        let pending = vec![revoked[3], revoked[1]];
        tenant.sign("ann", &Body::Lift(pending.clone()));
        assert_eq!(sizes(&tenant), [2, 64, 4]);
        assert_eq!(
            batches(&tenant.document, &revoked)[0],
            pending,
            "in the same order, so that the proposals are equal"
        );
    }
}
