//! `keymesh-csi`: a proxy between kubelet and the node socket of a CSI driver, which puts LUKS2 below a volume's file system.
//!
//! It has no credential. It gets a volume's key from a gateway, with the token of the pod that needs the volume.
//! `docs/reference/kubernetes-volumes.md` is its manual.
//!
//! | module | job |
//! |---|---|
//! | [`proxy`] | decides which calls are about encrypted volumes, and forwards all others |
//! | [`volume`] | opens, mounts, grows and closes a volume. [`volume::table`] alone decides whether a disk is formatted |
//! | [`keys`] | logs in at a gateway, and reads and stores the secrets of volumes |
//! | [`grpc`], [`messages`] | calls as bytes, and the few fields of CSI that the proxy needs |
//! | [`server`], [`monitoring`] | the process on a worker |
//! | [`commands`] | what admins run: `setup`, `check`, `move-keys` and `header restore` |

pub mod commands;
pub mod config;
pub mod failure;
pub mod grpc;
pub mod keys;
pub mod messages;
pub mod monitoring;
pub mod proxy;
pub mod server;
pub mod volume;
