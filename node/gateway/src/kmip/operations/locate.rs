//! Locate: finds the objects that match all filters, the newest first. An unknown filter matches nothing, because a
//! client would take any other object for the one that it wants.

use super::Context;
use crate::kmip::attributes::{self, Attribute};
use crate::kmip::failure::Failure;
use crate::kmip::message::Version;
use crate::kmip::objects::{ObjectId, Stored};
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, Value, Writer};

/// The bit for objects that are not archived.
const ONLINE: i32 = 1;

struct Search {
    filters: Vec<Attribute>,
    skipped: usize,
    maximum: usize,
}

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    context.placeholder = None;
    let mut response = Writer::default();
    let Some(search) = Search::read(payload)? else { return Ok(response) };
    let now = context.store.now;
    let found = context.store.select(|objects| search.select(objects, now)).await?;
    let found: Vec<ObjectId> = found.iter().map(|object| object.id).skip(search.skipped).take(search.maximum).collect();
    if let [only] = found.as_slice() {
        context.placeholder = Some(*only);
    }
    for id in found {
        response.text(tags::UNIQUE_IDENTIFIER, &id.to_string());
    }
    Ok(response)
}

impl Search {
    /// Reads a request; `None` if it has an unknown filter.
    fn read(payload: Structure<'_>) -> Result<Option<Self>, Failure> {
        let mut search = Self { filters: Vec::new(), skipped: 0, maximum: usize::MAX };
        for item in payload.items() {
            match (item.tag, item.value) {
                (tags::MAXIMUM_ITEMS, Value::Integer(0)) => {}
                (tags::MAXIMUM_ITEMS, Value::Integer(count)) => search.maximum = count.try_into().unwrap_or(usize::MAX),
                (tags::OFFSET_ITEMS, Value::Integer(count)) => search.skipped = count.try_into().unwrap_or_default(),
                (tags::STORAGE_STATUS_MASK, Value::Integer(mask)) if mask == 0 || mask & ONLINE != 0 => {}
                // Such an object may exist, so an empty result would be false.
                (tags::OBJECT_GROUP_MEMBER, _) => {
                    return Err(Failure::unsupported("this server cannot search by Object Group Member; leave it out"));
                }
                (tags::ATTRIBUTE, Value::Structure(filter)) => search.filters.push(Attribute::read(filter)?),
                // Some clients put their filters into this structure.
                (tags::TEMPLATE_ATTRIBUTE, Value::Structure(filters)) => match Self::read(filters)? {
                    Some(inner) => search.filters.extend(inner.filters),
                    None => return Ok(None),
                },
                (tags::NAME, name) => search.filters.push(Attribute::new(attributes::NAME, name)),
                _ => return Ok(None),
            }
        }
        Ok(Some(search))
    }

    fn select(&self, mut objects: Vec<Stored>, now: i64) -> Vec<Stored> {
        objects.retain(|object| self.filters.iter().all(|filter| self.fits(object, filter, now)));
        if self.filters.iter().any(|filter| filter.name == attributes::NAME) {
            // A replaced key can still have its former names for a moment.
            let is_replaced = |old: &Stored| objects.iter().any(|new| new.replaces(old));
            let replaced: Vec<ObjectId> = objects.iter().filter(|old| is_replaced(old)).map(|old| old.id).collect();
            objects.retain(|object| !replaced.contains(&object.id));
        }
        objects.sort_by_key(|object| (std::cmp::Reverse(object.object.created), object.id));
        objects
    }

    fn fits(&self, object: &Stored, filter: &Attribute, now: i64) -> bool {
        let known = object.attributes(&filter.name, Version::NEWEST, now);
        if !matches!(filter.value(), Value::DateTime(_)) {
            return known.iter().any(|attribute| attribute.matches(filter));
        }
        // Two filters for one date are the limits of a range.
        let date = |attribute: &Attribute| match attribute.value() {
            Value::DateTime(date) => Some(date),
            _ => None,
        };
        let limits = self.filters.iter().filter(|other| other.name == filter.name).filter_map(date);
        let (earliest, latest) = limits.fold((i64::MAX, i64::MIN), |(first, last), at| (first.min(at), last.max(at)));
        known.iter().filter_map(date).any(|date| (earliest..=latest).contains(&date))
    }
}
