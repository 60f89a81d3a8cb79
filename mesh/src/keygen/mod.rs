//! Key generation: this node's part in creating the roots that the admins agreed on.

pub mod ceremony;

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_custody::{KeyShare, Ristretto, RootPublic};
use keymesh_wire::body::{Body, RootAttestation};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{NodeId, RootId, TenantId};
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::time::BootTime;

use crate::custody::message::{CeremonyMessage, CustodyMessage};
use crate::custody::slot::Slot;
use crate::local_node::LocalNode;
use crate::state::TenantState;
use crate::state::tenant::RootCommittee;
use crate::step::{Channel, Context, Effect, Write};
use crate::view::HeldShare;
use crate::warning::{Misconduct, Warning};

use ceremony::{Ceremonies, Ceremony, CeremonyPlan, Outcome};

/// The key generations in which this node takes part.
#[derive(Debug, Default)]
pub(crate) struct KeyGeneration {
    ceremonies: Ceremonies,
}

impl KeyGeneration {
    /// Takes part in the creation of agreed roots, and drops finished ceremonies.
    pub(crate) fn make_roots(&mut self, node: &mut LocalNode, tenant: &TenantState, cx: &mut Context<'_>) {
        for root in tenant.roots.values() {
            for (place, committee) in (0u8..).zip(&root.committees) {
                let key = (root.id, place);
                if committee.public.is_some() {
                    self.ceremonies.remove(&key);
                    continue;
                }
                if !committee.spec.members.contains(&node.me) || committee.attested.contains(&node.me) {
                    continue;
                }
                // This node attests nothing before its ceremony is complete.
                let is_open = self.ceremonies.get(&key).is_some_and(|ceremony| !ceremony.has_attested());
                let published = if is_open { None } else { published_attestation(node, &tenant.tenant, key) };
                if let Some(published) = published {
                    // It was signed before the root took effect, and a block with both made that final.
                    if published.is_final && tenant.nodes.contains_key(&node.me) {
                        node.author(tenant.tenant.into(), &Body::AttestRoot(published.attestation), cx);
                    }
                    continue;
                }
                if let Some(attestation) = fitting_claim(node, root.id, place, committee) {
                    self.ceremonies.remove(&key);
                    node.author(tenant.tenant.into(), &Body::AttestRoot(attestation), cx);
                    continue;
                }
                if self.ceremonies.contains_key(&key) {
                    continue;
                }
                let sealing: Option<Vec<SealingPublic>> = committee
                    .spec
                    .members
                    .iter()
                    .map(|member| {
                        let placed = tenant.nodes.get(member)?;
                        SealingPublic::from_bytes(placed.sealing).ok()
                    })
                    .collect();
                let Some(sealing) = sealing else { continue };
                let plan = CeremonyPlan {
                    mesh: node.config.mesh,
                    tenant: tenant.tenant,
                    root: root.id,
                    committee: place,
                    spec: committee.spec.clone(),
                    sealing,
                };
                // If there is a share of an earlier attempt but no live root, that attempt did not complete on all
                // members.
                let attempt = next_attempt(node, &root.id, place);
                let identity = node.config.identity.clone();
                if let Some((ceremony, outcomes)) = Ceremony::start(plan, attempt, &identity, cx.now.boot, &mut cx.rng)
                {
                    self.ceremonies.insert(key, ceremony);
                    self.carry_out(node, tenant.tenant, outcomes, cx);
                }
            }
        }
    }

    /// Handles another member's message.
    pub(crate) fn receive(&mut self, node: &mut LocalNode, from: NodeId, envelope: &[u8], cx: &mut Context<'_>) {
        let Ok(message) = Verified::<CeremonyMessage>::from_bytes(envelope) else {
            let text = format!("{from} sent an unreadable step of a key generation");
            node.warn_about(from, Warning::accusing(from, Misconduct::BadMessage, text), cx);
            return;
        };
        if message.member != from {
            let what = format!("{from} relayed a step of a key generation by {}", message.member);
            node.warn_about(from, what, cx);
            return;
        }
        self.leave_fenced(node);
        let identity = node.config.identity.clone();
        if let Some(ceremony) = self.ceremonies.get_mut(&(message.root, message.committee)) {
            let mut outcomes = ceremony.receive(&message, &identity, cx.now.boot, &mut cx.rng);
            let tenant = ceremony.tenant();
            outcomes.retain(|outcome| !matches!(outcome, Outcome::Warn(_)) || node.may_warn_about(from, cx.now.boot));
            self.carry_out(node, tenant, outcomes, cx);
        }
    }

    /// Returns the time at which a key generation continues.
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        self.ceremonies.values().map(Ceremony::next_wake).min()
    }

    /// Continues key generations that are due.
    pub(crate) fn tick(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        self.leave_fenced(node);
        let identity = node.config.identity.clone();
        let mut outcomes = BTreeMap::new();
        for (place, ceremony) in &mut self.ceremonies {
            if cx.now.boot >= ceremony.next_wake() {
                outcomes.insert(*place, (ceremony.tenant(), ceremony.tick(&identity, cx.now.boot, &mut cx.rng)));
            }
        }
        for (_, (tenant, outcomes)) in outcomes {
            self.carry_out(node, tenant, outcomes, cx);
        }
    }

    /// Drops the ceremonies of fenced tenants, as a restart does. They begin again if the fence opens.
    fn leave_fenced(&mut self, node: &LocalNode) {
        self.ceremonies.retain(|_, ceremony| !node.is_fenced(&ceremony.tenant()));
    }

    fn carry_out(&mut self, node: &mut LocalNode, tenant: TenantId, outcomes: Vec<Outcome>, cx: &mut Context<'_>) {
        for outcome in outcomes {
            match outcome {
                Outcome::Send(to, envelope) => {
                    let frame = CustodyMessage::Ceremony(envelope).to_frame();
                    cx.step.effects.push(Effect::Send { to, channel: Channel::Custody, frame });
                }
                Outcome::Keep { slot, share } => {
                    let Ok(parsed) = KeyShare::from_exposed(share.expose_secret()) else { continue };
                    node.shares.insert(slot, Arc::new(HeldShare { share: parsed, epoch: 0 }));
                    cx.step.batch.writes.push(Write::Share { slot: slot.to_string(), share });
                }
                Outcome::Attest(attestation) => {
                    if published_attestation(node, &tenant, (attestation.root, attestation.committee)).is_none() {
                        node.author(tenant.into(), &Body::AttestRoot(attestation), cx);
                    }
                }
                Outcome::Warn(what) => cx.step.effects.push(Effect::Warn(what)),
            }
        }
    }
}

/// Returns another member's attestation that matches this node's share.
fn fitting_claim(node: &LocalNode, root: RootId, place: u8, committee: &RootCommittee) -> Option<RootAttestation> {
    committee.claims.iter().find_map(|claim| {
        let held = node.shares.get(&Slot::Made { root, committee: place, attempt: claim.attempt })?;
        let public = RootPublic::<Ristretto>::from_bytes(&claim.public).ok()?;
        held.share.matches(&public).then(|| RootAttestation {
            root,
            committee: place,
            attempt: claim.attempt,
            epoch: 0,
            transcript: claim.transcript,
            public: claim.public.clone(),
        })
    })
}

/// An outcome that this node attested.
struct PublishedAttestation {
    attestation: RootAttestation,
    /// True if it is in a block, so that later blocks do not change whether it counts.
    is_final: bool,
}

/// Returns this node's latest attestation for a committee of a root, even if it does not count.
fn published_attestation(node: &LocalNode, tenant: &TenantId, of: (RootId, u8)) -> Option<PublishedAttestation> {
    let document = node.document_store.document(&(*tenant).into())?;
    let graph = document.graph();
    graph.frame().iter().rev().find_map(|index| {
        let statement = &graph.entries()[*index].statement;
        match statement.body() {
            Some(Body::AttestRoot(known)) if statement.author() == node.me && (known.root, known.committee) == of => {
                let is_final = document.blocks().is_final(*index);
                Some(PublishedAttestation { attestation: known.clone(), is_final })
            }
            _ => None,
        }
    })
}

fn next_attempt(node: &LocalNode, root: &RootId, committee: u8) -> u32 {
    let held = node.shares.keys().filter_map(|slot| match slot {
        Slot::Made { root: of, committee: place, attempt } if (of, *place) == (root, committee) => Some(*attempt),
        _ => None,
    });
    held.map(|attempt| attempt.saturating_add(1)).max().unwrap_or(0)
}
