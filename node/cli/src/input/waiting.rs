//! Lets a command wait for people and nodes, and says what it waits for.

use std::time::{Duration, Instant};

use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::harmless;

/// The polling interval.
const PAUSE: Duration = Duration::from_secs(1);

/// A command that waits.
#[derive(Debug)]
pub(crate) struct Waiting {
    until: Option<Instant>,
    /// The last reason, which is not shown again.
    shown: String,
}

impl Waiting {
    /// Without a `limit`, waits until the user ends the command.
    pub(crate) fn new(env: &Env, limit: Option<Duration>) -> Self {
        Self { until: limit.and_then(|limit| env.platform.instant().checked_add(limit)), shown: String::new() }
    }

    /// Shows the reason if it is new, and pauses. Returns false instead if the time is up.
    pub(crate) fn pause(&mut self, env: &Env, reason: &str) -> bool {
        if self.until.is_some_and(|until| env.platform.instant() >= until) {
            return false;
        }
        if self.shown != reason {
            env.progress(harmless(&format!("\nwaiting: {reason}")));
            reason.clone_into(&mut self.shown);
        }
        env.platform.sleep(PAUSE);
        true
    }

    /// Makes the next pause show its reason, because other output has followed.
    pub(crate) fn forget_reason(&mut self) {
        self.shown.clear();
    }
}
