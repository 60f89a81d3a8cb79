//! The file with the number of the last record that a collector or a backup got, so that the node continues there after a restart.

use std::path::{Path, PathBuf};
use std::time::Duration;

use keymesh_client::atomic_file::AtomicFile;
use tokio::time::{Instant, sleep_until};

/// Minimum time between two writes while records are sent.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Progress {
    path: PathBuf,
    saved: u64,
    saved_at: Instant,
}

impl Progress {
    /// Reads the file, and returns its number. Without a number that the log has, it begins at `head`.
    pub(super) fn open(path: PathBuf, head: u64) -> (Self, u64) {
        Self::open_from(path, head, head)
    }

    /// Like [`Progress::open`], but begins after the record `first`.
    pub(crate) fn open_from(path: PathBuf, head: u64, first: u64) -> (Self, u64) {
        let stored = std::fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
        let saved = stored.filter(|stored| *stored <= head).unwrap_or_else(|| {
            write(&path, first);
            first
        });
        (Self { path, saved, saved_at: Instant::now() }, saved)
    }

    /// Returns when it is time to save this number. Can be cancelled.
    pub(super) async fn due(&self, sent: u64) {
        if sent == self.saved {
            std::future::pending::<()>().await;
        }
        sleep_until(self.saved_at + SAVE_INTERVAL).await;
    }

    pub async fn save(&mut self, sent: u64) {
        self.saved_at = Instant::now();
        if std::mem::replace(&mut self.saved, sent) != sent {
            let path = self.path.clone();
            // This fails only if the node is stopping.
            let _ = tokio::task::spawn_blocking(move || write(&path, sent)).await;
        }
    }
}

fn write(path: &Path, sent: u64) {
    if let Err(error) = AtomicFile::private(path, format!("{sent}\n").as_bytes()).and_then(AtomicFile::replace) {
        tracing::warn!(%error, "cannot write {}; after a restart, audit records may be skipped or sent twice", path.display());
    }
}
