//! The content of proposals, which the web console shows in the same words.

pub use keymesh_advisor::proposal::{details, role_words, summary};

#[cfg(test)]
mod tests;
