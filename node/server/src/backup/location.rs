//! The place of a continuous backup, as `node.toml` and the command line name it.
//!
//! ```text
//! /mnt/backups
//! s3://BUCKET/PREFIX?region=eu-west-1&credentials=FILE
//! gs://BUCKET/PREFIX?credentials=FILE
//! az://CONTAINER/PREFIX?account=NAME&credentials=machine
//! ```

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use url::{Host, Url};

/// A directory, or a prefix in a bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    text: String,
    /// Absent for a directory.
    pub(super) bucket: Option<BucketAddress>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BucketAddress {
    pub provider: Provider,
    pub name: String,
    pub prefix: String,
    /// Replaces the provider's own address.
    pub endpoint: Option<String>,
    /// The file with the certificates to trust instead of the system's authorities.
    pub authority: Option<PathBuf>,
    pub credentials: CredentialSource,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Provider {
    S3 { region: String },
    Google,
    Azure { account: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CredentialSource {
    File(PathBuf),
    /// The identity that the cloud gives to this machine.
    Machine,
}

/// The form that a location must have, as a noun phrase that can follow "expected".
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct LocationError(&'static str);

const FORM: LocationError =
    LocationError("a directory, or a bucket as in s3://NAME/PREFIX, gs://NAME/PREFIX or az://NAME/PREFIX");
const CREDENTIALS: LocationError =
    LocationError("`credentials=FILE` after the `?`, or `credentials=machine` for the identity of this machine");
const OPTIONS: LocationError = LocationError(
    "only the options `credentials`, `endpoint` and `authority`, with `region` for S3 and `account` for Azure, each once and with a value",
);

impl Location {
    /// Returns true if a text names a bucket rather than a path.
    pub fn is_bucket(text: &str) -> bool {
        text.contains("://")
    }

    /// Returns the location without its options.
    pub fn place(&self) -> &str {
        self.text.split_once('?').filter(|_| self.bucket.is_some()).map_or(&self.text, |(place, _)| place)
    }

    /// Returns the file with the credentials for the bucket, if it needs one.
    pub(crate) fn credentials_file(&self) -> Option<&Path> {
        match &self.bucket.as_ref()?.credentials {
            CredentialSource::File(file) => Some(file),
            CredentialSource::Machine => None,
        }
    }

    /// Returns the files that the options name.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        self.credentials_file().into_iter().chain(self.bucket.as_ref().and_then(|bucket| bucket.authority.as_deref()))
    }

    /// Returns a warning if the endpoint seems to contain the bucket. Writes can succeed then, but no listing does.
    pub fn doubt(&self) -> Option<String> {
        let BucketAddress { provider, name, prefix, endpoint, .. } = self.bucket.as_ref()?;
        let url = Url::parse(endpoint.as_ref()?).ok()?;
        let is_account = matches!(provider, Provider::Azure { account } if account == name);
        let is_named = url.host_str()?.starts_with(&format!("{name}."))
            || url.path().trim_end_matches('/').ends_with(&format!("/{name}"));
        let found = format!("{name}/{prefix}");
        (is_named && !is_account).then(|| {
            format!(
                "the endpoint seems to include the bucket {name}, so no merge would find the objects; if so, remove it there. \
                 Earlier objects then have the prefix {}",
                found.trim_end_matches('/')
            )
        })
    }

    /// Returns true if both are the same place, even with other credentials.
    pub(crate) fn is_same_place(&self, other: &Self) -> bool {
        self.key() == other.key()
    }

    /// Describes the place for a person who has to find it. A relative directory starts at `folder`.
    pub(super) fn describe(&self, folder: &Path) -> String {
        let Some(BucketAddress { provider, endpoint, .. }) = &self.bucket else {
            return folder.join(&self.text).display().to_string();
        };
        let of_provider = match provider {
            Provider::S3 { region } => Some(format!("region={region}")),
            Provider::Azure { account } => Some(format!("account={account}")),
            Provider::Google => None,
        };
        // A query could contain a signature.
        let endpoint = endpoint.iter().filter_map(|url| url.split('?').next()).map(|url| format!("endpoint={url}"));
        let options: Vec<String> = of_provider.into_iter().chain(endpoint).collect();
        format!("{}?{}", self.place(), options.join("&")).trim_end_matches('?').to_owned()
    }

    /// Returns a text that identifies the place.
    pub(super) fn key(&self) -> String {
        let Some(BucketAddress { provider, endpoint, .. }) = &self.bucket else { return self.text.clone() };
        let account = if let Provider::Azure { account } = provider { account.as_str() } else { "" };
        format!("{} {account} {}", self.place().trim_end_matches('/'), endpoint.as_deref().unwrap_or_default())
    }
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Self, LocationError> {
        let bucket = Self::is_bucket(text).then(|| BucketAddress::parse(text)).transpose()?;
        if text.is_empty() { Err(FORM) } else { Ok(Self { text: text.to_owned(), bucket }) }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl BucketAddress {
    fn parse(text: &str) -> Result<Self, LocationError> {
        let url = Url::parse(text).map_err(|_| FORM)?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(CREDENTIALS);
        }
        let name = url.host_str().filter(|_| url.port().is_none() && url.fragment().is_none()).ok_or(FORM)?;
        let prefix = url.path().trim_matches('/');
        if !prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte)) || prefix.contains("//")
        {
            return Err(LocationError("only letters, digits and `/-_.` in the prefix"));
        }
        let mut options: Vec<(String, String)> = url.query_pairs().into_owned().collect();
        let mut take = |name: &str| {
            let place = options.iter().position(|(key, value)| key == name && !value.is_empty())?;
            Some(options.remove(place).1)
        };
        let (endpoint, credentials) = (take("endpoint"), take("credentials"));
        let authority = take("authority").map(PathBuf::from);
        let provider = match url.scheme() {
            // Most other implementations of S3 accept this region.
            "s3" => take("region")
                .or_else(|| endpoint.as_ref().map(|_| "us-east-1".to_owned()))
                .map(|region| Provider::S3 { region })
                .ok_or(LocationError("the bucket's region, as in `?region=eu-west-1`")),
            "gs" => Ok(Provider::Google),
            "az" => take("account")
                .map(|account| Provider::Azure { account })
                .ok_or(LocationError("the storage account, as in `?account=NAME`")),
            _ => return Err(FORM),
        };
        if !options.is_empty() {
            return Err(OPTIONS);
        }
        let provider = provider?;
        endpoint.iter().try_for_each(|endpoint| check_endpoint(endpoint, &provider))?;
        let credentials = match credentials.ok_or(CREDENTIALS)? {
            word if word == "machine" => CredentialSource::Machine,
            path => CredentialSource::File(path.into()),
        };
        Ok(Self { provider, name: name.to_owned(), prefix: prefix.to_owned(), endpoint, authority, credentials })
    }
}

/// Requests to S3 carry only a signature, but the others carry a token that needs TLS.
fn check_endpoint(endpoint: &str, provider: &Provider) -> Result<(), LocationError> {
    const ENDPOINT: LocationError =
        LocationError("an endpoint such as https://storage.example; only S3 also works with http://");
    let url = Url::parse(endpoint).map_err(|_| ENDPOINT)?;
    let is_local = matches!(url.host(), Some(Host::Ipv4(address)) if address.is_loopback());
    let is_safe =
        url.scheme() == "https" || (url.scheme() == "http" && (is_local || matches!(provider, Provider::S3 { .. })));
    if is_safe && url.username().is_empty() && url.password().is_none() { Ok(()) } else { Err(ENDPOINT) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_provider_has_its_options() {
        let bucket = |text: &str| text.parse::<Location>().expect(text).bucket;
        let s3 = bucket("s3://safe/prod/keys/?region=eu-west-1&credentials=aws.env").expect("a bucket");
        assert_eq!((s3.name.as_str(), s3.prefix.as_str()), ("safe", "prod/keys"));
        assert_eq!(s3.provider, Provider::S3 { region: "eu-west-1".into() });
        assert_eq!(s3.credentials, CredentialSource::File("aws.env".into()));
        assert_eq!(bucket("gs://safe?credentials=machine").map(|one| one.credentials), Some(CredentialSource::Machine));
        let azure = bucket("az://safe?account=bank&credentials=sas").map(|one| one.provider);
        assert_eq!(azure, Some(Provider::Azure { account: "bank".into() }));
        assert_eq!(bucket("/mnt/what?"), None);
    }

    #[test]
    fn errors_name_what_is_missing() {
        for (text, expected) in [
            ("", "a directory"),
            ("https://safe.s3.amazonaws.com", "s3://NAME"),
            ("s3://host:9000/safe?region=a&credentials=b", "s3://NAME"),
            ("s3://safe?region=eu-west-1", "credentials=FILE"),
            ("s3://id:secret@safe?region=a&credentials=b", "credentials=FILE"),
            ("s3://safe?credentials=machine", "region"),
            ("s3://safe?regoin=a&credentials=b", "only the options"),
            ("s3://safe?region=a&region=b&credentials=c", "each once"),
            ("s3://safe/my keys?region=a&credentials=b", "in the prefix"),
            ("az://safe?credentials=sas", "account"),
            ("az://safe?account=a&credentials=sas&endpoint=http://10.0.0.5", "https://"),
        ] {
            let error = text.parse::<Location>().expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
