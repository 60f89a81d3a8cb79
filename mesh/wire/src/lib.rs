//! The shared vocabulary of keymesh: ids, secret types, sealing, signed envelopes, messages and errors.
//!
//! The agent depends only on this crate and on the threshold cryptography, so this crate must not depend on a runtime,
//! a network stack or the replicated state. It reads neither a clock nor the network nor the operating system's
//! randomness.
//!
//! - [`body`] has the content of statements, and [`kinds`] says who may sign each.
//! - [`sealing`] encrypts to public keys, and [`quorum`] says how many custodians are enough.
//! - [`token`] verifies the tokens of OIDC issuers.
//! - [`error`] and [`limits`] list all error codes and size limits, and [`reason`] the reasons for refusals.
//! - [`ids`], [`name`], [`duration`], [`moment`], [`hash`], [`text`], [`toml_file`] and [`carried`] parse what users type or save.

pub mod addresses;
pub mod api;
pub mod audit;
pub mod backup;
pub mod body;
pub mod carried;
pub mod certificates;
pub mod codec;
pub mod disks;
pub mod duration;
pub mod entries;
pub mod envelope;
pub mod error;
pub mod evidence;
pub mod fleet;
pub mod gateway;
pub mod hardening;
pub mod hash;
pub mod header_copy;
pub mod ids;
pub mod invite;
pub mod kinds;
pub mod label;
pub mod limits;
pub mod mac;
pub mod masks;
pub mod membership;
pub mod moment;
pub mod name;
mod open;
pub mod printable;
pub mod proof;
pub mod quorum;
pub mod reason;
pub mod receipt;
pub mod request;
pub mod rfc3339;
pub mod right;
pub mod sealing;
pub mod secret;
pub mod sign;
pub mod spelling;
pub mod statement;
pub mod suite;
pub mod text;
pub mod ticket;
pub mod time;
pub mod token;
pub mod toml_file;
pub mod tpm;
pub mod volumes;
