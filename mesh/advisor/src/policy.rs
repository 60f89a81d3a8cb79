//! Tools for the authors of policies: they show what a policy does before admins sign it, and why it permits or refuses
//! a request.

mod annotations;
pub mod candidates;
pub mod draft;
pub mod edit;
pub mod explain;
mod forbids;
pub mod history;
pub mod permits;
mod reading;
pub mod review;
pub mod sharing;

pub use annotations::check as check_annotations;
pub use forbids::weakens;
pub use reading::NamedValues;
