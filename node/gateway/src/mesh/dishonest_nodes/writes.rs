//! Tests that one custodian can neither block a gateway's writes nor choose their parents.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use keymesh_wire::api::{Submit, Submitted};
use keymesh_wire::body::KeyStateChange;
use keymesh_wire::entries::{Parents, Stage, StatementProgress};
use tempfile::TempDir;

use super::*;
use crate::mesh::submissions::Changes;

/// A statement that only the dishonest node claims to have.
const INVENTED: u8 = 100;
/// A statement that all others have long built on.
const OLD: u8 = 9;

fn statement(byte: u8) -> StatementId {
    StatementId::from_bytes([byte; 32])
}

/// The behaviour of five custodians, and what they received.
#[derive(Default)]
struct Script {
    /// The number of the dishonest node, and the parents that it names.
    liar: (u8, Vec<u8>),
    /// True if each honest node names another parent, which has its number.
    is_busy: bool,
    is_level_3: bool,
    /// The honest nodes' answer to a submission.
    failure: Option<Code>,
    /// The number of questions whether a statement is stored.
    questions: usize,
    writes: u64,
    /// The parents of each write, by its time.
    received: BTreeMap<WallTime, Vec<StatementId>>,
}

impl Script {
    fn reply(&mut self, number: u8, call: &str, body: &[u8]) -> Option<Reply> {
        let is_liar = number == self.liar.0;
        if call.ends_with("/parents") {
            let named = if is_liar { self.liar.1.clone() } else { vec![if self.is_busy { number } else { 1 }] };
            return Some(Reply::ok(&Parents { parents: named.into_iter().map(statement).collect() }));
        }
        if call == "POST /v1/statements" {
            let submission: Submit = serde_json::from_slice(body).expect("a submission");
            let first = CheckedStatement::from_bytes(&submission.statements[0]).expect("a statement");
            self.received.insert(first.time(), first.parents().to_vec());
            let stored = || Reply::ok(&Submitted { statements: vec![first.id()] });
            return Some(self.failure.filter(|_| !is_liar).map_or_else(stored, Reply::error));
        }
        let (_, asked) = call.split_once("/statements/")?;
        self.questions += 1;
        let stage = if is_liar == (asked == statement(INVENTED).to_string()) { Stage::Stored } else { Stage::Missing };
        Some(match self.is_level_3 {
            true => Reply::error(Code::NotFound),
            false => Reply::ok(&StatementProgress { stage, connected: Vec::new() }),
        })
    }
}

/// A gateway whose keyring has a root with 3 of 5.
struct Writer {
    script: Arc<Mutex<Script>>,
    gateway: MeshService,
    keyring: Arc<Keyring>,
    scene: Scene,
    _state: TempDir,
}

impl Writer {
    async fn start() -> Self {
        let script = Arc::new(Mutex::new(Script::default()));
        let shared = script.clone();
        let scene = Scene::with_replies(move |number: u8, call: &str, body: &[u8]| {
            shared.lock().expect("a lock").reply(number, call, body)
        });
        let history = History::begin(scene.mesh).with_committee(&[1, 2, 3, 4, 5], 3, 1);
        scene.show(Some(&history), Some(&history));
        let state = tempfile::tempdir().expect("a folder");
        let gateway = scene.start_gateway(state.path());
        let keyring = gateway.custodians.keyring(&KEYRING).await.expect("the keyring");
        Self { script, gateway, keyring, scene, _state: state }
    }

    fn script(&self) -> MutexGuard<'_, Script> {
        self.script.lock().expect("a lock")
    }

    /// Returns the time of the next write, and its statement.
    fn next_change(&self) -> (WallTime, Changes) {
        let (mut script, mut changes) = (self.script(), Changes::default());
        script.writes += 1;
        let change = KeyStateChange { key: KEY, keyring: KEYRING, state: KeyState::Deactivated, is_unused: false };
        changes.bodies.push((WallTime(script.writes), Body::SetKeyState(change)));
        (WallTime(script.writes), changes)
    }

    /// Begins a change and resumes it. Returns the parents of both statements.
    async fn write(&self) -> [Vec<StatementId>; 2] {
        let ((begun, first), (resumed, second)) = (self.next_change(), self.next_change());
        let submissions = &self.gateway.objects.submissions;
        assert_eq!(submissions.begin(&self.keyring, first).await, Ok(()));
        assert_eq!(submissions.resume(&self.keyring, second).await, Ok(()));
        [begun, resumed].map(|time| self.script().received[&time].clone())
    }
}

#[tokio::test]
async fn the_nearest_custodian_cannot_choose_the_parents_of_a_write() {
    let writer = Writer::start().await;
    // Either of these can be the nearest.
    for liar in [4, 5] {
        for named in [vec![INVENTED], vec![OLD], Vec::new(), (1..=17).collect()] {
            writer.script().liar = (liar, named);
            assert_eq!(writer.write().await, [vec![statement(1)], vec![statement(1)]]);
        }
    }
    assert_eq!(writer.script().questions, 0, "custodians that name the same parents are not asked again");

    writer.script().is_busy = true;
    for (liar, named) in [(4, INVENTED), (5, INVENTED), (4, OLD), (5, OLD)] {
        writer.script().liar = (liar, vec![named]);
        for parents in writer.write().await {
            assert!(!parents.contains(&statement(INVENTED)), "{parents:?}");
            assert!(parents.iter().any(|parent| *parent != statement(OLD)), "{parents:?}");
        }
    }
}

#[tokio::test]
async fn nodes_from_a_snapshot_without_the_root_get_no_write() {
    let writer = Writer::start().await;
    writer.scene.show(Some(&writer.scene.real), Some(&writer.scene.real));
    let written = writer.gateway.objects.submissions.begin(&writer.keyring, writer.next_change().1).await;
    assert!(matches!(written, Err(ServiceError::Unavailable(_))) && writer.script().received.is_empty(), "{written:?}");
}

#[tokio::test]
async fn a_busy_tenant_on_nodes_of_level_3_accepts_writes() {
    let writer = Writer::start().await;
    *writer.script() = Script { is_busy: true, is_level_3: true, ..Script::default() };
    assert!(writer.write().await.iter().all(|parents| parents.len() >= 2));
}

#[tokio::test]
async fn one_acknowledgement_does_not_keep_a_keyring_blocked() {
    let writer = Writer::start().await;
    *writer.script() = Script { liar: (5, vec![1]), failure: Some(Code::Unavailable), ..Script::default() };
    let (submissions, (_, changes)) = (&writer.gateway.objects.submissions, writer.next_change());
    assert!(matches!(submissions.begin(&writer.keyring, changes).await, Err(ServiceError::OutcomeUnknown(_))));
    assert!(submissions.complete_earlier(&writer.keyring).await.is_err(), "the others may have stored it");
    writer.script().failure = Some(Code::StatementInvalid);
    assert_eq!(submissions.complete_earlier(&writer.keyring).await, Ok(()));
}
