//! The operation and the path of a request.

use axum::http::{Method, Uri};
use serde::Deserialize;

use super::answer::Failure;
use super::fields::flag;

/// The operation that a client requests for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Read,
    List,
    Write,
    Patch,
    Delete,
}

/// The parameters after the path.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Query {
    /// `true` or `1` for clients that cannot send the method `LIST`.
    #[serde(default)]
    list: String,
    /// The version of a secret; 0 for the newest.
    #[serde(default)]
    pub(super) version: u32,
    /// `true` if a read in the mount for volumes has to wait for the backup.
    #[serde(default)]
    confirm: String,
    /// The status that `sys/health` should have while the gateway serves.
    pub(super) activecode: Option<u16>,
    /// The status that it should have otherwise. Go's client asks for 299, because it takes 503 for an error.
    pub(super) sealedcode: Option<u16>,
}

impl Query {
    pub(super) fn confirms(&self) -> bool {
        flag(&self.confirm) == Some(true)
    }
}

impl Verb {
    pub(super) fn of(method: &Method, query: &Query) -> Result<Self, Failure> {
        match method.as_str() {
            "GET" if flag(&query.list) == Some(true) => Ok(Self::List),
            "GET" | "HEAD" => Ok(Self::Read),
            "LIST" => Ok(Self::List),
            "POST" | "PUT" => Ok(Self::Write),
            "PATCH" => Ok(Self::Patch),
            "DELETE" => Ok(Self::Delete),
            _ => Err(Failure::unsupported("unsupported operation")),
        }
    }
}

/// The part of a path after `/v1/`, without a slash at its end. It has no empty segments, and none that mean a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Path(String);

impl Path {
    /// Decodes and checks a path, once.
    pub(super) fn parse(encoded: &str, verb: Verb) -> Result<Self, Failure> {
        if encoded.starts_with("//") {
            // Vault 1 redirects instead, after which some clients repeat a write as a read and report success.
            let error = "request paths must be canonical; remove the slash at the end of the gateway's address";
            return Err(Failure::invalid(error).like_vault());
        }
        let unknown = || Failure::unknown_path("paths of this API start with `/v1/`");
        let path = decode(encoded.strip_prefix("/v1/").ok_or_else(unknown)?)
            .ok_or_else(|| Failure::invalid("the path is not a UTF-8 text with valid percent signs"))?;
        let inner = path.strip_suffix('/').unwrap_or(&path);
        if inner.len() < path.len() && matches!(verb, Verb::Write | Verb::Patch | Verb::Delete) {
            return Err(Failure::invalid("cannot write to a path ending in '/'").like_vault());
        }
        if inner.chars().any(char::is_control) {
            return Err(Failure::invalid("the path has characters that cannot be printed"));
        }
        if inner.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            return Err(Failure::invalid("the path has an empty segment, `.` or `..`"));
        }
        Ok(Self(inner.to_owned()))
    }

    pub(super) fn segments(&self) -> Vec<&str> {
        self.0.split('/').collect()
    }
}

/// Decodes `%2F` and the like; `None` if the result is no text.
fn decode(encoded: &str) -> Option<String> {
    let mut bytes = Vec::with_capacity(encoded.len());
    let mut rest = encoded.as_bytes();
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        if *byte == b'%' {
            let (digits, after) = rest.split_at_checked(2)?;
            bytes.extend(data_encoding::HEXLOWER_PERMISSIVE.decode(digits).ok()?);
            rest = after;
        } else {
            bytes.push(*byte);
        }
    }
    String::from_utf8(bytes).ok()
}

/// Parses the parameters after the path.
pub(super) fn query(uri: &Uri) -> Result<Query, Failure> {
    let query = axum::extract::Query::try_from_uri(uri);
    query.map(|query| query.0).map_err(|error| Failure::invalid(error.body_text()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn path(encoded: &str) -> Result<String, Failure> {
        Path::parse(encoded, Verb::Read).map(|path| path.0)
    }

    #[test]
    fn a_path_is_decoded_once() {
        for (encoded, decoded) in [
            ("/v1/secret/data/app", "secret/data/app"),
            ("/v1/secret/metadata/", "secret/metadata"),
            ("/v1/secret/data/a%20b%2fc+d", "secret/data/a b/c+d"),
            ("/v1/secret/data/%2541", "secret/data/%41"),
            ("/v1/secret/data/sch%C3%BCssel", "secret/data/schüssel"),
        ] {
            assert_eq!(path(encoded).as_deref(), Ok(decoded));
        }
    }

    #[test]
    fn paths_that_could_mean_another_object_are_refused() {
        for encoded in [
            "/",
            "/v1",
            "/v1/",
            "/v2/secret",
            "/v1//secret",
            "/v1/secret//data",
            "/v1/secret/data//",
            "/v1/secret/../kv/a",
            "/v1/secret/%2e%2E/kv/a",
            "/v1/secret/./a",
            "/v1/secret/a%00",
            "/v1/secret/a%0A",
            "/v1/secret/%ff",
            "/v1/secret/%4",
            "/v1/secret/%zz",
        ] {
            assert!(path(encoded).is_err(), "{encoded}");
        }
        assert!(Path::parse("/v1/secret/data/a/", Verb::Write).is_err());
    }

    #[test]
    fn lists_can_be_requested_without_their_method() {
        let verb = |method: &str, uri: &str| {
            let uri = uri.parse().expect("a URI");
            let method = Method::from_bytes(method.as_bytes()).expect("a method");
            query(&uri).and_then(|query| Verb::of(&method, &query))
        };
        for (method, uri, expected) in [
            ("LIST", "/v1/a", Verb::List),
            ("GET", "/v1/a?list=true", Verb::List),
            ("GET", "/v1/a?list=1", Verb::List),
            ("GET", "/v1/a?list=false&other=1", Verb::Read),
            ("HEAD", "/v1/a", Verb::Read),
            ("PUT", "/v1/a", Verb::Write),
            ("POST", "/v1/a?list=true", Verb::Write),
            ("PATCH", "/v1/a", Verb::Patch),
            ("DELETE", "/v1/a", Verb::Delete),
        ] {
            assert_eq!(verb(method, uri), Ok(expected));
        }
        assert!(verb("TRACE", "/v1/a").is_err() && verb("GET", "/v1/a?version=x").is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(8), ..ProptestConfig::default() })]

        #[test]
        fn an_accepted_path_has_only_proper_segments(encoded in "/v1/([a.%/]|%2[eEfF]|%c3%bc|%0a){0,12}") {
            if let Ok(path) = path(&encoded) {
                prop_assert!(path.split('/').all(|part| !part.is_empty() && part != "." && part != ".."), "{}", path);
                prop_assert!(!path.chars().any(char::is_control));
            }
        }

        #[test]
        fn an_encoded_path_decodes_to_itself(text in "\\PC{1,40}") {
            let encoded: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
            prop_assert_eq!(decode(&encoded), Some(text));
        }
    }
}
