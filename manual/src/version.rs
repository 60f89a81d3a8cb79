//! The version that a program reports.

use std::sync::LazyLock;

/// The version of all programs.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");

/// Returns the commit that the program was built from, if the environment of the build named it in `KEYMESH_COMMIT`. The
/// build does not ask git, so that it gives the same program in a clone and in an unpacked archive.
pub fn commit() -> Option<&'static str> {
    option_env!("KEYMESH_COMMIT").filter(|commit| !commit.is_empty())
}

/// Returns the version and the commit, such as `0.3.0 (51f0a2c4d3e1)`.
pub fn short() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| match commit() {
        Some(commit) => format!("{NUMBER} ({commit})"),
        None => NUMBER.to_owned(),
    });
    &TEXT
}

/// Returns the text of `--version`: [`short`], and the version of each format that the program reads and writes.
pub fn long(formats: &[(&str, u64)]) -> String {
    let formats: Vec<String> = formats.iter().map(|(name, version)| format!("{name} {version}")).collect();
    format!("{}\nformats: {}", short(), formats.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_long_text_starts_with_the_short_one() {
        assert!(short().starts_with(NUMBER));
        assert_eq!(long(&[("node.toml", 1), ("store", 2)]), format!("{}\nformats: node.toml 1, store 2", short()));
    }
}
