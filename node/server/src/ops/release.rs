//! Releases from leased keyrings.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use keymesh_mesh::custody::collect::refusals::{describe_shortfall, wrong_class_error};
use keymesh_mesh::release::{Decision, GrantError, Recorded, ReleaseRequest, RequestHistory, Source, decide};
use keymesh_mesh::replica::Input;
use keymesh_mesh::state::tenant::ServedTerm;
use keymesh_mesh::view::View;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::GenerationRef;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, VersionId};
use keymesh_wire::quorum::Quorum;
use keymesh_wire::receipt::{NewUse, VerifiedReceipt};
use keymesh_wire::secret::SecretBytes;

use super::{Allowance, LEASE_TIMEOUT, Node, served};
use crate::clock;
use crate::node::Command;

/// A key for an authorised agent. The door seals it to the session.
#[derive(Debug)]
pub struct Released {
    /// The data key.
    pub key: SecretBytes,
    pub version: VersionId,
    /// Proves that the audit record is on disk.
    pub recorded: Recorded,
}

/// The answer of a node that cannot know whether its refusal is right.
const CUT_OFF: &str = "this node cannot release the key, but it cannot reach several of the tenant's nodes, and may not know \
                       the newest keys and policies; try again";

impl Node {
    /// Like [`Node::refusal_of`], but a machine that is not revoked should try again if the nodes out of reach suffice to confirm a
    /// change. That is so on the smaller side of a partition, and often on the larger one.
    ///
    /// That must not depend on the key, because unknown and forbidden keys have to look the same.
    pub(super) fn refusal_for_agent(
        &self,
        view: &View,
        request: &ReleaseRequest,
        record: &mut AuditRecord,
    ) -> WireError {
        let refusal = self.refusal_of(view, request, record);
        let may_be_outdated = view.tenant(&request.tenant).is_some_and(|held| {
            let (tenant, agent) = (held.tenant(), &request.agent);
            let missing = tenant.nodes.keys().filter(|node| **node != self.me && !self.transport.is_connected(node));
            missing.count() >= Quorum::of_voters(tenant.nodes.len()).to_acknowledge()
                && tenant.enrolments_of(agent).any(|(instance, _)| tenant.denial_of(agent, instance).is_none())
        });
        if refusal.code == Code::Refused && may_be_outdated {
            WireError::new(Code::Unavailable, CUT_OFF)
        } else {
            refusal
        }
    }

    /// Releases a key: decides on the current view, waits for a lease if necessary, and opens the key once the audit
    /// record is durable.
    ///
    /// # Errors
    /// [`WireError::refused`] for unauthorised callers, whatever the reason, and always after the record is durable;
    /// [`Code::QuorumUnavailable`] if there is no lease; [`Code::Unavailable`], [`Code::Throttled`],
    /// [`Code::NotServedHere`].
    pub async fn release(
        self: &Arc<Self>,
        request: &ReleaseRequest,
        receipt: Option<&VerifiedReceipt>,
        allowance: &Allowance,
    ) -> Result<Released, WireError> {
        self.release_for(request, receipt, None, allowance).await
    }

    /// Like [`Node::release`], for an agent that names a new use of the key, which may have to wait for a backup.
    pub(crate) async fn release_for(
        self: &Arc<Self>,
        request: &ReleaseRequest,
        receipt: Option<&VerifiedReceipt>,
        new: Option<NewUse>,
        allowance: &Allowance,
    ) -> Result<Released, WireError> {
        let started = Instant::now();
        let (quote, link) = (request.remembered.quote.clone(), request.remembered.link);
        let remembered = RequestHistory { quote, link, ..self.custodian.memory.history(receipt) };
        let request = &mut ReleaseRequest { remembered, ..request.clone() };
        loop {
            self.ensure_releasing().await?;
            let view = self.view();
            served(&view, &request.tenant)?;
            self.spare_approvals(&view, (request, new), Source::Lessee)?;
            self.count_opening(&view, request, Source::Lessee).await?;
            let (decision, mut record) = decide(&view, request, clock::now());
            record.receipt = receipt.map(|shown| shown.envelope.clone());
            self.observe_use(&record).await;
            match decision {
                Decision::Release(grant) => {
                    if let Some(Err(doubt)) = receipt.map(|shown| self.follow(shown)) {
                        self.may_refuse(allowance)?;
                        record.refuse(doubt.cause(), doubt.reason());
                        self.audit.record(&record).await?;
                        self.metrics.refusals.fetch_add(1, Ordering::Relaxed);
                        return Err(WireError::refused());
                    }
                    if let Some(wait) = self.awaited_backup(&view, &record, new) {
                        return Err(wait.into());
                    }
                    let version = grant.version();
                    // If another thread writes the record, the curve arithmetic runs in the meantime.
                    let (recorded, prepared) = self.audit.record_during(&record, || grant.prepare()).await?;
                    let key = match prepared.release(&recorded, &self.view(), clock::now()) {
                        // The state has changed, so decide and record again.
                        Err(GrantError::NoLongerPermitted) => continue,
                        opened => opened.map_err(|error| self.failed_grant(request, error))?,
                    };
                    self.note_release(&record, request);
                    if let Some(shown) = receipt {
                        self.announce_receipt(shown);
                    }
                    self.health.forget_missed_lease(&request.tenant);
                    self.metrics.releases.fetch_add(1, Ordering::Relaxed);
                    self.metrics.times.release.observe(started.elapsed().as_secs_f64());
                    return Ok(Released { key, version, recorded });
                }
                Decision::Refuse => {
                    if let Some(error) = wrong_class_error(&record) {
                        return Err(error);
                    }
                    self.may_refuse(allowance)?;
                    let refusal = self.refusal_for_agent(&view, request, &mut record);
                    self.audit.record(&record).await?;
                    self.metrics.refusals.fetch_add(1, Ordering::Relaxed);
                    return Err(refusal);
                }
                Decision::Elsewhere { why } => return Err(WireError::new(Code::NotServedHere, why)),
                Decision::NeedLease { generation } => {
                    let wish = Command::Input(Input::WantLease { tenant: request.tenant, generation });
                    let wait = LEASE_TIMEOUT.saturating_sub(started.elapsed());
                    let lease = async {
                        let mut published = self.published();
                        self.commands.send(wish).await.ok()?;
                        loop {
                            let view = self.view();
                            let lease = view.leases.get(&(request.tenant, generation));
                            if lease.is_some_and(|lease| !lease.is_over(clock::now())) {
                                return Some(());
                            }
                            published.changed().await.ok()?;
                        }
                    };
                    if !matches!(tokio::time::timeout(wait, lease).await, Ok(Some(()))) {
                        self.health.missed_lease(request.tenant);
                        return Err(self.no_lease(request, &generation));
                    }
                }
            }
        }
    }

    /// Remembers the approvals that a release used, and that the machine no longer waits.
    fn note_release(&self, record: &AuditRecord, request: &ReleaseRequest) {
        if record.approvals.is_some() {
            self.custodian.memory.note_release(record);
        }
        self.waiting.released((request.tenant, request.agent, request.key), record.approvals.is_some(), clock::now());
    }

    /// Returns the error for a missing lease. It names the committee of which too few custodians are connected, or the
    /// hardware term.
    fn no_lease(&self, request: &ReleaseRequest, generation: &GenerationRef) -> WireError {
        let view = self.view();
        let state = view.tenant(&request.tenant).map(|tenant| tenant.tenant());
        let root =
            state.and_then(|state| state.roots.get(&state.keyrings.get(&generation.keyring)?.root_of(generation)?));
        let up = self.peers.up();
        let reached = |member: &&NodeId| **member == self.me || up.contains(member);
        let committees: Vec<(usize, usize)> = root
            .iter()
            .flat_map(|root| &root.committees)
            .map(|committee| (committee.spec.members.iter().filter(reached).count(), committee.spec.quorum().to_open()))
            .collect();
        let short = describe_shortfall("custodians needed", &committees);
        let terms = || root.iter().flat_map(|root| &root.hardware);
        let is_silent = |served: &&ServedTerm| !served.nodes.iter().any(|node| reached(&node));
        let what = if !short.is_empty() {
            format!("cannot get one, because it reaches only {short}")
        } else if let Some(served) = terms().find(is_silent) {
            let name = &served.term.name;
            format!("cannot get one, because it reaches no node that can use the key of hardware term {name}")
        } else if let Some(served) = terms().next() {
            let name = &served.term.name;
            format!("could not get one in time; `keymesh status` shows whether the token of hardware term {name} works")
        } else {
            "could not get one in time; try again or ask another".to_owned()
        };
        WireError::new(Code::QuorumUnavailable, format!("this node has no lease and {what}"))
    }

    fn failed_grant(&self, request: &ReleaseRequest, error: GrantError) -> WireError {
        match error {
            GrantError::LeaseEnded | GrantError::NoLongerPermitted => {
                WireError::new(Code::QuorumUnavailable, "the lease ended during the release; try again")
            }
            GrantError::Ciphertext(_) => {
                self.warn(format!("{} cannot be opened: {error}", request.key));
                WireError::new(
                    Code::Internal,
                    "the stored key cannot be opened; an operator has to check the node's log",
                )
            }
        }
    }
}
