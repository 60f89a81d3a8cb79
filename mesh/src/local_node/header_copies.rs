//! Publishes the copies of volumes' headers that agents send. Agents cannot sign statements, so a node does it for them.

use keymesh_wire::api::Submitted;
use keymesh_wire::body::Body;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::header_copy::{SealedHeader, StoreHeaderCopy};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::limits;
use keymesh_wire::time::Millis;

use super::LocalNode;
use crate::step::Context;

/// The maximum number of changes that this node publishes for one agent within [`WINDOW`]. Each stays in the document.
const MAX_CHANGES: u32 = 256;
const WINDOW: Millis = Millis::seconds(3600);

impl LocalNode {
    /// Stores or removes the copy of a header. The caller has checked that the agent may use the key.
    pub(crate) fn copy_header(&mut self, asked: StoreHeaderCopy, cx: &mut Context<'_>) -> Result<Submitted, WireError> {
        check_content(&asked)?;
        let StoreHeaderCopy { tenant, signed, ciphertext } = asked;
        let (change, body) = (signed.change.clone(), Body::CopyHeader(signed));
        self.refold_now();
        let not_served = || WireError::new(Code::NotServedHere, "this node does not hold the tenant's document");
        let state =
            self.tenant_state(&tenant).filter(|state| state.nodes.contains_key(&self.me)).ok_or_else(not_served)?;
        if state.level < Some(body.level()) {
            let what =
                "the tenant's rules are too old for copies of headers; its admins have to run `keymesh tenant upgrade`";
            return Err(WireError::new(Code::UpgradeRequired, what));
        }
        let last = state.header_copies.get(&(change.key, change.volume)).map(|stored| &stored.change);
        let mut statements = Vec::new();
        if last != Some(&change) {
            if last.is_some_and(|last| last.time >= change.time) {
                return Err(WireError::new(Code::Stale, "the copy was changed in the meantime; run the command again"));
            }
            // An agent dates its change after the last one, even if that came from a machine with a wrong clock.
            let follows = last.is_some_and(|last| change.time == last.time.plus(Millis(1)));
            if !follows && change.time > cx.now.wall.plus(self.config.clock_tolerance) {
                return Err(WireError::new(Code::ClockDifference, "the machine's clock is ahead; correct it"));
            }
            if !self.header_changes.allows(change.agent, MAX_CHANGES, WINDOW, cx.now.boot) {
                let what = format!("a machine may change {MAX_CHANGES} copies of headers in an hour; try again later");
                return Err(WireError::new(Code::Throttled, what).after(WINDOW));
            }
            self.count_header_change(tenant, &change, ciphertext.len(), cx.now.wall)?;
            let id = self.author(tenant.into(), &body, cx);
            statements.push(id.ok_or_else(|| WireError::new(Code::Internal, "the copy could not be published"))?);
            self.refold_now();
        }
        if let Some(hash) = change.ciphertext {
            let actions = self.keep_blob(tenant.into(), hash, ciphertext.into(), None, cx);
            self.carry_out(actions, cx);
        }
        Ok(Submitted { statements })
    }
}

/// Checks that the volume signed the change, and that the ciphertext is the one that it names.
fn check_content(StoreHeaderCopy { signed, ciphertext, .. }: &StoreHeaderCopy) -> Result<(), WireError> {
    if ciphertext.len() > limits::HEADER_COPY_BYTES {
        let what = format!("the copy of a header may have at most {} bytes", limits::HEADER_COPY_BYTES);
        return Err(WireError::new(Code::TooLarge, what));
    }
    let fits = match signed.change.ciphertext {
        Some(hash) => hash == BlobHash::of(ciphertext) && SealedHeader::is_of(ciphertext, &signed.change.volume),
        None => ciphertext.is_empty(),
    };
    if !fits {
        return Err(WireError::new(Code::Malformed, "`ciphertext` is not the copy that the change names"));
    }
    signed.verify().map_err(|error| WireError::new(Code::Malformed, error.to_string()))
}
