//! Parts of reports that several tests need.

use std::net::SocketAddr;

use keymesh_admin::report::outcome::{SentReport, SentStatement, StatementStatus};
use keymesh_admin::report::replaced_roots::{Progress, Readers, ReplacedRoot};
use keymesh_admin::report::status::{NodeAnswer, NodeReport};
use keymesh_advisor::situation::{Committee, Member};
use keymesh_wire::api::{DocumentStatus, PeerStatus, Status};
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, RootId, StatementId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

/// Returns the report of one statement, which one node accepted.
pub fn sent(kind: &'static str, status: StatementStatus) -> SentReport {
    let statement = StatementId::from_bytes([5; 32]);
    let statement = SentStatement { statement, kind, status, provisional: false, supported: None };
    SentReport { statements: vec![statement], accepted_by: vec!["n1".into()], ..SentReport::default() }
}

pub fn door(number: u8) -> SocketAddr {
    format!("127.0.0.1:{number}").parse().expect("an address")
}

/// Returns the report of node `number`, whose only document has this digest.
pub fn answering(number: u8, digest: &str, peers: Vec<PeerStatus>) -> NodeReport {
    let document = DocumentStatus {
        document: DocumentId::from_bytes([9; 32]),
        name: "acme".into(),
        statements: 3,
        digest: digest.into(),
        heads: vec![],
        waiting: 0,
        lacking: vec![],
        fenced: false,
        block: 0,
        awaited_rights: None,
        halts: vec![],
        backup: None,
        needs_removed: vec![],
    };
    let status = Status {
        card: None,
        node: NodeId::from_bytes([number; 32]),
        mesh: MeshId::from_bytes([1; 32]),
        level: Level(3),
        version: "0.1.0".into(),
        time: WallTime(1000),
        uptime: Millis(5),
        peers,
        documents: vec![document],
        leases: vec![],
        audit_sequence: 4,
        warnings: vec![],
        conditions: vec![],
    };
    let answer = NodeAnswer::Status { status, clock_difference_ms: 100 };
    NodeReport {
        name: format!("n{number}"),
        door: Some(door(number)),
        reachable: true,
        answer,
        zone: None,
        continuous_backups: Vec::new(),
        missing_ciphertexts: None,
    }
}

pub fn silent(number: u8) -> NodeReport {
    let answer = NodeAnswer::Error {
        node: Some(NodeId::from_bytes([number; 32])),
        error: format!("{} closed the connection", door(number)),
    };
    NodeReport {
        name: format!("n{number}"),
        door: Some(door(number)),
        reachable: false,
        answer,
        zone: None,
        continuous_backups: Vec::new(),
        missing_ciphertexts: None,
    }
}

/// Creates a committee whose members are at `provider/zone`, in this order, and are named `n1`, `n2`, ….
pub fn committee(places: &[&str], threshold: usize, faults: usize) -> Committee {
    named("n", places, threshold, faults)
}

/// Like [`committee`], with another first letter of the names.
pub fn named(letter: &str, places: &[&str], threshold: usize, faults: usize) -> Committee {
    let member = |(place, zone): (usize, &&str)| {
        let name = format!("{letter}{}", place + 1);
        let mut id = [0; 32];
        id[..name.len()].copy_from_slice(name.as_bytes());
        Member {
            node: NodeId::from_bytes(id),
            name,
            zone: (*zone).to_owned(),
            provider: zone.split('/').next().unwrap_or_default().to_owned(),
            own: false,
            is_lessee: true,
            is_lost: false,
            has_returned: false,
            hindrance: None,
        }
    };
    Committee { members: places.iter().enumerate().map(member).collect(), threshold, faults, is_frozen: false }
}

/// Returns a replaced root in this state.
pub fn replaced(progress: Progress) -> ReplacedRoot {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    ReplacedRoot {
        fleets: Vec::new(),
        is_needed_for_recovery: false,
        lost_root: None,
        root: RootId::from_bytes([2; 32]),
        replaced_by: RootId::from_bytes([3; 32]),
        progress,
        generations_to_copy: 0,
        keys_to_rotate: 0,
        quorum_keys_to_rotate: 0,
        older_versions: 0,
        older_versions_of: Vec::new(),
        ends_older_versions: false,
        copies_unchecked_by: Vec::new(),
        shares_left_at: Vec::new(),
        erase_after: None,
        lacks_recovery_holders: false,
        readers: Readers {
            custodians: names(&["n1", "n2", "n3"]),
            hardware_terms: Vec::new(),
            recovery_holders: names(&["dan", "eve"]),
            lessees: names(&["n1"]),
            creators: names(&["ann"]),
        },
    }
}
