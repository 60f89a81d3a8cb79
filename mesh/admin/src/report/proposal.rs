//! The content of proposals, which the web console shows in the same words.

pub(crate) use keymesh_advisor::proposal::role_words;
pub use keymesh_advisor::proposal::{details, summary};

#[cfg(test)]
mod tests;
