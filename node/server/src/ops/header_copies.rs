//! Copies of volumes' headers: agents store and read them under the keys that they may use.
//!
//! Only a release opens a copy, so reading one writes no audit record. A change is a signed statement that names its agent.

use std::sync::Arc;

use keymesh_client::system::random_bytes;
use keymesh_mesh::release::access_status;
use keymesh_mesh::replica::Input;
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::api::Submitted;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::header_copy::{
    FindHeaderCopies, HeaderChange, HeaderCopies, HeaderCopy, SealedHeader, StoreHeaderCopy,
};
use keymesh_wire::ids::{KeyId, RequestId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::right::AccessStatus;

use super::{Allowance, Caller, Node, served};
use crate::clock;

impl Node {
    /// Stores or removes a copy, and returns once that is on disk. Every enrolled agent may send the removal of a copy.
    ///
    /// # Errors
    /// [`WireError::refused`] if the caller may not use the key, [`Code::UpgradeRequired`] if the tenant's level is too
    /// low, and the errors of invalid or too many requests.
    pub(crate) async fn store_header_copy(
        &self,
        caller: &Caller,
        asked: StoreHeaderCopy,
        allowance: &Allowance,
    ) -> Result<Submitted, WireError> {
        self.ensure_serving()?;
        self.spend(&allowance.statements, &self.shared.statements, 1)?;
        let (view, change) = (self.view(), &asked.signed.change);
        if let Err(refusal) = ensure_access(&view, caller, asked.tenant, change.key) {
            // A volume that changes to another key has to remove its copy, above all if the earlier key was revoked.
            let tenant =
                view.tenant(&caller.tenant).filter(|_| refusal.code == Code::Refused && change.ciphertext.is_none());
            let is_enrolled = |tenant: &&Arc<TenantView>| {
                let claim = tenant.tenant().claim_of(&caller.principal);
                let claim = claim.filter(|_| caller.quote.is_enough_for(tenant, &caller.principal));
                claim.is_some_and(|claim| tenant.tenant().denial_of(&caller.principal, &claim.facts.instance).is_none())
            };
            if !tenant
                .filter(is_enrolled)
                .ok_or(refusal)?
                .tenant()
                .header_copies
                .contains_key(&(change.key, change.volume))
            {
                return Ok(Submitted { statements: Vec::new() });
            }
        }
        if is_only_lent(&view, caller, change.key) {
            return Err(WireError::because(Code::Refused, Reason::NotOwner));
        }
        if asked.signed.change.agent != caller.principal {
            return Err(WireError::new(Code::Malformed, "the change names another agent than the session"));
        }
        self.input_with_reply(|reply| Input::CopyHeader { asked: Box::new(asked), reply }).await
    }

    /// Returns a page of the copies under a key.
    ///
    /// # Errors
    /// [`WireError::refused`] if the caller may not use the key, [`Code::Throttled`], [`Code::NotServedHere`].
    pub(crate) async fn find_header_copies(
        &self,
        caller: &Caller,
        asked: FindHeaderCopies,
        allowance: &Allowance,
    ) -> Result<HeaderCopies, WireError> {
        self.ensure_serving()?;
        self.spend(&allowance.renewals, &self.shared.renewals, 1)?;
        let view = self.view();
        ensure_access(&view, caller, asked.tenant, asked.key)?;
        let tenant = served(&view, &asked.tenant)?.clone();
        self.search(move || {
            let with_ciphertext = |change: &HeaderChange| {
                let bytes = change.ciphertext.and_then(|hash| tenant.blobs.get(&hash));
                let bytes = bytes.filter(|bytes| SealedHeader::is_of(bytes, &change.volume));
                HeaderCopy { change: change.clone(), ciphertext: bytes.as_deref().unwrap_or_default().to_vec() }
            };
            let mut changes = tenant.tenant().header_copies_of(asked.key, asked.from);
            let copies =
                changes.by_ref().take(asked.limit.min(limits::HEADER_COPIES_PAGE)).map(with_ciphertext).collect();
            HeaderCopies { copies, next: changes.next().map(|change| change.volume) }
        })
        .await
    }
}

/// Checks that the caller may use a key, by the rules of a renewal.
fn ensure_access(view: &View, caller: &Caller, tenant: TenantId, key: KeyId) -> Result<(), WireError> {
    if caller.tenant != tenant {
        return Err(WireError::new(Code::SessionInvalid, "the session is for another tenant"));
    }
    served(view, &tenant)?;
    match access_status(view, &caller.request_for(key, RequestId::from_bytes(random_bytes())), clock::now()).0 {
        AccessStatus::Holds(_) => Ok(()),
        AccessStatus::Ended(_) => Err(WireError::refused()),
    }
}

/// Returns true if the caller has only borrowed a key. Its copy of the disk has the original's volume key, which signs changes.
fn is_only_lent(view: &View, caller: &Caller, key: KeyId) -> bool {
    let state = view.tenant(&caller.tenant).map(|tenant| tenant.tenant());
    let both = state.and_then(|state| Some((state.keys.get(&key)?, &state.claim_of(&caller.principal)?.facts)));
    both.is_some_and(|(key, facts)| key.loan_to(facts).is_some() && !key.is_owned_by(facts))
}
