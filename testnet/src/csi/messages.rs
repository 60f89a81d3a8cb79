//! The messages of CSI and of kubelet's registration that the tests use.

use std::collections::BTreeMap;

use prost::Message;

pub(super) type Map = BTreeMap<String, String>;

/// The entry in which the attacher names a volume's device.
pub(super) const DEVICE: &str = "DevicePath";

#[derive(Clone, PartialEq, Message)]
pub(super) struct Stage {
    #[prost(string, tag = "1")]
    pub volume: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub attached: Map,
    #[prost(string, tag = "3")]
    pub staging: String,
    #[prost(message, optional, tag = "4")]
    pub capability: Option<Capability>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub secrets: Map,
    #[prost(btree_map = "string, string", tag = "6")]
    pub context: Map,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Publish {
    #[prost(string, tag = "1")]
    pub volume: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub attached: Map,
    #[prost(string, tag = "3")]
    pub staging: String,
    #[prost(string, tag = "4")]
    pub target: String,
    #[prost(message, optional, tag = "5")]
    pub capability: Option<Capability>,
    #[prost(bool, tag = "6")]
    pub is_read_only: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    pub secrets: Map,
    #[prost(btree_map = "string, string", tag = "8")]
    pub context: Map,
}

/// A message that begins with two texts: a volume and a path, a driver and its version, or a node.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Texts {
    #[prost(string, tag = "1")]
    pub first: String,
    #[prost(string, tag = "2")]
    pub second: String,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Capability {
    #[prost(message, optional, tag = "1")]
    pub block: Option<()>,
    /// The file system's type, and a mount option.
    #[prost(message, optional, tag = "2")]
    pub mount: Option<Texts>,
    #[prost(message, optional, tag = "3")]
    pub access: Option<Number>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Number {
    #[prost(int32, tag = "1")]
    pub value: i32,
}

/// The calls that a node supports.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Abilities {
    #[prost(message, repeated, tag = "1")]
    pub all: Vec<Ability>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Ability {
    #[prost(message, optional, tag = "1")]
    pub call: Option<Number>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Stats {
    #[prost(message, repeated, tag = "1")]
    pub usage: Vec<Usage>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Usage {
    #[prost(uint64, tag = "2")]
    pub total: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Registration {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, tag = "3")]
    pub socket: String,
    #[prost(string, repeated, tag = "4")]
    pub versions: Vec<String>,
}
