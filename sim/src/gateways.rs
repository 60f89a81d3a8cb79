//! Gateways: enrolled machines that use keys for their clients.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_custody::RootPublic;
use keymesh_opening::Reply;
use keymesh_wire::api::QuorumReleased;
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::{GatewayRequest, GatewayTask};
use keymesh_wire::ids::{KeyId, NodeId, TenantId};
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::time::WallTime;
use rand_core::CryptoRng;

use crate::agents::Agent;
use crate::node::EPOCH;

/// A gateway's request for one of its clients, with the one-time key that opens the answers.
#[derive(Debug)]
pub(crate) struct ClientRequest {
    pub signed: Verified<GatewayRequest>,
    pub(crate) recipient: OneTimeKeys,
}

impl ClientRequest {
    /// Signs a request of a gateway at virtual millisecond `at`.
    pub fn new(
        gateway: &Agent,
        (tenant, client, key): (TenantId, &str, KeyId),
        task: GatewayTask,
        at: u64,
        rng: &mut impl CryptoRng,
    ) -> Self {
        let recipient = OneTimeKeys::hybrid(rng);
        let request = GatewayRequest {
            suite: recipient.suite(),
            tenant,
            request: recipient.request(),
            agent: gateway.id(),
            issued: WallTime(EPOCH + at),
            client: client.to_owned(),
            key,
            version: None,
            recipient: recipient.recipient(),
            task,
            proof: None,
            origin: None,
        };
        Self { signed: Verified::sign(request, &gateway.identity), recipient }
    }

    /// Opens a node's answer. Also returns the custodians whose answers cannot be opened.
    ///
    /// # Errors
    /// If the public keys in the answer cannot be decoded.
    pub fn open(&self, answer: &QuorumReleased) -> Result<(Reply, BTreeSet<NodeId>), String> {
        let publics: Result<Vec<_>, _> =
            answer.committees.iter().map(|public| RootPublic::from_bytes(public)).collect();
        let publics = Arc::new(publics.map_err(|error| error.to_string())?);
        Ok(Reply::read(&self.signed, &self.recipient, answer.clone(), publics, self.signed.issued))
    }
}
