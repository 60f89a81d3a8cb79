//! Limits on what clients may use.

use crate::rate::Bucket;

/// Limits on what one connection, or all connections together, may use.
#[derive(Debug)]
pub struct Allowance {
    pub refusals: Bucket,
    pub enrolments: Bucket,
    pub statements: Bucket,
    pub accusations: Bucket,
    /// Counted in keys.
    pub renewals: Bucket,
}

impl Allowance {
    /// Returns the limits of an ordinary connection. Doors create one for each.
    pub(crate) fn of_connection() -> Self {
        Self {
            refusals: Bucket::new(32, 256),
            enrolments: Bucket::new(2, 30),
            statements: Bucket::new(500, 4096),
            accusations: Bucket::new(2, 16),
            // An agent renews all of its keys once a minute.
            renewals: Bucket::new(64, 1024),
        }
    }

    /// Returns the limits of all connections together.
    pub fn of_node() -> Self {
        Self {
            refusals: Bucket::new(256, 4096),
            enrolments: Bucket::new(50, 500),
            // Each needs a signature verification on the core's only thread, even if the signer is unknown.
            statements: Bucket::new(2000, 16_384),
            // Each needs several curve multiplications, even if it is invalid.
            accusations: Bucket::new(20, 200),
            // Each needs an evaluation of policies, which takes a few microseconds.
            renewals: Bucket::new(20_000, 100_000),
        }
    }
}
