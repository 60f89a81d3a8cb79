//! The scenario's object store: SeaweedFS, or an imitation on machines that cannot install it.

use std::fs;
use std::path::PathBuf;

use crate::error::TestnetError;
use crate::imitated_store::ImitatedStore;
use crate::seaweedfs::{self, SeaweedFs};
use crate::testnet::{TIMEOUT, Testnet};

#[derive(Debug)]
pub(super) enum Store {
    Real(SeaweedFs),
    Imitated { store: ImitatedStore, credentials: PathBuf },
}

impl Store {
    /// Starts a store with one bucket. The user `node` may only write, and `pruner` may do everything.
    pub(super) fn start(net: &Testnet) -> Result<Self, TestnetError> {
        let dir = net.dir.join("store");
        if seaweedfs::is_available() {
            let store = SeaweedFs::start(&dir)?;
            net.wait("the object store", TIMEOUT, || Ok(store.create_bucket()))?;
            return Ok(Self::Real(store));
        }
        fs::create_dir_all(&dir).map_err(TestnetError::io("create", &dir))?;
        seaweedfs::write_credentials(&dir)?;
        let store = ImitatedStore::start().map_err(TestnetError::io("start a store for", &dir))?;
        Ok(Self::Imitated { store, credentials: dir })
    }

    pub(super) fn description(&self) -> &'static str {
        match self {
            Self::Real(_) => "SeaweedFS",
            Self::Imitated { .. } => {
                "an imitation that checks no signatures; install SeaweedFS or micromamba for a real one"
            }
        }
    }

    /// Returns the location of backups, with the credentials of a user.
    pub(super) fn location(&self, user: &str) -> String {
        match self {
            Self::Real(store) => store.location(user),
            Self::Imitated { store, credentials } => seaweedfs::location(store.address, &credentials.join(user)),
        }
    }

    pub(super) fn pause(&mut self) {
        match self {
            Self::Real(store) => store.process.pause(),
            Self::Imitated { store, .. } => store.state().hangs = true,
        }
    }

    pub(super) fn resume(&mut self) {
        match self {
            Self::Real(store) => store.process.resume(),
            Self::Imitated { store, .. } => store.state().hangs = false,
        }
    }
}
