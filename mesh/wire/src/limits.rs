//! All limits on the size and number of things that are received from outside.
//!
//! A limit throttles or rejects input; it never makes a stored statement invalid later.

use crate::time::Millis;

/// The largest encoded statement, including its envelope.
pub const STATEMENT_BYTES: usize = 64 * 1024;
/// The largest ciphertext in the erasable store: a value of 64 KiB in a capsule.
pub const BLOB_BYTES: usize = 66 * 1024;
/// The largest frame between two nodes.
pub const FRAME_BYTES: usize = 1024 * 1024;
/// The largest body of an HTTP request.
pub const BODY_BYTES: usize = 256 * 1024;
/// Causal parents of one statement.
pub const PARENTS: usize = 16;
/// Names of people, nodes, namespaces, keyrings and keys.
pub const NAME_BYTES: usize = 64;
/// Free texts, such as reasons and descriptions.
pub const TEXT_BYTES: usize = 1024;
/// A Cedar policy of one scope.
pub const POLICY_BYTES: usize = 32 * 1024;
/// Members of one committee.
pub const COMMITTEE: usize = 63;
/// Recovery holders in one set.
pub const HOLDERS: usize = 16;
/// A recipient's one-time key for a resharing, with its proof.
pub(crate) const EPOCH_KEY_BYTES: usize = 512;
/// A holder's deal to the largest committee.
pub const DEAL_BYTES: usize = 24 * 1024;
/// A complaint about a deal.
pub(crate) const COMPLAINT_BYTES: usize = 1024;
/// A partial, valid or not.
pub const PARTIAL_BYTES: usize = 512;
/// The head of a capsule, which a custodian signs with its partial.
pub const CAPSULE_HEAD_BYTES: usize = 128;
/// Committees of one root.
pub const COMMITTEES: usize = 8;
/// Sets of custodians that share a secret, in one edition.
pub(crate) const SETS: usize = 56;
/// Hardware terms of one root.
pub const HARDWARE_TERMS: usize = 4;
/// The public key of a hardware term.
pub(crate) const HARDWARE_KEY_BYTES: usize = 33;
/// Admins of one document.
pub const ADMINS: usize = 64;
/// Nodes placed by one tenant.
pub const TENANT_NODES: usize = 256;
/// Addresses of one node.
pub const ADDRESSES: usize = 8;
/// Operations of one edit.
pub const EDIT_OPS: usize = 64;
/// Denials that one witness statement confirms.
pub const WITNESS_TARGETS: usize = 64;
/// Statements that one lift reverses.
pub const LIFT_TARGETS: usize = 64;
/// Statements that a restore names as the newest ones of its backup.
pub(crate) const RESTORED_HEADS: usize = 1024;
/// Instances that one statement forgets.
pub const FORGET_TARGETS: usize = 64;
/// Destroyed keys whose erasure one statement confirms.
pub const ERASED_KEYS: usize = 1024;
/// Nodes that vote on the blocks of a document without a root.
pub const VOTERS: usize = 7;
/// Roles in one delegation.
pub const ROLES: usize = 16;
/// The longest lease of a keyring, in milliseconds: one day.
pub const LEASE_MAX_MS: u64 = 24 * 3600 * 1000;
/// The shortest lease of a keyring, in milliseconds.
pub const LEASE_MIN_MS: u64 = 1000;
/// A released data key.
pub const DATA_KEY_BYTES: usize = 64;
/// An instance identity document from an agent, including the base64 encoding.
pub const EVIDENCE_BYTES: usize = 16 * 1024;
/// Maximum size of what accompanies one request: a quote, a proof of the instance, or both.
pub const QUOTE_BYTES: usize = 2 * EVIDENCE_BYTES;
/// One of Intel's files for TDX. They grow with each security update of a platform.
pub const INTEL_FILE_BYTES: usize = 32 * 1024;
/// An issuer of tokens, with its endorsed keys or its authority.
pub(crate) const ISSUER_BYTES: usize = 32 * 1024;
/// Keys of one issuer. Most have two or three.
pub(crate) const ISSUER_KEYS: usize = 100;
/// Claims in a rule for tokens.
pub(crate) const RULE_CLAIMS: usize = 16;
/// The name or value of a claim, or the address of an issuer's keys.
pub(crate) const CLAIM_BYTES: usize = 512;
/// Measurements of one instance.
pub const MEASURED: usize = 16;
/// Keys of one renewal.
pub const RENEWAL_KEYS: usize = 128;
/// Versions that one renewal names as used.
pub const RENEWAL_VERSIONS: usize = 512;
/// The time for which a signed request is valid, in milliseconds.
pub const REQUEST_LIFE_MS: u64 = 60 * 1000;

/// Credentials of one gateway client.
pub(crate) const CLIENT_CREDENTIALS: usize = 16;
/// Gateways that may request keys for one client.
pub const CLIENT_GATEWAYS: usize = 64;
/// Keys to which one client can be limited.
pub(crate) const CLIENT_KEYS: usize = 256;
/// Operations that one client is permitted.
pub(crate) const CLIENT_OPERATIONS: usize = 16;
/// The maximum hourly limit of one client.
pub const CLIENT_HOURLY: u32 = 1_000_000;
/// The id of an access key.
pub const ACCESS_KEY_ID_BYTES: usize = 128;
/// The name of a machine that uses a client.
pub const CLIENT_MACHINE_BYTES: usize = 256;
/// The encrypted attributes of a key.
pub const ATTRIBUTES_BYTES: usize = 9 * 1024;

/// The maximum number of uses of an approval, if its uses are limited.
pub const APPROVAL_USES: u32 = 1000;

/// New machines that a fleet can admit within an hour.
pub const FLEET_HOURLY: u32 = 10_000;
/// The shortest term of a fleet, in milliseconds.
pub const TERM_MIN_MS: u64 = 10_000;
/// The longest term of a fleet, in milliseconds.
pub const TERM_MAX_MS: u64 = 366 * 24 * 3600 * 1000;
/// Keys that one machine can create.
pub const OWN_KEYS: u8 = 64;
/// The same below level 7.
pub const OWN_KEYS_AT_LEVEL_6: u8 = 8;
/// Versions that a machine can add to one key within a day, unless the key is due. An interrupted attempt can use one up.
pub const OWN_VERSIONS_DAILY: usize = 4;
/// Time after which a node records again that a machine asks for a key to which its access has ended. Only these records show
/// that its volume is still open (I11).
pub const ENDED_ACCESS_INTERVAL: Millis = Millis::seconds(24 * 3600);
/// The capsule of such a version, in bytes.
pub const OWN_CAPSULE_BYTES: usize = 2048;
/// The time for which a machine can repeat the request for one version, in milliseconds.
pub const OWN_VERSION_AGE_MS: u64 = 3600 * 1000;

/// The encrypted copy of a volume's header.
pub const HEADER_COPY_BYTES: usize = 2048;
/// Copies of headers in one response.
pub const HEADER_COPIES_PAGE: usize = 64;

/// Steps of one change.
pub const CHANGE_STEPS: usize = 10_000;
/// Open changes of one proposer who is no admin.
pub const OPEN_CHANGES: usize = 16;
