//! Combines the answers to a gateway's request.
//!
//! A result is returned only if it is right: every partial and every part of a derived value is proven (I12).

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_custody::derive::{DerivedPartial, combine_derived};
use keymesh_custody::hardware::{StoredCapsule, TermKey, TermValue};
use keymesh_custody::mask::Layers;
use keymesh_custody::{
    BoundPartial, Capsule, CombineError, Opened, Partial, Ristretto, RootPublic, VerifiedCapsule, combine,
};
use keymesh_wire::api::QuorumReleased;
use keymesh_wire::codec;
use keymesh_wire::gateway::{GatewayRequest, GatewayTask};
use keymesh_wire::ids::{BlobHash, NodeId};
use keymesh_wire::label::PartialPurpose;
use keymesh_wire::sealing::recipient::Open;
use keymesh_wire::secret::{SecretBytes, wipe_deep_stack_after};
use keymesh_wire::time::WallTime;
use zeroize::Zeroizing;

use crate::{ItemAnswers, Request};

/// The custodians' answers to one request.
pub struct Reply {
    /// The capsule of the version; empty unless the request opens it.
    pub capsule: Vec<u8>,
    /// The hash of the capsule's envelope, if it has a mask.
    pub envelope: Option<BlobHash>,
    /// The public keys of the root's committees in their present epochs.
    pub publics: Arc<Vec<RootPublic<Ristretto>>>,
    pub parts: Vec<ItemAnswers>,
}

/// The reason why answers cannot be used.
#[derive(Debug, Default)]
pub struct Unusable {
    /// Custodians whose answers are false.
    pub culprits: BTreeSet<NodeId>,
    /// Custodians that include at least one with a false answer.
    pub suspects: BTreeSet<NodeId>,
    pub reason: String,
}

impl Unusable {
    fn because(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), ..Self::default() }
    }
}

impl Reply {
    /// Opens the answers in a node's response to a gateway's request, with the one-time key of the gateway. `publics` are
    /// the public keys of the root in the response. Also returns the custodians whose answers cannot be opened.
    pub fn read(
        asked: &GatewayRequest,
        secret: &impl Open,
        released: QuorumReleased,
        publics: Arc<Vec<RootPublic<Ristretto>>>,
        now: WallTime,
    ) -> (Self, BTreeSet<NodeId>) {
        let subject = match &asked.task {
            GatewayTask::Open(_) => BlobHash::of(&released.capsule),
            task => BlobHash::of(&codec::encode(task)),
        };
        let request = Request {
            purpose: PartialPurpose::Gateway,
            tenant: asked.tenant,
            request: asked.request,
            subject,
            recipient: asked.recipient,
            root: released.root,
        };
        let (mut parts, mut culprits) = (Vec::new(), BTreeSet::new());
        secret.with_prepared(|secret| {
            for sealed in &released.partials {
                let is_fresh = sealed.expires >= now;
                let (items, is_masked) = (asked.task.items(), released.envelope.is_some());
                match ItemAnswers::open_masked(&request, &secret, &sealed.into(), items, is_masked).filter(|_| is_fresh)
                {
                    Some(part) => parts.push(part),
                    None => drop(culprits.insert(sealed.custodian)),
                }
            }
        });
        (Self { capsule: released.capsule, envelope: released.envelope, publics, parts }, culprits)
    }

    /// Opens the version of a key that the request names. Its capsule has one of these labels, and `terms` are the keys of its
    /// root's hardware terms.
    ///
    /// # Errors
    /// [`Unusable`].
    pub fn open(&self, labels: &[Vec<u8>], terms: &[TermKey]) -> Result<SecretBytes, Unusable> {
        let broken = |error: &dyn ToString| Unusable::because(format!("the capsule: {}", error.to_string()));
        let stored = StoredCapsule::from_bytes(&self.capsule, !terms.is_empty()).map_err(|error| broken(&error))?;
        let layers = stored.verify_layers(labels, self.envelope.as_ref().map(BlobHash::as_bytes), &self.publics, terms);
        let Layers { capsule, hardware, mask } = layers.map_err(|error| broken(&error))?;
        let values = self.parts.iter().filter_map(|part| {
            let term = part.committee().checked_sub(self.publics.len())?;
            let value = TermValue::from_bytes(part.item(0)?)?;
            hardware.accepts(term, &value).then_some((term, value))
        });
        let values: Vec<(usize, TermValue)> = values.collect();
        let opened = self.open_item(&capsule, 0)?;
        let opened = opened.ok_or_else(|| Unusable::because("the capsule was sealed incorrectly"))?;
        let value = |term: usize| values.iter().find(|(known, _)| *known == term).map(|(_, value)| value);
        let inner = hardware.open(opened.payload, value).map_err(Unusable::because)?;
        let Some(mask) = mask else { return Ok(secret(inner)) };
        let values: Vec<_> = self.parts.iter().map(|part| &part.values).collect();
        let unmasked = wipe_deep_stack_after(|| mask.unmask(&inner, &values)).ok_or_else(|| Unusable {
            suspects: self.parts.iter().map(ItemAnswers::custodian).collect(),
            ..Unusable::because(CombineError::Masked)
        })?;
        Ok(secret(unmasked.payload))
    }

    /// Opens capsules of sealed data. The result for a capsule that cannot be opened is `None`.
    ///
    /// # Errors
    /// [`Unusable`].
    pub fn unseal(&self, label: &[u8], capsules: &[Vec<u8>]) -> Result<Vec<Option<SecretBytes>>, Unusable> {
        let open = |(item, capsule): (usize, &Vec<u8>)| -> Result<Option<SecretBytes>, Unusable> {
            let capsule = Capsule::<Ristretto>::from_bytes(capsule).ok();
            let verified = capsule.and_then(|capsule| capsule.verify(label, &self.publics).ok());
            let Some(capsule) = verified else { return Ok(None) };
            Ok(self.open_item(&capsule, item)?.map(|opened| secret(opened.payload)))
        };
        capsules.iter().enumerate().map(open).collect()
    }

    /// Returns the secret that custodians derived from each input.
    ///
    /// # Errors
    /// [`Unusable`].
    pub fn derive(&self, inputs: &[Vec<u8>]) -> Result<Vec<SecretBytes>, Unusable> {
        let derive = |(item, input): (usize, &Vec<u8>)| -> Result<SecretBytes, Unusable> {
            let mut value = Zeroizing::new(Vec::<u8>::with_capacity(self.publics.len() * 64));
            for committee in 0..self.publics.len() {
                value.extend_from_slice(&self.derive_part(committee, item, input)?);
            }
            Ok(secret(value))
        };
        inputs.iter().enumerate().map(derive).collect()
    }

    /// Opens the capsule of an item; `None` if its creator made it unreadable.
    fn open_item(&self, capsule: &VerifiedCapsule<Ristretto>, item: usize) -> Result<Option<Opened>, Unusable> {
        let mut unusable = Unusable::default();
        let mut partials: Vec<(&ItemAnswers, Partial<Ristretto>, Vec<u8>)> = Vec::new();
        for part in self.parts.iter().filter(|part| part.committee() < self.publics.len()) {
            let partial = part.item(item).and_then(|bytes| Partial::from_bytes(bytes).ok());
            match partial.filter(|partial| partial.committee() == part.committee()) {
                Some(partial) => partials.push((part, partial, part.bound(item))),
                // The capsule is valid, so an honest custodian would have opened it.
                None => drop(unusable.culprits.insert(part.custodian())),
            }
        }
        let offers: Vec<_> = partials.iter().map(|(_, partial, binding)| BoundPartial { partial, binding }).collect();
        match wipe_deep_stack_after(|| combine(capsule, &self.publics, &offers)) {
            Ok(opened) => Ok(Some(opened)),
            Err(CombineError::CapsuleUnsound { .. }) => Ok(None),
            Err(error) => Err(unusable.with(&error, |offer| partials.get(offer).map(|(part, ..)| *part))),
        }
    }

    /// Combines the parts of one committee of the value that is derived for an item.
    fn derive_part(&self, committee: usize, item: usize, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, Unusable> {
        let mut unusable = Unusable::default();
        let mut partials: Vec<(&ItemAnswers, DerivedPartial<Ristretto>, Vec<u8>)> = Vec::new();
        for part in self.parts.iter().filter(|part| part.committee() == committee) {
            let partial = part.item(item).and_then(|bytes| DerivedPartial::from_bytes(bytes).ok());
            match partial.filter(|partial| partial.committee() == committee) {
                Some(partial) => partials.push((part, partial, part.bound(item))),
                None => drop(unusable.culprits.insert(part.custodian())),
            }
        }
        let offers: Vec<_> = partials.iter().map(|(_, partial, binding)| (partial, binding.as_slice())).collect();
        wipe_deep_stack_after(|| combine_derived(&self.publics[committee], input, &offers))
            .map(|derived| derived.value)
            .map_err(|error| unusable.with(&error, |offer| partials.get(offer).map(|(part, ..)| *part)))
    }
}

impl Unusable {
    /// Adds an error, and the custodians whose parts caused it.
    fn with<'p>(mut self, error: &CombineError, part: impl Fn(usize) -> Option<&'p ItemAnswers>) -> Self {
        self.reason = error.to_string();
        self.culprits
            .extend(error.culprits().iter().filter_map(|culprit| part(culprit.offer)).map(ItemAnswers::custodian));
        self
    }
}

fn secret(mut payload: Zeroizing<Vec<u8>>) -> SecretBytes {
    SecretBytes::from_vec(std::mem::take(&mut *payload))
}
