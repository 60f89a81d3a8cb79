//! The names and signatures of earlier releases. Each module here adds its items to the module whose path its name spells.

pub mod atomic_file {
    pub use crate::atomic_file::AtomicFile as Draft;
}

pub mod system {
    pub use crate::system::random_fraction as luck;
}

impl crate::error::ClientError {
    #[doc(hidden)]
    pub fn passing(&self) -> bool {
        self.is_transient()
    }
}
