//! The answers of recovery holders, and their evaluation.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::epochs::{CheckError, Complaint, Deal, Fault, TakeError, deal, holder, take};
use keymesh_custody::{BoundPartial, KeyShare, MemberIndex, Partial, Ristretto, combine, open_partial};
use keymesh_wire::body::{Body, RecoveryDeal};
use keymesh_wire::codec::base64;
use keymesh_wire::ids::{BlobHash, StatementId};
use rand_core::CryptoRng;
use serde::{Deserialize, Serialize};

use super::request::{VerifiedSharing, read_capsule};
use super::{HolderRequest, HolderTask, RequestError, SetAnswer, VerifiedCall};
use crate::state::Document;

/// A holder's answer to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderAnswer {
    /// The request, by its hash.
    pub request: BlobHash,
    /// The holder's share index.
    pub holder: u8,
    /// One part for each committee, or only the proofs of false deals.
    pub parts: Vec<AnswerPart>,
    /// The answer to the request's task for set secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sets: Option<SetAnswer>,
}

/// A part of an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AnswerPart {
    /// A partial of the drill's capsule.
    Partial(#[serde(with = "base64")] Vec<u8>),
    /// A deal to new custodians.
    Deal(#[serde(with = "base64")] Vec<u8>),
    /// The proof that a custodian dealt this holder a false value.
    FalseDeal {
        /// The statement with the deal.
        deal: StatementId,
        #[serde(with = "base64")]
        complaint: Vec<u8>,
    },
}

/// The reason why a holder cannot answer a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnswerError {
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The key belongs to none of the holders.
    #[error("this key belongs to none of its holders: {}", .0.join(", "))]
    NotAHolder(Vec<String>),
    /// A computation failed that cannot fail with valid input.
    #[error("the shares cannot be used: {0}")]
    Unusable(String),
}

/// The result of a drill.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DrillResult {
    /// The holders whose shares are right, by index.
    pub passed: BTreeSet<u8>,
    /// Holders whose answers cannot be used, with the reason.
    pub wrong: BTreeMap<u8, WrongAnswer>,
    /// Deals that are proven to be false.
    pub false_deals: BTreeSet<StatementId>,
    /// True if enough holders passed, and their shares opened the capsule.
    pub opened: bool,
}

/// The reason why an answer does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WrongAnswer {
    #[error("the answer is for another request; open the newest one")]
    OtherRequest,
    /// The proof in it is invalid, or a part is missing or damaged.
    #[error("the answer does not match the holder's share; it was altered, or made with another key")]
    Invalid,
    /// A false claim that a deal is false.
    #[error("the answer blames a custodian whose deal is right")]
    FalseComplaint,
    /// A custodian dealt the holder a false value, which a drill would have revealed.
    #[error("a custodian dealt this holder a false value, so the holder has no share; ask another one")]
    NoShare,
}

impl HolderRequest {
    /// Answers the request with a holder's seed ([`keymesh_custody::epochs::holder`]). For a recovery, `calls` are those
    /// of the request, after the caller has checked that the admins endorsed them.
    ///
    /// # Errors
    /// [`AnswerError`].
    pub fn answer(
        &self,
        seed: &[u8],
        calls: &[VerifiedCall],
        rng: &mut impl CryptoRng,
    ) -> Result<HolderAnswer, AnswerError> {
        let sharings = self.sharings()?;
        let names = || self.holders.holders.iter().map(|holder| holder.name.clone()).collect();
        let index = self.index_of(seed).ok_or_else(|| AnswerError::NotAHolder(names()))?;
        let secret = holder::secret::<Ristretto>(seed, index);
        let (mut shares, mut false_deals) = (Vec::new(), Vec::new());
        for (sharing, dealt) in sharings.iter().zip(&self.committees) {
            for (deal, statement) in sharing.deals.iter().zip(&dealt.statements) {
                if let Err(CheckError::Wrong(complaint)) = deal.check(&sharing.change, &secret, rng) {
                    false_deals.push(AnswerPart::FalseDeal { deal: *statement, complaint: complaint.to_bytes() });
                }
            }
            match take(&sharing.change, &sharing.deals, &secret, rng) {
                Ok(share) => shares.push(share),
                Err(TakeError::Deal(CheckError::Wrong(_))) => {}
                Err(error) => return Err(AnswerError::Unusable(error.to_string())),
            }
        }
        let (request, holder) = (self.hash(), index.get());
        if !false_deals.is_empty() {
            return Ok(HolderAnswer { request, holder, parts: false_deals, sets: None });
        }
        let parts = match &self.task {
            HolderTask::Drill { capsule, .. } => {
                let capsule = read_capsule(self, capsule, &sharings)?;
                let partial = |share: &KeyShare<Ristretto>| -> Result<AnswerPart, AnswerError> {
                    let partial = open_partial(share, &capsule, &binding(request), rng);
                    let partial = partial.map_err(|error| AnswerError::Unusable(error.to_string()))?;
                    Ok(AnswerPart::Partial(partial.to_bytes().to_vec()))
                };
                shares.iter().map(partial).collect::<Result<Vec<_>, _>>()?
            }
            HolderTask::Recover { .. } => self.deals(&sharings, &shares, calls, rng)?,
        };
        Ok(HolderAnswer { request, holder, parts, sets: None })
    }

    /// Deals a holder's shares to the new custodians.
    fn deals(
        &self,
        sharings: &[VerifiedSharing],
        shares: &[KeyShare<Ristretto>],
        calls: &[VerifiedCall],
        rng: &mut impl CryptoRng,
    ) -> Result<Vec<AnswerPart>, AnswerError> {
        if calls.len() != sharings.len() {
            return Err(RequestError::OtherCall.into());
        }
        let mut parts = Vec::new();
        for (place, call) in calls.iter().enumerate() {
            let (sharing, dealt) = (&sharings[place], &self.committees[place]);
            let of = (call.reshare.sharing.root, call.reshare.sharing.committee);
            let is_for_these = (call.dealers.set, of) == (self.set, (dealt.sharing.root, dealt.sharing.committee));
            if !is_for_these || call.dealers.public != sharing.public.to_bytes() {
                return Err(RequestError::OtherCall.into());
            }
            let change = call.change(self.mesh, self.tenant, &sharing.public).map_err(RequestError::from)?;
            let deal = deal(&change, &shares[place], rng);
            let deal = deal.map_err(|error| AnswerError::Unusable(error.to_string()))?;
            parts.push(AnswerPart::Deal(deal.to_bytes()));
        }
        Ok(parts)
    }

    /// Verifies a holder's deals to new custodians, and returns them for submission.
    ///
    /// # Errors
    /// [`WrongAnswer`].
    pub fn verify_deals(
        &self,
        answer: &HolderAnswer,
        calls: &[VerifiedCall],
    ) -> Result<Vec<RecoveryDeal>, WrongAnswer> {
        if answer.request != self.hash() {
            return Err(WrongAnswer::OtherRequest);
        }
        let sharings = self.sharings().map_err(|_| WrongAnswer::Invalid)?;
        let mut deals = Vec::new();
        for ((part, call), sharing) in answer.parts.iter().zip(calls).zip(&sharings) {
            let bytes = match part {
                AnswerPart::Deal(bytes) => bytes,
                AnswerPart::FalseDeal { .. } => return Err(WrongAnswer::NoShare),
                AnswerPart::Partial(_) => return Err(WrongAnswer::Invalid),
            };
            let change = call.change(self.mesh, self.tenant, &sharing.public).map_err(|_| WrongAnswer::Invalid)?;
            let deal = Deal::from_bytes(bytes).ok().and_then(|deal| deal.verify(&change).ok());
            deal.filter(|deal| deal.dealer().get() == answer.holder).ok_or(WrongAnswer::Invalid)?;
            deals.push(RecoveryDeal { sharing: call.reshare.sharing, call: call.call, deal: bytes.clone() });
        }
        if deals.len() == sharings.len() { Ok(deals) } else { Err(WrongAnswer::Invalid) }
    }

    /// Returns the share index of the holder with this seed.
    fn index_of(&self, seed: &[u8]) -> Option<MemberIndex> {
        let indexes = (1..=holder::MAX_HOLDERS).filter_map(MemberIndex::new);
        let mut known = indexes.zip(&self.holders.holders);
        let is_own =
            |index: MemberIndex, key: &[u8]| holder::secret::<Ristretto>(seed, index).public().to_bytes() == key;
        known.find(|(index, known)| is_own(*index, &known.key)).map(|(index, _)| index)
    }

    /// Evaluates the answers to a drill.
    ///
    /// # Errors
    /// [`RequestError`] if the request itself is not valid.
    pub fn evaluate_drill(&self, answers: &[HolderAnswer]) -> Result<DrillResult, RequestError> {
        let HolderTask::Drill { capsule, content, .. } = &self.task else { return Err(RequestError::OtherCall) };
        let sharings = self.sharings()?;
        let capsule = read_capsule(self, capsule, &sharings)?;
        let request = self.hash();
        let (mut result, mut partials) = (DrillResult::default(), Vec::new());
        for answer in answers.iter().filter(|answer| answer.request == request) {
            match self.partials_of(answer, &sharings, &mut result.false_deals) {
                Ok(theirs) => {
                    let is_right = |(partial, sharing): (&Partial<Ristretto>, &VerifiedSharing)| {
                        partial.index().get() == answer.holder
                            && partial.verify(&sharing.public, &capsule, &binding(request)).is_ok()
                    };
                    if theirs.len() == sharings.len()
                        && theirs.iter().zip(&sharings).all(is_right)
                        && self.meets_challenge(answer)
                    {
                        if result.passed.insert(answer.holder) {
                            partials.extend(theirs);
                        }
                    } else if !theirs.is_empty() {
                        result.wrong.insert(answer.holder, WrongAnswer::Invalid);
                    }
                }
                Err(why) => {
                    result.wrong.insert(answer.holder, why);
                }
            }
        }
        for answer in answers.iter().filter(|answer| answer.request != request) {
            if !result.passed.contains(&answer.holder) {
                result.wrong.entry(answer.holder).or_insert(WrongAnswer::OtherRequest);
            }
        }
        let publics: Vec<_> = sharings.iter().map(|sharing| sharing.public.clone()).collect();
        let binding = binding(request);
        let offers: Vec<BoundPartial<'_, Ristretto>> =
            partials.iter().map(|partial| BoundPartial { partial, binding: &binding }).collect();
        let opened = combine(&capsule, &publics, &offers).ok();
        result.opened = opened.is_some_and(|opened| BlobHash::of(&opened.payload) == *content);
        Ok(result)
    }

    /// Returns the partials in an answer, and adds the deals that it proves to be false. Such an answer has no partials.
    fn partials_of(
        &self,
        answer: &HolderAnswer,
        sharings: &[VerifiedSharing],
        false_deals: &mut BTreeSet<StatementId>,
    ) -> Result<Vec<Partial<Ristretto>>, WrongAnswer> {
        let mut partials = Vec::new();
        for part in &answer.parts {
            match part {
                AnswerPart::Partial(bytes) => {
                    partials.push(Partial::from_bytes(bytes).map_err(|_| WrongAnswer::Invalid)?);
                }
                AnswerPart::FalseDeal { deal, complaint } => {
                    let complaint = Complaint::from_bytes(complaint).map_err(|_| WrongAnswer::Invalid)?;
                    if complaint.complainer().get() != answer.holder || !self.is_false(sharings, deal, &complaint) {
                        return Err(WrongAnswer::FalseComplaint);
                    }
                    false_deals.insert(*deal);
                }
                AnswerPart::Deal(_) => return Err(WrongAnswer::Invalid),
            }
        }
        Ok(partials)
    }

    /// Returns true if a complaint proves that a deal is false.
    fn is_false(&self, sharings: &[VerifiedSharing], deal: &StatementId, complaint: &Complaint<Ristretto>) -> bool {
        let deals = self.committees.iter().zip(sharings).flat_map(|(dealt, sharing)| {
            dealt.statements.iter().zip(&sharing.deals).map(move |(id, deal)| (id, deal, &sharing.change))
        });
        let mut about = deals.filter(|(id, ..)| *id == deal);
        about.any(|(_, deal, change)| matches!(complaint.judge(change, deal), Ok(Fault::Dealer(_))))
    }
}

/// Returns the holders whose deals for all these calls are in the document, by index.
pub fn dealers(document: &Document, calls: &[VerifiedCall]) -> BTreeSet<u8> {
    let bodies = || document.graph().entries().iter().filter_map(|entry| entry.statement.body());
    let of_call = |call: &VerifiedCall| -> BTreeSet<u8> {
        let deals = bodies().filter_map(|body| match body {
            Body::DealForRecovery(new) if new.call == call.call => Deal::<Ristretto>::from_bytes(&new.deal).ok(),
            _ => None,
        });
        deals.map(|deal| deal.dealer().get()).collect()
    };
    let each = calls.iter().map(of_call);
    each.reduce(|all, other| all.intersection(&other).copied().collect()).unwrap_or_default()
}

/// Returns what the partials of a drill are bound to.
fn binding(request: BlobHash) -> Vec<u8> {
    [&b"keymesh recovery answer v1"[..], request.as_bytes()].concat()
}
