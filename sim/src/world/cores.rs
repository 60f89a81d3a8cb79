//! Runs the core of each node: passes inputs one at a time, writes the batch before the effects, and wakes the core on
//! time.

use keymesh_mesh::replica::{Batch, Durable, Write};
use keymesh_mesh::view::View;
use keymesh_mesh::warning::{Misconduct, Warning};

use super::*;

impl World {
    /// Passes an input to a node, or drops it if the node is down.
    pub(crate) fn pass_input(&mut self, node: usize, input: Input) {
        self.monitor.coverage.count(format!("inputs {}", crate::kinds::input(&input)));
        if let Some(running) = &mut self.nodes[node].running {
            running.inbox.push_back(input);
            self.run_core(node);
        }
    }

    pub(super) fn run_core(&mut self, node: usize) {
        let at = self.at;
        let now = self.nodes[node].now(at);
        let Node { running, rng, held, .. } = &mut self.nodes[node];
        let Some(running) = running else { return };
        if held.is_some() || running.writing.is_some() || running.inbox.is_empty() {
            return;
        }
        let inputs: Vec<Input> = running.inbox.drain(..running.inbox.len().min(GROUP)).collect();
        // The core reacts to inputs that arrived together with a tick after it, and may rightly want the next tick
        // at once.
        let tick = matches!(inputs[..], [Input::Tick]);
        let step = running.replica.step_all(now, rng, inputs);
        let spun = tick && running.replica.next_wake().is_some_and(|wake| wake <= now.boot);
        if spun {
            self.violation(format!("n{} repeatedly wants the next tick at once", node + 1));
        }
        self.stepped(node, step);
    }

    pub(super) fn stepped(&mut self, node: usize, step: Step) {
        let life = self.nodes[node].life;
        if step.batch.writes.is_empty() {
            self.set_wake(node);
            self.finish(node, step);
            self.run_core(node);
            return;
        }
        if let Some(running) = &mut self.nodes[node].running {
            running.writing = Some(step);
        }
        let Node { disk, rng, .. } = &mut self.nodes[node];
        let delay = disk.delay(rng);
        self.schedule(delay, Event::Written { node, life });
    }

    pub(super) fn written(&mut self, node: usize) {
        let Some(step) = self.nodes[node].running.as_mut().and_then(|running| running.writing.take()) else { return };
        self.nodes[node].persists += 1;
        let share = step.batch.writes.iter().any(|write| matches!(write, Write::Share { .. }));
        let erasure = step.batch.writes.iter().any(|write| matches!(write, Write::EraseShare { .. }));
        let word = self.nodes[node].doom.is_some() && self.has_own_word(node, &step.batch);
        let doom = match self.nodes[node].doom {
            Some(CrashPoint::Batch(at, reach)) if at == self.nodes[node].persists => Some(reach),
            Some(CrashPoint::Share(reach)) if share => Some(reach),
            Some(CrashPoint::Erasure(reach)) if erasure => Some(reach),
            Some(CrashPoint::Word(reach)) if word => Some(reach),
            Some(
                CrashPoint::Batch(..)
                | CrashPoint::Share(_)
                | CrashPoint::Erasure(_)
                | CrashPoint::Word(_)
                | CrashPoint::Effect(_)
                | CrashPoint::Record { .. },
            )
            | None => None,
        };
        let Some(reach) = doom else {
            self.set_wake(node);
            self.finish(node, step);
            return self.run_core(node);
        };
        self.nodes[node].doom = None;
        let at = [(word, "a word on an epoch"), (share, "a share"), (erasure, "an erased share")];
        for (_, what) in at.into_iter().filter(|(hit, _)| *hit) {
            self.monitor.coverage.count(format!("crashes at {what}"));
        }
        let boundary = match reach {
            Reach::Nothing => Boundary::BeforeWrite,
            Reach::SharesOnly | Reach::Torn | Reach::Committed => Boundary::BetweenWrites,
            Reach::Everything => Boundary::BeforeEffects,
        };
        if self.put(node, step.batch, reach).is_ok() {
            self.crash_and_restart(node, boundary);
        }
    }

    /// Returns true if a batch contains the node's own message about an epoch.
    fn has_own_word(&self, node: usize, batch: &Batch) -> bool {
        let me = self.nodes[node].id();
        batch.writes.iter().any(|write| match write {
            Write::Statement { bytes, .. } => {
                let said = CheckedStatement::from_bytes(bytes).ok().filter(|said| said.author() == me);
                said.is_some_and(|said| matches!(said.body(), Some(Body::Sharing(_))))
            }
            _ => false,
        })
    }

    /// Writes the batch, then carries out the effects until the node crashes.
    fn finish(&mut self, node: usize, step: Step) {
        let Ok(durable) = self.put(node, step.batch, Reach::Everything) else { return };
        let life = self.nodes[node].life;
        for effect in step.effects.release(&durable) {
            if !self.lives(node, life) {
                return;
            }
            if self.nodes[node]
                .doom
                .is_some_and(|doom| matches!(doom, CrashPoint::Effect(at) if at <= self.nodes[node].effects))
            {
                self.nodes[node].doom = None;
                return self.crash_and_restart(node, Boundary::BetweenEffects);
            }
            self.nodes[node].effects += 1;
            self.effect(node, effect);
        }
    }

    /// Writes a batch up to `reach`. If that fails, the node exits and its supervisor restarts it.
    fn put(&mut self, node: usize, batch: Batch, reach: Reach) -> Result<Durable, DiskFault> {
        let mut stored = Vec::new();
        let (mut records, mut shares) = (Vec::new(), Vec::new());
        for write in &batch.writes {
            self.search_write(node, write);
            match write {
                Write::Audit(record) if reach == Reach::Everything => records.push(record.clone()),
                Write::Share { slot, .. } if reach != Reach::Nothing => shares.push(slot.clone()),
                _ => {}
            }
            if let Write::Statement { id, bytes, .. } = write {
                self.trace.event(self.at, "write", node, &[id.as_bytes()]);
                if matches!(reach, Reach::Committed | Reach::Everything) {
                    stored.push((*id, bytes.clone()));
                }
            }
        }
        self.check_readmitted(node, &batch.writes);
        let erased = self.to_erase(node, &batch.writes);
        let erases = batch.writes.iter().any(|write| matches!(write, Write::EraseShare { .. }));
        let disk = &mut self.nodes[node].disk;
        match batch.persist(|writes| disk.write(writes, reach)) {
            Ok(durable) => {
                if reach == Reach::Everything {
                    self.check_erased(node, &erased);
                }
                if erases {
                    self.check_thresholds();
                }
                self.monitor.model.first_block(node, self.nodes[node].disk.first_block());
                for slot in shares {
                    self.observe(Observation::Shared { node, slot: &slot });
                }
                for (id, bytes) in stored {
                    let is_new = self.monitor.model.statement(&id).is_none();
                    self.observe(Observation::Stored { node, id, bytes: &bytes });
                    if is_new {
                        self.check_confirmed(node, &id);
                    }
                }
                for record in records {
                    self.observe(Observation::Recorded { node, record: &record });
                }
                Ok(durable)
            }
            Err(fault) => {
                self.trace.note(self.at, format!("n{} ends: {fault}", node + 1));
                self.crash_and_restart(node, Boundary::FailedWrite);
                Err(fault)
            }
        }
    }

    fn effect(&mut self, node: usize, effect: Effect) {
        match effect {
            Effect::Send { to, channel, frame } => self.send(node, &to, channel, frame),
            Effect::Reply { to, result } => self.replied(node, to, result),
            Effect::Publish(view) => {
                self.leases_seen(node, &view);
                self.check_epochs(node, &view);
                if let Some(running) = &mut self.nodes[node].running {
                    running.view = Some(view);
                }
                self.retry_releases(node);
                self.continue_collections(node);
            }
            Effect::Peers(cards) => {
                if let Some(running) = &mut self.nodes[node].running {
                    running.peers = cards.iter().map(|card| card.node).collect();
                }
                self.links_of(node);
            }
            Effect::Warn(warning) => self.warned(node, warning),
            Effect::WarnWhile(_, text) => self.warned(node, text.into()),
        }
    }

    /// Records a warning. An honest node must never accuse another one.
    fn warned(&mut self, node: usize, Warning { text, accused }: Warning) {
        let accused_id = accused.map(|(accused, _)| accused);
        self.trace.event(self.at, "warn", node, &[accused_id.as_ref().map_or(&[], |id| id.as_bytes())]);
        self.search(node, "warns of", text.as_bytes());
        if let Some((accused, misconduct)) = accused.filter(|_| !self.is_byzantine(node)) {
            let (counter, invariant) = match misconduct {
                Misconduct::FalseDeal => ("complaints upheld", "I8"),
                Misconduct::FalseComplaint => ("false complaints", "I8"),
                Misconduct::FalsePartial => ("false partials named", "I5"),
                Misconduct::FalseRepair => ("false parts of repairs named", "I5"),
                Misconduct::BadMessage => ("bad messages named", "I5"),
            };
            self.monitor.coverage.count(counter);
            if self.places.get(&accused).is_some_and(|place| !self.is_byzantine(*place)) {
                self.violation(format!("{invariant}: n{} accuses an honest node: {text}", node + 1));
            }
        }
        self.observe(Observation::Warned { node, what: &text });
        self.nodes[node].warnings.push(text);
    }

    /// Reports leases that are new in this view or expire later than in the previous one.
    fn leases_seen(&mut self, node: usize, view: &View) {
        let before = self.nodes[node].view().cloned();
        for ((tenant, generation), lease) in &view.leases {
            self.canaries.plant("a generation's secret", lease.secret.expose_secret());
            let old = before.as_ref().and_then(|view| view.leases.get(&(*tenant, *generation)));
            if old.is_none_or(|old| old.expires < lease.expires) {
                let expires = lease.expires;
                let now = self.nodes[node].now(self.at);
                self.observe(Observation::LeaseHeld { node, now, tenant: *tenant, generation: *generation, expires });
            }
        }
    }

    fn replied(&mut self, node: usize, to: ReplyTo, result: Result<Submitted, WireError>) {
        let vote = self.nodes[node].running.as_mut().and_then(|running| running.votes.remove(&to.0));
        if let Some((asker, request)) = vote {
            self.voted(node, asker, request, &result);
            return;
        }
        if let (Ok(done), Some((_, document))) = (&result, self.sent.remove(&to.0)) {
            for id in &done.statements {
                self.acknowledged.insert(*id, (node, document));
            }
            self.observe(Observation::Acknowledged { node, statements: &done.statements });
        }
        self.trace.event(self.at, if result.is_ok() { "reply" } else { "error" }, node, &[&to.0.to_be_bytes()]);
        if let Err(error) = &result {
            self.search(node, "answers with", format!("{error} {error:?}").as_bytes());
        }
        self.outcomes.insert(Handle(to.0), Outcome::Submitted(result));
    }

    fn set_wake(&mut self, node: usize) {
        let life = self.nodes[node].life;
        let wanted = self.nodes[node].replica().and_then(Replica::next_wake);
        let now = self.nodes[node].now(self.at).boot;
        let Some(running) = &mut self.nodes[node].running else { return };
        let wanted = wanted.map(|wake| wake.max(now));
        if wanted.is_none() || running.wake == wanted {
            return;
        }
        running.wake = wanted;
        if let Some(boot) = wanted {
            // Wait at least a millisecond; otherwise, a core that wants to be woken at once would stop time.
            let delay = self.nodes[node].clocks.when(boot, self.at).saturating_sub(self.at).max(1);
            self.schedule(delay, Event::Wake { node, life, boot });
        }
    }
}
