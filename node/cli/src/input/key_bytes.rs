//! The value of `--bytes`.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use keymesh_admin::session::sealing::KeyBytes;

/// Returns the parser for the length of a key.
pub(crate) fn parser() -> impl TypedValueParser<Value = KeyBytes> {
    let short = PossibleValue::new("32").help("256 bits");
    let long = PossibleValue::new("64").help("512 bits, for AES-256 in XTS mode without key derivation");
    PossibleValuesParser::new([short, long]).map(|bytes| if bytes == "32" { KeyBytes::Short } else { KeyBytes::Long })
}
