//! The gateway: serves clients of other products' protocols with keys from a keymesh.
//!
//! It runs on an enrolled machine near its clients. Custodians seal their answers to one-time keys of this process, so no
//! node sees a key, and no node parses a foreign protocol. Each protocol is a directory next to this file. It uses keys
//! only through [`service::KeyService`], which the mesh implements, and in tests the process itself.
//!
//! [`config`] and [`gateway`] decide what starts. [`tls`] and [`authority`] provide certificates, [`cipher`] encrypts
//! clients' data, and [`monitoring`] reports health and metrics.
//!
//! To add a protocol, write its directory, add its table to the configuration, and start it in `Listeners::open`. For
//! `keymesh client add`, add it to `ClientProtocol` in `keymesh-wire` and to
//! `node/cli/src/commands/client/add.rs`. The compiler then names the other places.

pub mod authority;
pub mod cipher;
pub mod config;
pub mod gateway;
pub mod grpc;
pub mod http;
pub mod kmip;
pub mod kms2;
mod locks;
pub mod logins;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
pub mod mesh;
pub mod metrics;
pub mod monitoring;
pub mod service;
pub mod swap;
pub mod tang;
pub mod tls;
mod unknown_clients;
pub mod unseal;
pub mod vault;
pub mod wiping;
pub mod xks;

// For the fake node, whose file other crates share.
#[cfg(test)]
use keymesh_client::system;
