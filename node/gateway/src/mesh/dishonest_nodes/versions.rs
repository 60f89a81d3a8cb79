//! Tests that a gateway names its stored version for new data only after the custodians have confirmed it.

use keymesh_client::system::wall;
use keymesh_wire::backup::confirmation::{BackupConfirmed, PATH};
use keymesh_wire::body::WrappedVersion;
use keymesh_wire::entries::{ShownAuthor, VersionEntry};
use keymesh_wire::time::Millis;
use tempfile::TempDir;

use super::*;
use crate::mesh::survey::SurveyedVersion;

/// What all custodians answer.
struct Script {
    /// The state of the key; `None` in an outage.
    state: Option<KeyState>,
    /// The end of the waiver; `None` if the question about the backup gets no answer.
    waived_until: Option<WallTime>,
}

fn version() -> VersionEntry {
    let (version, ciphertext) = (VERSION, BlobHash::of(CAPSULE));
    let wrapped = WrappedVersion { version, generation: 0, ciphertext, opened: None, origin: None, envelope: None };
    VersionEntry { wrapped, time: WallTime(1), height: 0, late: false, ending: None, author: ShownAuthor::default() }
}

impl Script {
    fn reply(&self, call: &str) -> Option<Reply> {
        let answer = if call.ends_with(PATH) {
            self.waived_until.map(|until| Reply::ok(&BackupConfirmed { is_required: false, waived_until: Some(until) }))
        } else if call.contains("/keys") {
            let key = |state| json!({ "key": KEY, "keyring": KEYRING, "names": ["app"], "state": state, "versions": [version()] });
            self.state.map(|state| Reply::ok(&json!({ "entries": [key(state)] })))
        } else {
            return None;
        };
        Some(answer.unwrap_or_else(|| Reply::error(Code::Unavailable)))
    }
}

/// Returns the state directory of a gateway that has encrypted under the version.
fn state_with(is_provisional: bool) -> TempDir {
    let state = tempfile::tempdir().expect("a folder");
    let versions = CurrentVersions::open(state.path().join("versions")).expect("no file");
    versions.advance_as(KEY, &SurveyedVersion::from(&version()), is_provisional).expect("written");
    state
}

#[tokio::test]
async fn after_a_restart_the_stored_version_needs_the_custodians() {
    let script = Arc::new(Mutex::new(Script { state: None, waived_until: None }));
    let shared = script.clone();
    let scene = Scene::with_replies(move |_: u8, call: &str, _: &[u8]| shared.lock().expect("a lock").reply(call));
    scene.show(Some(&scene.real), Some(&scene.real));
    let client = Arc::new(crate::memory::client("kube", ClientProtocol::KmsV2));
    let caller = Caller { client, session: None, origin: None, shares_from: None };
    let (active, tomorrow) = (Some(KeyState::Active), wall().plus(Millis::seconds(24 * 3600)));
    for (is_provisional, state, waived_until, is_used) in [
        (false, active, None, true),
        (false, None, None, false),
        (false, Some(KeyState::Suspended), None, false),
        (false, Some(KeyState::Destroyed), None, false),
        (true, active, Some(tomorrow), true),
        (true, active, Some(wall()), false),
        (true, active, None, false),
    ] {
        *script.lock().expect("a lock") = Script { state, waived_until };
        let folder = state_with(is_provisional);
        let gateway = scene.start_gateway(folder.path());
        let used = gateway.encryption.current(&caller, KEY).await;
        assert_eq!(used == Ok(VERSION), is_used, "{is_provisional} {state:?} {waived_until:?}: {used:?}");
        if is_used {
            *script.lock().expect("a lock") = Script { state: None, waived_until: None };
            assert_eq!(gateway.encryption.current(&caller, KEY).await, Ok(VERSION), "it serves in an outage");
        }
    }
}

#[tokio::test]
async fn nodes_that_do_not_know_the_question_confirm_no_backup() {
    let scene =
        Scene::with_replies(|_: u8, call: &str, _: &[u8]| call.ends_with(PATH).then(|| Reply::error(Code::NotFound)));
    scene.show(Some(&scene.real), Some(&scene.real));
    let folder = tempfile::tempdir().expect("a folder");
    let gateway = scene.start_gateway(folder.path());
    let (keyring, backups) =
        (gateway.custodians.keyring(&KEYRING).await.expect("the keyring"), &gateway.objects.backups);
    assert!(backups.before_write(&keyring).await.is_ok(), "other clients work with such nodes");
    assert!(backups.confirm(&keyring, (KEY, VERSION)).await.is_err());
}
