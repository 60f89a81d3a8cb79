//! Requests that gateways send to custodians on behalf of their clients, and the clients' proofs in them.
//!
//! A gateway is an enrolled machine. Each request names the registered client ([`crate::body::NewClient`]) for which it
//! uses a key. Custodians check both, the client's permitted operations and its rate, and record them.
//!
//! A client with a [`Credential::Secret`](crate::body::Credential::Secret) signs each request itself, through a session
//! key that it certified when it logged in. So a gateway cannot act for clients that never logged in there.

mod client_secret;
mod login;
pub mod names;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use rand_core::CryptoRng;
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::body::ClientOperation;
use crate::codec::{self, base64};
use crate::envelope::{Signable, Verified};
use crate::ids::{BlobHash, KeyId, KeyringId, NodeId, PrincipalId, RequestId, RootId, TenantId, VersionId};
use crate::label::PartialBinding;
use crate::sealing::SealError;
use crate::sealing::recipient::{Open, Seal};
use crate::secret::SecretBytes;
use crate::sign::{Identity, SIGNATURE_BYTES};
use crate::suite::{Level, Suite};
use crate::time::WallTime;

pub use self::client_secret::{ClientToken, TOKEN_PREFIX, client_identity, client_token};
pub use self::login::{LOGIN_DURATION, LoginRefusal, LoginTerms, SUBJECT_BYTES, TokenLogin};

/// The maximum number of items that one request opens or derives.
pub const MAX_ITEMS: usize = 64;
/// The number of random bytes that select a derived key.
pub const SELECTOR_BYTES: usize = 15;
/// The longest text in [`GatewayRequest::origin`].
pub const ORIGIN_BYTES: usize = 256;
/// The name of the key under which gateways encrypt the attributes of the other keys in a keyring. Every gateway of the
/// keyring opens it at its start, before any client has logged in.
pub const INDEX_KEY: &str = ".index";
/// The first byte of a key's sealed attributes. The version of the [`INDEX_KEY`] follows.
pub const RECORD_FORMAT: u8 = 1;
/// The start of the name that admins give a client's key if another one has taken its own. Gateways append a dot and the whole
/// name of the key to the name that the client knows.
pub const RESTORED_PREFIX: &str = "restored-";
/// The maximum size of one sealed item's capsule. It contains a key and never the data itself.
pub const CAPSULE_BYTES: usize = 512;

/// Asks the custodians to use one key for a client.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct GatewayRequest {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    /// A retry has the same id and content.
    #[n(2)]
    pub request: RequestId,
    /// The gateway's agent.
    #[n(3)]
    pub agent: PrincipalId,
    /// The time at which the gateway signed the request.
    #[n(4)]
    pub issued: WallTime,
    /// The name of the client, which is registered for the key's keyring.
    #[n(5)]
    pub client: String,
    #[n(6)]
    pub key: KeyId,
    /// Absent for the newest version.
    #[n(7)]
    pub version: Option<VersionId>,
    /// The gateway's one-time X25519 key for this request.
    #[n(8)]
    #[cbor(with = "minicbor::bytes")]
    pub recipient: [u8; 32],
    #[n(9)]
    pub task: GatewayTask,
    /// The client's signature, if it logs in.
    #[n(10)]
    pub proof: Option<ClientSignature>,
    /// What the client's protocol says about the request, such as its id and address there. For the audit log; nobody
    /// verifies it.
    #[n(11)]
    pub origin: Option<String>,
}

/// What a gateway needs from the custodians.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum GatewayTask {
    /// Opens a version of the key, for this operation.
    #[n(0)]
    Open(#[n(0)] ClientOperation),
    /// Opens capsules of data that a gateway encrypted under the key ([`crate::label::CapsulePurpose::Sealed`]).
    #[n(1)]
    Unseal(#[n(0)] Vec<ByteVec>),
    /// Derives keys from a version of the key, one for each selector of [`SELECTOR_BYTES`].
    #[n(2)]
    Derive(#[n(0)] Vec<ByteVec>),
    /// Returns the custodians' public shares of a machine's Tang key.
    #[n(3)]
    Advertise(#[n(0)] TangMachine),
    /// Multiplies a compressed point on P-256 by a machine's Tang key.
    #[n(4)]
    Exchange(
        #[n(0)] TangMachine,
        #[n(1)]
        #[cbor(with = "minicbor::bytes")]
        Vec<u8>,
    ),
}

/// A machine that uses a Tang client.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TangMachine {
    /// The machine's name in the URL.
    #[n(0)]
    pub name: String,
    /// The token in the URL.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub token: Vec<u8>,
}

impl GatewayTask {
    /// Returns the operation that the client must be permitted.
    pub fn operations(&self) -> &'static [ClientOperation] {
        match self {
            Self::Open(ClientOperation::Read) => &[ClientOperation::Read],
            Self::Open(ClientOperation::Encrypt) => &[ClientOperation::Encrypt],
            Self::Open(ClientOperation::Decrypt) | Self::Unseal(_) => &[ClientOperation::Decrypt],
            // Custodians cannot distinguish these two uses.
            Self::Derive(_) => &[ClientOperation::Encrypt, ClientOperation::Decrypt],
            Self::Open(ClientOperation::Exchange) | Self::Advertise(_) | Self::Exchange(..) => {
                &[ClientOperation::Exchange]
            }
            // Replacing or destroying a value does not require it.
            Self::Open(ClientOperation::Write | ClientOperation::Destroy | ClientOperation::Other(_)) => &[],
        }
    }

    /// Returns the number of items, by which the request counts for the client's rate.
    pub fn items(&self) -> usize {
        match self {
            Self::Unseal(items) | Self::Derive(items) => items.len(),
            Self::Open(_) | Self::Advertise(_) | Self::Exchange(..) => 1,
        }
    }

    /// Returns the name of the task, for audit records and logs.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Open(_) => "open",
            Self::Unseal(_) => "unseal",
            Self::Derive(_) => "derive",
            Self::Advertise(_) => "advertise",
            Self::Exchange(..) => "exchange",
        }
    }
}

impl Signable for GatewayRequest {
    const DOMAIN: &'static str = "keymesh gateway request v1";
    const LIMIT: usize = MAX_ITEMS * (CAPSULE_BYTES + 8) + 4096;

    fn signer(&self) -> PrincipalId {
        self.agent
    }
}

/// A client's signature under a request, by a session key that the client's own key certified.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ClientSignature {
    /// The envelope of a [`ClientSession`].
    #[n(0)]
    #[cbor(with = "minicbor::bytes")]
    pub session: Vec<u8>,
    /// The envelope of a [`TaskConsent`] or a [`ClientConsent`].
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub consent: Vec<u8>,
}

/// Certifies a session key, when a client logs in to a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ClientSession {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub keyring: KeyringId,
    /// The client's name.
    #[n(3)]
    pub client: String,
    /// The client's own key, which it derived from its secret. After a login with a token, the key of the gateway's agent.
    #[n(4)]
    pub credential: PrincipalId,
    /// The session's key.
    #[n(5)]
    pub session: PrincipalId,
    /// The end of the session.
    #[n(6)]
    pub until: WallTime,
    /// Set after a login with an issuer's token.
    #[n(7)]
    pub login: Option<TokenLogin>,
}

impl Signable for ClientSession {
    const DOMAIN: &'static str = "keymesh client session v1";
    const LIMIT: usize = 1024;

    fn signer(&self) -> PrincipalId {
        self.credential
    }
}

/// Permits one request of a gateway, so that no custodian can replay it for another recipient.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ClientConsent {
    /// The session's key.
    #[n(0)]
    pub session: PrincipalId,
    #[n(1)]
    pub request: RequestId,
    #[n(2)]
    pub key: KeyId,
    /// The recipient in the request.
    #[n(3)]
    #[cbor(with = "minicbor::bytes")]
    pub recipient: [u8; 32],
}

impl Signable for ClientConsent {
    const DOMAIN: &'static str = "keymesh client consent v1";
    const LIMIT: usize = 256;

    fn signer(&self) -> PrincipalId {
        self.session
    }
}

/// Like [`ClientConsent`], but also for one version, gateway and task. Nodes know it from [`TaskConsent::LEVEL`] on.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TaskConsent {
    #[n(0)]
    session: PrincipalId,
    /// The hash of the request without its proof.
    #[n(1)]
    request: BlobHash,
}

impl TaskConsent {
    pub const LEVEL: Level = Level(6);

    /// Creates the consent of the session with this key.
    pub fn new(session: PrincipalId, request: &GatewayRequest) -> Self {
        let request = GatewayRequest { proof: None, ..request.clone() };
        Self { session, request: BlobHash::of(&codec::encode(&request)) }
    }
}

impl Signable for TaskConsent {
    const DOMAIN: &'static str = "keymesh client consent v2";
    const LIMIT: usize = 256;

    fn signer(&self) -> PrincipalId {
        self.session
    }
}

/// The request of `POST /v1/gateway`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayUse {
    /// The envelope of a [`GatewayRequest`].
    #[serde(with = "base64")]
    pub request: Vec<u8>,
    /// Custodians to skip, because their earlier responses could not be used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without: Vec<NodeId>,
    /// The quote of a confidential machine for this request: see [`crate::sign::Signer::quote`].
    #[serde(default, with = "crate::codec::base64_option", skip_serializing_if = "Option::is_none")]
    pub quote: Option<Vec<u8>>,
}

/// The content that a custodian seals to the gateway: its answer to each item of the task, in order. The encodings are
/// those of the custody crate. The answer to an invalid item is empty.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct GatewayAnswers(#[n(0)] pub Vec<ByteVec>);

impl GatewayAnswers {
    /// The maximum size of the encoded answers.
    pub const LIMIT: usize = 64 * 1024;

    /// Seals the answers to the recipient of a request, and wipes them.
    pub fn seal(self, recipient: &impl Seal, binding: &PartialBinding, rng: &mut impl CryptoRng) -> Vec<u8> {
        let plaintext = SecretBytes::from_vec(codec::encode(&self));
        recipient.seal(&binding.bytes(), plaintext.expose_secret(), rng)
    }

    /// Opens answers that were sealed for exactly this binding.
    ///
    /// # Errors
    /// [`SealError::Refused`] if they were sealed for another binding, or are malformed.
    pub fn open(secret: &impl Open, binding: &PartialBinding, sealed: &[u8]) -> Result<Self, SealError> {
        let plaintext = secret.open(&binding.bytes(), sealed)?;
        codec::decode(plaintext.expose_secret(), Self::LIMIT).map_err(|_| SealError::Refused)
    }
}

impl Drop for GatewayAnswers {
    fn drop(&mut self) {
        // Enough of them open a key.
        self.0.iter_mut().for_each(|answer| answer.as_mut_slice().zeroize());
    }
}

/// A custodian's public share of a Tang key, which is its answer to [`GatewayTask::Advertise`].
///
/// The custodian signs it. All other answers contain a proof that only the custodian can make. But the node that passes on
/// the answers could invent public shares, and would then know the key to which machines encrypt their disks.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedShare {
    /// The request that the share answers, and the custodian.
    #[n(0)]
    binding: PartialBinding,
    /// The share, in the encoding of the custody crate.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    share: Vec<u8>,
}

impl SignedShare {
    /// Returns the answer with this share: the custodian's signature, followed by the share.
    ///
    /// # Panics
    /// If the identity is not that of the custodian in the binding.
    pub fn answer(binding: &PartialBinding, share: &[u8], identity: &Identity) -> Vec<u8> {
        let signed = Verified::sign(Self { binding: binding.clone(), share: share.to_vec() }, identity);
        [signed.signature().as_slice(), share].concat()
    }

    /// Returns the share in an answer, if the custodian in the binding signed it for exactly this binding.
    pub fn open(binding: &PartialBinding, answer: &[u8]) -> Option<Vec<u8>> {
        let (signature, share) = answer.split_first_chunk::<SIGNATURE_BYTES>()?;
        let signed = Self { binding: binding.clone(), share: share.to_vec() };
        Verified::from_parts(signed, signature).ok().map(|signed| signed.into_payload().share)
    }
}

impl Signable for SignedShare {
    const DOMAIN: &'static str = "keymesh tang share v1";
    const LIMIT: usize = 512;

    fn signer(&self) -> PrincipalId {
        self.binding.custodian
    }
}

/// The input from which custodians derive a key for a selector. Custodians compute it themselves.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DerivationInput {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub root: RootId,
    #[n(3)]
    pub purpose: DerivationPurpose,
}

/// What a derived value is for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum DerivationPurpose {
    /// A data key, selected by random bytes.
    #[n(0)]
    Selector {
        #[n(0)]
        key: KeyId,
        #[n(1)]
        version: VersionId,
        #[n(2)]
        #[cbor(with = "minicbor::bytes")]
        selector: Vec<u8>,
    },
    /// The seed that a set of custodians shares for Tang keys, by the bits of their seats.
    #[n(1)]
    TangSeed(#[n(0)] u64),
}

impl DerivationInput {
    /// Returns the bytes that are hashed to a point.
    pub fn bytes(&self) -> Vec<u8> {
        [b"keymesh derivation input v1".to_vec(), codec::encode(self)].concat()
    }
}

/// Returns the version of the [`INDEX_KEY`] that opens a key's sealed attributes.
pub fn index_version(sealed: &[u8]) -> Option<VersionId> {
    let (&RECORD_FORMAT, rest) = sealed.split_first()? else { return None };
    rest.first_chunk().copied().map(VersionId::from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::BlobHash;
    use crate::label::PartialPurpose;
    use crate::secret::Secret;

    #[test]
    fn a_public_share_counts_only_for_its_custodian_and_request() {
        let custodian = Identity::from_seed(Secret::from_array(&mut [1; 32]));
        let binding = PartialBinding {
            suite: Suite::V1,
            purpose: PartialPurpose::Gateway,
            tenant: TenantId::from_bytes([2; 32]),
            request: RequestId::from_bytes([3; 16]),
            capsule: BlobHash::from_bytes([4; 32]),
            recipient: [5; 32],
            root: RootId::from_bytes([6; 32]),
            committee: 0,
            epoch: 1,
            custodian: custodian.principal(),
            expires: WallTime(7),
        };
        let answer = SignedShare::answer(&binding, b"share", &custodian);
        assert_eq!(SignedShare::open(&binding, &answer).as_deref(), Some(&b"share"[..]));
        let other = Identity::from_seed(Secret::from_array(&mut [8; 32])).principal();
        for binding in [
            PartialBinding { custodian: other, ..binding.clone() },
            PartialBinding { request: RequestId::from_bytes([9; 16]), ..binding.clone() },
        ] {
            assert_eq!(SignedShare::open(&binding, &answer), None);
        }
        for place in 0..answer.len() {
            let mut altered = answer.clone();
            altered[place] ^= 1;
            assert_eq!(SignedShare::open(&binding, &altered), None, "byte {place}");
        }
        assert_eq!(SignedShare::open(&binding, b"share"), None);
    }
}
