//! Values for golden files, which several reports contain.

use keymesh_wire::body::{InstanceFacts, NodeCard};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::WallTime;

pub(crate) const NOW: WallTime = WallTime(1_790_000_000_000);

pub fn before(minutes: u64) -> WallTime {
    WallTime(NOW.0 - minutes * 60_000)
}

pub fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub fn facts(instance: &str) -> InstanceFacts {
    InstanceFacts {
        instance: format!("aws:123456789012:{instance}"),
        provider: "aws".into(),
        account: "123456789012".into(),
        region: "eu-west-1".into(),
        zone: "aws/eu-west-1a".into(),
        image: "ami-0abc".into(),
        pending: before(60),
        launched_by: "deploy".into(),
        further: None,
    }
}

/// Returns the card of the node n1, n2, …
pub(crate) fn node_card(number: u8) -> NodeCard {
    NodeCard {
        node: NodeId::from_bytes([number; 32]),
        sealing: [number; 32],
        name: format!("n{number}"),
        zone: "aws/a".into(),
        provider: "aws".into(),
        mesh: vec![format!("10.0.0.{number}:7400")],
        door: vec![format!("10.0.0.{number}:7401")],
    }
}
