//! The new custodians' call for deals, as recovery holders verify it offline.

use std::collections::BTreeMap;

use keymesh_custody::epochs::{Change, ChangeError, EpochKey};
use keymesh_custody::{CommitteeError, Ristretto, RootPublic, Threshold};
use keymesh_wire::body::{Body, EpochMessage, EpochStatement, HolderSharing, Reshare};
use keymesh_wire::codec::base64_list;
use keymesh_wire::ids::{DocumentId, MeshId, StatementId, TenantId};
use keymesh_wire::statement::{CheckedStatement, StatementError};
use serde::{Deserialize, Serialize};

use crate::resharing::context::{index_of, session_context};
use crate::state::Document;

/// The signed statements of a call: the admins' proposal, the call, and the keys that the new custodians offered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecoveryCall {
    #[serde(with = "base64_list")]
    statements: Vec<Vec<u8>>,
}

/// A call whose signatures are valid. It does not prove that the admins endorsed the proposal.
#[derive(Debug)]
pub struct VerifiedCall {
    /// The proposal of the epoch.
    pub change: StatementId,
    pub reshare: Reshare,
    /// The sharing of the holders who are to deal.
    pub dealers: HolderSharing,
    pub call: StatementId,
    keys: Vec<EpochKey<Ristretto>>,
}

/// The reason why a call cannot be answered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    #[error("statement {place} is invalid: {source}")]
    Statement {
        /// The statement's position, counted from 0.
        place: usize,
        source: StatementError,
    },
    /// The statements do not form a call, or belong to several tenants.
    #[error("it is not a call of new custodians for the shares of recovery holders")]
    OtherStatements,
    /// A key was not offered by the custodian that it is for.
    #[error("a key for the new shares was not signed by its custodian")]
    ForeignKey,
    #[error(transparent)]
    Threshold(#[from] CommitteeError),
    #[error(transparent)]
    Keys(#[from] ChangeError),
}

impl RecoveryCall {
    /// Returns the newest valid call for a proposal. `None` until enough new custodians have offered keys.
    pub fn newest(document: &Document, change: &StatementId) -> Option<Self> {
        let is_call = |statement: &&CheckedStatement| match statement.body() {
            Some(Body::Sharing(EpochStatement { act: EpochMessage::CallDeals { change: of, .. }, .. })) => of == change,
            _ => false,
        };
        let statements = document.graph().entries().iter().map(|entry| &entry.statement);
        let calls = statements.filter(is_call).filter_map(|statement| {
            let call = Self::collect(document, &statement.id())?;
            call.verify(document.id().into()).ok()?;
            Some((document.graph().height(&statement.id()), call))
        });
        calls.max_by_key(|(height, _)| *height).map(|(_, call)| call)
    }

    /// Collects the statements of a call from a document. Returns `None` if one of them is missing.
    pub fn collect(document: &Document, call: &StatementId) -> Option<Self> {
        let envelope = |id: &StatementId| document.graph().envelope(id);
        let Some(Body::Sharing(EpochStatement { act: EpochMessage::CallDeals { change, offers }, .. })) =
            document.graph().get(call)?.body()
        else {
            return None;
        };
        let statements = [change, call].into_iter().chain(offers).map(envelope).collect::<Option<_>>()?;
        Some(Self { statements })
    }

    /// Verifies the signatures, and that every key comes from the new custodian that it is for.
    ///
    /// # Errors
    /// [`CallError`].
    pub fn verify(&self, tenant: TenantId) -> Result<VerifiedCall, CallError> {
        let read = |(place, bytes): (usize, &Vec<u8>)| {
            CheckedStatement::from_bytes(bytes).map_err(|source| CallError::Statement { place, source })
        };
        let statements: Vec<CheckedStatement> =
            self.statements.iter().enumerate().map(read).collect::<Result<_, _>>()?;
        let [proposal, call, offered @ ..] = statements.as_slice() else { return Err(CallError::OtherStatements) };
        let is_here = |statement: &CheckedStatement| statement.document() == DocumentId::from(tenant);
        let (Some(Body::ReshareRoot(reshare)), Some(Body::Sharing(message))) = (proposal.body(), call.body()) else {
            return Err(CallError::OtherStatements);
        };
        let EpochMessage::CallDeals { change, offers } = &message.act else { return Err(CallError::OtherStatements) };
        let is_about = *change == proposal.id() && message.sharing == reshare.sharing && statements.iter().all(is_here);
        let dealers = reshare.recovery.clone().filter(|_| is_about).ok_or(CallError::OtherStatements)?;
        let offered: BTreeMap<StatementId, &CheckedStatement> =
            offered.iter().map(|statement| (statement.id(), statement)).collect();
        let key = |offer: &StatementId| {
            let statement = offered.get(offer)?;
            let Some(Body::Sharing(EpochStatement { act: EpochMessage::OfferKey { change, key }, .. })) =
                statement.body()
            else {
                return None;
            };
            let key = EpochKey::<Ristretto>::from_bytes(key).ok()?;
            let is_own = index_of(&reshare.spec, &statement.author()) == Some(key.member());
            (is_own && *change == proposal.id()).then_some(key)
        };
        let keys = offers.iter().map(key).collect::<Option<_>>().ok_or(CallError::ForeignKey)?;
        Ok(VerifiedCall { change: proposal.id(), reshare: reshare.clone(), dealers, call: call.id(), keys })
    }
}

impl VerifiedCall {
    /// Returns the resharing from the holders to the new custodians. `holders` is the public side of the holders'
    /// sharing.
    ///
    /// # Errors
    /// [`CallError`] if a key has no valid proof, or there are too few.
    pub fn change(
        &self,
        mesh: MeshId,
        tenant: TenantId,
        holders: &RootPublic<Ristretto>,
    ) -> Result<Change<Ristretto>, CallError> {
        let threshold = Threshold::new(self.reshare.spec.threshold, self.reshare.spec.members.len())?;
        let context = session_context(mesh, tenant, self.reshare.sharing, self.change);
        Ok(Change::new(holders, threshold, self.keys.iter().cloned(), &context)?)
    }
}
