//! The work of custodians, and requests to them: leases, blind releases, enrolments, gateways. Protocols between
//! custodians have modules of their own: [`crate::keygen`], [`crate::resharing`] and [`crate::repair`].
//!
//! Every custodian evaluates a request against its own replica before it contributes (I5), and records it before it
//! answers (I7). It seals its contribution to the one-time key of the authorised recipient.
//!
//! | question | module |
//! |---|---|
//! | In which order does a custodian decide, record, compute and respond? | [`answering`] |
//! | What does it check? | [`partial`], [`enrolment`], [`own_keys`], [`gateway`], `client_rates` |
//! | What does it compute? | [`grant`], `work`; for Tang, [`seats`] and [`seeds`] |
//! | What does it remember, and answer to a repeated request? | [`memory`], `contributions`, `waiting_machines` |
//! | How are cloned machines detected? | [`receipts`], [`agent_histories`] |
//! | How many openings does an approval permit? | [`openings`] |
//! | Which custodians does a node query, and when has it enough? | [`collect`] |

pub mod agent_histories;
pub mod answering;
pub mod ballots;
mod client_rates;
pub mod collect;
mod contributions;
pub mod enrolment;
pub mod gateway;
pub mod grant;
mod mask;
pub mod memory;
pub mod message;
pub mod openings;
pub mod own_keys;
pub mod partial;
pub mod receipts;
pub mod request;
pub mod seats;
pub mod seeds;
pub mod slot;
pub mod succession;
#[cfg(test)]
mod test_fleet;
#[cfg(test)]
pub(crate) mod test_mesh;
pub mod voting;
mod waiting_machines;
mod work;
