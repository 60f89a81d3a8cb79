//! A helper's part in a repair: it answers each message of the member and keeps nothing between them.

use keymesh_custody::epochs::repair::{Commitment, Delta, RepairError};
use keymesh_custody::{KeyShare, Ristretto};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{NodeId, RequestId};
use keymesh_wire::sealing::{self, SealingPublic, SealingSecret};
use keymesh_wire::sign::Identity;
use minicbor::bytes::ByteVec;
use rand_core::CryptoRng;

use super::target::{RepairTarget, delta_info, sigma_info};
use crate::custody::message::{RepairContent, RepairMessage};

#[derive(Debug)]
pub(crate) struct Helper<'a> {
    pub target: &'a RepairTarget,
    /// The member whose share is missing.
    pub member: NodeId,
    pub attempt: RequestId,
    pub identity: &'a Identity,
}

/// The result of a helper's last step.
#[derive(Debug)]
pub(crate) enum HelperResult {
    /// A summand of the member's share, sealed to it. Send it after it is on record.
    Sigma(Vec<ByteVec>),
    /// The contribution of this helper is invalid.
    Blame(NodeId, Vec<ByteVec>),
}

impl Helper<'_> {
    /// Offers help.
    pub(crate) fn willing(&self) -> Vec<ByteVec> {
        vec![self.envelope(RepairContent::Willing)]
    }

    /// Returns the commitment to this helper's weighted share and its summands, each sealed to one helper. Returns None
    /// if these nodes cannot be the helpers.
    pub fn help(
        &self,
        helpers: &[NodeId],
        share: &KeyShare<Ristretto>,
        sealing: impl Fn(&NodeId) -> Option<SealingPublic>,
        rng: &mut impl CryptoRng,
    ) -> Option<Vec<ByteVec>> {
        if helpers.len() != self.target.threshold() {
            return None;
        }
        let repair = self.target.repair(&self.member, self.attempt, helpers)?;
        let help = repair.help(share, rng).ok()?;
        let mut envelopes = vec![self.envelope(RepairContent::Commitment(help.commitment.to_bytes()))];
        for delta in &help.deltas {
            let to = self.target.node_of(delta.to())?;
            let info = delta_info(repair.session(), &self.identity.principal(), &to);
            let sealed = sealing::seal_to(&sealing(&to)?, &info, &[], &delta.expose(), rng);
            envelopes.push(self.envelope(RepairContent::Delta { to, sealed }));
        }
        Some(envelopes)
    }

    /// Adds up the summands that all helpers sent to this one, opened with `secret`, and seals the sum to the key
    /// `member`. `given` are the envelopes that the member forwarded. Returns None if they are not from helpers of this
    /// attempt, which is the member's fault.
    pub fn gather(
        &self,
        helpers: &[NodeId],
        given: &[ByteVec],
        secret: &SealingSecret,
        member: &SealingPublic,
        rng: &mut impl CryptoRng,
    ) -> Option<HelperResult> {
        let me = self.identity.principal();
        if helpers.len() != self.target.threshold() || given.len() != 2 * helpers.len() {
            return None;
        }
        let repair = self.target.repair(&self.member, self.attempt, helpers)?;
        let (mut commitments, mut deltas) = (Vec::new(), Vec::new());
        for envelope in given {
            let message = Verified::<RepairMessage>::from_bytes(envelope).ok()?;
            let same = (message.tenant, message.sharing) == (self.target.tenant, self.target.sharing)
                && (message.member, message.attempt) == (self.member, self.attempt)
                && helpers.contains(&message.author);
            if !same {
                return None;
            }
            let index = self.target.index_of(&message.author);
            match &message.content {
                RepairContent::Commitment(bytes) => {
                    let found = Commitment::<Ristretto>::from_bytes(bytes).ok();
                    commitments.push(found.filter(|found| Some(found.from()) == index)?);
                }
                RepairContent::Delta { to, sealed } if *to == me => {
                    let info = delta_info(repair.session(), &message.author, &me);
                    let opened = sealing::open_with(secret, &info, &[], sealed).ok();
                    let found = opened.and_then(|opened| Delta::<Ristretto>::from_exposed(opened.expose_secret()).ok());
                    let ours = |found: &Delta<Ristretto>| {
                        (Some(found.from()), Some(found.to())) == (index, self.target.index_of(&me))
                            && found.session() == repair.session()
                    };
                    match found.filter(ours) {
                        Some(found) => deltas.push(found),
                        None => return Some(self.blame(message.author)),
                    }
                }
                _ => return None,
            }
        }
        match repair.gather(self.target.index_of(&me)?, &commitments, &deltas) {
            Ok(sigma) => {
                let info = sigma_info(repair.session(), &me, &self.member);
                let sealed = sealing::seal_to(member, &info, &[], &sigma.expose(), rng);
                Some(HelperResult::Sigma(vec![self.envelope(RepairContent::Sigma(sealed))]))
            }
            Err(RepairError::Wrong { culprit, .. }) => Some(self.blame(self.target.node_of(culprit)?)),
            Err(_) => None,
        }
    }

    fn blame(&self, whom: NodeId) -> HelperResult {
        HelperResult::Blame(whom, vec![self.envelope(RepairContent::Blame(whom))])
    }

    fn envelope(&self, content: RepairContent) -> ByteVec {
        let envelope = self.target.envelope(self.member, self.attempt, content, self.identity);
        ByteVec::from(envelope.bytes().to_vec())
    }
}
