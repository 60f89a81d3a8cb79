//! Opens versions of keys and the capsules of sealed data, and derives keys. [`keymesh_opening`] combines the answers.

use std::time::Duration;

use keymesh_opening::Reply;
use keymesh_wire::body::ClientOperation;
use keymesh_wire::gateway::{DerivationInput, DerivationPurpose, GatewayTask};
use keymesh_wire::label::{CapsuleLabel, CapsulePurpose};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::suite::Suite;

use super::requests::{Requests, WantedVersion};
use crate::cipher::fixed::Selector;
use crate::service::{Caller, ServiceError};

impl Requests {
    /// Returns the label of a capsule for this version.
    pub fn label(&self, wanted: &WantedVersion, purpose: CapsulePurpose) -> Vec<u8> {
        let (mesh, tenant, root, keyring) = (self.mesh, self.tenant, wanted.root.id, wanted.keyring);
        CapsuleLabel { suite: Suite::V1, mesh, tenant, root, keyring, purpose }.bytes()
    }

    /// Returns what custodians derive a key from.
    pub(crate) fn derivation_input(&self, wanted: &WantedVersion, selector: &Selector) -> Vec<u8> {
        let (key, version, selector) = (wanted.key, wanted.version, selector.to_vec());
        let purpose = DerivationPurpose::Selector { key, version, selector };
        DerivationInput { suite: Suite::V1, tenant: self.tenant, root: wanted.root.id, purpose }.bytes()
    }

    /// Opens a version of a key for this operation.
    ///
    /// # Errors
    /// Those of [`Requests::ask`].
    pub async fn open(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        operation: ClientOperation,
        within: Duration,
    ) -> Result<SecretBytes, ServiceError> {
        let purposes = CapsulePurpose::of_version(wanted.key, wanted.version);
        let labels = purposes.map(|purpose| self.label(wanted, purpose));
        let root = wanted.root.clone();
        let open = move |reply: &Reply| reply.open(&labels, &root.terms);
        self.ask(caller, wanted, GatewayTask::Open(operation), within, open).await
    }

    /// Opens capsules of sealed data. The result for a capsule that cannot be opened is `None`.
    ///
    /// # Errors
    /// Those of [`Requests::ask`].
    pub async fn unseal(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        capsules: Vec<Vec<u8>>,
        within: Duration,
    ) -> Result<Vec<Option<SecretBytes>>, ServiceError> {
        let label = self.label(wanted, CapsulePurpose::Sealed { key: wanted.key, version: wanted.version });
        let task = GatewayTask::Unseal(capsules.iter().cloned().map(Into::into).collect());
        let open = move |reply: &Reply| reply.unseal(&label, &capsules);
        self.ask(caller, wanted, task, within, open).await
    }

    /// Derives a secret for each selector.
    ///
    /// # Errors
    /// Those of [`Requests::ask`].
    pub async fn derive(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        selectors: Vec<Selector>,
        within: Duration,
    ) -> Result<Vec<SecretBytes>, ServiceError> {
        let task = GatewayTask::Derive(selectors.iter().map(|selector| selector.to_vec().into()).collect());
        let inputs: Vec<Vec<u8>> = selectors.iter().map(|selector| self.derivation_input(wanted, selector)).collect();
        let derive = move |reply: &Reply| reply.derive(&inputs);
        self.ask(caller, wanted, task, within, derive).await
    }
}
