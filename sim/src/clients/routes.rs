//! The responses of an honest node.
//!
//! Sessions, permissions and entries come from [`keymesh_entries`], as in real nodes. Releases, enrolments and submissions
//! go to the [`World`], which runs until they have an outcome.

use std::sync::Arc;

use keymesh_entries::approvals::{self, ApprovalReader};
use keymesh_entries::excerpts::inbox::InboxExcerpt;
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames};
use keymesh_entries::excerpts::policies::PolicyExcerpt;
use keymesh_entries::excerpts::summary::{Presence, Summary};
use keymesh_entries::members::MemberProof;
use keymesh_entries::pass::PassKey;
use keymesh_entries::sealing_keys::sealing_keys;
use keymesh_entries::session::{Caller, Endpoint, Session, no_session};
use keymesh_entries::visible_part::VisiblePart;
use keymesh_entries::{ciphertexts, custody, document, reader, revocations};
use keymesh_mesh::custody::collect::refusals::wrong_class_error;
use keymesh_mesh::custody::request::{CustodyRequest, key_to_forward};
use keymesh_mesh::release::{Decision, ReleaseRequest, ShownQuote, decide};
use keymesh_mesh::replica::Replica;
use keymesh_mesh::view::View;
use keymesh_wire::api::{
    Accuse, Accused, Addresses, AuditCopies, AuditEntry, AuditPage, AuditQuery, AuditRef, Blob, FirstBlock, NodeInfo,
    PeerStatus, QuorumRelease, Release, Released, SessionResumed, Status, Submit, Submitted,
};
use keymesh_wire::body::{CustodianAccusation, NodeCard, Scope};
use keymesh_wire::codec;
use keymesh_wire::entries::{CustodyProof, Parents, PendingApprovals, Stage, StatementProgress};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{DocumentId, VersionId};
use keymesh_wire::invite::{invite_secret, is_first_block_proof};
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, Now};

use super::call::{Answer, Call, Excerpt, Failure, Part, json, malformed};
use super::count;
use crate::collect::{Collected, Gathered};
use crate::node::Running;
use crate::world::{Denied, Handle, Outcome, World};

/// A running node while it answers a request on one connection.
pub(super) struct Door<'d> {
    pub world: &'d mut World,
    pub node: usize,
    pub exporter: [u8; 32],
    pub session: &'d mut Option<Session>,
    /// The virtual millisecond at which the client stops waiting.
    pub deadline: u64,
}

impl Door<'_> {
    pub fn answer(&mut self, call: Call) -> Answer {
        let view = self.view()?;
        let (mesh, node) = (view.mesh, view.me);
        match call {
            Call::Node => json(self.info()?),
            Call::Membership(query) => {
                let statements = self.replica()?.statements(&mesh.into()).unwrap_or_default();
                json(MemberProof::of(self.replica()?, mesh, &statements).membership(query))
            }
            // Simulated nodes never move.
            Call::Addresses => json(Addresses::default()),
            Call::Status => json(self.status()?),
            Call::SealingKeys => json(sealing_keys(&view, &self.caller(&view).ok_or_else(no_session)?)?),
            Call::Session(open) => {
                let passes = PassKey::of(&self.world.nodes[self.node].identity);
                let at = Endpoint { mesh, node, exporter: self.exporter, passes: &passes, now: self.now().wall };
                let (session, opened) = Session::open(&open, &at, &mut self.world.nodes[self.node].rng)?;
                *self.session = Some(session);
                json(opened)
            }
            Call::Resume(resume) => {
                let passes = PassKey::of(&self.world.nodes[self.node].identity);
                let at = Endpoint { mesh, node, exporter: self.exporter, passes: &passes, now: self.now().wall };
                *self.session = Some(Session::resume(&resume, &at)?);
                json(SessionResumed {})
            }
            Call::Enrol(enrol) => {
                let handle =
                    self.world.collect_votes(self.node, &Verified::from_bytes(&enrol.request).map_err(malformed)?);
                self.collected(handle)
            }
            Call::AddOwnVersion(asked) => {
                let request = Verified::from_bytes(&asked.request).map_err(malformed)?;
                let handle = self.world.collect_key_votes(self.node, &request, asked.quote);
                self.collected(handle)
            }
            Call::Release(asked) => self.release(&asked),
            Call::QuorumRelease(asked, hybrid) => self.quorum_release(&asked, hybrid),
            Call::Accuse(asked) => self.accuse(&asked),
            Call::Submit(submit) => json(self.submit(submit)?),
            Call::FirstBlock(first) => self.pin_first_block(&first),
            Call::Audit(query) => self.audit(&view, &query),
            // Simulated nodes copy no records.
            Call::AuditCopies => json(AuditCopies { node, records: Vec::new(), next: None, broken: None }),
            Call::Read(document, part, level) => {
                reader::ensure_client_knows(&view, self.caller(&view).as_ref(), document, level)?;
                self.read(&view, document, &part)
            }
            Call::Other(route) => {
                count(self.world, &format!("requests that are not simulated: {route}"));
                Err(WireError::new(Code::NotFound, "this path does not exist").into())
            }
        }
    }

    /// Answers a query about a document on this view.
    pub fn read(&mut self, view: &Arc<View>, id: DocumentId, part: &Part) -> Answer {
        let caller = self.caller(view);
        let (caller, replica) = (caller.as_ref(), self.replica()?);
        let visible = || VisiblePart::of(view, caller, id);
        let held = || replica.document(&id).ok_or_else(unavailable);
        match part {
            Part::Overview => json(visible()?.overview()?),
            Part::Custody => json(CustodyProof { statements: custody::custody_proof(visible().and(held())?) }),
            Part::Keys(query) => json(visible()?.keys(query)?),
            Part::Ciphertext(hash) => {
                reader::Reader::new(view, caller, id.into())?.ensure_ciphertexts()?;
                let missing = || WireError::new(Code::NotFound, "this node does not have it");
                json(Blob { bytes: replica.blob(&id, hash).ok_or_else(missing)?.to_vec() })
            }
            Part::Clients => json(visible()?.clients()),
            Part::Instances(query) => json(VisiblePart::for_instances(view, caller, id, query)?.instances(query)?),
            Part::Revocations(query) => {
                let mut page = visible()?.revocations(query)?;
                for entry in page.entries.iter_mut().filter(|entry| entry.effective_since.is_some()) {
                    let since = revocations::effective_since(held()?, &entry.statement);
                    entry.effective_since = since.or(entry.effective_since);
                }
                json(page)
            }
            Part::Parents => {
                let author = visible().and(caller.ok_or_else(no_session))?.principal;
                json(Parents { parents: held()?.graph().parents_for(&author) })
            }
            Part::Statements(query) => {
                reader::ensure_statements(view, caller, id)?;
                json(document::statements(replica, &id, query.after.unwrap_or_default()).ok_or_else(unavailable)?)
            }
            Part::Progress(statement) => {
                let stage = held().map_or(Stage::Missing, |held| document::stage(held, statement));
                json(StatementProgress { stage, connected: self.running()?.linked.iter().copied().collect() })
            }
            Part::Ciphertexts(query) => {
                let reader = reader::Reader::new(view, caller, id.into())?;
                reader.ensure_ciphertexts()?;
                json(ciphertexts::page(&reader.tenant.blobs, query.after))
            }
            Part::KeyLength(key) => json(visible()?.key_length(*key)?),
            Part::Usage => json(visible()?.usage()),
            Part::Approvals => json(self.approvals(view, caller, id)?),
            Part::Excerpt(excerpt) => {
                let reader = reader::Reader::new(view, caller, id.into())?;
                reader.ensure_document()?;
                match excerpt {
                    Excerpt::Summary(query) => json(Summary::of(reader.state(), query.past(held()?), query)?),
                    Excerpt::Presence(query) => json(Presence::of(held()?, &reader.principal, query)?),
                    Excerpt::Inbox => json(InboxExcerpt::limited(held()?)?),
                    Excerpt::Policies => json(PolicyExcerpt::of(held()?)),
                    Excerpt::MachineNames(query) => json(MachineNames::of(reader.state(), query)),
                    Excerpt::Machine(query) => json(MachineExcerpt::limited(reader.tenant, &query.instance)?),
                }
            }
        }
    }

    pub fn approvals(
        &self,
        view: &View,
        caller: Option<&Caller>,
        id: DocumentId,
    ) -> Result<PendingApprovals, WireError> {
        let (reader, running) = (ApprovalReader::new(view, caller, id.into())?, self.running()?);
        let decisions = document::decisions(running.replica.document(&id).ok_or_else(unavailable)?);
        Ok(reader.list(&running.awaited, &running.memory, decisions, self.now()))
    }

    /// Returns all matching records on one page, to those who may read the records of the whole tenant.
    fn audit(&mut self, view: &Arc<View>, query: &AuditQuery) -> Answer {
        let caller = self.caller(view).ok_or_else(no_session)?;
        let query = AuditQuery { tenant: Some(caller.tenant), ..query.clone() };
        if !reader::Reader::new(view, Some(&caller), caller.tenant)?.scopes()?.contains(&Scope::Tenant) {
            return Err(WireError::refused().into());
        }
        let log = self.world.node(self.node).disk.audit();
        let all = (1..).zip(log.iter().cloned()).map(|(sequence, record)| AuditEntry { sequence, record });
        let records =
            Vec::from_iter(all.filter(|entry| Some(entry.sequence) > query.after && query.wants(&entry.record)));
        let (head, chain) = (log.len() as u64, String::new());
        records.iter().for_each(|_| count(self.world, "audit records read"));
        json(AuditPage { node: view.me, records, head, chain, verified: true, broken: None, archived: None })
    }

    fn pin_first_block(&mut self, first: &FirstBlock) -> Answer {
        let (mesh, secret) = (self.view()?.mesh, invite_secret(&self.world.node(self.node).identity));
        assert!(is_first_block_proof(&secret, mesh, first.block, &first.restores, &first.proof), "a false proof");
        self.world.prove_first_block(self.node, first.block);
        let followed = self.replica()?.document(&mesh.into()).and_then(|held| held.blocks().first());
        json(Submitted { statements: followed.map(|block| block.proposal).into_iter().collect() })
    }

    pub fn release(&mut self, asked: &Release) -> Answer {
        let view = self.view()?;
        let caller = self.caller(&view).ok_or_else(no_session)?;
        let request = ReleaseRequest { version: asked.version, ..caller.request_for(asked.key, asked.request) };
        reader::served(&view, &request.tenant)?;
        match decide(&view, &request, self.now()) {
            (Decision::Elsewhere { why }, _) => return Err(WireError::new(Code::NotServedHere, why).into()),
            (Decision::Refuse, record) => wrong_class_error(&record).map_or(Ok(()), Err)?,
            (Decision::Release(_) | Decision::NeedLease { .. }, _) => {}
        }
        let handle = self.world.release(self.node, request);
        let key = match self.outcome(handle)? {
            Outcome::Released(Ok(key)) => key,
            Outcome::Released(Err(Denied::Refused(_))) => return Err(WireError::refused().into()),
            Outcome::Released(Err(why)) => return Err(WireError::new(Code::QuorumUnavailable, why.to_string()).into()),
            Outcome::Submitted(_) | Outcome::Gathered(_) => unreachable!("the outcome of a release"),
        };
        let records = self.world.node(self.node).disk.audit();
        let record = records.iter().rfind(|record| record.request == asked.request);
        let version = record.and_then(|record| record.version).expect("a release has a record with its version");
        self.sealed(asked, version, &key)
    }

    /// Returns the response that carries a released key.
    pub(crate) fn sealed(&mut self, asked: &Release, version: VersionId, key: &SecretBytes) -> Answer {
        let sealed = self.session.as_mut().ok_or_else(no_session)?.seal(&asked.request, key)?;
        let node = self.world.node(self.node);
        let audit = AuditRef { node: node.id(), sequence: node.disk.audit().len() as u64 };
        json(Released { key: asked.key, version, sealed, audit })
    }

    fn quorum_release(&mut self, asked: &QuorumRelease, hybrid: Option<HybridPublic>) -> Answer {
        let request = Verified::<QuorumRequest>::from_bytes(&asked.request).map_err(malformed)?;
        let view = self.view()?;
        let tenant = reader::served(&view, &request.tenant)?.tenant();
        let hybrid = key_to_forward(tenant, (request.suite, request.request), hybrid)?;
        let shown = ShownQuote::of(&request, request.tenant, asked.quote.as_deref()).map_err(malformed)?;
        let (of, request) =
            ((request.tenant, request.agent, request.key), CustodyRequest::Quorum(request, hybrid, shown));
        let release = request.as_release(&self.running()?.memory, &view, self.now().wall).expect("it asks for a key");
        let handle = self.world.request_partials(self.node, request, &asked.without);
        let (answer, awaited, now) = (self.collected(handle), &self.running()?.awaited, self.now());
        match answer {
            Err(Failure::Refused(error)) if error.code == Code::Refused => {
                Err(approvals::refusal(&view, awaited, &release, &mut decide(&view, &release, now).1, now).into())
            }
            answer => answer.inspect(|_| awaited.released(of, false, now)),
        }
    }

    fn accuse(&mut self, asked: &Accuse) -> Answer {
        let accusation: CustodianAccusation =
            codec::decode(&asked.accusation, asked.accusation.len()).map_err(malformed)?;
        let custodian = accusation.claim().map_err(malformed)?.binding.custodian;
        let handle = self.world.accuse(self.node, asked.tenant, accusation);
        let statement = self.submitted(handle)?.statements.first().copied().ok_or_else(unavailable)?;
        json(Accused { custodian, statement })
    }

    fn submit(&mut self, submit: Submit) -> Result<Submitted, Failure> {
        let handle = self.world.submit(self.node, &statements_of(&submit), submit.blobs);
        self.submitted(handle)
    }

    pub(crate) fn info(&self) -> Result<NodeInfo, Failure> {
        let view = self.view()?;
        Ok(NodeInfo {
            mesh: view.mesh,
            node: view.me,
            level: self.world.level,
            time: self.now().wall,
            version: version(),
        })
    }

    pub fn status(&self) -> Result<Status, Failure> {
        let view = self.view()?;
        let (Running { replica, linked, .. }, now) = (self.running()?, self.now());
        let peer = |card: &NodeCard| PeerStatus {
            node: card.node,
            name: card.name.clone(),
            zone: card.zone.clone(),
            reachable: linked.contains(&card.node),
            relayed: false,
            round_trip_us: None,
            clock_difference_ms: None,
            lagging: replica.lag(&card.node),
        };
        Ok(Status {
            card: view.members.get(&view.me).cloned(),
            node: view.me,
            mesh: view.mesh,
            level: self.world.level,
            version: version(),
            time: now.wall,
            uptime: Millis(self.world.at()),
            peers: view.members.values().filter(|card| card.node != view.me).map(peer).collect(),
            documents: replica.documents(),
            leases: replica.leases(now),
            audit_sequence: self.world.node(self.node).disk.audit().len() as u64,
            warnings: Vec::new(),
            conditions: Vec::new(),
        })
    }

    fn submitted(&mut self, handle: Handle) -> Result<Submitted, Failure> {
        match self.outcome(handle)? {
            Outcome::Submitted(result) => Ok(result?),
            Outcome::Released(_) | Outcome::Gathered(_) => unreachable!("the outcome of a submission"),
        }
    }

    fn collected(&mut self, handle: Handle) -> Answer {
        let Outcome::Gathered(Gathered { result: Some(result), .. }) = self.outcome(handle)? else {
            unreachable!("the outcome of a collection")
        };
        match result? {
            Collected::Released(answer) => json(answer),
            Collected::Enrolled(answer) => json(answer),
            Collected::VersionAdded(answer) => json(answer),
            Collected::Counted(_) => unreachable!("no client asks for a count"),
        }
    }

    /// Runs the world until a request has its outcome.
    fn outcome(&mut self, handle: Handle) -> Result<Outcome, Failure> {
        let is_done = |world: &World| {
            !matches!(world.outcome(handle), None | Some(Outcome::Gathered(Gathered { result: None, .. })))
        };
        let is_in_time = self.world.run_until(self.deadline.saturating_sub(self.world.at()), is_done);
        self.world.take_outcome(handle).filter(|_| is_in_time).ok_or(Failure::Silence)
    }

    pub(crate) fn caller(&mut self, view: &Arc<View>) -> Option<Caller> {
        let now = self.now().wall;
        Some(self.session.as_mut()?.caller(|| (view.clone(), now)))
    }

    pub fn now(&self) -> Now {
        self.world.node(self.node).now(self.world.at())
    }

    pub fn view(&self) -> Result<Arc<View>, WireError> {
        self.running()?.view.clone().ok_or_else(unavailable)
    }

    pub fn replica(&self) -> Result<&Replica, WireError> {
        Ok(&self.running()?.replica)
    }

    fn running(&self) -> Result<&Running, WireError> {
        self.world.node(self.node).running.as_ref().ok_or_else(unavailable)
    }
}

/// Decodes the statements that a client submits.
///
/// # Panics
/// Panics if one is invalid, because clients verify what they pass on.
pub(super) fn statements_of(submit: &Submit) -> Vec<CheckedStatement> {
    submit.statements.iter().map(|bytes| CheckedStatement::from_bytes(bytes).expect("a valid statement")).collect()
}

fn unavailable() -> WireError {
    WireError::new(Code::Unavailable, "the node cannot answer at the moment")
}

fn version() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}
