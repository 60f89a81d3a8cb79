//! Stores, lists, reads and deletes objects in a directory or a bucket. A node only stores them.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, iter};

use futures::TryStreamExt as _;
use keymesh_wire::backup::segment::SEGMENT_BYTES;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::printable::printable;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig, StaticCredentialProvider};

use super::credentials;
use super::location::{BucketAddress, CredentialSource, Location, Provider};

/// Time limit for one request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of names in a listing.
const MAX_NAMES: usize = 10_000_000;
/// The number of directories down to that of a node.
const NODE_DEPTH: usize = 2;
/// Maximum size of a file with credentials.
const CREDENTIALS_BYTES: usize = 64 * 1024;
/// Maximum length of an error, which can quote a server's answer.
const ERROR_CHARACTERS: usize = 600;
/// If this variable is set, as in tests, no program asks a metadata service.
const NO_DEFAULT_ADDRESSES: &str = "KEYMESH_NO_DEFAULT_ADDRESSES";

/// The handling of failed requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retries {
    /// The caller repeats them. After a lost answer, a repeated write would find its own object, and fail.
    None,
    Few,
}

/// An error of a bucket, without the bucket's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BucketError(String);

impl From<object_store::Error> for BucketError {
    fn from(error: object_store::Error) -> Self {
        let causes = iter::successors(Some(&error as &dyn Error), |error| (*error).source());
        let (text, cause) = (error.to_string(), causes.last().map(ToString::to_string).unwrap_or_default());
        let text = if text.contains(&cause) { text } else { format!("{text}: {cause}") };
        Self(printable(&text.replace('\n', " ").chars().take(ERROR_CHARACTERS).collect::<String>()))
    }
}

/// The objects at a location. Their names do not include its prefix.
#[derive(Debug)]
pub struct Bucket(Box<dyn ObjectStore>);

impl Bucket {
    /// Reads the credentials, but sends no request. Relative paths start at `folder`. This blocks.
    ///
    /// # Errors
    /// If the directory does not exist, or the credentials cannot be used.
    pub fn open(location: &Location, folder: &Path, retries: Retries) -> Result<Self, BucketError> {
        let Some(address) = &location.bucket else {
            let path = folder.join(location.place());
            if !path.is_dir() {
                return Err(BucketError(format!("{} is not a directory; create or mount it", path.display())));
            }
            return Ok(Self(Box::new(LocalFileSystem::new_with_prefix(path)?.with_fsync(true))));
        };
        let store = connect(address, folder, retries)?;
        Ok(Self(Box::new(PrefixStore::new(store, address.prefix.as_str()))))
    }

    /// Stores a new object durably.
    ///
    /// # Errors
    /// If the name exists already, or the object may not be stored.
    pub async fn create(&self, name: &str, bytes: Vec<u8>) -> Result<(), BucketError> {
        self.0.put_opts(&path(name)?, bytes.into(), PutMode::Create.into()).await?;
        Ok(())
    }

    /// Returns the wanted names that it could list, and an error if there may be others.
    pub async fn list(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> (Vec<String>, Option<BucketError>) {
        let (mut names, mut first_error, mut open) = (BTreeSet::new(), None, vec![ObjectPath::default()]);
        while let Some(directory) = open.pop() {
            let mut objects = self.0.list(Some(&directory));
            let error = loop {
                match objects.try_next().await {
                    Ok(Some(_)) if names.len() == MAX_NAMES => {
                        let error = BucketError(format!("it has more than {MAX_NAMES} segments; name a longer prefix"));
                        return (names.into_iter().collect(), Some(error));
                    }
                    Ok(Some(object)) => names.extend(Some(object.location.to_string()).filter(|name| is_wanted(name))),
                    Ok(None) => break None,
                    Err(error) => break Some(error),
                }
            };
            let Some(error) = error else { continue };
            first_error.get_or_insert(error.into());
            // One invalid name fails a whole listing, and one node must not hide the objects of the others.
            if directory.parts().count() < NODE_DEPTH
                && let Ok(listed) = self.0.list_with_delimiter(Some(&directory)).await
            {
                open.extend(listed.common_prefixes);
            }
        }
        (names.into_iter().collect(), first_error)
    }

    /// Returns an object, or `None` if it does not exist. Reads only the start of one that is larger than a segment.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn read(&self, name: &str) -> Result<Option<Vec<u8>>, BucketError> {
        let mut chunks = match self.0.get(&path(name)?).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found?.into_stream(),
        };
        let mut bytes = Vec::new();
        while bytes.len() <= SEGMENT_BYTES
            && let Some(chunk) = chunks.try_next().await?
        {
            bytes.extend_from_slice(&chunk);
        }
        Ok(Some(bytes))
    }

    /// Deletes an object if it exists.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn delete(&self, name: &str) -> Result<(), BucketError> {
        match self.0.delete(&path(name)?).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn path(name: &str) -> Result<ObjectPath, object_store::Error> {
    Ok(ObjectPath::parse(name)?)
}

/// Creates a client. Without explicit credentials, each builder would ask a metadata service.
fn connect(address: &BucketAddress, folder: &Path, retries: Retries) -> Result<Box<dyn ObjectStore>, BucketError> {
    let BucketAddress { provider, name, endpoint, credentials, .. } = address;
    let file = match credentials {
        CredentialSource::File(path) => Some(folder.join(path)),
        CredentialSource::Machine if env::var_os(NO_DEFAULT_ADDRESSES).is_some() => {
            return Err(BucketError(format!("{NO_DEFAULT_ADDRESSES} forbids `credentials=machine`; name a file")));
        }
        CredentialSource::Machine => None,
    };
    let text = file.as_ref().map(|path| CarriedText::read(path, CREDENTIALS_BYTES)).transpose();
    let text = text.map_err(|error| BucketError(error.to_string()))?;
    let text = text.as_ref().map(CarriedText::expose_str);
    let wrong = |why: &str| BucketError(format!("{}: {why}", file.as_deref().unwrap_or(folder).display()));

    let is_plain = endpoint.as_ref().is_some_and(|endpoint| endpoint.starts_with("http:"));
    let options = ClientOptions::new().with_timeout(TIMEOUT).with_allow_http(is_plain);
    let max_retries = if retries == Retries::Few { 3 } else { 0 };
    let retry = RetryConfig { max_retries, retry_timeout: TIMEOUT, ..RetryConfig::default() };
    Ok(match provider {
        Provider::S3 { region } => {
            let mut builder = match text.map(credentials::access_key).transpose().map_err(wrong)? {
                Some(key) => AmazonS3Builder::new().with_credentials(Arc::new(StaticCredentialProvider::new(key))),
                None => AmazonS3Builder::from_env(),
            };
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint);
            }
            // Buckets with Object Lock require a checksum.
            let builder = builder.with_bucket_name(name).with_region(region).with_checksum_algorithm(Checksum::SHA256);
            Box::new(builder.with_client_options(options).with_retry(retry).build()?)
        }
        Provider::Google => {
            let mut builder = match text {
                Some(key) => GoogleCloudStorageBuilder::new().with_service_account_key(key),
                None => GoogleCloudStorageBuilder::from_env(),
            };
            if let Some(endpoint) = endpoint {
                builder = builder.with_base_url(endpoint);
            }
            let built = builder.with_bucket_name(name).with_client_options(options).with_retry(retry).build();
            // The library's error could quote a part of the key.
            let not_a_key = |error: object_store::Error| match text {
                Some(_) => wrong("expected the JSON key of a service account"),
                None => error.into(),
            };
            Box::new(built.map_err(not_a_key)?)
        }
        Provider::Azure { account } => {
            let mut builder = match text.map(credentials::shared_access_signature).transpose().map_err(wrong)? {
                Some(signature) => MicrosoftAzureBuilder::new().with_sas_authorization(signature),
                None => MicrosoftAzureBuilder::from_env(),
            };
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint.clone());
            }
            let builder = builder.with_account(account).with_container_name(name);
            Box::new(builder.with_client_options(options).with_retry(retry).build()?)
        }
    })
}
