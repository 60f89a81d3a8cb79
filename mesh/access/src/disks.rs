//! The reports of a fleet's machine: that it runs, which secrets its disks have, and which keys of others it needs.

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_wire::body::SignedMark;
use keymesh_wire::disks::{self, Awaited, Content, DiskAnswer, DiskClaim, DiskReport, MarkStatus, SendReport, Wish};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::{KeyId, PrincipalId, RequestId, TenantId};
use keymesh_wire::sign::{Identity, Signer as _};
use keymesh_wire::time::{Millis, WallTime};

use crate::agent::Agent;
use crate::agreement::Confirmable;
use crate::keys::Known;
use crate::node_pool::NodePoolError;

impl Confirmable for DiskAnswer {
    fn agrees_with(&self, other: &Self) -> bool {
        self == other
    }
}

impl Agent {
    /// Reports that this machine runs, and returns its marks of these keys. Several nodes have to agree, so that an honest one has
    /// told the custodians.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn report_presence(
        &self,
        tenant: TenantId,
        keys: &[KeyId],
        known: &Known,
    ) -> Result<DiskAnswer, NodePoolError> {
        let keys: Vec<KeyId> = keys.iter().copied().take(disks::MAX_KEYS).collect();
        let exchange = self.report(tenant, move |_| Content::Presence(keys.clone()));
        self.for_votes().ask_for_agreement(known, exchange).map(|(answered, _)| answered.value)
    }

    /// Publishes the public half of a disk's secret, or that no disk proves anything. It replaces the mark in `status`. Only the next
    /// [`Agent::report_presence`] shows whether it counts.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn mark_disk(
        &self,
        (tenant, key): (TenantId, KeyId),
        status: &MarkStatus,
        secret: Option<PrincipalId>,
        known: &Known,
    ) -> Result<(), NodePoolError> {
        let time = self.platform.wall().max(status.time.plus(Millis(1)));
        let signed = SignedMark::sign(key, status.tenure, time, secret, &self.identity);
        let exchange = self.report(tenant, move |_| Content::Mark(Box::new(signed.clone())));
        // A single node could drop the mark, and so keep an earlier secret valid.
        self.for_votes().ask_for_agreement(known, move |client| exchange(client).map(drop)).map(drop)
    }

    /// Asks for the key of another machine's disk, which has these secrets. Returns the decision that is missing, unless none would
    /// help. Repeat this every [`disks::CLAIM_INTERVAL`].
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn claim_disk(
        &self,
        (tenant, key): (TenantId, KeyId),
        wish: Wish,
        secrets: Vec<Identity>,
        known: &Known,
    ) -> Result<Option<Awaited>, NodePoolError> {
        let agent = self.identity.principal();
        let claim = move |issued| Content::Claim(DiskClaim::new((tenant, key), wish, (agent, issued), &secrets));
        let exchange = self.report(tenant, claim);
        let asked = self.for_votes().ask_for_agreement(known, move |client| Ok(Waits(exchange(client)?.waits_for)));
        asked.map(|(answered, _)| answered.value.0)
    }

    /// Returns the exchange with one node. Each node gets a report of its own, so that their custodians' answers do not mix.
    fn report<F: Fn(WallTime) -> Content>(
        &self,
        tenant: TenantId,
        content: F,
    ) -> impl Fn(Client) -> Result<DiskAnswer, ClientError> + use<F> {
        let (platform, identity, contacts) = (self.platform.clone(), self.identity.clone(), self.contacts.clone());
        move |mut client: Client| {
            let (request, issued) = (RequestId::from_bytes(platform.random_bytes()), platform.wall());
            let report = DiskReport::sign(tenant, request, issued, content(issued), &identity);
            let mut sent = SendReport::from(&report);
            if matches!(report.content, Content::Mark(_)) {
                let quote = identity.quote(&Challenge::of_request(&report));
                sent.quote = quote.map_err(|source| ClientError::NoQuote { address: client.address(), source })?;
            }
            client.post_json(disks::PATH, &sent).inspect(|_| contacts.keep(client))
        }
    }
}

/// A node's answer to a claim. It only selects a message, but a single node could drop the claim.
#[derive(Clone)]
struct Waits(Option<Awaited>);

impl Confirmable for Waits {
    fn agrees_with(&self, other: &Self) -> bool {
        self.0.is_some() == other.0.is_some()
    }

    // The first node's request can complete the transfer.
    fn is_covered_by(&self, other: &Self) -> bool {
        self.0.is_some() || other.0.is_none()
    }
}
