//! The roots that providers publish, so that admins need no files from web pages.

#[doc(inline)]
pub use keymesh_advisor::published_roots::Cloud;
pub(crate) use keymesh_advisor::published_roots::{COMPARED, source_of};
