//! The tenant's admins and roots as this gateway remembers them, so that no one can show it a forged or an earlier root (I12).

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_client::admins_file::{AdminsFile, AdminsFileError};
use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::known_history::{ConfirmedHistory, CountedProof, KnownHistory};
use keymesh_wire::entries::{CustodyProof, RootEntry};
use keymesh_wire::ids::{DocumentId, TenantId};

const FILE: &str = "gateway.known-admins";

/// The way to make a gateway accept a history that it doubts.
pub(crate) const HOW_TO_CONFIRM: &str =
    "If two admins confirm that history, run `keymesh-gateway confirm` with the fingerprint that they tell you";

/// Returns the file in which a gateway with this state directory remembers the admins.
pub(crate) fn admins_file(state: &Path) -> AdminsFile {
    AdminsFile::new(state.join(FILE))
}

/// The history that custodians confirmed last.
#[derive(Debug)]
pub(crate) struct AdminsPin {
    tenant: TenantId,
    file: AdminsFile,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The file's content when this gateway last read or wrote it.
    stored: Option<KnownHistory>,
    /// What the gateway has learned since. It counts even if the file cannot be written.
    learned: Option<ConfirmedHistory>,
}

impl AdminsPin {
    /// Reads the admins from the state directory.
    ///
    /// # Errors
    /// If their file exists but cannot be used.
    pub fn open(tenant: TenantId, state: &Path) -> Result<Self, AdminsFileError> {
        let file = admins_file(state);
        Ok(Self { tenant, state: Mutex::new(State { stored: file.history(&tenant)?, learned: None }), file })
    }

    /// Reads the file again, because `keymesh-gateway confirm` may have changed it.
    pub(crate) fn reload(&self) {
        let mut state = self.lock();
        if let Ok(stored @ Some(_)) = self.file.history(&self.tenant)
            && stored != state.stored
        {
            *state = State { stored, learned: None };
        }
    }

    pub(crate) fn known(&self) -> Option<KnownHistory> {
        let state = self.lock();
        state.learned.as_ref().map(|learned| &learned.history).or(state.stored.as_ref()).cloned()
    }

    /// Returns the last history that custodians confirmed to this process.
    pub(crate) fn learned(&self) -> Option<ConfirmedHistory> {
        self.lock().learned.clone()
    }

    /// Reads a node's proof of the custodians, and counts it from the known admins.
    ///
    /// # Errors
    /// [`ClientError::Useless`] if the proof is invalid, or if only other admins endorsed one of the `roots`.
    pub(crate) fn read_proof(&self, session: &mut Session, roots: &[&RootEntry]) -> Result<CountedProof, ClientError> {
        let path = format!("/v1/documents/{}/custody", DocumentId::from(self.tenant));
        let proof: CustodyProof = session.get_json(&path)?;
        let address = session.client().address();
        let useless = |what| ClientError::Useless { address, what, passing: false };
        let count = |known| {
            CountedProof::new(self.tenant, &proof.statements, known)
                .map_err(|error| useless(format!("its proof of the custodians is invalid: {error}")))
        };
        let known = self.known();
        let counted = count(known.as_ref())?;
        for root in roots.iter().filter(|root| !counted.endorsed.knows_root(root)) {
            if count(None)?.endorsed.knows_root(root) {
                return Err(useless(format!(
                    "the admins that this gateway knows did not choose the custodians that it shows for {}; removed admins \
                     may have forged them. {HOW_TO_CONFIRM}",
                    root.root
                )));
            }
        }
        Ok(counted)
    }

    /// Remembers a history that was counted from the known one.
    pub(crate) fn advance(&self, confirmed: ConfirmedHistory) {
        let mut state = self.lock();
        match self.file.follow(self.tenant, state.stored.as_ref(), &confirmed.history) {
            Ok(()) => state.stored = Some(confirmed.history.clone()),
            Err(error) => tracing::warn!("{error}; after a restart, this gateway may trust former admins and roots"),
        }
        state.learned = Some(confirmed);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
