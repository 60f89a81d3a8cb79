//! Nodes with their admins and agents, for tests.
//!
//! A [`Mesh`] runs nodes in this process and as separate processes. A [`Tenant`] is a tenant as its admin sees it, and
//! [`Acme`] is one with keys.

pub mod machines;
mod mesh;
pub mod raw;
mod tenant;
pub mod tool;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_client::client::{Client, Trust};
use keymesh_testnet::wait;
use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::{Body, MeshGenesis, Person};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, MeshId, Nonce};
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use sha2::{Digest, Sha256};

pub use mesh::{Mesh, free_port};
pub use tenant::{Acme, Made, Tenant, three_custodians};

/// Permits everything that an enrolled instance in `aws/a` requests.
pub const POLICY: &str = r#"permit(principal, action, resource) when { context.zone == "aws/a" };"#;

/// Returns an identity that is the same in every run.
pub fn identity(number: u8) -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(number)))
}

/// Returns the only operator of these meshes.
pub fn founder() -> Identity {
    identity(200)
}

/// Returns the only admin of these tenants.
pub fn admin() -> Identity {
    identity(201)
}

pub fn rng() -> ChaCha20Rng {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("randomness");
    ChaCha20Rng::from_seed(seed)
}

pub fn wall() -> WallTime {
    keymesh_client::system::wall()
}

pub fn genesis() -> CheckedStatement {
    let founder = founder();
    let person = Person { principal: founder.principal(), name: "ann".into() };
    let body =
        MeshGenesis { name: "m".into(), founders: vec![person], endorsements: 1, salt: Nonce::from_bytes([0; 16]) };
    CheckedStatement::sign(&Body::MeshGenesis(body), None, vec![], WallTime(1), &founder).expect("valid")
}

pub fn mesh_id() -> MeshId {
    MeshId::from(genesis().id())
}

pub fn connect(door: SocketAddr, trust: &Trust) -> Client {
    Client::connect(door, trust, Duration::from_secs(60)).expect("a connection")
}

pub fn submit(door: SocketAddr, trust: &Trust, statements: Vec<Vec<u8>>, blobs: Vec<Vec<u8>>) -> Submitted {
    let request = Submit { statements, blobs };
    eventually("a node that is not busy", || match connect(door, trust).post_json("/v1/statements", &request) {
        Err(error) if error.code() == Some(Code::Unavailable) => None,
        answer => Some(answer.expect("submitted")),
    })
}

/// The limit for everything that a node does, far longer than it takes.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until `ready` returns a value.
pub fn eventually<T>(what: &str, mut ready: impl FnMut() -> Option<T>) -> T {
    wait::until(what, TIMEOUT, || Ok(ready().ok_or_else(|| "nothing".to_owned()))).expect("in time")
}

pub fn hash(bytes: &[u8]) -> BlobHash {
    BlobHash::from_bytes(Sha256::digest(bytes).into())
}

/// Returns all files below a directory with their contents, for searching.
pub fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push((path.clone(), std::fs::read(&path).expect("a file")));
        }
    }
    found
}
