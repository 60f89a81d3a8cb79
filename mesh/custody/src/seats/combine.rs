//! Combines the shares of several seats, although some may be false.
//!
//! Nobody publishes the right share of a seat, because that would need storage for every key. Shares are therefore
//! compared with each other: t of them determine a polynomial, and all honest ones are on the same. The functions try
//! one choice of t seats after another. A [`SeatPlan`] has at most about 2,000, and only false shares make more than
//! the first one necessary.

use super::{ExchangeError, ExchangePartial, POINT_BYTES, PublicShare, SeatPlan};
use crate::suite::{self, Element, P256};

/// A combined point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Combined {
    /// The compressed point.
    pub point: [u8; POINT_BYTES],
    /// Shares that are invalid or belong to another key, by their index in the caller's list.
    pub culprits: Vec<usize>,
}

/// Returns the public key of a label if the shares of at least t + `dishonest` seats agree on it.
///
/// Every group of that size has t honest seats if at most `dishonest` custodians lie, so the key is the right one.
///
/// # Errors
/// [`ExchangeError::NotEnough`] or [`ExchangeError::Disagreement`]. More shares can help.
pub fn combine_public(
    plan: SeatPlan,
    shares: &[PublicShare],
    dishonest: usize,
) -> Result<[u8; POINT_BYTES], ExchangeError> {
    combine_public_with_culprits(plan, shares, dishonest).map(|combined| combined.point)
}

/// Like [`combine_public`], and names the shares that do not belong to the key.
///
/// # Errors
/// The errors of [`combine_public`].
pub(crate) fn combine_public_with_culprits(
    plan: SeatPlan,
    shares: &[PublicShare],
    dishonest: usize,
) -> Result<Combined, ExchangeError> {
    let offers = Offers::new(plan, shares.iter(), |_| true);
    let (have, need) = (offers.usable.len(), usize::from(plan.threshold).saturating_add(dishonest));
    let Some(spare) = have.checked_sub(need) else {
        return Err(ExchangeError::NotEnough { have, need, culprits: offers.culprits });
    };
    for set in offers.choices() {
        let (chosen, others) = offers.split(set);
        let points = points(&chosen);
        let outliers: Vec<usize> = outliers(&points, &others).take(spare + 1).collect();
        if outliers.len() <= spare {
            return offers.combined(&points, outliers);
        }
    }
    Err(ExchangeError::Disagreement { have, need, culprits: offers.culprits })
}

/// Returns `point` multiplied by the key whose public half `is_expected` accepts, from the partials of at least t
/// seats. Each partial comes with the binding that its custodian was asked to use.
///
/// # Errors
/// [`ExchangeError::Point`] if the point is invalid; [`ExchangeError::NotEnough`] or [`ExchangeError::Disagreement`] if
/// more partials can help.
pub fn combine_exchange(
    plan: SeatPlan,
    point: &[u8; POINT_BYTES],
    partials: &[(&ExchangePartial, &[u8])],
    is_expected: &dyn Fn(&[u8; POINT_BYTES]) -> bool,
) -> Result<[u8; POINT_BYTES], ExchangeError> {
    combine_exchange_with_culprits(plan, point, partials, is_expected).map(|combined| combined.point)
}

/// Like [`combine_exchange`], and names the partials that do not belong to the key.
///
/// # Errors
/// The errors of [`combine_exchange`].
pub(crate) fn combine_exchange_with_culprits(
    plan: SeatPlan,
    point: &[u8; POINT_BYTES],
    partials: &[(&ExchangePartial, &[u8])],
    is_expected: &dyn Fn(&[u8; POINT_BYTES]) -> bool,
) -> Result<Combined, ExchangeError> {
    let base = suite::parse_point::<P256>(point).ok_or(ExchangeError::Point)?;
    let offers = Offers::new(plan, partials.iter().map(|(partial, _)| partial.share()), |place| {
        let (partial, binding) = partials[place];
        partial.is_proven(base, point, binding)
    });
    let (have, need) = (offers.usable.len(), usize::from(plan.threshold));
    if have < need {
        return Err(ExchangeError::NotEnough { have, need, culprits: offers.culprits });
    }
    for set in offers.choices() {
        let (chosen, others) = offers.split(set);
        let points = points(&chosen);
        if interpolate(&points).is_some_and(|key| is_expected(&key)) {
            let value = |(place, share): &Offer<'_>| (share.seat(), partials[*place].0.value().expose());
            let values: Vec<_> = chosen.iter().map(value).collect();
            return offers.combined(&values, outliers(&points, &others).collect());
        }
    }
    Err(ExchangeError::Disagreement { have, need, culprits: offers.culprits })
}

/// A share and its index in the caller's list.
type Offer<'a> = (usize, &'a PublicShare);

/// A caller's list.
struct Offers<'a> {
    plan: SeatPlan,
    /// Valid shares of distinct seats.
    usable: Vec<Offer<'a>>,
    /// The other ones.
    culprits: Vec<usize>,
}

impl<'a> Offers<'a> {
    /// Takes the first valid share of each seat that exists.
    fn new(plan: SeatPlan, shares: impl Iterator<Item = &'a PublicShare>, is_valid: impl Fn(usize) -> bool) -> Self {
        let (mut usable, mut culprits, mut taken) = (Vec::new(), Vec::new(), 0u64);
        for (place, share) in shares.enumerate() {
            let bit = plan.bit(share.seat());
            if bit & !taken != 0 && is_valid(place) {
                taken |= bit;
                usable.push((place, share));
            } else {
                culprits.push(place);
            }
        }
        Offers { plan, usable, culprits }
    }

    /// Returns every set of t usable seats.
    fn choices(&self) -> impl Iterator<Item = u64> {
        let usable = self.usable.iter().fold(0u64, |seats, (_, share)| seats | self.plan.bit(share.seat()));
        self.plan.sets(self.plan.threshold).filter(move |set| set & !usable == 0)
    }

    /// Returns the usable shares of the seats in a set, and the others.
    fn split(&self, set: u64) -> (Vec<Offer<'a>>, Vec<Offer<'a>>) {
        self.usable.iter().copied().partition(|(_, share)| set & self.plan.bit(share.seat()) != 0)
    }

    /// Combines the points of t seats.
    fn combined(&self, points: &[(u8, &Element<P256>)], outliers: Vec<usize>) -> Result<Combined, ExchangeError> {
        let point = interpolate(points).ok_or(ExchangeError::Degenerate)?;
        let mut culprits = [self.culprits.clone(), outliers].concat();
        culprits.sort_unstable();
        Ok(Combined { point, culprits })
    }
}

fn points<'a>(offers: &[Offer<'a>]) -> Vec<(u8, &'a Element<P256>)> {
    offers.iter().map(|(_, share)| (share.seat(), share.point())).collect()
}

/// Returns the value at zero, compressed; `None` for the identity.
fn interpolate(points: &[(u8, &Element<P256>)]) -> Option<[u8; POINT_BYTES]> {
    suite::point_bytes::<P256>(&suite::interpolate::<P256>(0, points)?)?.try_into().ok()
}

/// Returns those of the other shares that are not on the polynomial through `points`.
fn outliers(points: &[(u8, &Element<P256>)], others: &[Offer<'_>]) -> impl Iterator<Item = usize> {
    let fits =
        move |share: &PublicShare| suite::interpolate::<P256>(share.seat(), points).as_ref() == Some(share.point());
    others.iter().filter(move |(_, share)| !fits(share)).map(|(place, _)| *place)
}
