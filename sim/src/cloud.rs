//! The cloud of fleets: its machines, and the issuer that signs their tokens and publishes its keys.
//!
//! Tokens have Google's format, and custodians run the real verifier. The signatures are deterministic (RFC 6979).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use data_encoding::BASE64URL_NOPAD;
use keymesh_mesh::evidence::Evidence;
use keymesh_mesh::replica::Input;
use keymesh_wire::body::{EvidenceKind, FleetCloud, Issuer, IssuerKeys, KeyAddress, NewFleet, Scope, TokenRule};
use keymesh_wire::codec;
use keymesh_wire::evidence::{Challenge, Piece};
use keymesh_wire::ids::{BlobHash, KeyringId, PrincipalId, RequestId};
use keymesh_wire::proof::{InstanceProof, Prover};
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{Millis, WallTime};
use keymesh_wire::token::{FetchedKeys, JsonWebKey};
use p256::ecdsa::signature::Signer as _;
use p256::ecdsa::{Signature, SigningKey};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::node::EPOCH;
use crate::observation::Observation;
use crate::world::World;

/// The project of all fleets.
const PROJECT: &str = "acme-prod";
const ISSUER: &str = "google";
const ISS: &str = "https://accounts.google.com";

/// A virtual machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vm {
    pub project: &'static str,
    pub id: u64,
    /// Its service account, which is the subject of its tokens.
    pub role: &'static str,
    pub launched: WallTime,
}

impl Vm {
    /// Returns a machine in the project of the fleets.
    pub fn new(id: u64, role: &'static str, launched: WallTime) -> Self {
        Self { project: PROJECT, id, role, launched }
    }

    /// Returns its name in votes.
    pub fn name(&self) -> String {
        format!("gcp:{}:{}", self.project, self.id)
    }
}

/// The contents of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub vm: Vm,
    pub audience: String,
    pub issued: WallTime,
    /// The number of the key that its header names.
    pub key: u32,
    /// True if another issuer signs it, which has the same `iss` and the same names for its keys.
    pub is_foreign: bool,
}

impl Token {
    pub(crate) fn piece(&self) -> Piece {
        Piece::new(EvidenceKind::GcpIdentityToken, [signed(self).into_bytes()])
    }
}

/// The key in the memory of an agent's process, with the cloud's evidence for it.
#[derive(Debug)]
pub(crate) struct ProcessProver(Identity, Piece);

impl Prover for ProcessProver {
    fn prove(&self, request: &Challenge) -> Option<InstanceProof> {
        Some(InstanceProof::sign(&self.0, self.1.clone(), request))
    }
}

/// The issuer's keys, by number.
#[derive(Debug, Clone, Default)]
pub struct IssuerState {
    /// The last one signs new tokens. Empty in a world without fleets.
    pub published: BTreeSet<u32>,
    /// The nodes that cannot fetch them.
    pub blocked: BTreeSet<usize>,
    /// The keys that each node has stored, with the time of their fetch.
    stored: BTreeMap<usize, (BTreeSet<u32>, WallTime)>,
    /// The requests that come from snapshots.
    pub stolen: BTreeSet<RequestId>,
}

/// Returns the issuer for a tenant to trust: with these keys, or else with their address.
pub(crate) fn issuer(endorsed: Option<&BTreeSet<u32>>) -> Issuer {
    let keys = endorsed.map_or(IssuerKeys::Published(address()), |keys| IssuerKeys::Endorsed(public_keys(keys)));
    Issuer { name: ISSUER.into(), iss: ISS.into(), keys }
}

/// Returns a fleet for the machines with this role, with the defaults of `keymesh fleet add`.
pub fn fleet(name: &str, role: &str, keyring: KeyringId) -> NewFleet {
    let cloud = FleetCloud::Gcp(TokenRule { issuer: ISSUER.into(), claims: [("sub".into(), role.into())].into() });
    let (scope, term) = (Scope::Keyring(keyring), Millis::seconds(30 * 24 * 3600));
    NewFleet { name: name.into(), cloud, account: PROJECT.into(), keyring, scope, hourly: 100, term }
}

impl World {
    /// Returns the true time, which the clocks of machines and of their cloud show.
    pub fn time(&self) -> WallTime {
        WallTime(EPOCH + self.at())
    }

    /// Returns the token that a machine gets from its metadata service.
    pub fn token(&self, vm: Vm, audience: String) -> Token {
        let key = self.issuer.published.last().copied().unwrap_or_default();
        Token { vm, audience, issued: self.time(), key, is_foreign: false }
    }

    /// Signs a token, and tells the checks what it contains.
    pub(crate) fn issue(&mut self, token: &Token) -> Vec<Piece> {
        let pieces = vec![token.piece()];
        let evidence = BlobHash::of(&codec::encode(&Evidence::Pieces(pieces.clone())));
        self.observe(Observation::Issued { evidence, token });
        pieces
    }

    /// Starts a process on a machine, which gets evidence for its proofs.
    pub(crate) fn prover(&mut self, vm: Vm, agent: PrincipalId) -> ProcessProver {
        let key = Identity::generate(&mut self.rng);
        let token = self.token(vm, Challenge::of_instance(&agent, &key.principal()).audience());
        ProcessProver(key, token.piece())
    }

    /// Returns a machine's proof for a request.
    pub(crate) fn prove(&mut self, vm: Vm, agent: PrincipalId, request: &Challenge) -> InstanceProof {
        self.prover(vm, agent).prove(request).expect("it has evidence")
    }

    /// Lets a node fetch the issuer's keys. If it cannot reach them, it uses the stored ones.
    pub(crate) fn fetch_keys(&mut self, node: usize) {
        if self.nodes[node].is_paused() {
            return;
        }
        if !self.issuer.published.is_empty() && !self.issuer.blocked.contains(&node) {
            self.issuer.stored.insert(node, (self.issuer.published.clone(), self.nodes[node].now(self.at()).wall));
        }
        let Some((keys, time)) = self.issuer.stored.get(&node).cloned() else { return };
        let fetched = FetchedKeys::new(public_keys(&keys), time);
        self.pass_input(node, Input::IssuerKeys(Arc::new([(address(), Arc::new(fetched))].into())));
        if let Some(running) = &self.nodes[node].running {
            self.observe(Observation::Fetched { node, keys: &keys, is_busy: running.writing.is_some() });
        }
    }
}

fn address() -> KeyAddress {
    KeyAddress { url: "https://issuer.invalid/keys".into(), authority: None }
}

fn signing_key(number: u32, is_foreign: bool) -> SigningKey {
    SigningKey::from_slice(&Sha256::digest(format!("issuer {number} {is_foreign}"))).expect("a hash below the order")
}

fn public_keys(numbers: &BTreeSet<u32>) -> Vec<JsonWebKey> {
    let public = |number: &u32| {
        let point = signing_key(*number, false).verifying_key().to_encoded_point(false);
        let [x, y] = [1..33, 33..65].map(|part| BASE64URL_NOPAD.encode(&point.as_bytes()[part]));
        let key = json!({ "kty": "EC", "crv": "P-256", "kid": number.to_string(), "x": x, "y": y });
        serde_json::from_value(key).expect("the fields of a key")
    };
    numbers.iter().map(public).collect()
}

fn signed(Token { vm, audience, issued, key, is_foreign }: &Token) -> String {
    // The fields are sorted, so that the bytes do not depend on serde_json's feature `preserve_order`.
    let instance = json!({
        "instance_creation_timestamp": vm.launched.0 / 1000,
        "instance_id": vm.id.to_string(),
        "project_id": vm.project,
        "zone": "europe-west1-b",
    });
    let (iat, google) = (issued.0 / 1000, json!({ "compute_engine": instance }));
    let claims =
        json!({ "aud": audience, "exp": iat + 3600, "google": google, "iat": iat, "iss": ISS, "sub": vm.role });
    let parts = [json!({ "alg": "ES256", "kid": key.to_string() }), claims];
    let message = parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".");
    let signature: Signature = signing_key(*key, *is_foreign).sign(message.as_bytes());
    format!("{message}.{}", BASE64URL_NOPAD.encode(&signature.to_bytes()))
}
