//! Finds, creates and changes KMIP objects through the [`KeyService`].
//!
//! A client that finds nothing may create a new key for existing data. So before this module reports that something
//! does not exist, it asks the mesh for its present objects ([`KeyService::list_now`]).
//!
//! KMIP can rename objects, and the mesh cannot. An object therefore gets its first KMIP name in the mesh, and its
//! present names are in its record. If another object had the name before, ` (2)` and so on follows it in the mesh. All
//! gateways try the same names in the same order, so of two objects with one name that are created at the same time,
//! one fails.
//!
//! A client that repeats a creation whose outcome was unknown gets the first object, if it has a name.

mod lost_records;

use std::sync::Arc;

use data_encoding::HEXLOWER;
use keymesh_client::system::random_bytes;
use keymesh_wire::body::KeyState;
use keymesh_wire::secret::SecretBytes;
use sha2::{Digest as _, Sha256};

use super::attributes;
use super::enums::{ObjectType, ResultReason};
use super::failure::Failure;
use super::objects::{ObjectId, Record, Stored};
use crate::locks::Locks;
use crate::service::{Caller, KeyService, NewObject, NewValue, OBJECT_NAME_BYTES, Object, ServiceError};

/// The maximum number of earlier objects with one name.
const MAX_EARLIER: usize = 100;
/// The start of the mesh's names for objects that have none in KMIP.
const UNNAMED: &str = "unnamed-";

/// The objects of one client.
#[derive(Clone, Copy)]
pub struct Store<'c> {
    pub service: &'c dyn KeyService,
    pub locks: &'c Locks,
    pub caller: &'c Caller,
    /// The present time, in seconds.
    pub now: i64,
}

impl Store<'_> {
    /// Returns the object with this id as it is now. Another gateway may have changed it a moment ago: databases stop if
    /// they see their key in its former state.
    ///
    /// # Errors
    /// [`ResultReason::ItemNotFound`] if the mesh confirms that there is none.
    pub async fn object(&self, id: ObjectId) -> Result<Stored, Failure> {
        let has_id = |object: &Arc<Object>| ObjectId::of(&object.key) == id;
        let known = self.service.list(self.caller).await?.into_iter().find(has_id);
        let named = match known {
            Some(known) if !known.gaps.attributes => self.service.find(self.caller, &known.name).await?.map(Arc::new),
            Some(_) | None => None,
        };
        // Another object can have the same name in the mesh.
        let present = match named.filter(has_id) {
            None => self.service.list_now(self.caller).await?.into_iter().find(has_id),
            named => named,
        };
        let present = match present {
            Some(object) if object.gaps.attributes => Some(lost_records::recover(self, object).await?),
            present => present.and_then(Stored::new),
        };
        present.ok_or_else(|| Failure::new(ResultReason::ItemNotFound, format!("there is no object {id}")))
    }

    /// Returns the objects that `select` selects from all objects. If there are none, it selects again from the present
    /// objects of the mesh.
    pub async fn select(&self, select: impl Fn(Vec<Stored>) -> Vec<Stored> + Send) -> Result<Vec<Stored>, Failure> {
        let known = self.service.list(self.caller).await?;
        let found = select(known.into_iter().filter_map(lost_records::as_listed).collect());
        if !found.is_empty() {
            return Ok(found);
        }
        let present = self.service.list_now(self.caller).await?;
        let found = select(present.iter().cloned().filter_map(lost_records::as_listed).collect());
        if found.is_empty() {
            lost_records::check_none(&present)?;
        }
        Ok(found)
    }

    /// Creates an object. It fails if an object other than `except` has one of its names.
    pub async fn create(
        &self,
        mut record: Record,
        value: &SecretBytes,
        except: Option<ObjectId>,
    ) -> Result<Stored, Failure> {
        record.changed = self.now;
        let attributes = record.to_bytes()?;
        let names: Vec<&str> = record.attributes.names().collect();
        if !names.is_empty()
            && let Some(first) = self.first_attempt(&record, value).await?
        {
            return Ok(first);
        }
        self.check_names(&names, except).await?;
        let first = names.first().map_or_else(unnamed, |name| mesh_name(name));
        for earlier in 0..MAX_EARLIER {
            let name = if earlier == 0 { first.clone() } else { format!("{first} ({})", earlier + 1) };
            let bytes = SecretBytes::copy_of(value.expose_secret());
            let value = if record.can_encrypt() { NewValue::Key(bytes) } else { NewValue::Secret(bytes) };
            let new = NewObject { name, attributes: attributes.clone(), value };
            match self.service.create(self.caller, new).await {
                // An object that was renamed or replaced, or that another client has just created.
                Err(ServiceError::NameTaken | ServiceError::NameReserved) => self.check_names(&names, except).await?,
                Err(error) => return Err(error.into()),
                Ok(object) => {
                    let object = Stored::new(Arc::new(object));
                    return object
                        .ok_or_else(|| Failure::new(ResultReason::GeneralFailure, "the object was destroyed"));
                }
            }
        }
        Err(ServiceError::NameTaken.into())
    }

    /// Returns the object that this client requested before in the same way, without learning the outcome.
    async fn first_attempt(&self, record: &Record, value: &SecretBytes) -> Result<Option<Stored>, Failure> {
        let wanted = as_requested(record.clone());
        let is_repeated = move |object: &Object| {
            Record::from_bytes(&object.attributes).is_some_and(|first| as_requested(first) == wanted)
        };
        let Some(first) = self.service.resume_creation(self.caller, Arc::new(is_repeated)).await? else {
            return Ok(None);
        };
        // Any random key will do. Other values are the client's own, or belong to the other half of a pair.
        let is_any = record.is(ObjectType::Template) || (record.is(ObjectType::SymmetricKey) && !record.is_registered);
        let is_same = is_any || self.service.read(self.caller, first.key, None).await?.bytes.ct_eq(value);
        Ok(Stored::new(Arc::new(first)).filter(|_| is_same))
    }

    /// Returns an error if an object other than `except` has or reserves one of these names now. Another gateway may have
    /// created it a moment ago.
    pub(crate) async fn check_names(&self, names: &[&str], except: Option<ObjectId>) -> Result<(), Failure> {
        if names.is_empty() {
            return Ok(());
        }
        let objects = self.service.list_now(self.caller).await?;
        let is_taken = objects.into_iter().filter_map(lost_records::as_listed).any(|object| {
            Some(object.id) != except && object.record.attributes.names().any(|name| names.contains(&name))
        });
        if is_taken {
            return Err(ServiceError::NameTaken.into());
        }
        let reserved = self.service.list_reserved(self.caller).await?;
        let mut records = reserved.iter().filter_map(|object| Record::of(object));
        let is_reserved = records.any(|record| record.attributes.names().any(|name| names.contains(&name)));
        if is_reserved { Err(ServiceError::NameReserved.into()) } else { Ok(()) }
    }

    /// Changes an object's record and stores it, unless it stays the same.
    pub async fn change<T: Send>(
        &self,
        id: ObjectId,
        change: impl FnOnce(&mut Stored) -> Result<T, Failure> + Send,
    ) -> Result<(Stored, T), Failure> {
        let _locked = self.locks.lock(*id.as_bytes()).await;
        let mut stored = self.object(id).await?;
        let before = stored.record.clone();
        let result = change(&mut stored)?;
        if stored.record != before || stored.object.gaps.attributes {
            stored.record.changed = self.now;
            let attributes = stored.record.to_bytes()?;
            self.service.set_attributes(self.caller, stored.object.key, attributes).await?;
        }
        Ok((stored, result))
    }

    pub(crate) async fn destroy(&self, object: &Stored) -> Result<(), Failure> {
        Ok(self.service.set_state(self.caller, object.object.key, KeyState::Destroyed).await?)
    }
}

/// Returns a record without what differs between two equal requests: the digest, and dates that follow from the time.
fn as_requested(mut record: Record) -> Record {
    record.attributes.remove(attributes::DIGEST);
    record.attributes.remove(attributes::ACTIVATION_DATE);
    Record { changed: 0, ..record }
}

/// Returns a name for an object that has none in KMIP.
fn unnamed() -> String {
    format!("{UNNAMED}{}", HEXLOWER.encode(&random_bytes::<8>()))
}

/// Returns an object's name in the mesh, with enough space for a number after it.
fn mesh_name(name: &str) -> String {
    const LONGEST: usize = OBJECT_NAME_BYTES - 16;
    if name.len() <= LONGEST {
        return name.to_owned();
    }
    let hash = HEXLOWER.encode(&Sha256::digest(name.as_bytes())[..16]);
    let start = &name[..name.floor_char_boundary(LONGEST - hash.len() - 1)];
    format!("{start}.{hash}")
}
