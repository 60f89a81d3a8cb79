//! Renewals: tell agents whether they still have access to the keys that they use.
//!
//! Every machine asks about once a minute, so a renewal costs one evaluation of a release and nothing more: no lease,
//! no signature and no record. Only the end of access is recorded, once a day, and before the agent learns of it.

use futures::future::try_join_all;
use keymesh_client::system::randomness;
use keymesh_mesh::release::access_status;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyId, RequestId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::right::AccessStatus;
use rand_core::Rng as _;

use super::{Allowance, Caller, Node, served};
use crate::clock;
use crate::node::ended_access::End;

impl Node {
    /// Evaluates the caller's access to each of `keys`, with the same rules as a release. Each of the `versions` that it uses counts
    /// as requested.
    ///
    /// # Errors
    /// [`Code::TooLarge`], [`Code::Throttled`], [`Code::Unavailable`], [`Code::NotServedHere`].
    pub async fn renew(
        &self,
        caller: &Caller,
        keys: &[KeyId],
        versions: &[VersionId],
        allowance: &Allowance,
    ) -> Result<Vec<AccessStatus>, WireError> {
        if keys.len() > limits::RENEWAL_KEYS {
            let what = format!("{} keys in one renewal, at most {} are allowed", keys.len(), limits::RENEWAL_KEYS);
            return Err(WireError::new(Code::TooLarge, what));
        }
        self.ensure_serving()?;
        let view = self.view();
        let tenant = served(&view, &caller.tenant)?.tenant();
        let amount = u32::try_from(keys.len().max(1)).unwrap_or(u32::MAX);
        self.spend(&allowance.renewals, &self.shared.renewals, amount)?;

        let mut bytes = [0; 16];
        randomness().fill_bytes(&mut bytes);
        let request = RequestId::from_bytes(bytes);
        let (mut statuses, mut ends, mut has_ended) = (Vec::with_capacity(keys.len()), Vec::new(), false);
        for key in keys {
            let now = clock::now();
            let (status, record) = access_status(&view, &caller.request_for(*key, request), now);
            self.observe_use(&record).await;
            for version in tenant.keys.get(key).map(|key| key.ending_versions_among(versions)).unwrap_or_default() {
                self.observe_use(&AuditRecord { version: Some(version), ..record.clone() }).await;
            }
            let (status, end) = match status {
                AccessStatus::Holds(_) => (status, None),
                AccessStatus::Ended(terms) if record.cause() == Some(Reason::MembershipEnded) => {
                    (AccessStatus::Holds(terms.unwrap_or_default()), Some(End::OfMembership))
                }
                AccessStatus::Ended(_) => (status, Some(End::ByDecision)),
            };
            has_ended |= end == Some(End::OfMembership);
            if self.ended.is_news(caller.principal, *key, end, now.boot) {
                ends.push((*key, record));
            }
            statuses.push(status);
        }
        let recorded = async {
            ends.iter().try_for_each(|_| self.may_refuse(allowance))?;
            try_join_all(ends.iter().map(|(_, record)| self.audit.record(record))).await
        };
        if let Err(error) = recorded.await {
            ends.iter().for_each(|(key, _)| self.ended.forget(caller.principal, *key));
            return Err(error);
        }
        // An ended membership is an outage for the agent. But an error would hide a decision about another of its keys (I4).
        if has_ended && statuses.iter().all(|status| matches!(status, AccessStatus::Holds(_))) {
            return Err(WireError::because(Code::Unavailable, Reason::MembershipEnded));
        }
        Ok(statuses)
    }
}
