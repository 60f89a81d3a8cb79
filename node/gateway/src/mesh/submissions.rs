//! Sends the statements of a change to the custodians, and determines the outcome.
//!
//! A statement that one node has stored reaches all others, and cannot be taken back. So a gateway signs a change only after
//! enough custodians have answered and confirmed its right. If too few of them then store it, the outcome is unknown.
//!
//! The gateway sends such a change again before the next one in its keyring. So a client that retries finds its first
//! attempt, and retries do not pile up versions.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_client::custodian_answers::RootQuorums;
use keymesh_client::error::ClientError;
use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::entries::{GrantEntry, TenantOverview};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyringId, NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::connections::{Answers, Connections};
use super::custodians::Keyring;
use super::objects::TIMEOUT;
use super::parents::{self, PARENTS_DELAY};
use crate::service::ServiceError;

/// Time for which the rest of a change waits for the parents of several custodians.
const RESUME_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for which an unconfirmed change is sent again. Later, its client no longer expects it.
const UNCONFIRMED_AGE: Duration = Duration::from_secs(600);

/// Statements that belong together, with their ciphertexts.
#[derive(Debug, Default)]
pub struct Changes {
    pub bodies: Vec<(WallTime, Body)>,
    ciphertexts: Vec<Vec<u8>>,
}

impl Changes {
    /// Adds a ciphertext and returns the hash by which a statement names it.
    pub fn ciphertext(&mut self, bytes: Vec<u8>) -> BlobHash {
        let hash = BlobHash::of(&bytes);
        self.ciphertexts.push(bytes);
        hash
    }
}

/// Sends the changes of this gateway.
#[derive(Debug)]
pub(crate) struct Submissions {
    connections: Connections,
    document: DocumentId,
    /// They are few, because no change begins in a keyring that has one.
    unconfirmed: Mutex<Vec<Unconfirmed>>,
}

/// A change that was sent, and that too few custodians have confirmed.
#[derive(Debug, Clone)]
struct Unconfirmed {
    keyring: KeyringId,
    sent: Instant,
    submission: Arc<Submit>,
}

/// A change in flight. It becomes unconfirmed if its caller stops waiting for the outcome.
struct InFlight<'s> {
    submissions: &'s Submissions,
    change: Option<Unconfirmed>,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.submissions.lock().extend(self.change.take());
    }
}

impl Submissions {
    pub fn new(connections: Connections, document: DocumentId) -> Self {
        Self { connections, document, unconfirmed: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Unconfirmed>> {
        self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the unconfirmed changes of a keyring again. Callers do this before they read what they want to change.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`] if one of them stays unconfirmed.
    pub(crate) async fn complete_earlier(&self, keyring: &Keyring) -> Result<(), ServiceError> {
        let earlier: Vec<Arc<Submit>> = {
            let mut all = self.lock();
            all.retain(|change| change.sent.elapsed() < UNCONFIRMED_AGE);
            all.iter().filter(|change| change.keyring == keyring.id).map(|change| change.submission.clone()).collect()
        };
        let quorums = &keyring.root.quorums;
        for submission in earlier {
            let answers = self.send(quorums, submission.clone()).await;
            // The acknowledgement of a dishonest custodian must not keep the keyring blocked.
            let is_declined = !quorums.can_vouch(&answers.nodes()) && quorums.can_survey(&declining(&answers));
            if !quorums.can_store(&answers.nodes()) && !is_declined {
                let failures = answers.failures();
                return Err(ServiceError::Unavailable(format!("an earlier change is still unconfirmed: {failures}")));
            }
            self.lock().retain(|change| !Arc::ptr_eq(&change.submission, &submission));
        }
        Ok(())
    }

    /// Stores the first statements of a change.
    ///
    /// # Errors
    /// [`ServiceError::OutcomeUnknown`]. After all other errors, no node has them.
    pub async fn begin(&self, keyring: &Keyring, changes: Changes) -> Result<(), ServiceError> {
        let parents = self.parents_if_writable(keyring).await?;
        self.store(keyring, parents, changes).await
    }

    /// Stores further statements of a change. They are sent even to few custodians, because they complete or withdraw it.
    ///
    /// # Errors
    /// As [`Submissions::begin`].
    pub async fn resume(&self, keyring: &Keyring, changes: Changes) -> Result<(), ServiceError> {
        let (quorums, document) = (&keyring.root.quorums, self.document);
        let read = move |session: &mut Session| parents::read(session, document);
        let enough = |nodes: &BTreeSet<NodeId>| quorums.can_survey(nodes);
        let shown = self.connections.gather(quorums.members(), RESUME_TIMEOUT, enough, read).await.shown;
        let confirmed = match quorums.can_vouch(&shown.keys().copied().collect()) {
            true => parents::confirmed(&self.connections, document, quorums, shown).await,
            false => None,
        };
        let parents = match confirmed {
            Some(parents) => parents,
            None => self.connections.first(quorums.members(), TIMEOUT, read).await?,
        };
        self.store(keyring, parents, changes).await
    }

    /// Returns the parents for a new statement, if enough custodians can store it and this gateway has the right to it.
    async fn parents_if_writable(&self, keyring: &Keyring) -> Result<Vec<StatementId>, ServiceError> {
        let (quorums, id, own) = (&keyring.root.quorums, keyring.id, self.connections.identity().principal());
        let (document, root) = (self.document, keyring.root.id);
        let read = move |session: &mut Session| {
            let overview: TenantOverview = session.get_json(&format!("/v1/documents/{document}/frame"))?;
            // A node from an older snapshot would store a key that it can never open.
            if !overview.roots.iter().any(|shown| shown.root == root && shown.live) {
                let (address, what) = (session.client().address(), format!("it does not have {root}"));
                return Err(ClientError::Useless { address, what, passing: true });
            }
            let parents = parents::read(session, document)?;
            Ok(may_change_keys(&overview, &own, &id).then_some(parents))
        };
        let enough = |nodes: &BTreeSet<NodeId>| quorums.can_store(nodes);
        let answers = self.connections.gather(quorums.members(), TIMEOUT, enough, read).await;
        let nodes = answers.nodes();
        let (permitting, denying): (BTreeSet<NodeId>, _) = nodes.iter().partition(|node| answers.shown[node].is_some());
        if quorums.can_vouch(&denying) && !quorums.can_vouch(&permitting) {
            tracing::warn!(
                keyring = %id,
                "this gateway may not change keys in the keyring; run `keymesh client add` again for its clients"
            );
            return Err(ServiceError::Refused);
        }
        if !enough(&nodes) {
            tracing::warn!(keyring = %id, "too few custodians can store a change: {}", answers.failures());
            return Err(answers.error(&quorums.members(), enough));
        }
        if quorums.can_vouch(&denying) {
            return Err(ServiceError::Unavailable("the custodians do not agree about this gateway's rights".into()));
        }
        let shown = answers.shown.into_iter().filter_map(|(node, list)| Some((node, list?))).collect();
        let confirmed = parents::confirmed(&self.connections, document, quorums, shown).await;
        confirmed.ok_or_else(|| ServiceError::Unavailable("the custodians do not agree about the last changes".into()))
    }

    /// Signs the changes and sends them to the custodians, until enough have stored them.
    async fn store(
        &self,
        keyring: &Keyring,
        mut parents: Vec<StatementId>,
        changes: Changes,
    ) -> Result<(), ServiceError> {
        let mut statements = Vec::with_capacity(changes.bodies.len());
        for (time, body) in &changes.bodies {
            let signed = CheckedStatement::sign(body, Some(self.document), parents, *time, self.connections.identity());
            let signed = signed.map_err(|error| ServiceError::Invalid(format!("statement: {error}")))?;
            parents = vec![signed.id()];
            statements.push(signed.bytes().to_vec());
        }
        let submission = Arc::new(Submit { statements, blobs: changes.ciphertexts });
        let change = Unconfirmed { keyring: keyring.id, sent: Instant::now(), submission: submission.clone() };
        let mut in_flight = InFlight { submissions: self, change: Some(change) };
        let quorums = &keyring.root.quorums;
        let answers = self.send(quorums, submission).await;
        let outcome = outcome(&answers, quorums);
        if outcome.is_err() {
            tracing::warn!(keyring = %keyring.id, "too few custodians stored a change: {}", answers.failures());
        }
        if !matches!(outcome, Err(ServiceError::OutcomeUnknown(_))) {
            in_flight.change = None;
        }
        outcome
    }

    async fn send(&self, quorums: &RootQuorums, submission: Arc<Submit>) -> Answers<Submitted> {
        let send = move |session: &mut Session| send(session, &submission);
        self.connections.gather(quorums.members(), TIMEOUT, |nodes| quorums.can_store(nodes), send).await
    }
}

/// Returns the error of a change whose first statements are stored already.
pub fn unknown(error: ServiceError) -> ServiceError {
    match error {
        ServiceError::Unavailable(reason) | ServiceError::OutcomeUnknown(reason) => {
            ServiceError::OutcomeUnknown(reason)
        }
        error => ServiceError::OutcomeUnknown(error.to_string()),
    }
}

/// Returns the outcome of a submission. A custodian that did not answer may have stored it.
fn outcome(answers: &Answers<Submitted>, quorums: &RootQuorums) -> Result<(), ServiceError> {
    let (members, enough) = (quorums.members(), |nodes: &BTreeSet<NodeId>| quorums.can_store(nodes));
    if enough(&answers.nodes()) {
        Ok(())
    } else if declining(answers) == members {
        let full = answers.failed.iter().filter(|(_, error)| error.is_full_quota()).map(|(node, _)| *node);
        Err(if quorums.can_vouch(&full.collect()) { ServiceError::QuotaFull } else { answers.error(&members, enough) })
    } else {
        Err(ServiceError::OutcomeUnknown(answers.failures()))
    }
}

/// Returns the nodes whose errors mean that they stored nothing.
fn declining(answers: &Answers<Submitted>) -> BTreeSet<NodeId> {
    let declines = |code: Code| !matches!(code, Code::Unavailable | Code::Internal);
    answers.failed.iter().filter(|(_, error)| error.code().is_some_and(declines)).map(|(node, _)| *node).collect()
}

/// Sends statements to a node. If it has not received their parents yet, repeats it for a short time.
fn send(session: &mut Session, submission: &Submit) -> Result<Submitted, ClientError> {
    let (started, mut pause) = (Instant::now(), Duration::from_millis(20));
    loop {
        match session.post_json("/v1/statements", submission) {
            Err(error) if error.code() == Some(Code::Malformed) && started.elapsed() < PARENTS_DELAY => {
                std::thread::sleep(pause);
                pause *= 2;
            }
            sent => return sent,
        }
    }
}

/// Returns true if a node shows a role with which a gateway can change the keys of a keyring. Nodes check this, too, but
/// earlier releases store the statements that they refuse.
fn may_change_keys(overview: &TenantOverview, gateway: &PrincipalId, keyring: &KeyringId) -> bool {
    let Some(entry) = overview.keyrings.iter().find(|entry| entry.keyring == *keyring) else { return false };
    let parent = |id: &_| overview.namespaces.iter().find(|namespace| namespace.namespace == *id)?.parent;
    // A dishonest node could show a cycle.
    let around = std::iter::successors(Some(entry.namespace), parent).take(overview.namespaces.len());
    let scopes: Vec<Scope> = around.map(Scope::Namespace).chain([Scope::Tenant, Scope::Keyring(*keyring)]).collect();
    let permits = |grant: &GrantEntry| {
        grant.principal == *gateway
            && matches!(grant.role, Role::KeyMaker | Role::NamespaceAdmin)
            && scopes.contains(&grant.scope)
    };
    overview.grants.iter().any(permits)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::CommitteeSpec;
    use keymesh_wire::error::WireError;

    use super::*;
    use crate::mesh::error::RequestError;

    /// Returns the outcome if the first of five custodians answer like this, and the others not at all.
    fn outcome_of(results: &[Result<(), Code>]) -> Result<(), ServiceError> {
        outcome_with(results.iter().map(|result| result.map_err(|code| WireError::new(code, "text"))))
    }

    fn outcome_with(results: impl Iterator<Item = Result<(), WireError>>) -> Result<(), ServiceError> {
        let members: Vec<NodeId> = (0..5).map(|byte| NodeId::from_bytes([byte; 32])).collect();
        let mut answers = Answers { shown: Default::default(), failed: Default::default() };
        for (node, result) in members.iter().zip(results) {
            let address = "127.0.0.1:1".parse().expect("an address");
            let error = |source| RequestError::from(ClientError::Wire { address, source });
            match result {
                Ok(()) => drop(answers.shown.insert(*node, Submitted { statements: Vec::new() })),
                Err(source) => drop(answers.failed.insert(*node, error(source))),
            }
        }
        outcome(&answers, &RootQuorums::new(vec![CommitteeSpec { members, threshold: 3, faults: 1 }]).expect("sound"))
    }

    #[test]
    fn a_quota_is_full_only_if_an_honest_custodian_says_so() {
        let refused = || WireError::new(Code::NotAuthorised, "text");
        for (count, error) in [(5, ServiceError::QuotaFull), (2, ServiceError::QuotaFull), (1, ServiceError::Refused)] {
            let refusal = |node| {
                Err(if node < count {
                    refused().with_reason(keymesh_wire::reason::Reason::FullQuota)
                } else {
                    refused()
                })
            };
            assert_eq!(outcome_with((0..5).map(refusal)), Err(error));
        }
    }

    #[test]
    fn a_change_counts_as_refused_only_if_no_custodian_can_have_stored_it() {
        let (stored, refused, failed) = (Ok(()), Err(Code::NotAuthorised), Err(Code::Unavailable));
        assert_eq!(outcome_of(&[refused, stored, stored, stored, stored]), Ok(()));
        assert_eq!(outcome_of(&[refused; 5]), Err(ServiceError::Refused));
        assert!(matches!(outcome_of(&[Err(Code::Throttled); 5]), Err(ServiceError::Unavailable(_))));
        let open: [&[Result<(), Code>]; 5] = [
            &[],
            &[stored; 3],
            &[refused; 4],
            &[refused, refused, refused, refused, stored],
            &[refused, refused, refused, refused, failed],
        ];
        for results in open {
            assert!(matches!(outcome_of(results), Err(ServiceError::OutcomeUnknown(_))), "{results:?}");
        }
    }
}
