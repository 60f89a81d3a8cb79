//! Warnings for `keymesh status`. Each ends with its cause, so that operators only see what still applies.
//!
//! A warning about a condition is shown while that condition lasts ([`Node::warn_while`]), one about an event for ten
//! minutes after it last happened ([`Node::warn`]). Both are also in the log, which keeps them.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use keymesh_wire::time::{BootTime, Millis};

use super::Node;
use crate::clock;

/// Maximum number of warnings. A new one replaces the oldest.
const MAX_WARNINGS: usize = 32;
/// Time for which an event is shown.
const EVENT_WARNING_TIME: Millis = Millis::seconds(600);
/// Time for which operators see that an audit log was changed.
pub(crate) const TAMPERING_WARNING_TIME: Millis = Millis::seconds(7 * 24 * 3600);
/// Minimum time for which a condition is shown, because the view that shows it may be published after the warning.
const MIN_WARNING_TIME: Millis = Millis::seconds(10);

/// Returns true while a condition lasts.
type Lasts = Box<dyn Fn(&Node) -> bool + Send + Sync>;

/// A warning for operators.
pub struct Warning {
    what: String,
    /// `None` for an event.
    lasts: Option<Lasts>,
}

impl Warning {
    /// Returns a warning about a condition. It is shown while `lasts` returns true.
    pub fn lasting(what: String, lasts: impl Fn(&Node) -> bool + Send + Sync + 'static) -> Self {
        Self { what, lasts: Some(Box::new(lasts)) }
    }

    /// Returns a warning about an event that is shown for `span`, because operators have to investigate it.
    pub(crate) fn shown_for(span: Millis, what: String) -> Self {
        let from = clock::now().boot;
        Self::lasting(what, move |_| clock::now().boot.since(from) < span)
    }
}

impl From<String> for Warning {
    /// Returns a warning about an event.
    fn from(what: String) -> Self {
        Self { what, lasts: None }
    }
}

impl fmt::Debug for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Warning").field(&self.what).finish()
    }
}

/// The warnings of a node, each with the time at which it was last issued.
#[derive(Debug, Default)]
pub struct Warnings(Mutex<VecDeque<(BootTime, Warning)>>);

impl Warnings {
    fn add(&self, warning: Warning, now: BootTime) {
        let mut warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        warnings.retain(|(_, known)| known.what != warning.what);
        if warnings.len() == MAX_WARNINGS {
            warnings.pop_front();
        }
        warnings.push_back((now, warning));
    }

    /// Returns the warnings that still apply, and removes the others.
    fn current(&self, now: BootTime, lasts: impl Fn(&Lasts) -> bool) -> Vec<String> {
        let mut warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        warnings.retain(|(last, warning)| {
            let age = now.since(*last);
            warning
                .lasts
                .as_ref()
                .map_or(age < EVENT_WARNING_TIME, |condition| age < MIN_WARNING_TIME || lasts(condition))
        });
        warnings.iter().map(|(_, warning)| warning.what.clone()).collect()
    }
}

impl Node {
    /// Warns operators of an event, or of a condition while it lasts.
    pub fn warn(&self, warning: impl Into<Warning>) {
        let warning = warning.into();
        tracing::warn!("{}", warning.what);
        self.warnings.add(warning, clock::now().boot);
    }

    /// Warns operators of a condition, while `lasts` returns true.
    pub(crate) fn warn_while(&self, what: String, lasts: impl Fn(&Node) -> bool + Send + Sync + 'static) {
        self.warn(Warning::lasting(what, lasts));
    }

    /// Returns the warnings that still apply, and what is wrong with the node's address and the copies of its audit
    /// log.
    pub(crate) fn reported_problems(&self) -> Vec<String> {
        let current = self.warnings.current(clock::now().boot, |lasts| lasts(self));
        self.address_trouble().into_iter().chain(self.single_copy_warning()).chain(current).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_ends_with_its_cause_and_an_event_after_a_while() {
        let warnings = Warnings::default();
        warnings.add(Warning::lasting("condition".to_owned(), |_| true), BootTime(0));
        warnings.add("event".to_owned().into(), BootTime(0));
        warnings.add("event".to_owned().into(), BootTime(60_000));
        assert_eq!(warnings.current(BootTime(MIN_WARNING_TIME.0 - 1), |_| false), ["condition", "event"]);
        assert_eq!(warnings.current(BootTime(EVENT_WARNING_TIME.0 * 2), |_| true), ["condition"]);
        assert_eq!(warnings.current(BootTime(EVENT_WARNING_TIME.0 * 2), |_| false), Vec::<String>::new());
    }

    #[test]
    fn a_new_warning_replaces_the_oldest_of_many() {
        let warnings = Warnings::default();
        (0..=MAX_WARNINGS).for_each(|number| warnings.add(number.to_string().into(), BootTime(0)));
        let kept = warnings.current(BootTime(0), |_| true);
        assert_eq!((kept.len(), kept[0].as_str()), (MAX_WARNINGS, "1"));
    }
}
