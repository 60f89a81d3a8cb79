//! Attacks on responses to custody requests.
//!
//! To create partials that look valid until they are combined, a Byzantine node uses its genuine share and the request.
//! The recipient must still get the correct result from other partials, and name the custodians whose partials were
//! invalid.

use keymesh_custody::{KeyShare, Ristretto, VerifiedCapsule, open_partial};
use keymesh_mesh::custody::message::{
    Answer, CountedNumbers, LeaseRequest, PartialReply, Refusal, RefusalCode, Verdict,
};
use keymesh_mesh::custody::partial::{generation_purpose, verified_capsule};
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::body::{Contribution, GenerationRef};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{BlobHash, KeyId};
use keymesh_wire::label::{CapsulePurpose, PartialBinding, PartialPurpose};
use keymesh_wire::request::QuorumRequest;
use keymesh_wire::sealing::{self, SealingPublic};
use keymesh_wire::suite::Suite;
use minicbor::bytes::ByteVec;

use super::*;

/// The attacks on partials.
const PARTIALS: [Attack; 6] = [
    Attack::FalsePartials,
    Attack::ForeignPartials,
    Attack::OtherEpochs,
    Attack::BorrowsIndexes,
    Attack::GarbledPartials,
    Attack::OldPartials,
];

/// A custody request that the node received.
#[derive(Debug, Clone)]
pub(super) struct ReceivedRequest {
    tenant: TenantId,
    recipient: [u8; 32],
    what: What,
}

#[derive(Debug, Clone, Copy)]
enum What {
    Lease(GenerationRef),
    Release(KeyId),
}

/// A capsule with its root and hash.
struct Target {
    root: RootId,
    hash: BlobHash,
    capsule: VerifiedCapsule<Ristretto>,
}

impl ByzantineNode {
    /// Remembers a request. Returns true if the node's core receives it.
    pub(super) fn receive_custody(&mut self, message: &CustodyMessage) -> bool {
        let asked = match message {
            CustodyMessage::LeaseAsk(envelope, _) => Verified::<LeaseRequest>::from_bytes(envelope).ok().map(|asked| {
                let what = What::Lease(asked.wanted());
                (asked.request, ReceivedRequest { tenant: asked.tenant, recipient: asked.recipient, what })
            }),
            CustodyMessage::QuorumAsk(envelope, ..) => {
                Verified::<QuorumRequest>::from_bytes(envelope).ok().map(|asked| {
                    let what = What::Release(asked.key);
                    (asked.request, ReceivedRequest { tenant: asked.tenant, recipient: asked.recipient, what })
                })
            }
            CustodyMessage::EnrolAsk(_)
            | CustodyMessage::VersionAsk(..)
            | CustodyMessage::DiskAsk(..)
            | CustodyMessage::GatewayAsk(..)
            | CustodyMessage::SeedAsk(_)
            | CustodyMessage::CountAsk(_) => None,
            CustodyMessage::Hello(_)
            | CustodyMessage::Ceremony(_)
            | CustodyMessage::Answer(_)
            | CustodyMessage::TipsAsk(..)
            | CustodyMessage::Tips(..)
            | CustodyMessage::ReceiptSeen(_)
            | CustodyMessage::Repair(_)
            | CustodyMessage::SecretsAsk(..)
            | CustodyMessage::Secrets(..)
            | CustodyMessage::Copies(_)
            | CustodyMessage::Kept(_) => return true,
        };
        if let Some((request, asked)) = asked.filter(|_| PARTIALS.iter().any(|attack| self.does(*attack))) {
            self.asked.insert(request, asked);
        }
        !self.does(Attack::IsMute)
    }

    /// Returns the response that is sent instead, or `None` for no response.
    pub(super) fn alter_answer(&mut self, around: &Around<'_>, mut answer: Answer) -> Option<Answer> {
        if self.does(Attack::IsMute) {
            return None;
        }
        if self.does(Attack::RefusesAll) {
            let refusal = Refusal { code: RefusalCode::NotReady, reason: "not today".to_owned(), cause: None };
            return Some(Answer { verdict: Verdict::No(refusal), ..answer });
        }
        let attacks: Vec<Attack> = PARTIALS.into_iter().filter(|attack| self.does(*attack)).collect();
        if let Verdict::Counted(numbers) = &mut answer.verdict
            && !attacks.is_empty()
        {
            // Gives every opening the same number.
            numbers.fill(CountedNumbers { own: vec![0], others: Vec::new() });
        }
        if let Verdict::Partial(part) = &answer.verdict
            && !attacks.is_empty()
        {
            let attack = attacks[draw::place(&mut self.rng, attacks.len())];
            let altered = self.forge(around, attack, &answer.request, part);
            if attack == Attack::OldPartials {
                self.given.push(part.clone());
            }
            if let Some(altered) = altered {
                answer.verdict = Verdict::Partial(altered);
            }
        }
        Some(answer)
    }

    fn forge(
        &mut self,
        around: &Around<'_>,
        attack: Attack,
        request: &RequestId,
        part: &PartialReply,
    ) -> Option<PartialReply> {
        if attack == Attack::OldPartials {
            return self.given.last().cloned();
        }
        let asked = self.asked.get(request)?.clone();
        let view = around.replica.view().clone();
        let tenant = view.tenant(&asked.tenant)?;
        let target = target(&view, tenant, asked.what)?;
        let recipient = SealingPublic::from_bytes(asked.recipient).ok()?;
        let purpose = match asked.what {
            What::Lease(_) => PartialPurpose::Lease,
            What::Release(_) => PartialPurpose::Release,
        };
        let epoch = if attack == Attack::OtherEpochs { part.epoch + 1 } else { part.epoch };
        let binding = PartialBinding {
            suite: Suite::V1,
            purpose,
            tenant: asked.tenant,
            request: *request,
            capsule: target.hash,
            recipient: asked.recipient,
            root: target.root,
            committee: part.committee,
            epoch,
            custodian: around.identity.principal(),
            expires: part.expires,
        };
        let bound = binding.bytes();
        let held = view.held(&asked.tenant, target.root, part.committee);
        let share = &held.iter().find(|held| held.epoch == part.epoch)?.share;
        let garbled = attack == Attack::GarbledPartials;
        if garbled && draw::chance(&mut self.rng, 500) {
            return Some(PartialReply { sealed: self.random(part.sealed.len() as u64), ..part.clone() });
        }
        let partial = match attack {
            Attack::FalsePartials => open_partial(&altered_share(share, None)?, &target.capsule, &bound, &mut self.rng),
            Attack::BorrowsIndexes => {
                let members = tenant.tenant().roots.get(&target.root)?.committees.first()?.spec.members.len() as u64;
                let index = draw::between(&mut self.rng, 1, members) as u8;
                open_partial(&altered_share(share, Some(index))?, &target.capsule, &bound, &mut self.rng)
            }
            Attack::ForeignPartials => {
                let other = another(&view, tenant, &target)?;
                open_partial(share, &other.capsule, &bound, &mut self.rng)
            }
            _ => open_partial(share, &target.capsule, &bound, &mut self.rng),
        };
        let bytes = if garbled { self.random(40) } else { partial.ok()?.to_bytes().to_vec() };
        // Sign most partials, because only a signed one can prove the node's guilt.
        let sealed = match draw::chance(&mut self.rng, 700) {
            true => {
                let head = target.capsule.head().to_bytes();
                Contribution::seal(&recipient, &binding, &head, &bytes, around.identity, &mut self.rng)
            }
            false => {
                let unsigned = [self.random(64), bytes].concat();
                sealing::seal_to(&recipient, &bound, &[], &unsigned, &mut self.rng)
            }
        };
        Some(PartialReply { epoch, sealed, ..part.clone() })
    }
}

/// Changes the secret of a share, and its index if one is given.
fn altered_share(share: &KeyShare<Ristretto>, index: Option<u8>) -> Option<KeyShare<Ristretto>> {
    let exposed = share.expose();
    let (suite, own, group, mut secret): (u16, u8, ByteVec, ByteVec) = codec::decode(&exposed, exposed.len()).ok()?;
    secret[0] ^= 1;
    KeyShare::from_exposed(&codec::encode(&(suite, index.unwrap_or(own), group, secret))).ok()
}

fn target(view: &View, tenant: &TenantView, what: What) -> Option<Target> {
    let state = tenant.tenant();
    let (keyring, hash, purposes) = match what {
        What::Lease(wanted) => {
            let generation = &state.keyrings.get(&wanted.keyring)?.generation(&wanted)?.generation;
            (wanted.keyring, generation.capsule, vec![generation_purpose(generation)])
        }
        What::Release(key) => {
            let known = state.keys.get(&key)?;
            let version = &known.versions.last()?.wrapped;
            (known.keyring, version.ciphertext, CapsulePurpose::of_version(key, version.version).to_vec())
        }
    };
    let root = state.keyrings.get(&keyring)?.root;
    let open = |purpose| verified_capsule(view, tenant, keyring, root, &hash, purpose).ok();
    let capsule = purposes.into_iter().find_map(open)?;
    Some(Target { root, hash, capsule })
}

/// Finds another capsule that is sealed to the same root.
fn another(view: &View, tenant: &TenantView, than: &Target) -> Option<Target> {
    let state = tenant.tenant();
    let generations = state.keyrings.values().flat_map(|keyring| &keyring.generations);
    let leases = generations.map(|generation| What::Lease(generation.id));
    let versions = state.keys.keys().map(|key| What::Release(*key));
    let mut all = leases.chain(versions).filter_map(|what| target(view, tenant, what));
    all.find(|other| other.root == than.root && other.hash != than.hash)
}
