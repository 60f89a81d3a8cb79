//! Tests of formats that are signed, sent or stored: golden files, attacks on envelopes, membership, and random bytes.

mod accusation;
mod envelope;
mod golden;
mod ids;
mod kinds;
mod membership;
mod random;
mod replaced_nodes;
mod roster;
mod samples;
mod statement;
