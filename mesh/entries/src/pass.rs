//! Passes: a node's confirmation to itself that a principal has proved its key.
//!
//! A pass lets a user read without touching a hardware token for each connection. It is valid only at the node that issued
//! it, by that node's clock, and only a new signature gives a new one. It contains no rights: each request is evaluated as in
//! any other session. The node stores nothing.

use keymesh_wire::ids::PrincipalId;
use keymesh_wire::mac::hmac;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{Millis, WallTime};

/// Time for which a pass is valid: a working day, so that a command that waits for colleagues does not ask again.
const LIFETIME: Millis = Millis::seconds(8 * 3600);

/// The key with which a node issues and verifies passes. It is the same after a restart.
#[derive(Debug)]
pub struct PassKey(Secret32);

impl PassKey {
    pub fn of(node: &Identity) -> Self {
        Self(node.derive(b"keymesh session pass v1"))
    }

    /// Returns a pass: the principal, the time, and an HMAC of both.
    pub(crate) fn issue(&self, principal: &PrincipalId, now: WallTime) -> Vec<u8> {
        let (principal, issued) = (principal.as_bytes(), now.0.to_be_bytes());
        [principal.as_slice(), &issued, self.tag(principal, &issued).expose_secret()].concat()
    }

    /// Returns the principal of a valid pass.
    pub(crate) fn verify(&self, pass: &[u8], now: WallTime) -> Option<PrincipalId> {
        let (principal, rest) = pass.split_first_chunk()?;
        let (issued, tag) = rest.split_first_chunk()?;
        let tag = Secret32::from_array(&mut tag.try_into().ok()?);
        // The node's clock may have been set back in the meantime.
        let is_current = now.0.abs_diff(u64::from_be_bytes(*issued)) < LIFETIME.0;
        (self.tag(principal, issued).ct_eq(&tag) && is_current).then(|| PrincipalId::from_bytes(*principal))
    }

    fn tag(&self, principal: &[u8; 32], issued: &[u8; 8]) -> Secret32 {
        Secret32::build(|out| hmac(self.0.expose_secret(), [principal.as_slice(), issued], out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: PrincipalId = PrincipalId::from_bytes([9; 32]);
    const NOW: WallTime = WallTime(1_800_000_000_000);

    fn key(node: u8) -> PassKey {
        PassKey::of(&Identity::from_seed(Secret32::from_array(&mut [node; 32])))
    }

    #[test]
    fn a_pass_is_valid_at_its_node_until_it_expires() {
        let pass = key(1).issue(&ANN, NOW);
        assert_eq!(key(1).verify(&pass, WallTime(NOW.0 + LIFETIME.0 - 1)), Some(ANN));
        assert_eq!(key(1).verify(&pass, WallTime(NOW.0 + LIFETIME.0)), None);
        assert_eq!(key(1).verify(&pass, WallTime(NOW.0 - LIFETIME.0)), None);
        assert_eq!(key(2).verify(&pass, NOW), None);
    }

    #[test]
    fn a_damaged_pass_is_invalid() {
        let (key, pass) = (key(1), key(1).issue(&ANN, NOW));
        for at in 0..pass.len() {
            let mut altered = pass.clone();
            altered[at] ^= 1;
            assert_eq!((key.verify(&altered, NOW), key.verify(&pass[..at], NOW)), (None, None), "byte {at}");
        }
        assert_eq!(key.verify(&[pass, vec![0]].concat(), NOW), None);
    }
}
