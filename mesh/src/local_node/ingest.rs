//! Submissions: statements and ciphertexts that clients send, and the checks that only clients' statements must pass.
//!
//! Statements from peers do not pass through them, because nodes must not differ in what they hold. From level 3 on,
//! there are limits for peers, too (`accounts`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::api::Submitted;
use keymesh_wire::body::{Body, Scope};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, PrincipalId, StatementId};
use keymesh_wire::kinds::Order;
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::statement::{CheckedStatement, Content, StatementError};
use keymesh_wire::time::{Millis, WallTime};

use super::LocalNode;
use super::partial_uploads::Upload;
use crate::gossip::Inventory;
use crate::state::assembly::{Assembled, assemble_by};
use crate::state::layout::lone_provider;
use crate::state::tenant::QuotaExceeded;
use crate::step::{Context, Write};

/// The maximum number of statements in one submission.
const MAX_STATEMENTS: usize = 1024;
/// Age from which on a submitted statement counts as a part of a copied document.
const COPIED: Millis = Millis::seconds(3600);

impl LocalNode {
    /// Handles statements submitted by a client. If a statement is malformed, a ciphertext is missing or a change of
    /// keys is refused, nothing of the submission is kept.
    pub(crate) fn submit(
        &mut self,
        envelopes: &[Vec<u8>],
        blobs: Vec<Vec<u8>>,
        cx: &mut Context<'_>,
    ) -> Result<Submitted, WireError> {
        if envelopes.is_empty() || envelopes.len() > MAX_STATEMENTS {
            return Err(WireError::new(Code::Malformed, format!("submit 1 to {MAX_STATEMENTS} statements at a time")));
        }
        let statements = read_statements(envelopes, cx.now.wall)?;
        let blobs: BTreeMap<BlobHash, Arc<[u8]>> =
            blobs.into_iter().map(|bytes| (BlobHash::of(&bytes), bytes.into())).collect();
        if blobs.values().any(|bytes| bytes.len() > limits::BLOB_BYTES) {
            return Err(WireError::new(
                Code::TooLarge,
                format!("a ciphertext may have at most {} bytes", limits::BLOB_BYTES),
            ));
        }
        let (statements, stranger) = self.without_strangers(statements);
        self.check_accounts(&statements, &blobs, cx.now.wall)?;
        self.check_ciphertexts(&statements, &blobs)?;
        self.check_key_changes(&statements)?;
        self.check_seals(&statements, &blobs, cx.now.wall)?;
        self.check_envelopes(&statements, &blobs, cx.now.wall)?;
        self.check_quotas(&statements)?;
        self.check_assignments(&statements)?;
        self.check_nesting(&statements)?;
        self.check_open_changes(&statements, cx.now.wall)?;
        self.check_conflicts(&statements, cx.now.wall)?;
        let request = self.check_limits(&statements, &blobs, cx.now.wall)?;
        let statements = self.adopt_documents(statements, cx)?;
        let mut ids = Vec::with_capacity(statements.len());
        let mut passed_on = BTreeSet::new();
        for statement in statements {
            ids.push(statement.id());
            passed_on.extend(is_by_node(&statement).then(|| statement.id()));
            self.admit(statement, cx)?;
        }
        self.use_reserve(request);
        self.refold_now();
        for (hash, bytes) in blobs {
            for document in self.document_store.documents() {
                let actions = self.keep_blob(document, hash, bytes.clone(), None, cx);
                self.carry_out(actions, cx);
            }
        }
        let is_invalid = |id: &&StatementId| self.document_store.all().any(|document| document.is_invalid(id));
        let invalid = ids.iter().filter(|id| !passed_on.contains(id)).find(is_invalid);
        match invalid.or(stranger.as_ref()) {
            None => Ok(Submitted { statements: ids }),
            Some(id) => Err(WireError::new(Code::NotAuthorised, self.why_invalid(id))),
        }
    }

    /// Lets this block be the first of the mesh, and these restores its only ones, because an operator authenticated them.
    /// Returns the block if the statements here are enough for that.
    pub(crate) fn pin_first_block(
        &mut self,
        block: StatementId,
        restores: &[StatementId],
        cx: &mut Context<'_>,
    ) -> Submitted {
        let mesh = self.config.mesh.into();
        self.document_store.pin_first_block(mesh, block);
        self.document_store.follow_restores(mesh, restores);
        cx.step.batch.writes.push(Write::FirstBlock(block));
        self.refold_now();
        let document = self.document_store.document(&mesh);
        let is_followed = document.is_some_and(|mesh| mesh.graph().contains(&block) && mesh.follows(restores));
        Submitted { statements: if is_followed { vec![block] } else { Vec::new() } }
    }

    /// Returns the reason why a statement has no effect, for the client that submitted it.
    fn why_invalid(&self, id: &StatementId) -> String {
        let lone = self.document_store.all().find_map(|document| match document.graph().get(id)?.body() {
            Some(Body::ProposeRoot(spec)) => {
                document.tenant().and_then(|tenant| lone_provider(spec, &tenant.nodes, &tenant.accepted_providers))
            }
            Some(_) | None => None,
        });
        let reason = self.document_store.all().find_map(|document| document.doubt(id));
        match (lone, reason) {
            (Some(lone), _) => format!("{id} does not propose a valid root: {lone}"),
            (None, Some(reason)) => format!("{id} is an invalid accusation: {reason}"),
            (None, None) => no_right(id),
        }
    }

    /// Removes statements by unknown principals, unless a known principal built on them, and returns one of the removed
    /// ids.
    ///
    /// Statements are never deleted, and anyone can sign one. Without this check, every client that reaches the HTTPS
    /// door could fill the disks of all nodes. Below level 3, such statements are accepted from peers, because nodes must
    /// not differ in what they hold.
    fn without_strangers(&self, statements: Vec<CheckedStatement>) -> (Vec<CheckedStatement>, Option<StatementId>) {
        let mut principals: BTreeMap<DocumentId, BTreeSet<PrincipalId>> = BTreeMap::new();
        let mut is_known = Vec::with_capacity(statements.len());
        for statement in &statements {
            let Some(document) = self.document_store.document(&statement.document()) else {
                is_known.push(true);
                continue;
            };
            let principals = principals.entry(document.id()).or_insert_with(|| document.known_principals());
            let is_by_known = principals.contains(&statement.author());
            if is_by_known {
                principals.extend(statement.body().map(|body| body.references().empowers).unwrap_or_default());
            }
            is_known.push(is_by_known || document.graph().contains(&statement.id()));
        }
        let mut built_on: BTreeSet<StatementId> = BTreeSet::new();
        let mut stranger = None;
        let mut kept = Vec::with_capacity(statements.len());
        for (statement, is_known) in statements.into_iter().zip(is_known).rev() {
            if is_known || built_on.contains(&statement.id()) {
                built_on.extend(statement.parents());
                kept.push(statement);
            } else if !is_by_node(&statement) {
                stranger = Some(statement.id());
            }
        }
        kept.reverse();
        (kept, stranger)
    }

    /// Checks that every ciphertext that a new statement names is in the submission or already here. A whole document
    /// is submitted without ciphertexts: peers have the ones of live keys, and the ones of destroyed keys no longer
    /// exist.
    fn check_ciphertexts(
        &self,
        statements: &[CheckedStatement],
        blobs: &BTreeMap<BlobHash, Arc<[u8]>>,
    ) -> Result<(), WireError> {
        let named = |statement| CheckedStatement::body(statement).into_iter().flat_map(Body::ciphertexts);
        for (statement, named) in
            statements.iter().flat_map(|statement| named(statement).map(move |hash| (statement, hash)))
        {
            let document = statement.document();
            let known =
                !self.document_store.holds(&document) || self.document_store.contains(&document, &statement.id());
            if !known && !blobs.contains_key(&named) && !self.document_store.has_blob(&document, &named) {
                let what = format!("{} names ciphertext {named}, which is missing in the submission", statement.id());
                return Err(WireError::new(Code::Malformed, what));
            }
            let is_too_large = |bytes: &Arc<[u8]>| bytes.len() > limits::ATTRIBUTES_BYTES;
            if matches!(statement.body(), Some(Body::SetAttributes(_))) && blobs.get(&named).is_some_and(is_too_large) {
                let what = format!("the attributes of a key may have at most {} bytes", limits::ATTRIBUTES_BYTES);
                return Err(WireError::new(Code::TooLarge, what));
            }
        }
        Ok(())
    }

    /// Refuses versions that are sealed to a generation that only its creator knows, or that an expelled reader could
    /// read. Such statements are accepted from peers, because nodes must not differ in what they hold; the fold marks
    /// their keys as due for rotation. Also refuses versions that nothing here could open.
    fn check_seals(
        &self,
        statements: &[CheckedStatement],
        blobs: &BTreeMap<BlobHash, Arc<[u8]>>,
        now: WallTime,
    ) -> Result<(), WireError> {
        for document in self.document_store.all() {
            let here: Vec<&CheckedStatement> =
                statements.iter().filter(|statement| statement.document() == document.id()).collect();
            if let Some((id, unfit)) = document.unfit_seal(&here) {
                let what = format!("{id} seals to a generation that accepts no new versions: {unfit}");
                return Err(WireError::new(Code::GenerationUnfit, what));
            }
            // A client that passes on older statements does not depend on this answer.
            let new = here.iter().filter(|new| !is_copied(new, now) && !document.graph().contains(&new.id()));
            let is_missing =
                |hash: &BlobHash| !blobs.contains_key(hash) && !self.document_store.has_blob(&document.id(), hash);
            if new.flat_map(|new| document.ciphertexts_of_generation(new)).any(|hash| is_missing(&hash)) {
                let what = "this node lacks the capsule that opens the keyring, so it accepts no new version; if all nodes say \
                            so, run `keymesh keyring renew`";
                return Err(WireError::new(Code::Unavailable, what));
            }
        }
        Ok(())
    }

    /// Refuses a grant or creation that conflicts with one that is here. Parts of a document that a client passes on are
    /// accepted: these are old, or have several authors.
    fn check_conflicts(&self, statements: &[CheckedStatement], now: WallTime) -> Result<(), WireError> {
        let Some(last) = statements.last() else { return Ok(()) };
        let is_own = |statement: &CheckedStatement| {
            (statement.document(), statement.author()) == (last.document(), last.author()) && !is_copied(statement, now)
        };
        let document = self.document_store.document(&last.document()).filter(|_| statements.iter().all(is_own));
        match document.and_then(|document| document.conflict(&statements.iter().collect::<Vec<_>>())) {
            Some(what) => {
                Err(WireError::new(Code::Ambiguous, format!("another command has just {what}; repeat yours")))
            }
            None => Ok(()),
        }
    }

    /// Refuses new keys that would exceed a quota, and all in a retired tenant.
    fn check_quotas(&self, statements: &[CheckedStatement]) -> Result<(), WireError> {
        for document in self.document_store.all() {
            let Some(tenant) = document.tenant() else { continue };
            let is_new = |statement: &&CheckedStatement| {
                statement.document() == document.id() && !document.graph().contains(&statement.id())
            };
            let new: Vec<&CheckedStatement> = statements.iter().filter(is_new).collect();
            if tenant.is_retired && new.iter().any(|one| matches!(one.body(), Some(Body::CreateKey(_)))) {
                let refusal = WireError::new(Code::NotAuthorised, "the tenant is retired, and gets no new keys");
                return Err(refusal.with_reason(Reason::RetiredTenant));
            }
            if let Some(QuotaExceeded { scope, quota, keys }) = tenant.exceeded(&new, self.config.tenant_keys) {
                let place = match scope {
                    Scope::Tenant => "the tenant".to_owned(),
                    Scope::Namespace(id) => format!("namespace {id}"),
                    Scope::Keyring(id) => format!("keyring {id}"),
                };
                let what =
                    format!("{place} may hold {quota} keys and has {keys}; destroy some, or ask for a higher quota");
                return Err(WireError::new(Code::NotAuthorised, what).with_reason(Reason::FullQuota));
            }
        }
        Ok(())
    }

    /// Adopts whole documents in one submission that place this node, even if their genesis does not. Returns the
    /// remaining statements.
    fn adopt_documents(
        &mut self,
        statements: Vec<CheckedStatement>,
        cx: &mut Context<'_>,
    ) -> Result<Vec<CheckedStatement>, WireError> {
        let mut left = Vec::new();
        let mut unknown: BTreeMap<DocumentId, Vec<CheckedStatement>> = BTreeMap::new();
        for statement in statements {
            if self.document_store.holds(&statement.document()) {
                left.push(statement);
            } else {
                unknown.entry(statement.document()).or_default().push(statement);
            }
        }
        for (id, part) in unknown {
            let (statements, is_first) = match self.uploads.add(id, part, cx.now.boot) {
                Upload::First(statements) => (statements, true),
                Upload::Whole(statements) => (statements, false),
                Upload::Incomplete => {
                    let what =
                        format!("{id} is incomplete; submit the remaining parts, and the last one a second time");
                    return Err(WireError::new(Code::NotServedHere, what));
                }
            };
            let Some(Assembled { document, orphans, .. }) = assemble_by(vec![self.me], statements.clone()) else {
                let what =
                    format!("this node does not hold {id}; submit the whole document, or ask a node that holds it");
                return Err(WireError::new(Code::NotServedHere, what));
            };
            if !orphans.is_empty() {
                return Err(WireError::new(Code::Malformed, format!("statements of {id} lack their parents")));
            }
            let placed = document
                .tenant()
                .is_some_and(|tenant| tenant.mesh == self.config.mesh && tenant.nodes.contains_key(&self.me));
            if !placed {
                if is_first {
                    self.uploads.begin(id, statements, cx.now.boot);
                }
                return Err(WireError::new(Code::NotServedHere, format!("{id} does not place this node")));
            }
            self.check_creator(&document)?;
            let ordered: Vec<CheckedStatement> =
                document.graph().entries().iter().map(|entry| entry.statement.clone()).collect();
            self.adopt(document, cx);
            for statement in &ordered {
                let actions = self.gossip.inserted(statement, None, &self.document_store, cx.now.boot, &mut cx.rng);
                self.carry_out(actions, cx);
            }
            left.extend(statements);
        }
        Ok(left)
    }
}

/// Returns the reason for the refusal of a statement whose author lacks a right.
pub(super) fn no_right(id: &StatementId) -> String {
    format!("the author of {id} has no right to it")
}

/// Returns true if only nodes sign such statements. A client passes them on, and does not decide whether they count.
fn is_by_node(statement: &CheckedStatement) -> bool {
    statement.body().is_some_and(|body| body.properties().order == Order::Chained)
}

/// Reads submitted statements. One with an unreadable body is accepted only as a part of a whole document.
fn read_statements(envelopes: &[Vec<u8>], now: WallTime) -> Result<Vec<CheckedStatement>, WireError> {
    let invalid = |index: usize, error: StatementError| {
        WireError::new(Code::StatementInvalid, format!("statement {index}: {error}"))
    };
    let mut statements = Vec::with_capacity(envelopes.len());
    for (index, bytes) in envelopes.iter().enumerate() {
        statements.push(CheckedStatement::from_history(bytes).map_err(|error| invalid(index, error))?);
    }
    for (index, statement) in statements.iter().enumerate() {
        if *statement.content() == Content::Unreadable && !is_copied(statement, now) {
            CheckedStatement::from_bytes(&envelopes[index]).map_err(|error| invalid(index, error))?;
        }
    }
    Ok(statements)
}

/// Returns true if a client seems to submit a statement as a part of a whole document, and not because it is new.
pub(super) fn is_copied(statement: &CheckedStatement, now: WallTime) -> bool {
    statement.time().plus(COPIED) < now
}
