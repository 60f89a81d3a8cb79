//! Fetches the keys of OIDC issuers, for nodes and gateways.
//!
//! [`KeyFetcher`] decides when to fetch, and [`FetchSettings`] where connections may go. The web console uses [`https`], too.
//!
//! Guarantees: tenants choose the addresses, so direct connections go only to public ones and to those that the operator lists.
//! Each fetch is limited in size and time, sends no credentials, and follows no redirects.
//!
//! Each node and gateway fetches the keys itself, because a node that published them could invent machines. Admins
//! endorse the address of the keys, so no discovery document can redirect a fetch.

pub mod dial;
mod fetch;
pub mod https;
mod key_fetcher;
mod route;

pub use key_fetcher::{KeyFetcher, POLL_INTERVAL};
pub use route::{FetchSettings, Network, Proxy};
