//! Shortens a failing sequence with a limited number of attempts.

/// Removes ever smaller parts of `items`, but never the last item, at which the sequence fails.
///
/// `fails` returns the part of a sequence that ran if it still fails. It is called at most `attempts` times.
pub(crate) fn shorten<T: Clone, E>(
    mut items: Vec<T>,
    mut attempts: usize,
    mut fails: impl FnMut(&[T]) -> Result<Option<Vec<T>>, E>,
) -> Result<(), E> {
    let mut size = items.len();
    while size > 1 {
        size = size.min(items.len()).div_ceil(2);
        let mut start = 0;
        while start + 1 < items.len() && attempts > 0 {
            attempts -= 1;
            let end = (start + size).min(items.len() - 1);
            match fails(&[&items[..start], &items[end..]].concat())? {
                Some(shorter) => items = shorter,
                None => start = end,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the shortest sequence with 3, 11 and 15 that was found, and the number of attempts.
    fn shortened(limit: usize) -> (Vec<u8>, usize) {
        let (mut shortest, mut attempts) = ((0..16).collect::<Vec<u8>>(), 0);
        let result = shorten(shortest.clone(), limit, |items| {
            attempts += 1;
            let fails = [3, 11, 15].iter().all(|needed| items.contains(needed));
            if fails {
                shortest = items.to_vec();
            }
            Ok::<_, ()>(fails.then(|| items.to_vec()))
        });
        assert_eq!(result, Ok(()));
        (shortest, attempts)
    }

    #[test]
    fn only_the_needed_items_remain() {
        assert_eq!(shortened(20).0, [3, 11, 15]);
    }

    #[test]
    fn the_attempts_are_limited() {
        assert_eq!(shortened(4).1, 4);
    }
}
