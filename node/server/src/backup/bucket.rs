//! Stores, lists, reads and deletes objects in a directory or a bucket. A node only stores them.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::StatusCode;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use keymesh_advisor::conditions::FailureCause;
use keymesh_client::system::NO_DEFAULT_ADDRESSES;
use keymesh_wire::backup::segment::SEGMENT_BYTES;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::text::TextFileError;
use keymesh_wire::time::{Millis, WallTime};
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as ObjectPath;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, PutPayload, RetryConfig, StaticCredentialProvider};

pub use super::error::BucketError;
use super::http::{self, Connections, TIMEOUT};
use super::location::{BucketAddress, CredentialSource, Location, Provider};
use super::{credentials, directory_listing, sharing};
use crate::clock;

/// Time before the end of credentials from which it is reported.
const END_WARNING: Millis = Millis::seconds(30 * 24 * 3600);
/// Maximum number of names in a listing.
const MAX_NAMES: usize = 10_000_000;
/// The number of directories down to that of a node.
const NODE_DEPTH: usize = 2;
/// Maximum size of a file with credentials.
const CREDENTIALS_BYTES: usize = 64 * 1024;

/// The handling of failed requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retries {
    /// The caller repeats them. After a lost answer, a repeated write would find its own object, and fail.
    None,
    Few,
}

/// The objects at a location. Their names do not include its prefix.
#[derive(Debug)]
pub struct Bucket {
    store: Box<dyn ObjectStore>,
    /// Absent for a real bucket.
    directory: Option<PathBuf>,
    with_snapshots: bool,
    credentials_end: Option<WallTime>,
    /// True once the store has said that it has no conditional writes.
    lacks_conditions: AtomicBool,
}

impl Bucket {
    /// Reads the credentials, but sends no request. Relative paths start at `folder`. This blocks.
    ///
    /// # Errors
    /// If the directory does not exist, or the credentials cannot be used.
    pub fn open(location: &Location, folder: &Path, retries: Retries) -> Result<Self, BucketError> {
        if let Some(address) = &location.bucket {
            return connect(address, folder, retries);
        }
        let path = folder.join(location.place());
        match path.metadata() {
            Ok(found) if found.is_dir() => {}
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                return Err(BucketError::new(FailureCause::Permissions, path.display()));
            }
            _ => return Err(BucketError::new(FailureCause::NoDirectory, path.display())),
        }
        let store = LocalFileSystem::new_with_prefix(&path)?.with_fsync(true);
        Ok(Self { directory: Some(path), ..Self::of(store) })
    }

    fn of(store: impl ObjectStore) -> Self {
        Self {
            store: Box::new(store),
            directory: None,
            with_snapshots: true,
            credentials_end: None,
            lacks_conditions: false.into(),
        }
    }

    /// Leaves a file server's snapshots and recycle bins out of listings. Their objects cannot be deleted, and vanish later.
    pub fn without_snapshots(self) -> Self {
        Self { with_snapshots: false, ..self }
    }

    /// Returns the end of the credentials, if it is known and near.
    pub fn near_end(&self) -> Option<WallTime> {
        self.credentials_end.filter(|end| *end < clock::wall().plus(END_WARNING))
    }

    /// Stores a new object durably. Its name has to be random, because some stores cannot refuse an existing one.
    ///
    /// # Errors
    /// If the name exists already, or the object may not be stored.
    pub async fn create(&self, name: &str, bytes: Vec<u8>) -> Result<(), BucketError> {
        let (path, payload) = (path(name)?, PutPayload::from(bytes));
        let is_conditional = !self.lacks_conditions.load(Ordering::Relaxed);
        let mode = if is_conditional { PutMode::Create } else { PutMode::Overwrite };
        match self.store.put_opts(&path, payload.clone(), mode.into()).await.map_err(|error| self.explain(error)) {
            Err(error) if is_conditional && error.failure.status == Some(StatusCode::NOT_IMPLEMENTED.as_u16()) => {
                self.store.put(&path, payload).await?;
                self.lacks_conditions.store(true, Ordering::Relaxed);
            }
            stored => drop(stored?),
        }
        if let Some(root) = self.directory.clone() {
            // The object is stored in any case.
            let _ = tokio::task::spawn_blocking(move || sharing::share(&root, path.as_ref())).await;
        }
        Ok(())
    }

    /// Converts an error. Azure gives the same answer for wrong and for expired signatures.
    fn explain(&self, error: object_store::Error) -> BucketError {
        let mut error = BucketError::from(error);
        let is_refusal = matches!(error.failure.cause, FailureCause::WrongCredentials | FailureCause::Denied);
        if is_refusal && self.credentials_end.is_some_and(|end| end < clock::wall()) {
            error.failure.cause = FailureCause::ExpiredCredentials;
        }
        error
    }

    /// Returns the wanted names that it could list, and an error if there may be others. For a directory, this blocks.
    pub async fn list(&self, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> (Vec<String>, Option<BucketError>) {
        let (mut names, mut first_error, mut open) = (BTreeSet::new(), None, vec![ObjectPath::default()]);
        let mut take = |name: String| {
            if names.len() == MAX_NAMES {
                let what = format!("it has more than {MAX_NAMES} segments; name a longer prefix");
                return Err(BucketError::new(FailureCause::Other, what));
            }
            names.extend(Some(name).filter(|name| is_wanted(name) && path(name).is_ok()));
            Ok(())
        };
        if let Some(root) = &self.directory {
            let error = directory_listing::walk(root, self.with_snapshots, take).err();
            return (names.into_iter().collect(), error);
        }
        while let Some(directory) = open.pop() {
            let mut objects = self.store.list(Some(&directory));
            let error = loop {
                match objects.try_next().await {
                    Ok(Some(object)) => {
                        if let Err(error) = take(object.location.to_string()) {
                            return (names.into_iter().collect(), Some(error));
                        }
                    }
                    Ok(None) => break None,
                    Err(error) => break Some(error),
                }
            };
            let Some(error) = error else { continue };
            first_error.get_or_insert(self.explain(error));
            // One entry that cannot be parsed fails a whole listing, and one node must not hide the objects of the others.
            if directory.parts().count() < NODE_DEPTH
                && let Ok(listed) = self.store.list_with_delimiter(Some(&directory)).await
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
        let mut chunks = match self.store.get(&path(name)?).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            found => found.map_err(|error| self.explain(error))?.into_stream(),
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
        self.delete_all(&[name.to_owned()]).await.1.map_or(Ok(()), Err)
    }

    /// Deletes objects with as few requests as the store allows. Returns how many are known to be gone, and the first error.
    pub async fn delete_all(&self, names: &[String]) -> (usize, Option<BucketError>) {
        let paths: Vec<_> = names.iter().map(|name| path(name)).collect();
        let (mut results, mut deleted, mut first_error) =
            (self.store.delete_stream(stream::iter(paths).boxed()), 0, None);
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => deleted += 1,
                Err(error) => first_error = first_error.or_else(|| Some(self.explain(error))),
            }
        }
        let unconfirmed = || BucketError::new(FailureCause::Other, "the store did not confirm all deletions");
        (deleted, first_error.or_else(|| (deleted < names.len()).then(unconfirmed)))
    }
}

fn path(name: &str) -> Result<ObjectPath, object_store::Error> {
    Ok(ObjectPath::parse(name)?)
}

/// Creates a client. Without explicit credentials, each builder would ask a metadata service.
fn connect(address: &BucketAddress, folder: &Path, retries: Retries) -> Result<Bucket, BucketError> {
    let BucketAddress { provider, name, prefix, endpoint, authority, credentials } = address;
    let file = match credentials {
        CredentialSource::File(path) => Some(folder.join(path)),
        CredentialSource::Machine if env::var_os(NO_DEFAULT_ADDRESSES).is_some() => {
            let what = format!("{NO_DEFAULT_ADDRESSES} forbids `credentials=machine`; name a file");
            return Err(BucketError::new(FailureCause::Other, what));
        }
        CredentialSource::Machine => None,
    };
    let text = file.as_ref().map(|path| CarriedText::read(path, CREDENTIALS_BYTES)).transpose();
    let text = text.map_err(|error| match error {
        TextFileError::Io { .. } => BucketError::new(FailureCause::UnreadableFile, error),
        TextFileError::TooLong { .. } | TextFileError::NotText { .. } => {
            BucketError::new(FailureCause::MalformedCredentials, error)
        }
    })?;
    let text = text.as_ref().map(CarriedText::expose_str);
    let wrong = |why: &str| {
        BucketError::new(
            FailureCause::MalformedCredentials,
            format!("{}: {why}", file.as_deref().unwrap_or(folder).display()),
        )
    };

    let authorities = http::authorities(authority.as_ref().map(|file| folder.join(file)).as_ref());
    let (connections, mut credentials_end) = (Connections::new(authorities.as_ref().ok())?, None);
    let max_retries = if retries == Retries::Few { 3 } else { 0 };
    let retry = RetryConfig { max_retries, retry_timeout: TIMEOUT, ..RetryConfig::default() };
    let store: Box<dyn ObjectStore> = match provider {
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
            Box::new(builder.with_http_connector(connections).with_retry(retry).build()?)
        }
        Provider::Google => {
            let mut builder = match text {
                Some(key) => GoogleCloudStorageBuilder::new().with_service_account_key(key),
                None => GoogleCloudStorageBuilder::from_env(),
            };
            if let Some(endpoint) = endpoint {
                builder = builder.with_base_url(endpoint);
            }
            let built = builder.with_bucket_name(name).with_http_connector(connections).with_retry(retry).build();
            // The library's error could quote a part of the key.
            let not_a_key = |error: object_store::Error| match text {
                Some(_) => wrong("expected the JSON key of a service account"),
                None => error.into(),
            };
            Box::new(built.map_err(not_a_key)?)
        }
        Provider::Azure { account } => {
            let mut builder = match text.map(credentials::shared_access_signature).transpose().map_err(wrong)? {
                Some(signature) => {
                    credentials_end = credentials::end_of(&signature);
                    MicrosoftAzureBuilder::new().with_sas_authorization(signature)
                }
                None => MicrosoftAzureBuilder::from_env(),
            };
            if let Some(endpoint) = endpoint {
                builder = builder.with_endpoint(endpoint.clone());
            }
            let builder = builder.with_account(account).with_container_name(name);
            Box::new(builder.with_http_connector(connections).with_retry(retry).build()?)
        }
    };
    if endpoint.as_ref().is_none_or(|endpoint| !endpoint.starts_with("http:")) {
        authorities?;
    }
    Ok(Bucket { credentials_end, ..Bucket::of(PrefixStore::new(store, prefix.as_str())) })
}
