//! The names and signatures of earlier releases. Each module here adds its items to the module whose path its name spells.

pub mod root {
    pub use crate::BoundPartial as Offer;

    /// Released versions could contain deliberate bugs for tests. This one never does.
    pub mod mutant {
        pub const COMPILED_IN: bool = false;

        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mistake {}

        pub const fn is(_mistake: Mistake) -> bool {
            false
        }
    }
}
