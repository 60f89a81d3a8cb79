//! The recovery holders' part for set secrets ([`crate::masks`]).
//!
//! In a drill, a holder opens a challenge with its hybrid key. The custodians have verified that its shares are sealed to
//! this key, so no share leaves the holder. In a recovery, it sends each share only to the custodians that may have it.

use std::collections::BTreeMap;

use keymesh_custody::mask::backup;
use keymesh_wire::body::{Body, RecoveryShares, SetMessage, SetStatement};
use keymesh_wire::codec::{base64, base64_list};
use keymesh_wire::ids::{BlobHash, NodeId};
use keymesh_wire::limits;
use keymesh_wire::sealing::hybrid::{self, HybridPublic, HybridSecret};
use keymesh_wire::secret::wipe_deep_stack_after;
use keymesh_wire::statement::CheckedStatement;
use rand_core::CryptoRng;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::request::VERSION;
use super::{AnswerError, HolderAnswer, HolderRequest, RequestError, VerifiedCall, WrongAnswer};
use crate::masks::backups::context;
use crate::masks::recovery::{self, ENTRY_BYTES, RecoveryPlan, SetBackup, shares_info};
use crate::state::Document;

/// Number of shares in one statement.
const SHARES_PER_STATEMENT: usize = 256;

/// What holders do with their hybrid keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SetTask {
    /// One challenge for each holder.
    Drill(Vec<Challenge>),
    Recover {
        backups: Vec<SetBackup>,
        /// One for each call of the request.
        recoveries: Vec<SetRecovery>,
    },
}

/// Random bytes that are sealed to a holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    #[serde(with = "base64")]
    sealed: Vec<u8>,
    content: BlobHash,
}

/// The secrets that the new custodians of one committee get.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRecovery {
    pub plan: RecoveryPlan,
    /// The custodians' statements with the hash of the plan and their keys.
    #[serde(with = "base64_list")]
    requests: Vec<Vec<u8>>,
    /// The statement that named the holders. Shares are bound to its id, and only its content names their tenant.
    #[serde(default, with = "base64")]
    named: Vec<u8>,
}

/// A holder's answer to a [`SetTask`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SetAnswer {
    /// The content of the challenge.
    Drill(#[serde(with = "base64")] Vec<u8>),
    Recover(Vec<RecoveryShares>),
}

impl HolderRequest {
    /// Adds a challenge for each holder to a drill, if all have hybrid keys.
    pub(super) fn with_challenges(self, rng: &mut impl CryptoRng) -> Self {
        let Some(keys) = self.holders.hybrid_keys() else { return self };
        let challenge = |key| {
            let mut content = [0; 32];
            rng.fill_bytes(&mut content);
            Challenge {
                sealed: hybrid::seal_to(key, &self.drill_label(), &[], &content, rng),
                content: BlobHash::of(&content),
            }
        };
        let challenges = keys.into_iter().map(challenge).collect();
        Self { version: VERSION, sets: Some(SetTask::Drill(challenges)), ..self }
    }

    /// Adds the set secrets to a request for a recovery with these calls. Returns `None` until enough new custodians have
    /// asked for them.
    pub fn with_set_secrets(self, document: &Document, calls: &[VerifiedCall]) -> Option<Self> {
        let (tenant, root) = (document.tenant()?, self.holders.root);
        let backups = recovery::backups(document, root, &self.set);
        let plans: Option<Vec<_>> = calls.iter().map(|call| RecoveryPlan::of(tenant, &call.reshare)).collect();
        let Some(plans) = plans.filter(|_| !backups.is_empty()) else { return Some(self) };
        let with_requests = |(plan, call): (RecoveryPlan, &VerifiedCall)| {
            let requests = recovery::requests(document, root, &call.change, &plan).into_values();
            let requests =
                requests.map(|statement| document.graph().envelope(&statement.id())).collect::<Option<_>>()?;
            let named = document.graph().envelope(&self.set)?;
            Some(SetRecovery { plan, requests, named }).filter(|recovery| recovery.keys(call).is_ok())
        };
        let recoveries = plans.into_iter().zip(calls).map(with_requests).collect::<Option<_>>()?;
        Some(Self { version: VERSION, sets: Some(SetTask::Recover { backups, recoveries }), ..self })
    }

    /// Completes a holder's answer with its hybrid key. `calls` are as for [`HolderRequest::answer`].
    ///
    /// # Errors
    /// [`AnswerError`].
    pub fn answer_for_sets(
        &self,
        answer: HolderAnswer,
        key: &HybridSecret,
        calls: &[VerifiedCall],
        rng: &mut impl CryptoRng,
    ) -> Result<HolderAnswer, AnswerError> {
        let sets = match &self.sets {
            None => return Ok(answer),
            Some(SetTask::Drill(challenges)) => {
                let challenge = challenges.get(usize::from(answer.holder).wrapping_sub(1));
                let content =
                    challenge.and_then(|own| hybrid::open_with(key, &self.drill_label(), &[], &own.sealed).ok());
                let unusable = || AnswerError::Unusable("the holder's card has another hybrid key".to_owned());
                SetAnswer::Drill(content.ok_or_else(unusable)?.expose_secret().to_vec())
            }
            Some(SetTask::Recover { recoveries, .. }) if recoveries.len() != calls.len() => {
                return Err(RequestError::OtherCall.into());
            }
            Some(SetTask::Recover { backups, recoveries }) => {
                let mut sent = Vec::new();
                for (recovery, call) in recoveries.iter().zip(calls) {
                    sent.extend(self.shares((answer.holder, key), backups, recovery, call, rng)?);
                }
                SetAnswer::Recover(sent)
            }
        };
        Ok(HolderAnswer { sets: Some(sets), ..answer })
    }

    /// Seals a holder's shares to the new custodians of one committee.
    fn shares(
        &self,
        (holder, key): (u8, &HybridSecret),
        backups: &[SetBackup],
        recovery: &SetRecovery,
        call: &VerifiedCall,
        rng: &mut impl CryptoRng,
    ) -> Result<Vec<RecoveryShares>, RequestError> {
        let keys = recovery.keys(call)?;
        // Otherwise, the admins of another tenant with the same holders could have these shares sent to their custodians.
        let is_own = |named: CheckedStatement| (named.id(), named.document()) == (self.set, self.tenant.into());
        if !CheckedStatement::from_bytes(&recovery.named).is_ok_and(is_own) {
            return Err(RequestError::ForeignSet);
        }
        // A share opens only under the name of its own set, so an admin cannot redirect it. False backups are left out.
        let open = |of: &SetBackup| {
            let (seed, context) = (key.expose_secret().expose_secret(), context(&self.set, &of.edition, of.set));
            wipe_deep_stack_after(|| backup::open(seed, &context, holder, &of.shares))
        };
        let shares: Vec<_> = backups.iter().filter_map(|of| Some((of, open(of)?))).collect();
        let (root, change, mut sent) = (self.holders.root, call.change, Vec::new());
        for (place, custodian) in call.reshare.spec.members.iter().enumerate() {
            let Some(to) = keys.get(custodian) else { continue };
            let own: Vec<_> = shares.iter().filter(|(of, _)| recovery.plan.gives(place, &of.edition, of.set)).collect();
            for part in own.chunks(SHARES_PER_STATEMENT) {
                let mut entries = Zeroizing::new(Vec::with_capacity(part.len() * ENTRY_BYTES));
                for (of, share) in part {
                    entries.extend_from_slice(of.statement.as_bytes());
                    entries.extend_from_slice(&**share);
                }
                let sealed = hybrid::seal_to(to, &shares_info(&change, holder, custodian), &[], &entries, rng);
                sent.push(RecoveryShares { root, change, holder, custodian: *custodian, sealed });
            }
        }
        Ok(sent)
    }

    /// Returns true if the answer to a drill has the content of the holder's challenge, or if there is none.
    pub(super) fn meets_challenge(&self, answer: &HolderAnswer) -> bool {
        let Some(SetTask::Drill(challenges)) = &self.sets else { return true };
        let Some(SetAnswer::Drill(content)) = &answer.sets else { return false };
        challenges
            .get(usize::from(answer.holder).wrapping_sub(1))
            .is_some_and(|own| own.content == BlobHash::of(content))
    }

    /// Returns a holder's shares of set secrets, to submit before its deals. Only their recipients can verify them.
    ///
    /// # Errors
    /// [`WrongAnswer::Invalid`] if they are missing, or for another holder or recovery.
    pub fn set_shares(
        &self,
        answer: &HolderAnswer,
        calls: &[VerifiedCall],
    ) -> Result<Vec<RecoveryShares>, WrongAnswer> {
        let fits = |shares: &RecoveryShares| {
            (shares.root, shares.holder) == (self.holders.root, answer.holder)
                && shares.sealed.len() <= limits::DEAL_BYTES
                && calls.iter().any(|call| call.change == shares.change)
        };
        match (&self.sets, &answer.sets) {
            (None, _) => Ok(Vec::new()),
            (Some(_), Some(SetAnswer::Recover(sent))) if sent.iter().all(fits) => Ok(sent.clone()),
            (Some(_), _) => Err(WrongAnswer::Invalid),
        }
    }
}

impl SetRecovery {
    /// Returns the keys of the new custodians that signed the plan. They must include enough honest ones to have all secrets.
    fn keys(&self, call: &VerifiedCall) -> Result<BTreeMap<NodeId, HybridPublic>, RequestError> {
        let (spec, wanted) = (&call.reshare.spec, (call.change, self.plan.hash()));
        let key = |bytes: &Vec<u8>| {
            let statement = CheckedStatement::from_bytes(bytes).ok()?;
            match statement.body().filter(|_| spec.members.contains(&statement.author()))? {
                Body::SetSecrets(SetStatement { act: SetMessage::AwaitShares { change, plan, key }, .. }) => {
                    ((*change, *plan) == wanted).then(|| (statement.author(), key.clone()))
                }
                _ => None,
            }
        };
        let keys: BTreeMap<NodeId, HybridPublic> = self.requests.iter().filter_map(key).collect();
        if keys.len() >= spec.quorum().to_open_safely() { Ok(keys) } else { Err(RequestError::UnsignedPlan) }
    }
}
