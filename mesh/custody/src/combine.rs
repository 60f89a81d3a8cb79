//! Verifies partials, and combines them by Lagrange interpolation in the exponent.
//!
//! Guarantees: a returned payload is the one that was sealed, and t members of each committee proved that they opened this
//! capsule for this request (I12). The capsule's key commitment alone would not show that, because the maker of a capsule can
//! compute its partials without any share. If one of the first t proofs is invalid, all are checked; invalid partials are
//! named and the others are combined. The root and combinations of its shares are never computed, only r·Yᵢ of this capsule
//! (I1).
//!
//! The caller collects partials of one sharing epoch per committee and acts on culprits. A culprit is identified by its
//! index in the caller's list, because only the caller knows who sent it. Before blaming the member that the partial
//! names, compare that member with the signer of the message.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use crate::capsule::{OpenFailure, VerifiedCapsule};
use crate::partial::{Partial, PartialError};
use crate::secret::SecretPoint;
use crate::share::RootPublic;
use crate::suite::{self, Suite};
use crate::threshold::MemberIndex;

/// A partial, with the binding that its custodian was asked to use.
#[derive(Debug, Clone, Copy)]
pub struct BoundPartial<'a, C: Suite> {
    pub partial: &'a Partial<C>,
    /// The request that the partial must answer.
    pub binding: &'a [u8],
}

/// An invalid partial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Culprit {
    /// Index in the list of partials, counted from 0.
    pub offer: usize,
    /// Position of the committee that the partial names, counted from 0.
    pub committee: usize,
    /// The member that the partial names.
    pub index: MemberIndex,
    pub reason: PartialError,
}

/// An opened capsule.
pub struct Opened {
    pub payload: Zeroizing<Vec<u8>>,
    /// Invalid partials that were found; empty if the first t of each committee were valid.
    pub culprits: Vec<Culprit>,
}

impl std::fmt::Debug for Opened {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Opened").field("culprits", &self.culprits).finish_non_exhaustive()
    }
}

/// The reason why a capsule was not opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CombineError {
    /// The roots differ from those the capsule was verified for, or are in another order.
    #[error("the given roots are not those of the capsule")]
    OtherRoots,
    /// A committee has too few usable partials; more of them help. Names the first such committee.
    #[error("committee {committee} sent {have} usable partials; {need} are needed")]
    NotEnough {
        /// The committee's position, counted from 0.
        committee: usize,
        /// Number of distinct members that sent a usable partial.
        have: usize,
        need: usize,
        /// Invalid partials; empty if there were too few partials in any case, so that proofs were not checked.
        culprits: Vec<Culprit>,
    },
    /// No token computed the value of a hardware term: see [`crate::hardware`].
    #[error("the value of hardware term {term} is missing")]
    MissingTerm {
        /// Its index, counted from 0.
        term: usize,
    },
    /// The values of its [`crate::mask`] are missing or false. Answers of other custodians can help.
    #[error("the custodians' values do not remove the capsule's mask")]
    Masked,
    /// All proofs are valid but the capsule does not open, so the sealer made it that way. Retrying does not help.
    #[error("the capsule was sealed incorrectly; no partials can open it")]
    CapsuleUnsound {
        /// Invalid partials that were found as well.
        culprits: Vec<Culprit>,
    },
}

impl CombineError {
    /// Returns the invalid partials that were found.
    pub fn culprits(&self) -> &[Culprit] {
        match self {
            Self::NotEnough { culprits, .. } | Self::CapsuleUnsound { culprits } => culprits,
            Self::OtherRoots | Self::MissingTerm { .. } | Self::Masked => &[],
        }
    }
}

/// Opens `capsule` with partials of at least t members of every committee. Additional partials replace invalid ones.
///
/// `publics` are the roots of the capsule in its order, each in the sharing epoch in which the partials were made.
///
/// # Errors
/// [`CombineError::NotEnough`] if more or better partials could help; otherwise a permanent reason.
pub fn combine<C: Suite>(
    capsule: &VerifiedCapsule<C>,
    publics: &[RootPublic<C>],
    offers: &[BoundPartial<'_, C>],
) -> Result<Opened, CombineError> {
    if !publics.iter().map(RootPublic::group_key).eq(capsule.group_keys().iter().map(Vec::as_slice)) {
        return Err(CombineError::OtherRoots);
    }
    let offered = |committee: usize| offers.iter().filter(|offer| offer.partial.committee() == committee).count();
    let chosen = match choose(publics, offers) {
        Err(short) if offered(short.committee) < short.need => return Err(short.named(Vec::new())),
        // A member may have used the index of another one. Unless it is named, it can do so in every request.
        chosen => chosen.ok(),
    };
    let verify = |offer: &BoundPartial<'_, C>| match publics.get(offer.partial.committee()) {
        Some(public) => offer.partial.verify(public, capsule, offer.binding),
        None => Err(PartialError::ForeignRoot),
    };
    if let Some(chosen) = chosen
        && chosen.iter().flat_map(BTreeMap::values).all(|offer| verify(offer).is_ok())
        && let Ok(payload) = attempt(capsule, &chosen)
    {
        return Ok(Opened { payload, culprits: Vec::new() });
    }
    let (mut culprits, mut honest) = (Vec::new(), Vec::new());
    for (place, offer) in offers.iter().enumerate() {
        let partial = offer.partial;
        match verify(offer) {
            Ok(()) => honest.push(offer),
            Err(reason) => {
                culprits.push(Culprit { offer: place, committee: partial.committee(), index: partial.index(), reason })
            }
        }
    }
    let chosen = match choose(publics, honest) {
        Ok(chosen) => chosen,
        Err(short) => return Err(short.named(culprits)),
    };
    match attempt(capsule, &chosen) {
        Ok(payload) => Ok(Opened { payload, culprits }),
        Err(OpenFailure::WrongKey | OpenFailure::BadCiphertext) => Err(CombineError::CapsuleUnsound { culprits }),
    }
}

/// The t partials chosen for one committee, by member index.
type Chosen<'a, C> = BTreeMap<u8, &'a BoundPartial<'a, C>>;

/// A committee with too few distinct members.
struct Short {
    committee: usize,
    have: usize,
    need: usize,
}

impl Short {
    fn named(self, culprits: Vec<Culprit>) -> CombineError {
        let Short { committee, have, need } = self;
        CombineError::NotEnough { committee, have, need, culprits }
    }
}

/// Chooses the first t partials of distinct members for each committee.
fn choose<'a, C: Suite>(
    publics: &[RootPublic<C>],
    offers: impl IntoIterator<Item = &'a BoundPartial<'a, C>>,
) -> Result<Vec<Chosen<'a, C>>, Short> {
    let mut chosen: Vec<Chosen<'a, C>> = publics.iter().map(|_| BTreeMap::new()).collect();
    for offer in offers {
        let (committee, index) = (offer.partial.committee(), offer.partial.index());
        let Some(public) = publics.get(committee) else { continue };
        if !public.threshold().contains(index) || chosen[committee].len() == usize::from(public.threshold().t()) {
            continue;
        }
        chosen[committee].entry(index.get()).or_insert(offer);
    }
    for (committee, (public, partials)) in publics.iter().zip(&chosen).enumerate() {
        let (have, need) = (partials.len(), public.threshold().t().into());
        if have < need {
            return Err(Short { committee, have, need });
        }
    }
    Ok(chosen)
}

fn attempt<C: Suite>(
    capsule: &VerifiedCapsule<C>,
    chosen: &[Chosen<'_, C>],
) -> Result<Zeroizing<Vec<u8>>, OpenFailure> {
    let mut shared = Vec::with_capacity(chosen.len());
    for partials in chosen {
        let values: Vec<_> = partials.iter().map(|(index, offer)| (*index, offer.partial.value().expose())).collect();
        shared.push(SecretPoint::new(suite::interpolate::<C>(0, &values).ok_or(OpenFailure::WrongKey)?));
    }
    capsule.open(&shared)
}
