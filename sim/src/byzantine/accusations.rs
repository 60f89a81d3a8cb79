//! Accusations of innocent custodians.
//!
//! A Byzantine node cannot sign for others, so a false accusation needs something that its victim really signed. The
//! node requests leases itself, to its own one-time keys, and keeps the responses. All of these are valid and therefore
//! prove nothing.

use keymesh_mesh::custody::message::{Answer, LeaseRequest, Verdict};
use keymesh_mesh::custody::partial::{generation_purpose, verified_capsule};
use keymesh_mesh::state::TenantState;
use keymesh_opening::Request;
use keymesh_wire::body::{Contribution, CustodyClass};
use keymesh_wire::label::PartialPurpose;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::suite::Suite;

use super::*;
use keymesh_wire::envelope::Verified;

/// Maximum number of signed partials that it keeps.
const COLLECTED: usize = 8;

/// A lease that it requested without its core.
#[derive(Debug)]
pub(super) struct Solicited {
    secret: SealingSecret,
    tenant: TenantId,
    root: RootId,
    hash: BlobHash,
    head: Vec<u8>,
}

impl ByzantineNode {
    /// Requests a lease from all connected peers.
    pub(super) fn solicit(&mut self, around: &Around<'_>, tenant: &TenantState, frames: &mut Vec<Frame>) {
        if self.collected.len() >= COLLECTED || self.solicited.len() >= COLLECTED {
            return;
        }
        let Some(held) = around.replica.view().tenant(&tenant.tenant) else { return };
        let leased = tenant.keyrings.iter().filter(|(_, keyring)| matches!(keyring.class, CustodyClass::Leased { .. }));
        let leased: Vec<_> = leased.collect();
        if leased.is_empty() {
            return;
        }
        let (id, keyring) = leased[draw::place(&mut self.rng, leased.len())];
        let Some(known) = keyring.generations.first() else { return };
        let (view, purpose) = (around.replica.view(), generation_purpose(&known.generation));
        let capsule = verified_capsule(view, held, *id, keyring.root, &known.generation.capsule, purpose);
        let Ok(capsule) = capsule else { return };
        let secret = SealingSecret::random(&mut self.rng);
        let mut request = [0; 16];
        rand_core::Rng::fill_bytes(&mut self.rng, &mut request);
        let request = LeaseRequest {
            suite: Suite::V1,
            tenant: tenant.tenant,
            request: RequestId::from_bytes(request),
            lessee: around.identity.principal(),
            issued: around.now.wall,
            keyring: *id,
            generation: known.id.number,
            recipient: *secret.public().as_bytes(),
            denials: held.denials(),
            opened: known.id.opened,
        };
        let solicited = Solicited {
            secret,
            tenant: tenant.tenant,
            root: keyring.root,
            hash: known.generation.capsule,
            head: capsule.head().to_bytes(),
        };
        self.solicited.insert(request.request, solicited);
        let envelope = Verified::sign(request, around.identity).bytes().to_vec();
        let frame = CustodyMessage::LeaseAsk(envelope, None).to_frame();
        frames.extend(around.linked.iter().map(|peer| (*peer, Channel::Custody, frame.clone())));
    }

    /// Stores the signed contribution of a custodian.
    pub(super) fn collect(&mut self, from: &NodeId, answer: &Answer) {
        let (Verdict::Partial(part), Some(asked)) = (&answer.verdict, self.solicited.get(&answer.request)) else {
            return;
        };
        let request = Request {
            purpose: PartialPurpose::Lease,
            tenant: asked.tenant,
            request: answer.request,
            subject: asked.hash,
            recipient: *asked.secret.public().as_bytes(),
            root: asked.root,
        };
        let binding = request.binding(&part.from_custodian(*from));
        let given = Contribution::open(&asked.secret, &binding, &part.sealed).ok();
        let accusation = given.and_then(|given| given.accuse(&binding, &asked.head));
        if self.collected.len() < COLLECTED {
            self.collected.extend(accusation);
        }
    }
}
