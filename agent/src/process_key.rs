//! The key by which this process shows that it has made a receipt.
//!
//! A receipt is in the volume's header, and an approval counts for all requests with it. This key is only in memory, so a copy of
//! the disk cannot repeat an approved request ([`keymesh_wire::request::Receipt::of_process`]).

use std::sync::LazyLock;

use keymesh_client::system;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::secret::Secret32;

static KEY: LazyLock<SealingSecret> = LazyLock::new(|| SealingSecret::random(&mut system::randomness()));

/// Returns the value that requests show.
pub fn public() -> [u8; 32] {
    *KEY.public().as_bytes()
}

/// Returns the key for a request's field `recipient`. Only custodians of a tenant below level 4 seal to it.
pub fn secret() -> SealingSecret {
    SealingSecret::from_secret(Secret32::build(|bytes| *bytes = *KEY.expose_secret().expose_secret()))
}
