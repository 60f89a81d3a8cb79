//! The fields of CSI's messages that the proxy reads or changes, with their numbers in the specification's `csi.proto`.
//!
//! Requests have secrets, so they have no `Debug`.

use std::collections::BTreeMap;

use prost::Message;
use prost::bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};
use tonic::Status;

pub const GET_PLUGIN_INFO: &str = "/csi.v1.Identity/GetPluginInfo";
pub const STAGE: &str = "/csi.v1.Node/NodeStageVolume";
pub const UNSTAGE: &str = "/csi.v1.Node/NodeUnstageVolume";
pub const PUBLISH: &str = "/csi.v1.Node/NodePublishVolume";
pub const UNPUBLISH: &str = "/csi.v1.Node/NodeUnpublishVolume";
pub const EXPAND: &str = "/csi.v1.Node/NodeExpandVolume";
pub const STATS: &str = "/csi.v1.Node/NodeGetVolumeStats";

pub type Map = BTreeMap<String, String>;

/// A request that the proxy changes before it forwards it.
pub trait Edited: Message {
    /// The numbers of this type's fields.
    const FIELDS: &[u32];

    /// Encodes this request, with all other fields of the `original`.
    fn over(&self, original: &Bytes) -> Bytes
    where
        Self: Sized,
    {
        let (mut bytes, mut rest) = (self.encode_to_vec(), &original[..]);
        loop {
            let field = rest;
            let Ok((number, kind)) = decode_key(&mut rest) else { break };
            if skip_field(kind, number, &mut rest, DecodeContext::default()).is_ok() && !Self::FIELDS.contains(&number)
            {
                bytes.extend(&field[..field.len() - rest.len()]);
            }
        }
        bytes.into()
    }
}

pub fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::invalid_argument(format!("keymesh-csi cannot read the message: {error}")))
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Stage {
    #[prost(string, tag = "1")]
    pub volume: String,
    /// An encoded [`Capability`], which keeps its unknown fields.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub capability: Option<Vec<u8>>,
    #[prost(btree_map = "string, string", tag = "5")]
    pub secrets: Map,
    #[prost(btree_map = "string, string", tag = "6")]
    pub context: Map,
}

impl Edited for Stage {
    const FIELDS: &[u32] = &[1, 4, 5, 6];
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Publish {
    #[prost(string, tag = "1")]
    pub volume: String,
    #[prost(string, tag = "4")]
    pub target: String,
    #[prost(bytes = "vec", optional, tag = "5")]
    pub capability: Option<Vec<u8>>,
    #[prost(bool, tag = "6")]
    pub is_read_only: bool,
    #[prost(btree_map = "string, string", tag = "7")]
    pub secrets: Map,
    #[prost(btree_map = "string, string", tag = "8")]
    pub context: Map,
}

impl Edited for Publish {
    const FIELDS: &[u32] = &[1, 4, 5, 6, 7, 8];
}

#[derive(Clone, PartialEq, Message)]
pub struct Expand {
    #[prost(string, tag = "1")]
    pub volume: String,
    #[prost(string, tag = "2")]
    pub path: String,
    #[prost(bytes = "vec", optional, tag = "5")]
    pub capability: Option<Vec<u8>>,
}

impl Edited for Expand {
    const FIELDS: &[u32] = &[1, 2, 5];
}

/// The size that a request to expand asks for.
#[derive(Clone, PartialEq, Message)]
pub struct WantedSize {
    #[prost(message, optional, tag = "3")]
    pub range: Option<Size>,
}

/// The start of a range of sizes, or the answer to [`Expand`].
#[derive(Clone, PartialEq, Message)]
pub struct Size {
    #[prost(uint64, tag = "1")]
    pub bytes: u64,
}

/// A request to unpublish or unstage a volume, or for its usage.
#[derive(Clone, PartialEq, Message)]
pub struct VolumeAt {
    #[prost(string, tag = "1")]
    pub volume: String,
    #[prost(string, tag = "2")]
    pub path: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Capability {
    #[prost(message, optional, tag = "1")]
    pub block: Option<()>,
    #[prost(message, optional, tag = "2")]
    pub mount: Option<Mount>,
    #[prost(message, optional, tag = "3")]
    pub access: Option<AccessMode>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Mount {
    #[prost(string, tag = "1")]
    pub file_system: String,
    #[prost(string, repeated, tag = "2")]
    pub options: Vec<String>,
    /// The pod's `fsGroup`, if kubelet leaves it to the driver.
    #[prost(string, tag = "3")]
    pub group: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct AccessMode {
    #[prost(int32, tag = "1")]
    pub mode: i32,
}

impl AccessMode {
    pub const WRITER: Self = Self { mode: 1 };
    pub const READER: Self = Self { mode: 2 };
    /// The modes for one node.
    pub const OF_ONE_NODE: [Self; 4] = [Self::WRITER, Self::READER, Self { mode: 6 }, Self { mode: 7 }];
}

#[derive(Clone, PartialEq, Message)]
pub struct Stats {
    #[prost(message, repeated, tag = "1")]
    pub usage: Vec<Usage>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Usage {
    #[prost(uint64, tag = "1")]
    pub available: u64,
    #[prost(uint64, tag = "2")]
    pub total: u64,
    #[prost(uint64, tag = "3")]
    pub used: u64,
    #[prost(int32, tag = "4")]
    pub unit: i32,
}

impl Usage {
    pub const BYTES: i32 = 1;
    pub const INODES: i32 = 2;
}

#[derive(Clone, PartialEq, Message)]
pub struct PluginInfo {
    #[prost(string, tag = "1")]
    pub name: String,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::encoding::{bytes, uint64};

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(3), ..ProptestConfig::default() })]

        #[test]
        fn unknown_fields_stay_and_known_ones_are_replaced(number in 9..5000_u32, content: Vec<u8>, value: u64) {
            let mut unknown = Vec::new();
            bytes::encode(2, &content, &mut unknown);
            uint64::encode(number, &value, &mut unknown);
            let secrets = Map::from([("token".into(), "secret".into())]);
            let old = Publish { volume: "a".into(), is_read_only: true, secrets, ..Publish::default() };
            let new = Publish { volume: "a".into(), target: "/b".into(), ..Publish::default() };
            let original = [old.encode_to_vec(), unknown.clone(), old.encode_to_vec()].concat();
            prop_assert_eq!(new.over(&original.into()), [new.encode_to_vec(), unknown].concat());
        }

        #[test]
        fn any_bytes_end(original: Vec<u8>) {
            prop_assert!(Stage::default().over(&original.clone().into()).len() <= original.len());
        }
    }
}
