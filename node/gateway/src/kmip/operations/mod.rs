//! The operations of KMIP. To add one, write a file here, and add it to [`run`] and to the enumeration
//! [`Operation`].

mod activate;
mod add_attribute;
mod create;
mod create_key_pair;
mod decrypt;
mod delete_attribute;
mod destroy;
mod discover_versions;
mod encrypt;
mod get;
mod get_attribute_list;
mod get_attributes;
mod locate;
mod modify_attribute;
mod new_attributes;
mod query;
mod register;
mod rekey;
mod revoke;

use keymesh_wire::body::ClientOperation;

use super::attributes;
use super::enums::{Operation, ResultReason};
use super::failure::Failure;
use super::message::Version;
use super::objects::{ObjectId, Record};
use super::store::Store;
use super::tags;
use super::ttlv::{Structure, Value, Writer};

/// The client and the state that the operations of a message share.
pub(crate) struct Context<'c> {
    pub store: Store<'c>,
    pub version: Version,
    /// The object that the last operation created or found. Later operations without an id use it (KMIP's ID
    /// Placeholder).
    pub placeholder: Option<ObjectId>,
    /// True if new keys of this client are active at once.
    pub activates_new_keys: bool,
}

/// Performs an operation and returns the fields of its response.
pub async fn run(context: &mut Context<'_>, operation: Operation, payload: Structure<'_>) -> Result<Writer, Failure> {
    if let Some(needed) = permission(operation)
        && !context.store.caller.client.operations.contains(&needed)
    {
        let name = &context.store.caller.client.name;
        return Err(Failure::denied(format!("the client `{name}` is not registered for the operation `{needed}`")));
    }
    match operation {
        Operation::Create => create::run(context, payload).await,
        Operation::CreateKeyPair => create_key_pair::run(context, payload).await,
        Operation::Register => register::run(context, payload).await,
        Operation::ReKey => rekey::run(context, payload).await,
        Operation::Locate => locate::run(context, payload).await,
        Operation::Get => get::run(context, payload).await,
        Operation::GetAttributes => get_attributes::run(context, payload).await,
        Operation::GetAttributeList => get_attribute_list::run(context, payload).await,
        Operation::AddAttribute => add_attribute::run(context, payload).await,
        Operation::ModifyAttribute => modify_attribute::run(context, payload).await,
        Operation::DeleteAttribute => delete_attribute::run(context, payload).await,
        Operation::Activate => activate::run(context, payload).await,
        Operation::Revoke => revoke::run(context, payload).await,
        Operation::Destroy => destroy::run(context, payload).await,
        Operation::Query => query::run(context, payload),
        Operation::DiscoverVersions => discover_versions::run(payload),
        Operation::Encrypt => encrypt::run(context, payload).await,
        Operation::Decrypt => decrypt::run(context, payload).await,
    }
}

/// Returns what a client must be registered for. Attributes are visible to every client.
fn permission(operation: Operation) -> Option<ClientOperation> {
    match operation {
        Operation::Query
        | Operation::DiscoverVersions
        | Operation::Locate
        | Operation::GetAttributes
        | Operation::GetAttributeList => None,
        Operation::Get => Some(ClientOperation::Read),
        Operation::Create
        | Operation::CreateKeyPair
        | Operation::Register
        | Operation::ReKey
        | Operation::AddAttribute
        | Operation::ModifyAttribute
        | Operation::DeleteAttribute
        | Operation::Activate
        | Operation::Revoke => Some(ClientOperation::Write),
        Operation::Destroy => Some(ClientOperation::Destroy),
        Operation::Encrypt => Some(ClientOperation::Encrypt),
        Operation::Decrypt => Some(ClientOperation::Decrypt),
    }
}

/// Returns true if the operation only reads, so its response can be withheld without consequences.
pub(crate) fn only_reads(operation: Operation) -> bool {
    !matches!(permission(operation), Some(ClientOperation::Write | ClientOperation::Destroy))
}

impl Context<'_> {
    /// Activates a new key if the client's keys are active at once.
    fn activate_new(&self, record: &mut Record) {
        let has_date = record.attributes.date(attributes::ACTIVATION_DATE).is_some();
        if self.activates_new_keys && record.format.is_some() && !has_date {
            record.attributes.set(attributes::ACTIVATION_DATE, Value::DateTime(self.store.now));
        }
    }

    /// Returns the object that a request names, or the one in the placeholder.
    fn target(&self, payload: Structure<'_>) -> Result<ObjectId, Failure> {
        let Some(id) = payload.text(tags::UNIQUE_IDENTIFIER)? else {
            return self.placeholder.ok_or_else(|| {
                Failure::field(
                    "the request has no Unique Identifier, and no operation before it returned exactly one object",
                )
            });
        };
        let id = ObjectId::parse(id);
        id.ok_or_else(|| Failure::new(ResultReason::ItemNotFound, "there is no object with this Unique Identifier"))
    }
}

/// Returns a response that consists of an object's id.
fn respond_with(id: ObjectId) -> Writer {
    let mut response = Writer::default();
    response.text(tags::UNIQUE_IDENTIFIER, &id.to_string());
    response
}
