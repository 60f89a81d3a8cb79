//! Releases from leased keyrings: a node decides about an agent's request, and waits for a lease if necessary.

use keymesh_mesh::release::{Decision, ReleaseRequest, access_status, approvals_needed, decide};
use keymesh_mesh::replica::Input;
use keymesh_mesh::view::View;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::CustodyClass;
use keymesh_wire::reason::Reason;
use keymesh_wire::right::AccessStatus;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::Now;

use crate::custodian::Then;
use crate::observation::Observation;
use crate::openings::AfterCount;
use crate::world::{Denied, Event, Handle, Outcome, World};

impl World {
    /// An agent asks a node for a key of a leased keyring.
    pub fn release(&mut self, node: usize, request: ReleaseRequest) -> Handle {
        let handle = self.handle();
        let ReleaseRequest { agent, tenant, key, version, request: id, .. } = request;
        self.observe(Observation::Asked { node, handle, request: id, agent, tenant, key, version });
        if self.nodes[node].running.is_none() {
            self.released(node, handle, Err(Denied::Down));
            return handle;
        }
        self.ask_node(node, handle, request);
        handle
    }

    pub(crate) fn ask_node(&mut self, node: usize, handle: Handle, request: ReleaseRequest) {
        match &mut self.nodes[node].held {
            Some(held) => held.push_back(Event::Ask { node, handle, request: Box::new(request) }),
            None => self.count_first(node, request, AfterCount::Release { handle, is_new: true }),
        }
    }

    /// Decides about a request that the custodians have counted.
    pub(crate) fn decide_release(&mut self, node: usize, handle: Handle, request: ReleaseRequest, is_new: bool) {
        let now = self.nodes[node].now(self.at());
        let Some(view) = self.nodes[node].view().cloned() else {
            return self.released(node, handle, Err(Denied::Down));
        };
        let (decision, record) = decide(&view, &request, now);
        self.check_renewal(node, &view, &request, now, (&decision, &record));
        if let Decision::Release(_) | Decision::Refuse = decision {
            let ReleaseRequest { agent, tenant, key, .. } = request;
            let release = matches!(decision, Decision::Release(_));
            self.observe(Observation::Decided {
                node,
                now,
                handle: Some(handle),
                agent,
                tenant,
                key,
                release,
                blind: false,
            });
        }
        match decision {
            Decision::Release(grant) => {
                self.later(node, record, Then::Release { handle, grant: Box::new(grant) });
            }
            Decision::Refuse => {
                let reason = record.reason.clone().unwrap_or_default();
                self.later(node, record, Then::Refuse { handle, reason });
            }
            Decision::Elsewhere { .. } => self.released(node, handle, Err(Denied::NoLease)),
            Decision::NeedLease { generation } => {
                let tenant = request.tenant;
                if let Some(running) = &mut self.nodes[node].running {
                    running.waiting.insert(handle, request);
                }
                if is_new {
                    self.end_release_wait(node, handle);
                    self.pass_input(node, Input::WantLease { tenant, generation });
                }
            }
        }
    }

    /// I5: a machine that already has a key keeps access exactly as long as the node would release the key to it again.
    /// During a halt, it keeps access although no node releases the key. Quorum keyrings are exempt, because a node
    /// alone cannot refuse their keys, and approvals only permit releases.
    fn check_renewal(
        &mut self,
        node: usize,
        view: &View,
        request: &ReleaseRequest,
        now: Now,
        (decision, record): (&Decision, &AuditRecord),
    ) {
        let holds = matches!(access_status(view, request, now).0, AccessStatus::Holds(_));
        let state = view.tenant(&request.tenant).map(|tenant| tenant.tenant());
        let keyring = state.and_then(|state| state.keyrings.get(&state.keys.get(&request.key)?.keyring));
        let is_blind = keyring.is_some_and(|keyring| keyring.class == CustodyClass::Quorum);
        let refused = matches!(decision, Decision::Refuse);
        // Halts and expired keys only end releases. Such a refusal does not say whether the machine has lost its right, too.
        let is_unclear = refused && matches!(record.cause(), Some(Reason::Halted | Reason::KeyExpired));
        let is_held = state.is_some_and(|state| state.is_held(&request.agent));
        let is_unapproved = refused && approvals_needed(view, request, now.wall).is_some();
        if holds == refused && !is_unclear && !is_blind && !is_held && !is_unapproved {
            let what = if holds { "a right that a release refuses" } else { "no right, but releases" };
            self.violation(format!("I5: n{} renews {what}: {} to {}", node + 1, request.key, request.agent));
        }
    }

    /// Evaluates the waiting releases again on a new view.
    pub(crate) fn retry_releases(&mut self, node: usize) {
        let Some(running) = &mut self.nodes[node].running else { return };
        for (handle, request) in std::mem::take(&mut running.waiting) {
            self.count_first(node, request, AfterCount::Release { handle, is_new: false });
        }
    }

    pub(crate) fn give_up(&mut self, node: usize, handle: Handle) {
        let waited = self.nodes[node].running.as_mut().and_then(|running| running.waiting.remove(&handle));
        if waited.is_some() {
            self.released(node, handle, Err(Denied::NoLease));
        }
    }

    /// Answers the agent.
    pub(crate) fn released(&mut self, node: usize, handle: Handle, result: Result<SecretBytes, Denied>) {
        let now = self.nodes[node].now(self.at());
        let shown = result.as_ref().map(|key| key.expose_secret());
        self.observe(Observation::Answered { node, handle, now, result: shown });
        if let Err(why) = &result {
            self.search(node, "answers with", format!("{why} {why:?}").as_bytes());
        }
        let kind = if result.is_ok() { "release" } else { "refusal" };
        self.trace.event(self.at(), kind, node, &[&handle.0.to_be_bytes()]);
        self.outcomes.insert(handle, Outcome::Released(result));
    }
}
