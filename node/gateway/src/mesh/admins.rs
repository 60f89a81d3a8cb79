//! The tenant's admins as this gateway remembers them, so that removed ones cannot show it a root of their own (I12).

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use keymesh_client::admins_file::{AdminsFile, AdminsFileError};
use keymesh_client::client::Session;
use keymesh_client::committee_proof::{EndorsedCommittees, KnownAdmins};
use keymesh_client::error::ClientError;
use keymesh_wire::entries::{CustodyProof, RootEntry};
use keymesh_wire::ids::{DocumentId, TenantId};

const FILE: &str = "gateway.known-admins";

/// Returns the file in which a gateway with this state directory remembers the admins.
pub fn admins_file(state: &Path) -> AdminsFile {
    AdminsFile::new(state.join(FILE))
}

/// The admins that custodians confirmed last.
#[derive(Debug)]
pub struct AdminsPin {
    tenant: TenantId,
    file: AdminsFile,
    /// Later than the file if that cannot be written.
    known: Mutex<Option<KnownAdmins>>,
}

impl AdminsPin {
    /// Reads the admins from the state directory.
    ///
    /// # Errors
    /// If their file exists but cannot be used.
    pub fn open(tenant: TenantId, state: &Path) -> Result<Self, AdminsFileError> {
        let file = admins_file(state);
        Ok(Self { tenant, known: Mutex::new(file.read(&tenant)?), file })
    }

    /// Reads a node's proof of the custodians, and counts it from the known admins.
    ///
    /// # Errors
    /// [`ClientError::Useless`] if the proof is invalid, or if only other admins endorsed one of the `roots`.
    pub fn read_proof(&self, session: &mut Session, roots: &[&RootEntry]) -> Result<EndorsedCommittees, ClientError> {
        let path = format!("/v1/documents/{}/custody", DocumentId::from(self.tenant));
        let proof: CustodyProof = session.get_json(&path)?;
        let address = session.client().address();
        let useless = |what| ClientError::Useless { address, what, passing: false };
        let count = |known| {
            EndorsedCommittees::verify_after(self.tenant, &proof.statements, known)
                .map_err(|error| useless(format!("its proof of the custodians is invalid: {error}")))
        };
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let endorsed = count(known.as_ref())?;
        for root in roots.iter().filter(|root| !endorsed.knows_root(root)) {
            if count(None)?.knows_root(root) {
                return Err(useless(format!(
                    "the admins that this gateway knows did not choose the custodians that it shows for {}; removed admins \
                     may have forged them. If your admins confirm that they restored a backup or chose these custodians, \
                     stop the gateway, delete {FILE} in its state directory and start it",
                    root.root
                )));
            }
        }
        Ok(endorsed)
    }

    /// Remembers later admins. If the file cannot be written, they count until the gateway stops.
    pub fn advance(&self, admins: &KnownAdmins) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.as_ref().is_none_or(|known| admins.is_later_than(known)) {
            *known = Some(admins.clone());
            if let Err(error) = self.file.advance(self.tenant, admins) {
                tracing::warn!("{error}; after a restart, this gateway may trust admins who were removed");
            }
        }
    }
}
