//! Parts of a tenant's folded state, prepared for clients. Only this crate converts state to
//! [`keymesh_wire::entries`].
//!
//! Nodes build responses from their published view. The command line uses the same functions on a document that it
//! folded itself, so that lists look the same either way. It also rebuilds a [`TenantState`] from the nodes' responses.
//!
//! [`session`], [`reader`] and [`visible_part`] decide who sees what. Real and simulated nodes both use them.
//!
//! Guarantees: a response has at most [`PAGE_ENTRIES`] entries and about `PAGE_BYTES` bytes, and building it examines
//! at most `MAX_EXAMINED` entries, however many exist.
//!
//! [`TenantState`]: keymesh_mesh::state::TenantState

pub mod approvals;
pub mod changes;
pub mod ciphertexts;
pub mod clients;
pub mod custody;
pub mod document;
pub mod excerpts;
pub mod instances;
pub mod key_lengths;
pub mod keys;
pub mod members;
pub mod overview;
pub mod pass;
pub mod reader;
pub mod revocations;
pub mod sealing_keys;
pub mod session;
pub mod status;
pub mod visible_part;

pub use keymesh_advisor::paths;
use keymesh_wire::entries::{Entry, PAGE_ENTRIES, Page};
use keymesh_wire::error::{Code, WireError};

/// Maximum number of entries that are examined for one response.
const MAX_EXAMINED: usize = 50_000;

/// Estimated size in bytes at which a page ends. One more entry may follow.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// Returns the page size for the limit in a query.
///
/// # Errors
/// [`Code::Malformed`] for a limit of 0.
fn limit(asked: Option<usize>) -> Result<usize, WireError> {
    match asked {
        Some(0) => Err(WireError::new(Code::Malformed, format!("limit: a page has 1 to {PAGE_ENTRIES} entries"))),
        asked => Ok(asked.unwrap_or(PAGE_ENTRIES).min(PAGE_ENTRIES)),
    }
}

/// Builds a page from `found`, which returns the id of every examined entry, and the entry itself if it matches the
/// query.
fn page<E: Entry>(
    limit: usize,
    found: impl Iterator<Item = (E::Id, Option<E>)>,
    bytes: impl Fn(&E) -> usize,
) -> Page<E, E::Id> {
    let (mut entries, mut used, mut last) = (Vec::new(), 0, None);
    for (examined, (id, entry)) in found.enumerate() {
        if entries.len() == limit || used >= PAGE_BYTES || examined == MAX_EXAMINED {
            return Page { entries, next: last };
        }
        last = Some(id);
        used += entry.as_ref().map_or(0, &bytes);
        entries.extend(entry);
    }
    Page { entries, next: None }
}

/// Parses the start of an id, such as `key_51f0a2c4…`.
///
/// # Errors
/// [`Code::Malformed`] if the text has another prefix, or fewer than eight digits, which too many ids could share.
fn beginning(text: &str, prefix: &str) -> Result<String, WireError> {
    let digits = text.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('_')).unwrap_or_default();
    let digits = digits.trim_end_matches('…').to_ascii_lowercase();
    if !(8..=64).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let what = format!("`{text}` is not the start of an id; write {prefix}_ and at least eight of its digits");
        return Err(WireError::new(Code::Malformed, what));
    }
    Ok(format!("{prefix}_{digits}"))
}

#[cfg(test)]
mod tests;
