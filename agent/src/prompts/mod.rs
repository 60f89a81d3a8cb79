//! Answers the passphrase prompts of a boot and of the running system with keys from the mesh.
//!
//! The programs that open encrypted volumes are not changed. They prompt for a passphrase, and the agent answers like
//! any other password agent. `/etc/crypttab` therefore needs no change, and a user at the console can type a passphrase
//! at any time.
//!
//! Guarantees:
//! - The agent answers only prompts for volumes whose header has a keymesh token ([`header`]).
//! - If a key does not open its volume, the agent does not repeat it. It tries the key of one other node, and then leaves the
//!   prompt to the user at the console.
//! - A late key causes no failure. The agent retries for as long as the prompt is open, with growing random delays, and
//!   prints one line that says what it waits for.
//!
//! [`answerer`] decides. There are two kinds of prompts: [`systemd`] (password agents, in dracut images and in the
//! running system) and [`cryptroot`] (initramfs-tools). [`release`] gets the keys, unless [`clone_check`] detects that
//! the disk is a copy.

pub mod answerer;
pub mod clone_check;
pub mod cryptroot;
pub mod crypttab;
mod delay;
pub mod header;
pub mod release;
pub mod systemd;
mod watch;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::passphrase::Passphrase;

/// A prompt for the passphrase of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Prompt {
    /// Identifies this prompt, also among later ones for the same volume.
    pub serial: String,
    /// The volume's block device or file.
    pub volume: PathBuf,
}

/// The result of an answer.
#[derive(Debug)]
pub enum Answer {
    /// The prompt accepted it. If it was wrong, the prompt appears again.
    Given,
    /// The prompt accepted it, but it did not open the volume.
    Wrong,
    /// The prompt is not ready: keep the key and answer again.
    Later,
    /// The prompt is gone, because someone answered it earlier.
    Gone,
    /// The answer could not be sent.
    Failed(io::Error),
}

/// A source of passphrase prompts.
pub trait Prompts {
    /// Returns the open prompts.
    fn open(&mut self) -> Vec<Prompt>;

    /// Waits until the prompts may have changed, but no longer than `within`.
    fn wait(&mut self, within: Duration);

    fn answer(&mut self, prompt: &Prompt, passphrase: &Passphrase) -> Answer;
}
