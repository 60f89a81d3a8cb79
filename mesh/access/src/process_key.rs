//! The key by which this process shows that it has made a receipt.
//!
//! A receipt is in the volume's header, and an approval counts for all requests with it. This key is only in memory, so a copy of
//! the disk cannot repeat an approved request ([`keymesh_wire::request::Receipt::of_process`]).

use std::sync::{Arc, LazyLock};

use keymesh_client::platform::{Platform, System};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::secret::Secret32;

/// The key of one process.
#[derive(Debug, Clone)]
pub struct ProcessKey(Arc<SealingSecret>);

impl ProcessKey {
    /// Returns the key of this process of the operating system.
    pub fn current() -> &'static Self {
        static KEY: LazyLock<ProcessKey> = LazyLock::new(|| ProcessKey::random(&System));
        &KEY
    }

    pub(crate) fn random(platform: &(dyn Platform + 'static)) -> Self {
        Self(Arc::new(SealingSecret::random(&mut platform.rng())))
    }

    /// Returns the value that requests show.
    pub fn public(&self) -> [u8; 32] {
        *self.0.public().as_bytes()
    }

    /// Returns the key for a request's field `recipient`. Only custodians of a tenant below level 4 seal to it.
    pub(crate) fn secret(&self) -> SealingSecret {
        SealingSecret::from_secret(Secret32::build(|bytes| *bytes = *self.0.expose_secret().expose_secret()))
    }
}
