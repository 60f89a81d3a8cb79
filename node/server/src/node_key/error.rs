//! The reasons why a node's key file cannot be opened or changed.

use std::path::PathBuf;

use keymesh_client::passphrase_input::PassphraseError;
use keymesh_client::tpm::sealing::{DEVICE, SealError};

use super::protection::SecretSource;
use super::token::TokenError;
use crate::disk::DiskError;
use crate::keyfile::KeyFileError;

/// An error that prevents opening or changing a node's key file. The messages say what to do.
#[derive(Debug, thiserror::Error)]
pub enum NodeKeyError {
    #[error(transparent)]
    File(#[from] KeyFileError),
    /// An error in the shares, which get another key.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// An error of reading `--passphrase-fd`.
    #[error(transparent)]
    Input(#[from] PassphraseError),
    #[error(
        "key file {path} is damaged: its checksum is wrong; restore it from a copy. Without a copy, replace this node: set up \
         a new one, and move its shares there with `keymesh root reshare`"
    )]
    Damaged { path: PathBuf },
    #[error("key file {path} was written by a newer version ({what}); use that version")]
    Newer { path: PathBuf, what: String },
    /// The file with the passphrase or PIN is missing.
    #[error(
        "cannot read the passphrase or PIN, because {path} does not exist; create this file again, or correct its path"
    )]
    NoSecretFile { path: PathBuf },
    #[error("the passphrase or PIN from {from} is empty")]
    NoPassphrase { from: SecretSource },
    #[error(
        "the key file needs its passphrase or PIN at every start; pass it with --passphrase-fd, or save its place with \
         `keymesh node protect`"
    )]
    NotGiven,
    /// systemd did not provide the credential.
    #[error(
        "there is no systemd credential {name}; add `LoadCredentialEncrypted={name}:FILE` to the service. Outside of the service, \
         pass its content or the recovery passphrase with --passphrase-fd"
    )]
    NoCredential { name: String },
    #[error("cannot seal the node's key, because this machine has no TPM ({DEVICE}); give it a virtual one")]
    NoTpm,
    #[error("cannot seal the node's key to the TPM {device}: {source}; that usually needs root")]
    Seal { device: PathBuf, source: SealError },
    #[error(
        "the node's key is sealed to a TPM, and does not open: {why}. Outside of the service, this needs root. If the TPM is lost, \
         run `keymesh node protect --with tpm`, and give it the recovery passphrase with --current-passphrase-fd"
    )]
    Unseal { why: String },
    #[error("key file {path} does not open with the passphrase from {from}; correct the passphrase")]
    WrongPassphrase { path: PathBuf, from: SecretSource },
    #[error("cannot derive a key from the passphrase or PIN: {what}; this needs 64 MiB of memory")]
    Derivation { what: String },
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(
        "token {token} rejected the PIN from {from}; correct it, and start the node again. Nothing repeats the attempt, because \
         tokens lock after a few wrong PINs"
    )]
    PinRejected { token: String, from: SecretSource },
    #[error(
        "token {token} has already rejected the PIN from {from}, so keymesh does not try it again; correct it, or delete \
         {list} if the token accepts it now"
    )]
    PinRejectedBefore { token: String, from: SecretSource, list: PathBuf },
    /// The token's key has the right name but decrypts nothing.
    #[error(
        "key file {path} was not encrypted with the key {key} of this token {token}; connect the original token, or one with \
         a copy of its key"
    )]
    OtherToken { path: PathBuf, token: String, key: String },
}

impl NodeKeyError {
    /// Returns true if another attempt with the same PIN could lock the token.
    pub fn could_lock_token(&self) -> bool {
        match self {
            Self::PinRejected { .. } | Self::PinRejectedBefore { .. } => true,
            Self::Token(error) => matches!(error, TokenError::Locked { .. } | TokenError::LastAttempt { .. }),
            Self::File(_)
            | Self::Disk(_)
            | Self::Input(_)
            | Self::Damaged { .. }
            | Self::Newer { .. }
            | Self::NoSecretFile { .. }
            | Self::NoPassphrase { .. }
            | Self::NotGiven
            | Self::NoCredential { .. }
            | Self::NoTpm
            | Self::Seal { .. }
            | Self::Unseal { .. }
            | Self::WrongPassphrase { .. }
            | Self::Derivation { .. }
            | Self::OtherToken { .. } => false,
        }
    }
}
