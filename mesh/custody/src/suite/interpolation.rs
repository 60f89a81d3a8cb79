//! Lagrange interpolation of shares, and of points that were multiplied with shares.

use super::{Element, Scalar, Suite, identity, invert, multiple, one, small, zero};

/// Returns the Lagrange coefficient at zero of `index` among `indexes`, which are distinct, non-zero and include
/// `index`.
pub(crate) fn lagrange_at_zero<C: Suite>(index: u8, indexes: &[u8]) -> Option<Scalar<C>> {
    lagrange_at::<C>(0, index, indexes)
}

/// Returns the Lagrange coefficient of `index` at `place` instead of zero.
pub(crate) fn lagrange_at<C: Suite>(place: u8, index: u8, indexes: &[u8]) -> Option<Scalar<C>> {
    let (place, own) = (small::<C>(place), small::<C>(index));
    let (mut numerator, mut denominator) = (one::<C>(), one::<C>());
    for &other in indexes.iter().filter(|&&other| other != index) {
        let other = small::<C>(other);
        numerator = numerator * (other - place);
        denominator = denominator * (other - own);
    }
    Some(numerator * invert::<C>(&denominator)?)
}

/// Returns the value at `place` of the polynomial of lowest degree, in the exponent, through `points`. Each point comes
/// with its own place; these are distinct. The duration depends only on the places, so the points may be secret.
pub(crate) fn interpolate<C: Suite>(place: u8, points: &[(u8, &Element<C>)]) -> Option<Element<C>> {
    let places: Vec<u8> = points.iter().map(|(own, _)| *own).collect();
    let Some((numerators, denominator)) = small_coefficients(place, &places) else {
        let add = |sum, (own, point): &(u8, &Element<C>)| {
            Some(sum + C::public_multiple(&lagrange_at::<C>(place, *own, &places)?, point))
        };
        return points.iter().try_fold(identity::<C>(), add);
    };
    // This needs one multiplication with a full scalar at most, instead of one for each point.
    let sum = points.iter().zip(numerators).fold(identity::<C>(), |sum, ((_, point), numerator)| {
        let product = multiple(identity::<C>(), **point, numerator.unsigned_abs());
        if numerator < 0 { sum - product } else { sum + product }
    });
    if denominator == 1 {
        Some(sum)
    } else {
        Some(C::public_multiple(&invert::<C>(&multiple(zero::<C>(), one::<C>(), denominator))?, &sum))
    }
}

/// Returns the Lagrange coefficients at `place` as numerators and their common denominator, or `None` if they are too
/// large. Those of usual committees have one or two digits.
fn small_coefficients(place: u8, places: &[u8]) -> Option<(Vec<i32>, u32)> {
    let fraction = |own: &u8| {
        let product = |from: u8| {
            let mut differences =
                places.iter().filter(|other| *other != own).map(|other| i64::from(*other) - i64::from(from));
            differences.try_fold(1, i64::checked_mul)
        };
        let (numerator, denominator) = (product(place)?, product(*own)?);
        let divisor = greatest_common_divisor(numerator, denominator) * denominator.signum();
        Some((numerator.checked_div(divisor)?, denominator.checked_div(divisor)?))
    };
    let fractions: Vec<(i64, i64)> = places.iter().map(fraction).collect::<Option<_>>()?;
    let least_multiple =
        |common: i64, (_, own): &(i64, i64)| common.checked_mul(own / greatest_common_divisor(common, *own));
    let common = fractions.iter().try_fold(1, least_multiple)?;
    let numerators = fractions.iter().map(|(numerator, own)| numerator.checked_mul(common / own)?.try_into().ok());
    Some((numerators.collect::<Option<_>>()?, common.try_into().ok()?))
}

fn greatest_common_divisor(one: i64, other: i64) -> i64 {
    if other == 0 { one.abs() } else { greatest_common_divisor(other, one % other) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::{P256, Ristretto};

    /// Checks the result against a known polynomial in the exponent, for small and large coefficients.
    fn finds_the_polynomial<C: Suite>() {
        let subsets = (1..32u8).map(|set| (1..=5).filter(|own| set >> (own - 1) & 1 == 1).collect());
        let large = [vec![9, 2, 7, 13, 4, 11, 5], vec![255, 1, 101, 53, 199], (1..=40).step_by(2).collect()];
        for places in subsets.chain(large) {
            let value = |place: u8| {
                let coefficients = (0..places.len() as u8).map(|seed| C::scalar_from_wide(&[seed + 1; 64]));
                C::generator_times(&coefficients.fold(zero::<C>(), |sum, next| sum * small::<C>(place) + next))
            };
            let values: Vec<Element<C>> = places.iter().map(|own| value(*own)).collect();
            let points: Vec<(u8, &Element<C>)> = places.iter().copied().zip(&values).collect();
            for place in [0, 3, 254] {
                assert!(interpolate::<C>(place, &points) == Some(value(place)), "{places:?} at {place}");
            }
        }
    }

    #[test]
    fn interpolation_finds_the_polynomial_in_both_groups() {
        finds_the_polynomial::<Ristretto>();
        finds_the_polynomial::<P256>();
        assert_eq!(small_coefficients(0, &[1, 2, 3]), Some((vec![3, -3, 1], 1)));
        assert_eq!(small_coefficients(0, &[255, 1, 101, 53, 199]), None);
    }
}
