//! Asks the custodians whether a version is in the backup that the tenant requires, before a client depends on it (I11).
//!
//! Guarantee: a question uses none of the turns of other calls, and all questions together only a part of the threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::client::Session;
use keymesh_client::custodian_answers::RootQuorums;
use keymesh_client::error::ClientError;
use keymesh_wire::backup::confirmation::{BackupConfirmed, ConfirmBackup, PATH};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{KeyId, KeyringId, NodeId, VersionId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use tokio::sync::Semaphore;

use super::connections::Connections;
use super::custodians::Keyring;
use super::error::RequestError;
use super::objects::TIMEOUT;
use super::requests::WantedVersion;
use super::submissions::unknown;
use crate::service::ServiceError;

/// Maximum number of questions at a time.
const MAX_QUESTIONS: usize = 8;
/// Time for which an answer about a keyring's backups counts for further writes.
const READINESS_AGE: Duration = Duration::from_secs(1);
/// Time for which a stored write waits for the backup.
const WRITE_TIMEOUT: Duration = Duration::from_secs(6);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Maximum number of confirmed versions in memory. A forgotten one is asked about again.
const MAX_VERSIONS: usize = 16 * 1024;

#[derive(Debug)]
pub(crate) struct Backups {
    connections: Connections,
    turns: Semaphore,
    ready: Mutex<BTreeMap<KeyringId, (Instant, BackupConfirmed)>>,
    confirmed: Mutex<BTreeSet<(KeyId, VersionId)>>,
    /// The objects whose creation has failed only for lack of a backup.
    unsaved: Mutex<BTreeSet<KeyId>>,
}

/// What the custodians say about a new use of a version.
#[derive(Debug)]
pub(crate) enum Backing {
    Confirmed,
    /// The tenant is disposable, or has a waiver until this time. That can end before the version is in a backup.
    NotRequired(Option<WallTime>),
    /// Too many custodians lack it in their backups. The error has their reasons.
    Lacking(ServiceError),
}

/// What it means if a custodian does not know the question, as nodes of 0.5.0 do not.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Silence {
    NeedsNoBackup,
    Fails,
}

impl Backing {
    /// Returns whether the version is confirmed, and an error if it may not be used.
    pub fn permit(self) -> Result<BackupConfirmed, ServiceError> {
        match self {
            Self::Confirmed => Ok(BackupConfirmed { is_required: true, waived_until: None }),
            Self::NotRequired(waived_until) => Ok(BackupConfirmed { is_required: false, waived_until }),
            Self::Lacking(error) => Err(error),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Backups {
    pub fn new(connections: Connections) -> Self {
        let (ready, confirmed, unsaved) = Default::default();
        Self { connections, turns: Semaphore::new(MAX_QUESTIONS), ready, confirmed, unsaved }
    }

    /// Refuses a write that no backup would take, before it is signed. Pass the result to [`Backups::after_write`].
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn before_write(&self, keyring: &Keyring) -> Result<BackupConfirmed, ServiceError> {
        let recent = lock(&self.ready).get(&keyring.id).copied().filter(|(at, _)| at.elapsed() < READINESS_AGE);
        if let Some((_, answer)) = recent {
            return Ok(answer);
        }
        let asked = Instant::now();
        let backing = self
            .ask(&keyring.root.quorums, ConfirmBackup::Readiness { keyring: keyring.id }, Silence::NeedsNoBackup)
            .await?;
        let answer = backing.permit()?;
        lock(&self.ready).insert(keyring.id, (asked, answer));
        Ok(answer)
    }

    /// Waits until a version that this gateway has stored is in the backup, with its record.
    ///
    /// # Errors
    /// [`ServiceError::OutcomeUnknown`].
    pub async fn after_write(
        &self,
        keyring: &Keyring,
        before: BackupConfirmed,
        (key, version): (KeyId, VersionId),
    ) -> Result<(), ServiceError> {
        if !before.is_required {
            return Ok(());
        }
        self.await_write(keyring, (key, version), Silence::NeedsNoBackup).await.map_err(unknown)
    }

    /// Like [`Backups::after_write`], for a version that any gateway has stored.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn confirm(&self, keyring: &Keyring, version: (KeyId, VersionId)) -> Result<(), ServiceError> {
        self.await_write(keyring, version, Silence::Fails).await
    }

    async fn await_write(
        &self,
        keyring: &Keyring,
        (key, version): (KeyId, VersionId),
        silence: Silence,
    ) -> Result<(), ServiceError> {
        let mut last = ServiceError::Unavailable("the key is in no backup yet".to_owned());
        let repeat = async {
            let (question, mut pause) = (ConfirmBackup::Write { key, version }, FIRST_RETRY_DELAY);
            while let Err(error) = self.ask(&keyring.root.quorums, question, silence).await.and_then(Backing::permit) {
                last = error;
                tokio::time::sleep(pause).await;
                pause *= 2;
            }
        };
        tokio::time::timeout(WRITE_TIMEOUT, repeat).await.map_err(|_| last)
    }

    /// Notes whether a new object has reached the backup. A client that creates a key unless it exists must not get an unsaved one.
    pub fn note_creation(&self, key: KeyId, is_saved: bool) {
        let mut unsaved = lock(&self.unsaved);
        if is_saved {
            unsaved.remove(&key);
        } else if unsaved.insert(key) && unsaved.len() > MAX_VERSIONS {
            unsaved.pop_first();
        }
    }

    /// Refuses to read an object whose creation has failed, until it is in the backup after all.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`], [`ServiceError::Refused`].
    pub async fn before_read(&self, wanted: &WantedVersion) -> Result<(), ServiceError> {
        if lock(&self.unsaved).contains(&wanted.key) {
            self.backing(wanted).await?.permit()?;
            self.note_creation(wanted.key, true);
        }
        Ok(())
    }

    /// Asks whether new data may depend on a version.
    ///
    /// # Errors
    /// [`ServiceError::Unavailable`] if too few custodians answer; [`ServiceError::Refused`].
    pub async fn backing(&self, wanted: &WantedVersion) -> Result<Backing, ServiceError> {
        let (key, version) = (wanted.key, wanted.version);
        if lock(&self.confirmed).contains(&(key, version)) {
            return Ok(Backing::Confirmed);
        }
        let backing =
            self.ask(&wanted.root.quorums, ConfirmBackup::Version { key, version }, Silence::NeedsNoBackup).await?;
        if matches!(backing, Backing::Confirmed) {
            let mut confirmed = lock(&self.confirmed);
            if confirmed.len() >= MAX_VERSIONS {
                confirmed.clear();
            }
            confirmed.insert((key, version));
        }
        Ok(backing)
    }

    /// Needs as many custodians as open the root. After a write, one of them also has to be among those that stored all of it.
    async fn ask(
        &self,
        quorums: &RootQuorums,
        question: ConfirmBackup,
        silence: Silence,
    ) -> Result<Backing, ServiceError> {
        let turn = tokio::time::timeout(TIMEOUT, self.turns.acquire()).await;
        let _turn = turn.map_err(|_| ServiceError::Unavailable("too many writes wait for a backup; retry".into()))?;
        let is_write = matches!(question, ConfirmBackup::Write { .. });
        let enough = |nodes: &BTreeSet<NodeId>| quorums.can_open(nodes) && (!is_write || quorums.can_survey(nodes));
        let ask = move |session: &mut Session| match session.post_json(PATH, &question) {
            Err(error) if is_unknown_path(&error) && silence == Silence::NeedsNoBackup => {
                Ok(BackupConfirmed { is_required: false, waived_until: None })
            }
            answer => answer,
        };
        let answers = self.connections.gather(quorums.members(), TIMEOUT, enough, ask).await;
        if enough(&answers.nodes()) {
            let is_required = answers.shown.values().any(|answer| answer.is_required);
            // One custodian alone must not be able to end a waiver.
            let ends: Option<Vec<WallTime>> = answers.shown.values().map(|answer| answer.waived_until).collect();
            let waived_until = ends.into_iter().flatten().max();
            return Ok(if is_required { Backing::Confirmed } else { Backing::NotRequired(waived_until) });
        }
        let waits = |node: &NodeId| matches!(answers.failed.get(node), Some(RequestError::Node(error)) if error.cause() == Some(Reason::AwaitsBackup));
        let (error, mut others) = (answers.error(&quorums.members(), enough), quorums.members());
        others.retain(|node| !waits(node));
        if enough(&others) { Err(error) } else { Ok(Backing::Lacking(error)) }
    }
}

fn is_unknown_path(error: &ClientError) -> bool {
    error.code() == Some(Code::NotFound)
}
