//! The side of the node that an agent asked: it queries the custodians and collects their responses.
//!
//! [`PartialCollector`] does this for blind releases and requests of gateways, [`VoteCollector`] for enrolments, and
//! [`OpeningCollector`] for openings that approvers limited. They are state machines: `next` returns what to do, and
//! the other methods record what has happened in the meantime. Times are counted from the start of the collection.
//!
//! ```text
//! loop {
//!     match collector.next(elapsed) {
//!         Next::Query(custodians) => send the request; collector.unreachable(those that cannot be reached),
//!         Next::Wait(until) => collector.receive(..) for each response, or wait until this time,
//!         Next::Done(result) => return result,
//!     }
//! }
//! ```

mod goals;
mod hedge;
mod openings;
mod partials;
pub mod refusals;
mod votes;

use std::collections::BTreeSet;
use std::time::Duration;

use keymesh_wire::error::WireError;
use keymesh_wire::ids::NodeId;

pub use goals::{AddingVersion, Enrolling, Goal};
pub use hedge::RecentAnswers;
pub use openings::OpeningCollector;
pub use partials::{Intake, PartialCollector, intake};
pub use votes::VoteCollector;

/// What the node has to do next for a collection.
#[derive(Debug, PartialEq)]
pub enum Next<T> {
    /// Send the request to these custodians. Then call `next` again. Only an [`OpeningCollector`] names the node
    /// itself.
    Query(BTreeSet<NodeId>),
    /// Wait for a response, or until this time.
    Wait(Duration),
    /// The collection has ended.
    Done(Result<T, WireError>),
}
