//! The two key encapsulations that keymesh uses in HPKE. They give the same bytes as the `hpke` crate, in less time.
//!
//! Only `keymesh_wire::sealing` calls them; it checks public keys and wipes the stack. They have their own crate so that
//! every profile can optimise them.

pub mod dhkem;
pub mod xwing;
