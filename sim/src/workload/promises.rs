//! I11: after a loss or a restore, every version of every key opens with the same bytes, for the machines that could get it
//! before.

use keymesh_mesh::release::ReleaseRequest;
use keymesh_wire::ids::VersionId;
use keymesh_wire::request::Receipt;

use super::Run;
use super::disasters::{Step, TENANT};
use crate::agents::BlindRelease;
use crate::collect::Collected;
use crate::model::{Reason, ReleaseAttempt, Verdict};
use crate::world::{Handle, Outcome};

/// Number of requests for one version. A node that has just started has to catch up first.
pub(super) const ATTEMPTS: usize = 5;
/// Time for which an agent waits for an answer, in virtual milliseconds.
const TIMEOUT: u64 = 10_000;

/// A version that a machine must be able to open.
#[derive(Debug, Clone, Copy)]
pub(super) struct Promise {
    release: ReleaseAttempt,
    version: VersionId,
}

impl Run {
    /// Returns the versions that the oracle permits to release at a node, or none if the node lacks a ciphertext. The
    /// machines that may get a key take turns, because all pairs would take too long.
    pub(super) fn promises(&self, node: usize) -> Vec<Promise> {
        let (tenancy, model) = (&self.tenants[TENANT], &self.world.monitor.model);
        let held = self.state(node, TENANT).zip(self.world.node(node).replica());
        let Some(((state, replica), facts)) = held.zip(model.facts(node, &self.document())) else { return Vec::new() };
        let is_missing = |hash| state.keys_need_blob(&hash) && replica.blob(&self.document(), &hash).is_none();
        if state.wanted_blobs().into_iter().any(is_missing) {
            return Vec::new();
        }
        let mut promises = Vec::new();
        for known in tenancy.keys.iter().filter(|known| self.is_genuine(TENANT, state, &known.keyring)) {
            let (tenant, key, blind) = (tenancy.id, known.key, !known.leased);
            let releases = tenancy.agents.iter().map(|agent| ReleaseAttempt { agent: agent.id(), tenant, key, blind });
            let releases: Vec<_> = releases.filter(|release| self.verdict(node, release) == Verdict::May).collect();
            let versions = facts.keys.get(&key).into_iter().flat_map(|key| &key.versions);
            for &version in versions.filter(|version| model.data(&key, version).is_some()) {
                let release = releases.get(promises.len() % releases.len().max(1));
                promises.extend(release.map(|release| Promise { release: *release, version }));
            }
        }
        promises
    }

    /// Requests every promised version from a node, which restarts first so that it has no lease from before the loss.
    pub(super) fn check_promises(&mut self, node: usize, promises: &[Promise]) -> Step {
        self.world.crash(node);
        self.world.start(node);
        self.pass(1_000);
        promises.iter().try_for_each(|promise| self.check_promise(node, promise))?;
        self.check_members(node)
    }

    fn check_promise(&mut self, node: usize, promise: &Promise) -> Step {
        let (ReleaseAttempt { agent, key, .. }, version) = (promise.release, promise.version);
        let mut problem = String::new();
        for _ in 0..ATTEMPTS {
            let verdict = self.verdict(node, &promise.release);
            match verdict {
                Verdict::May | Verdict::MustNot(Reason::NotBound | Reason::NoKey | Reason::NoTenant) => {}
                // A restriction that still waited has taken effect, or new custodians had voted for a rival.
                Verdict::MustNot(_) | Verdict::Either(_) => {
                    self.count("versions that a restriction withholds after a disaster");
                    return Ok(());
                }
            }
            match self.open(node, promise) {
                Ok(data) if self.world.monitor.model.data(&key, &version) == Some(&data) => {
                    self.count("versions opened after a disaster");
                    return Ok(());
                }
                Ok(_) => return Err(format!("I11: version {version} of {key} opens with other bytes")),
                Err(why) => problem = format!("{why}; the oracle says {verdict:?}"),
            }
            self.pass(2_000);
        }
        Err(format!("I11: version {version} of {key} no longer opens for {agent} at n{}: {problem}", node + 1))
    }

    pub(super) fn verdict(&self, node: usize, release: &ReleaseAttempt) -> Verdict {
        self.world.monitor.model.evaluate(node, release, self.world.node(node).now(self.world.at()).wall)
    }

    /// Requests a version as its machine does.
    fn open(&mut self, node: usize, promise: &Promise) -> Result<Vec<u8>, String> {
        let (ReleaseAttempt { agent, tenant, key, blind }, version) = (promise.release, Some(promise.version));
        let tenancy = &self.tenants[TENANT];
        let mut agents = tenancy.agents.iter().chain(&tenancy.former_agents);
        let agent = agents.find(|known| known.id() == agent).ok_or("the workload has forgotten the agent")?;
        if !blind {
            let request = ReleaseRequest { version, ..agent.release_request(tenant, key, &mut self.world.rng) };
            let handle = self.world.release(node, request);
            return match self.answer(handle) {
                Some(Outcome::Released(result)) => {
                    result.map(|data| data.expose_secret().to_vec()).map_err(|denied| denied.to_string())
                }
                Some(Outcome::Submitted(_) | Outcome::Gathered(_)) | None => Err("no answer".to_owned()),
            };
        }
        let question = agent.asks_for(tenant, (key, version), Receipt::default(), self.world.at(), &mut self.world.rng);
        self.open_blindly(node, &question)
    }

    /// Requests a blind release, and again without the custodians whose partials are invalid.
    pub(super) fn open_blindly(&mut self, node: usize, question: &BlindRelease) -> Result<Vec<u8>, String> {
        let mut without = Vec::new();
        loop {
            let handle = self.world.request_blind_release(node, question, &without);
            let Some(Outcome::Gathered(gathered)) = self.answer(handle) else { return Err("no answer".to_owned()) };
            let (opened, found) = match gathered.result {
                Some(Ok(Collected::Released(answer))) => question.open(self.mesh, &answer),
                Some(Err(error)) => return Err(error.to_string()),
                Some(Ok(_)) | None => return Err("no answer".to_owned()),
            };
            if opened.is_ok() || found.culprits.iter().all(|culprit| without.contains(culprit)) {
                return opened;
            }
            without.extend(found.culprits);
        }
    }

    pub(super) fn answer(&mut self, handle: Handle) -> Option<Outcome> {
        self.world.run_until(TIMEOUT, |world| match world.outcome(handle) {
            Some(Outcome::Gathered(gathered)) => gathered.result.is_some(),
            outcome => outcome.is_some(),
        });
        self.world.take_outcome(handle)
    }
}
