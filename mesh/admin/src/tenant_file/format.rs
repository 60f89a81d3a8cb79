//! The syntax of a tenant's file. `docs/tenant.schema.json` describes the same for editors.

use std::collections::BTreeMap;

use keymesh_wire::body::{ClientOperation, ClientProtocol, Role};
use keymesh_wire::ids::PrincipalId;
use serde::{Deserialize, Serialize};
use toml::Spanned;

pub(super) const VERSION: u32 = 1;

/// Entries by their path or name.
pub(super) type Entries<T> = BTreeMap<String, Spanned<T>>;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub version: Spanned<u32>,
    /// The tenant's name, so that a wrong context changes no other tenant.
    pub tenant: Spanned<String>,
    /// The namespace or keyring that the file describes, if not the whole tenant.
    pub scope: Option<Spanned<String>>,
    /// The namespaces and keyrings that other files describe.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<Spanned<String>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<Spanned<String>>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keyrings: Entries<Keyring>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub quotas: Entries<u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: Entries<Policy>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Spanned<Roles>>,
    #[serde(default)]
    pub evidence: Evidence,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub issuers: Entries<Issuer>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub fleets: Entries<Fleet>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clients: Entries<Client>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Keyring {
    pub class: Class,
    pub lease: Option<Spanned<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Class {
    Quorum,
    Leased,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Policy {
    pub file: Option<Spanned<String>>,
    pub text: Option<Spanned<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Roles {
    pub name: Spanned<String>,
    pub id: PrincipalId,
    pub roles: Spanned<Vec<Role>>,
    /// Required, because a forgotten scope must not mean the whole tenant.
    pub scope: Spanned<String>,
    pub until: Option<Spanned<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Evidence {
    pub join_tokens: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clouds: Vec<Spanned<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<Spanned<String>>,
    /// The fingerprints of entries that commands added. They stay trusted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keep: Vec<Spanned<String>>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Issuer {
    pub iss: String,
    pub keys: Spanned<String>,
    pub authority: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Fleet {
    pub account: Spanned<String>,
    pub keyring: Spanned<String>,
    pub scope: Option<Spanned<String>>,
    pub hourly: Option<u32>,
    pub term: Option<Spanned<String>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole_subscription: bool,
    pub issuer: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Client {
    pub protocol: ClientProtocol,
    pub gateways: Spanned<Vec<String>>,
    pub operations: Option<Spanned<Vec<ClientOperation>>>,
    pub hourly: Option<Spanned<u32>>,
    pub login: Option<Login>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Login {
    pub issuer: String,
    pub audience: String,
    pub max_age: Option<Spanned<String>>,
    pub claims: BTreeMap<String, String>,
}
