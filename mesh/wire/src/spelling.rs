//! Suggestions for mistyped words: "did you mean …?".

/// Returns the known word that `word` was probably meant to be. It prefers, in this order: a word that differs only in
/// case and punctuation (`eu-west1a`), one that shares its beginning or end (`eu-west-1a` for `aws/eu-west-1a`), and
/// one that differs in one or two letters.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let plain =
        |text: &str| text.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect::<String>();
    let (lower, letters) = (word.to_lowercase(), plain(word));
    let is_path = |rest: Option<&str>| rest.is_some_and(|rest| rest.starts_with('/') || rest.ends_with('/'));
    let contains = |long: &str, short: &str| is_path(long.strip_suffix(short)) || is_path(long.strip_prefix(short));
    let rank = |candidate: &str| {
        let distance = distance(&lower, &candidate.to_lowercase());
        if letters.is_empty() {
            None
        } else if plain(candidate) == letters {
            Some(0)
        } else if contains(candidate, &lower) || contains(&lower, candidate) {
            Some(1)
        } else {
            (distance <= allowed(word, candidate)).then_some(distance + 1)
        }
    };
    let ranked = known.into_iter().filter_map(|candidate| Some((rank(candidate)?, candidate)));
    ranked.min().map(|(_, candidate)| candidate)
}

/// Returns how many letters may be wrong: none in a single letter, one in short words, two from six letters on.
pub fn allowed(word: &str, candidate: &str) -> usize {
    (candidate.len() / 3).clamp(1, 2).min(word.len() / 2)
}

/// Counts the insertions, deletions, replacements and swaps of adjacent letters that turn one word into the other. It
/// considers only the first 64 characters of `from`.
pub fn distance(from: &str, to: &str) -> usize {
    strsim::osa_distance(&from.chars().take(64).collect::<String>(), to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_intended_word_is_suggested() {
        let zones = ["aws/eu-west-1a", "aws/eu-west-1b", "gcp/europe-west4-b"];
        assert_eq!(nearest("eu-west-1a", zones), Some("aws/eu-west-1a"));
        assert_eq!(nearest("AWS/eu_west-1B", zones), Some("aws/eu-west-1b"));
        assert_eq!(nearest("gcp/europe-west4-c", zones), Some("gcp/europe-west4-b"));
        assert_eq!(nearest("azure/westeurope-1", zones), None);
        assert_eq!(nearest("", zones), None);
        assert_eq!(nearest("deploi", ["deploy", "ci"]), Some("deploy"));
        assert_eq!(nearest("ab", ["xy"]), None);
    }

    #[test]
    fn swapping_two_adjacent_letters_counts_as_one_mistake() {
        assert_eq!((distance("nmae", "name"), distance("", "ab"), distance("door", "dor")), (1, 2, 1));
    }
}
