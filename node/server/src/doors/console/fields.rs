//! The fields of queries and forms, and links with such fields.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use axum::extract::Query;
use axum::http::Uri;
use keymesh_client::query::escaped;
use keymesh_wire::error::{Code, WireError};

/// Fields by name, without empty ones, because browsers also send the fields that a person left empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fields(BTreeMap<String, String>);

impl Fields {
    /// Decodes a query or the body of a form.
    ///
    /// # Errors
    /// [`Code::Malformed`].
    pub(super) fn parse(text: &str) -> Result<Self, WireError> {
        let wrong = |what: &dyn Display| WireError::new(Code::Malformed, format!("the fields of the request: {what}"));
        // The extractor needs a whole URI.
        let uri: Uri = format!("/?{text}").parse().map_err(|error| wrong(&error))?;
        let Query(mut fields): Query<BTreeMap<String, String>> =
            Query::try_from_uri(&uri).map_err(|error| wrong(&error))?;
        fields.retain(|_, value| !value.trim().is_empty());
        Ok(Self(fields))
    }

    /// Returns a field without surrounding spaces.
    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|value| value.trim())
    }

    /// Returns true if the visitor asks for a file instead of a page.
    pub(super) fn is_download(&self) -> bool {
        self.text("format") == Some("csv")
    }

    /// Parses a field, if it is there.
    ///
    /// # Errors
    /// [`Code::Malformed`].
    pub(super) fn parsed<T: FromStr>(&self, name: &str) -> Result<Option<T>, WireError>
    where
        T::Err: Display,
    {
        let parsed = self.text(name).map(str::parse).transpose();
        parsed.map_err(|error| WireError::new(Code::Malformed, format!("{name}: {error}")))
    }
}

/// Returns a link to a path with these fields; fields without a value are left out.
pub(super) fn link(path: &str, fields: &[(&str, Option<&str>)]) -> String {
    let given = fields.iter().filter_map(|(name, value)| value.map(|value| format!("{name}={}", escaped(value))));
    let query = given.collect::<Vec<_>>().join("&");
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::KeyId;

    use super::*;

    #[test]
    fn any_text_survives_a_link() {
        let text = "a&b=c \"<script>\" é\u{202e}+%41\n.";
        let link = link("/releases", &[("zone", Some(text)), ("key", None), ("machine", Some(""))]);
        assert!(link.starts_with("/releases?zone=a%26b%3Dc%20%22%3Cscript"), "{link}");
        let query = link.split_once('?').expect("a query").1;
        assert_eq!(Fields::parse(query).expect("fields").text("zone"), Some(text));
        assert_eq!(super::link("/", &[("a", None)]), "/");
    }

    #[test]
    fn empty_fields_are_missing_and_wrong_ones_are_named() {
        let fields = Fields::parse("key=&after=+x+").expect("fields");
        assert_eq!((fields.text("key"), fields.text("after")), (None, Some("x")));
        assert_eq!(fields.parsed::<KeyId>("key"), Ok(None));
        assert!(fields.parsed::<KeyId>("after").expect_err("no id").message.starts_with("after: "));
    }
}
