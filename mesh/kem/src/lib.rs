//! The two key encapsulations that keymesh uses in HPKE. They give the same bytes as the `hpke` crate, in less time.
//!
//! Their callers, `keymesh_wire::sealing` and the masks of `keymesh_custody`, check public keys and wipe the stack. They have
//! their own crate so that every profile can optimise them.

pub mod dhkem;
pub mod xwing;
