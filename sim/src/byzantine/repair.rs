//! Attacks by a helper in the repair of a share.
//!
//! The member must not store a wrong share, must name the Byzantine helper where it can be identified, and must restore
//! its share with the help of the others.

use keymesh_custody::epochs::repair::Commitment;
use keymesh_custody::{Ristretto, Suite as _};
use keymesh_mesh::custody::message::{RepairContent, RepairMessage};
use keymesh_mesh::repair::RepairKey;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::sealing;
use minicbor::bytes::ByteArray;

use super::*;

/// The custody crate's numbers for the two secret messages of a repair: this one between helpers, [`SIGMA`] to the
/// member.
const DELTA: u8 = 37;
/// See [`DELTA`].
const SIGMA: u8 = 38;
/// Maximum number of repairs that a Byzantine node remembers.
const REPAIRS: usize = 64;

/// The data that a Byzantine node has about a repair in which it helps.
#[derive(Debug, Clone)]
pub(super) struct Helped {
    session: [u8; 32],
    place: u8,
    helpers: Vec<NodeId>,
}

impl ByzantineNode {
    /// Returns the envelopes that are sent instead, or `None` if it sends nothing.
    pub(super) fn alter_repair(&mut self, around: &Around<'_>, envelopes: Vec<ByteVec>) -> Option<Vec<ByteVec>> {
        let messages: Option<Vec<RepairMessage>> = envelopes
            .iter()
            .map(|envelope| Verified::<RepairMessage>::from_bytes(envelope).ok().map(Verified::into_payload))
            .collect();
        let me = around.identity.principal();
        let Some(messages) =
            messages.filter(|all| !all.is_empty() && all.iter().all(|one| one.author == me && one.member != me))
        else {
            return Some(envelopes);
        };
        let is_help = messages.len() > 1 || matches!(messages[0].content, RepairContent::Sigma(_));
        let attack = self.attack_in(&messages[0].attempt);
        if is_help && attack == Some(Attack::SilentInRepair) {
            return None;
        }
        self.note(&messages);
        let altered = messages.into_iter().map(|message| {
            let altered = self.alter_repair_message(around, message, attack);
            ByteVec::from(Verified::sign(altered, around.identity).bytes().to_vec())
        });
        Some(altered.collect())
    }

    /// Remembers the one-time keys in a repair message.
    pub(super) fn note_keys(&mut self, frame: &[u8]) {
        let Ok(frame) = RepairFrame::from_bytes(frame) else { return };
        if self.one_time.len() >= REPAIRS {
            self.one_time.clear();
        }
        for key in frame.keys.iter().filter_map(|key| Verified::<RepairKey>::from_bytes(key).ok()) {
            if let Ok(public) = SealingPublic::from_bytes(key.key) {
                self.one_time.insert((key.attempt, key.author), public);
            }
        }
    }

    /// Returns the attack to use in an attempt.
    fn attack_in(&self, attempt: &RequestId) -> Option<Attack> {
        let mine: Vec<Attack> = Attack::IN_REPAIRS.into_iter().filter(|attack| self.does(*attack)).collect();
        mine.get(usize::from(attempt.as_bytes()[0]) % mine.len().max(1)).copied()
    }

    fn note(&mut self, messages: &[RepairMessage]) {
        let RepairContent::Commitment(bytes) = &messages[0].content else { return };
        let Ok(commitment) = Commitment::<Ristretto>::from_bytes(bytes) else { return };
        let helpers = messages.iter().filter_map(|message| match &message.content {
            RepairContent::Delta { to, .. } => Some(*to),
            _ => None,
        });
        let (session, place) = (*commitment.session(), commitment.from().get());
        if self.repairs.len() >= REPAIRS {
            self.repairs.clear();
        }
        self.repairs.insert(messages[0].attempt, Helped { session, place, helpers: helpers.collect() });
    }

    fn alter_repair_message(
        &mut self,
        around: &Around<'_>,
        mut message: RepairMessage,
        attack: Option<Attack>,
    ) -> RepairMessage {
        let Some(helped) = self.repairs.get(&message.attempt).cloned() else { return message };
        message.content = match message.content.clone() {
            // Replace the last point by the previous one: an element of the group, but the wrong one.
            RepairContent::Commitment(mut bytes) if attack == Some(Attack::FalseRepairCommitments) => {
                let len = Ristretto::POINT_LEN;
                let last = bytes.len().saturating_sub(len);
                bytes.copy_within(last.saturating_sub(len)..last, last);
                RepairContent::Commitment(bytes)
            }
            RepairContent::Delta { to, sealed } if attack == Some(Attack::FalseDeltas) && to != message.author => {
                let member = |node: &NodeId| helped.helpers.iter().position(|helper| helper == node);
                let place = member(&to).and_then(|_| self.index(around, &message, &to));
                let body = place.map(|place| {
                    let (session, value) = (ByteVec::from(helped.session.to_vec()), ByteVec::from(self.scalar()));
                    codec::encode(&(Ristretto::SUITE_ID, DELTA, helped.place, place, session, value))
                });
                let info = ("keymesh repair delta v1", ByteArray::from(helped.session), message.author, to);
                let false_one = body.and_then(|body| self.seal(&message, &to, &codec::encode(&info), &body));
                RepairContent::Delta { to, sealed: false_one.unwrap_or(sealed) }
            }
            RepairContent::Sigma(_) if attack == Some(Attack::FalseBlame) => {
                let honest = helped.helpers.iter().find(|helper| **helper != message.author);
                RepairContent::Blame(honest.copied().unwrap_or(message.author))
            }
            RepairContent::Sigma(sealed) if attack == Some(Attack::FalseSigmas) => {
                let (session, value) = (ByteVec::from(helped.session.to_vec()), ByteVec::from(self.scalar()));
                let body = codec::encode(&(Ristretto::SUITE_ID, SIGMA, helped.place, session, value));
                let to = message.member;
                let info = ("keymesh repair sigma v1", ByteArray::from(helped.session), message.author, to);
                let false_one = self.seal(&message, &to, &codec::encode(&info), &body);
                RepairContent::Sigma(false_one.unwrap_or(sealed))
            }
            content => content,
        };
        message
    }

    fn scalar(&mut self) -> Vec<u8> {
        let mut value = vec![0; Ristretto::SCALAR_LEN];
        value[0] = 1 + draw::between(&mut self.rng, 0, 200) as u8;
        value
    }

    fn index(&self, around: &Around<'_>, message: &RepairMessage, node: &NodeId) -> Option<u8> {
        let state = around.replica.document(&message.tenant.into())?.tenant()?;
        let committee =
            state.roots.get(&message.sharing.root)?.committees.get(usize::from(message.sharing.committee))?;
        let place = committee.spec.members.iter().position(|member| member == node)?;
        u8::try_from(place + 1).ok()
    }

    fn seal(&mut self, message: &RepairMessage, to: &NodeId, info: &[u8], body: &[u8]) -> Option<Vec<u8>> {
        let key = *self.one_time.get(&(message.attempt, *to))?;
        Some(sealing::seal_to(&key, info, &[], body, &mut self.rng))
    }
}
