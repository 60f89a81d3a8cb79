//! The command line reads parts of a tenant from custodians. It gets the same as from signed statements, and no false
//! data from dishonest nodes.

use crate::support::tool::Tool;
use crate::support::{Mesh, Tenant, admin, connect, eventually, identity, submit, wall};
use keymesh_client::client::Trust;
use keymesh_client::error::ClientError;
use keymesh_wire::body::{Body, NewKey, WrappedVersion};
use keymesh_wire::entries::{KeyEntry, Page, TenantOverview};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, KeyringId, Nonce, VersionId};
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Starts three custodians, any two of which open the root, with a leased and a quorum keyring of one key each.
fn set_up() -> (Mesh, Tenant, Tool) {
    let mut mesh = Mesh::at_rest(3);
    mesh.places.iter_mut().for_each(|place| place.config.allow_faults = true);
    mesh.start_all();
    let mut tenant = Tenant::begin(&mesh);
    let root = tenant.root(&mesh, 2);
    let namespace = tenant.namespace();
    tenant.leased(namespace, root, Millis::seconds(60));
    tenant.quorum(namespace, root);
    tenant.raise(&mesh);
    let tool = Tool::new(&mesh, &tenant);
    mesh.until_equal(&[0, 1, 2], 2);
    (mesh, tenant, tool)
}

/// Runs a command that changes the tenant, and waits until all custodians have the change. Otherwise, the next command
/// might find that they disagree.
fn change(mesh: &Mesh, tool: &Tool, line: &[&str]) {
    tool.output(0, line);
    mesh.until_equal(&[0, 1, 2], 2);
}

/// Runs `read` while the documents do not change. The nodes change them without a command, too: for example, they
/// witness revocations.
fn unchanged<T>(mesh: &Mesh, read: impl Fn() -> T) -> T {
    let digests = || -> Vec<String> { mesh.status(0).documents.into_iter().map(|held| held.digest).collect() };
    eventually("unchanged documents", || {
        mesh.until_equal(&[0, 1, 2], 2);
        let before = digests();
        let result = read();
        (digests() == before).then_some(result)
    })
}

#[test]
fn parts_from_custodians_read_like_the_whole_document() {
    let (mut mesh, _tenant, tool) = set_up();
    let one = format!("{}={}", mesh.door(0), mesh.id(0));
    for name in ["web-10", "web-2"] {
        change(&mesh, &tool, &["key", "create", &format!("payments/ring1/{name}")]);
        change(&mesh, &tool, &["key", "create", &format!("payments/blind/{name}")]);
    }
    let rotated = tool.json(&["key", "rotate", "payments/ring1/web-2"]);
    assert_eq!(rotated["versions"], 2);
    mesh.until_equal(&[0, 1, 2], 2);
    for line in [
        ["key", "suspend", "payments/blind/web-2"].as_slice(),
        &["agent", "revoke", &identity(77).principal().to_string(), "--reason", "copied"],
        &["namespace", "create", "payments/dev"],
        &["keyring", "create", "payments/dev/disks", "--class", "leased", "--lease", "60s"],
        &["key", "create", "payments/dev/disks/web"],
        &["keyring", "renew", "payments/dev/disks"],
        &["rename", "payments/dev/disks/web", "db"],
        &["key", "rotate", "payments/dev/disks/db"],
        &["launcher", "add", &format!("deploy={}", identity(78).principal())],
    ] {
        change(&mesh, &tool, line);
    }
    for line in [
        ["key", "list"].as_slice(),
        &["key", "list", "--keyring", "payments/ring1"],
        &["key", "show", "payments/ring1/web-2"],
        &["keyring", "list"],
        &["keyring", "show", "payments/ring1"],
        &["namespace", "list"],
        &["instance", "list"],
        &["role", "list"],
        &["evidence", "list"],
        &["policy", "show"],
    ] {
        // One node alone could not open the root, so the command reads its whole document.
        let whole = [&["--node", &one], line].concat();
        let (part, whole) = unchanged(&mesh, || {
            let read = |line: &[&str]| (tool.json(line), tool.output(0, line));
            (read(line), read(&whole))
        });
        assert_eq!(part, whole, "{line:?}");
    }
    let of = |line: &[&str]| tool.json(line)["revocations"].clone();
    let (part, whole) =
        unchanged(&mesh, || (of(&["revocation", "status"]), of(&["--node", &one, "revocation", "status"])));
    assert_eq!(part, whole);

    let all: Vec<Value> = tool.json(&["key", "list"])["keys"].as_array().expect("keys").clone();
    let (mut paged, mut after) = (Vec::new(), None::<String>);
    loop {
        let mut line = vec!["key", "list", "--limit", "4"];
        line.extend(after.as_deref().map(|after| ["--after", after]).into_iter().flatten());
        let page = tool.json(&line);
        paged.extend(page["keys"].as_array().expect("keys").clone());
        after = page["next"].as_str().map(str::to_owned);
        if after.is_none() {
            break;
        }
    }
    let id = |key: &Value| key["key"].as_str().map(str::to_owned);
    assert!(paged.is_sorted_by_key(id) && paged.len() == all.len() && all.len() == 7);

    assert!(tool.output(2, &["key", "create", "payments/ring1/web-2"]).contains("payments/ring1/web-2"));
    assert!(tool.output(1, &["key", "show", "payments/ring1/web-3"]).contains("`payments/ring1/web-2`"));
    assert!(tool.output(1, &["key", "create", "payments/rings/x"]).contains("payments/rings"));
    tool.output(1, &["key", "show", "payments/ring1/a&limit=0"]);
    tool.output(2, &["key", "list", "--limit", "0"]);
    assert!(tool.output(2, &["key", "list", "--after", "web-2"]).contains("--after"));
    mesh.stop_all();
}

#[test]
fn nothing_is_sealed_if_a_custodian_shows_a_public_key_of_its_own() {
    let (mut mesh, _tenant, tool) = set_up();
    let lie = |lies: bool| {
        let asked = json!({"lies": false, "publics": lies});
        let mut liar = connect(mesh.door(1), &Trust::Pinned(mesh.id(1)));
        let _: Value = liar.post_json("/v1/testing/lie", &asked).expect("faults are allowed");
    };
    lie(true);
    for line in [["key", "create", "payments/ring1/next"].as_slice(), &["key", "rotate", "payments/ring1/volume"]] {
        let refusal = tool.output(1, line);
        assert!(refusal.contains("n1") && refusal.contains("payments/ring1"), "{refusal}");
    }
    // Commands that show or restrict something use the signed statements instead.
    assert!(!tool.output(0, &["key", "list"]).contains("next"));
    change(&mesh, &tool, &["key", "suspend", "payments/ring1/volume"]);
    // Trusted nodes can be named.
    let doors = [0, 2].map(|place| format!("{}={}", mesh.door(place), mesh.id(place)));
    change(&mesh, &tool, &["--node", &doors[0], "--node", &doors[1], "key", "create", "payments/ring1/next"]);
    lie(false);
    tool.output(0, &["key", "create", "payments/ring1/last"]);
    mesh.stop_all();
}

#[test]
fn parts_are_only_returned_to_callers_that_may_read_the_document() {
    let (mut mesh, tenant, _tool) = set_up();
    let path = |part: &str| format!("/v1/documents/{}/{part}", DocumentId::from(tenant.id));
    let code = |error: ClientError| error.code();
    let ask = |who: &Identity, part: &str| tenant.session(who).get_json::<Value>(&path(part)).map_err(code);
    for part in ["frame", "custody", "keys", "usage", "instances", "revocations", "parents"] {
        assert_eq!(ask(&identity(99), part), Err(Some(Code::Refused)), "{part}");
        let nobody = connect(mesh.door(0), &tenant.trust()).get_json::<Value>(&path(part));
        assert_eq!(nobody.map_err(code), Err(Some(Code::SessionRequired)), "{part}");
        assert!(ask(&admin(), part).is_ok(), "{part}");
    }
    for (part, refused) in [
        ("keys?limit=0", Code::Malformed),
        ("keys?limit=x", Code::Malformed),
        ("keys?keyrings=1", Code::Malformed),
        ("keys?keyring=ring_00", Code::Malformed),
        ("keys?name=web", Code::Malformed),
        (&format!("keys?keyring=ring_{}", "0".repeat(64)), Code::NotFound),
        ("instances?agent=who_1", Code::Malformed),
        ("revocations?after=key_1", Code::Malformed),
        ("nothing", Code::NotFound),
    ] {
        assert_eq!(ask(&admin(), part), Err(Some(refused)), "{part}");
    }
    let mut session = tenant.session(&admin());
    let frame: TenantOverview = session.get_json(&path("frame")).expect("a frame");
    assert_eq!((frame.keyrings.len(), frame.roots.len(), frame.name.as_str()), (2, 1, "acme"));
    let after = KeyId::from_bytes([0; 32]);
    let page: Page<KeyEntry, KeyId> =
        session.get_json(&path(&format!("keys?limit=1&after={after}"))).expect("a page after an id that is none");
    assert_eq!((page.entries.len(), page.next), (1, page.entries.first().map(|entry| entry.key)));
    mesh.stop_all();
}

/// Creates keys named `volume-0` and so on in a leased keyring, many at once as a script does.
fn make_keys(tenant: &mut Tenant, keyring: KeyringId, keys: u32) {
    tenant.read();
    let mut parents = tenant.heads();
    for first in (0..keys).step_by(BATCH_SIZE) {
        let (mut statements, mut blobs) = (Vec::new(), Vec::new());
        for number in first..keys.min(first + BATCH_SIZE as u32) {
            let mut blob = vec![0; 80];
            blob[..4].copy_from_slice(&number.to_be_bytes());
            let mut bytes = [1; 16];
            bytes[..4].copy_from_slice(&number.to_be_bytes());
            let version = WrappedVersion {
                version: VersionId::from_bytes(bytes),
                generation: 1,
                ciphertext: BlobHash::from_bytes(Sha256::digest(&blob).into()),
                opened: None,
                origin: None,
                envelope: None,
            };
            let new = NewKey {
                nonce: Nonce::from_bytes(bytes),
                keyring,
                name: format!("volume-{number}"),
                version,
                owner: None,
            };
            let body = Body::CreateKey(new);
            let said = CheckedStatement::sign(&body, Some(tenant.id.into()), parents, wall(), &admin()).expect("valid");
            parents = vec![said.id()];
            statements.push(said.bytes().to_vec());
            blobs.push(blob);
        }
        submit(tenant.door, &tenant.trust(), statements, blobs);
    }
}

/// Number of keys in one request, which must stay below the size limit of doors.
const BATCH_SIZE: usize = 200;

#[test]
fn a_list_of_several_pages_is_complete_and_in_natural_order() {
    const KEYS: u32 = 2500;
    let (mut mesh, mut tenant, tool) = set_up();
    let keyrings = tool.json(&["keyring", "list"])["keyrings"].clone();
    let leased = keyrings.as_array().expect("keyrings").iter().find(|ring| ring["name"] == "ring1");
    let keyring = leased.and_then(|ring| ring["keyring"].as_str()).expect("the leased keyring");
    make_keys(&mut tenant, keyring.parse().expect("an id"), KEYS);
    mesh.until_equal(&[0, 1, 2], 2);
    let names = |line: &[&str]| -> Vec<String> {
        let listed = tool.json(line);
        let keys = listed["keys"].as_array().expect("keys").iter();
        keys.filter_map(|key| key["name"].as_str().map(str::to_owned)).collect()
    };
    let expected: Vec<String> =
        std::iter::once("volume".to_owned()).chain((0..KEYS).map(|number| format!("volume-{number}"))).collect();
    assert_eq!(names(&["key", "list", "--keyring", "payments/ring1"]), expected);
    assert_eq!(names(&["key", "list", "--limit", "1200"]).len(), 1200);
    tool.output(0, &["key", "show", "payments/ring1/volume-2499"]);
    change(&mesh, &tool, &["key", "suspend", "payments/ring1/volume-1234"]);
    tool.output(0, &["key", "create", "payments/ring1/one-more"]);
    mesh.stop_all();
}
