//! The deterministic core of a keymesh node. It reads neither a clock nor a socket: times, random numbers and messages
//! are arguments. Equal inputs therefore give equal results, and the simulator runs the same code as a node.
//!
//! Where to start reading:
//!
//! - [`replica`] changes the state of a node. One thread passes messages and times to it, and carries out what it
//!   returns.
//! - [`release`] decides which agent receives which key. It only reads the [`view`] that the replica publishes, so any
//!   number of threads can decide at once.
//! - [`state`] computes the state of a document from its signed statements: who has which right, which keys exist, and
//!   who holds the shares that open them. [`gossip`] brings the statements to the other nodes.
//! - [`policy`] evaluates the rules that admins signed, and [`evidence`] verifies what machines claim about themselves.
//! - [`custody`] decides whether a custodian uses its share for a request. [`keygen`], [`resharing`], [`repair`],
//!   [`masks`] and [`leases`] are the protocols between custodians and other nodes.
//! - [`agreement`] counts the votes on epochs and blocks, [`accusation`] proves a custodian dishonest, and [`recovery`]
//!   replaces lost custodians.
//! - [`archive`] keeps the past out of memory, [`relay`] connects custodians through common peers, and
//!   [`record_copies`] stores audit records on other nodes.
//!
//! Comments call the invariants of keymesh I1 to I12. `docs/internals/architecture.md` lists them.

pub mod accusation;
pub mod agreement;
pub mod archive;
pub mod buckets;
pub mod cold_store;
pub mod custody;
pub mod evidence;
pub mod gossip;
pub mod keygen;
pub mod leases;
mod local_node;
pub mod masks;
pub mod mutant;
pub mod policy;
mod rate_limit;
pub mod record_copies;
pub mod recovery;
pub mod relay;
pub mod release;
pub mod repair;
pub mod replica;
pub mod resharing;
pub mod state;
mod step;
pub mod token_bucket;
pub mod view;
pub mod warning;
