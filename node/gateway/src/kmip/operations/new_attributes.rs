//! The attributes that a client wants a new object to have, in a Template-Attribute.

use crate::kmip::attributes::{self, Attribute, Attributes};
use crate::kmip::enums::ObjectType;
use crate::kmip::failure::Failure;
use crate::kmip::objects::Stored;
use crate::kmip::store::Store;
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, TtlvError, Value};

/// Reads a Template-Attribute. It can name templates. If an attribute can have only one value, the request's own one counts,
/// or that of the last template. Otherwise the object gets all values.
pub async fn read(store: &Store<'_>, template_attribute: Option<Structure<'_>>) -> Result<Attributes, Failure> {
    let mut found = Attributes::default();
    let Some(template_attribute) = template_attribute else { return Ok(found) };
    let own = read_all(template_attribute)?;
    let templates: Vec<Value<'_>> = template_attribute.all(tags::NAME).collect();
    for name in templates {
        let template = find_template(store, name).await?;
        found.combine(template.record.template().iter().filter(|known| known.name != attributes::NAME).cloned());
    }
    found.combine(own.iter().cloned());
    Ok(found)
}

/// Reads the attributes in a Template-Attribute or Template.
pub(crate) fn read_all(template: Structure<'_>) -> Result<Attributes, Failure> {
    let mut found = Attributes::default();
    for attribute in template.all(tags::ATTRIBUTE) {
        found.add(read_one(attribute)?)?;
    }
    Ok(found)
}

fn read_one(attribute: Value<'_>) -> Result<Attribute, Failure> {
    let Value::Structure(attribute) = attribute else { return Err(TtlvError::WrongType(tags::ATTRIBUTE).into()) };
    let attribute = Attribute::read(attribute)?;
    attributes::check_new(&attribute.name)?;
    Ok(attribute)
}

async fn find_template(store: &Store<'_>, name: Value<'_>) -> Result<Stored, Failure> {
    let wanted = Attribute::new(attributes::NAME, name);
    let is_wanted = |object: &Stored| {
        let mut names = object.record.attributes.named(attributes::NAME);
        object.record.is(ObjectType::Template) && names.any(|name| name.matches(&wanted))
    };
    let found = store.select(|objects| objects.into_iter().filter(is_wanted).collect()).await?;
    found.into_iter().next().ok_or_else(|| {
        let name = wanted.name_value().unwrap_or_default();
        Failure::field(format!("there is no template `{name}`"))
    })
}
