//! The JSON inside an AWS instance identity document.
//!
//! Guarantees: an [`AwsDocument`] contains only fields in the form that AWS documents, each present once. Each is plain
//! ASCII without characters that a policy, an audit record or a resource name could mistake for a separator. Unknown
//! fields (`architecture`, `privateIp`, …) are ignored, because AWS sometimes adds new ones.

use std::fmt;

use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::certificate::Fingerprint;
use super::error::{EvidenceError, clip};
use super::facts::Facts;
use super::provider::plain;

/// A verified instance identity document. Only [`verify`](super::verify) creates one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsDocument {
    account_id: String,
    region: String,
    availability_zone: String,
    image_id: String,
    instance_id: String,
    instance_type: String,
    pending_time: WallTime,
    version: String,
    signer: Fingerprint,
}

impl AwsDocument {
    /// Reads the fields from the signed content. `signer` is the pinned certificate whose key signed it.
    pub(super) fn parse(content: &[u8], signer: Fingerprint) -> Result<Self, EvidenceError> {
        let Object(fields) = serde_json::from_slice(content).map_err(|_| EvidenceError::NotJson)?;
        for (at, (field, _)) in fields.iter().enumerate() {
            if fields[..at].iter().any(|(earlier, _)| earlier == field) {
                return Err(EvidenceError::RepeatedField { field: clip(field) });
            }
        }
        let text = |field: &'static str, good: fn(&str) -> bool| {
            let found = fields.iter().find(|(name, _)| name == field);
            let (_, value) = found.ok_or(EvidenceError::MissingField { field })?;
            let value = value.as_str().ok_or(EvidenceError::FieldType { field })?;
            if good(value) {
                Ok(value.to_owned())
            } else {
                Err(EvidenceError::FieldValue { field, value: clip(value) })
            }
        };
        let pending = text("pendingTime", |value| rfc3339::parse(value).is_some())?;
        Ok(Self {
            account_id: text("accountId", |id| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_digit()))?,
            region: text("region", |name| plain(name, b"-"))?,
            availability_zone: text("availabilityZone", |name| plain(name, b"-"))?,
            image_id: text("imageId", |id| id.strip_prefix("ami-").is_some_and(|rest| plain(rest, b"")))?,
            instance_id: text("instanceId", |id| id.strip_prefix("i-").is_some_and(|rest| plain(rest, b"")))?,
            instance_type: text("instanceType", |name| plain(name, b"-."))?,
            pending_time: rfc3339::parse(&pending)
                .ok_or(EvidenceError::FieldValue { field: "pendingTime", value: pending })?,
            version: text("version", |version| plain(version, b"-."))?,
            signer,
        })
    }

    /// Returns the region, such as `eu-west-1`.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns the machine type, such as `m7g.large`.
    pub fn instance_type(&self) -> &str {
        &self.instance_type
    }

    /// Returns the version of the document format, such as `2017-09-30`.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Returns the fingerprint of the pinned certificate whose key signed the document.
    pub fn signer(&self) -> Fingerprint {
        self.signer
    }

    /// Returns the facts in the form that all providers share.
    pub fn facts(&self) -> Facts {
        Facts {
            instance: format!("aws:{}:{}", self.account_id, self.instance_id),
            provider: "aws".into(),
            account: self.account_id.clone(),
            region: self.region.clone(),
            zone: format!("aws/{}", self.availability_zone),
            image: self.image_id.clone(),
            instance_type: self.instance_type.clone(),
            pending: self.pending_time,
            further: None,
        }
    }
}

/// A JSON object that keeps the order of its fields and repeated fields, which a map type would hide.
struct Object(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Fields;
        impl<'de> Visitor<'de> for Fields {
            type Value = Object;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Object(fields))
            }
        }
        d.deserialize_map(Fields)
    }
}
