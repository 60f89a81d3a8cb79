//! The surroundings of `keymesh-csi`. They share no code with it, so that a mistake in a message cannot hide on both sides.
//!
//! | module | stands in for |
//! |---|---|
//! | [`driver`] | a CSI driver for block storage |
//! | `registrar` | the container that names a driver's socket to kubelet |
//! | `worker` | kubelet and dm-crypt, on this machine. [`crate::guest`] has workers with the real ones |
//! | `cluster` | the manifests of a driver, and a team's volumes, in a real API server |

pub(crate) mod cluster;
pub mod driver;
mod messages;
mod registrar;
pub(crate) mod worker;
