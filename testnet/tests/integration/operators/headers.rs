//! Destroyed headers come back from their copies in the mesh, also on another machine, but only with a release.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::instance::{Instance, Launch};
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;
use keymesh_testnet::testnet::TIMEOUT;
use keymesh_testnet::tool::{Answer, Json};

const HEADER: usize = 16 << 20;

struct Fixture {
    mesh: ReadyMesh,
    folder: tempfile::TempDir,
}

impl Fixture {
    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Runs `keymesh-agent volume` on a machine, once all nodes know the same.
    fn run(&self, machine: &Instance, words: &[&str], file: &str) -> Answer {
        self.mesh.net.wait_equal(&self.mesh.net.all(), TIMEOUT).expect("the nodes agree");
        machine.agent().run([&["volume"], words, &["--file", file]].concat()).expect("it runs")
    }

    #[track_caller]
    fn succeeds(&self, words: &[&str], file: &str) -> Json {
        self.run(&self.mesh.instance, words, file).done().expect("it succeeds")
    }

    /// Checks that a restore is refused with this hint, and that it changes nothing.
    #[track_caller]
    fn is_not_restored(&self, machine: &Instance, options: &[&str], file: &str, hint: &str) {
        let before = fs::read(file).expect("read");
        let answer = self.run(machine, &[&["header", "restore"], options].concat(), file);
        let error = answer.printed().value;
        assert!(error["status"] == 1 && error["error"].as_str().is_some_and(|text| text.contains(hint)), "{error}");
        assert!(fs::read(file).expect("read") == before);
    }

    /// Creates a volume with data, which the passphrase in the file `passphrase` opens.
    fn volume_with_data(&self, name: &str) -> String {
        let (file, passphrase) = (self.path(name), self.path("passphrase"));
        File::create(&file).and_then(|file| file.set_len(33 << 20)).expect("a file");
        fs::write(&passphrase, "correct horse").expect("written");
        let mut command = Command::new("cryptsetup");
        command.args(["reencrypt", "--encrypt", "--reduce-device-size=32M", "--batch-mode", "--resilience=none"]);
        command.args([
            "--disable-locks",
            "--pbkdf=pbkdf2",
            "--pbkdf-force-iterations=1000",
            "--key-file",
            &passphrase,
            &file,
        ]);
        assert!(command.current_dir(self.folder.path()).status().expect("it runs").success());
        file
    }
}

fn overwrite(file: &str, at: u64, length: usize) {
    let file = OpenOptions::new().write(true).open(file).expect("opened");
    file.write_all_at(&vec![0x55; length], at).expect("written");
}

#[test]
fn a_destroyed_header_is_rebuilt_from_the_mesh() {
    packages::ensure("cryptsetup", "cryptsetup-bin").expect("cryptsetup is here or can be installed");
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let fixture = Fixture { mesh, folder: tempfile::tempdir().expect("a directory") };
    an_empty_volume_is_found_by_its_id(&fixture);
    a_removed_or_replaced_copy_restores_nothing(&fixture);
    a_volume_that_was_formatted_by_mistake_returns(&fixture);
    a_reencrypted_volume_keeps_its_header_and_gets_a_new_copy(&fixture);
    // This comes last, because it revokes the machine.
    a_disk_is_restored_on_another_machine_but_not_on_a_revoked_one(&fixture);
}

fn an_empty_volume_is_found_by_its_id(fixture: &Fixture) {
    let (file, key, machine) = (fixture.path("Daten Süd.img"), fixture.mesh.leased.to_string(), &fixture.mesh.instance);
    let formatted = fixture.succeeds(&["format", "--key", &key, "--size", "32M"], &file);
    assert_eq!(formatted.value["header_copy"], true, "{}", formatted.value);
    assert_eq!(fixture.succeeds(&["header", "store"], &file).value["changed"], false);
    let restore = ["header", "restore", "--key", &key];
    assert_eq!(fixture.succeeds(&restore, &file).value["changed"], false);

    [5000, 21_000].into_iter().for_each(|at| overwrite(&file, at, 100));
    let error = fixture.run(machine, &["unlock", "--test"], &file).printed().value;
    assert!(error["error"].as_str().is_some_and(|text| text.contains("volume header restore")), "{error}");
    let restored = fixture.succeeds(&restore, &file).value;
    assert_eq!((&restored["uuid"], &restored["data_confirmed"]), (&formatted.value["uuid"], &false.into()));
    fixture.succeeds(&["unlock", "--test"], &file);

    overwrite(&file, 0, HEADER);
    let uuid = formatted.text("/uuid").expect("an id");
    fixture.is_not_restored(machine, &["--key", &key], &file, &uuid);
    fixture.is_not_restored(machine, &["--key", &key, "--uuid", &uuid], &file, "--overwrite");
    fixture.succeeds(&[&restore[..], &["--uuid", &uuid, "--overwrite"]].concat(), &file);
    // The machine continues its own receipts, so it does not count as a clone.
    fixture.succeeds(&["unlock", "--test"], &file);
}

fn a_removed_or_replaced_copy_restores_nothing(fixture: &Fixture) {
    let (file, passphrase, machine) =
        (fixture.volume_with_data("moves.img"), fixture.path("passphrase"), &fixture.mesh.instance);
    let (first, second) = (fixture.mesh.leased.to_string(), fixture.mesh.quorum.to_string());
    let has_copy = || fixture.succeeds(&["status", "--check"], &file).value["volumes"][0]["header_copy"].clone();
    fixture.succeeds(&["adopt", "--key", &first, "--key-file", &passphrase], &file);
    fixture.succeeds(&["adopt", "--key", &second, "--key-file", &passphrase, "--replace"], &file);
    assert_eq!(has_copy(), true);
    fixture.succeeds(&["header", "remove"], &file);
    assert_eq!(has_copy(), false);
    overwrite(&file, 0, HEADER);
    for key in [first, second] {
        fixture.is_not_restored(machine, &["--key", &key, "--overwrite"], &file, "found no copy");
    }
}

fn a_volume_that_was_formatted_by_mistake_returns(fixture: &Fixture) {
    let (file, passphrase) = (fixture.volume_with_data("mistake.img"), fixture.path("passphrase"));
    let (key, machine) = (fixture.mesh.leased.to_string(), &fixture.mesh.instance);
    let uuid = || fixture.succeeds(&["status"], &file).text("/volumes/0/uuid").expect("an id");
    fixture.succeeds(&["adopt", "--key", &key, "--key-file", &passphrase], &file);
    let right = uuid();
    fixture.succeeds(&["format", "--key", &key, "--overwrite"], &file);
    let wrong = uuid();
    fixture.is_not_restored(machine, &["--key", &key], &file, "luksHeaderBackup");
    // The data selects the right copy. The user can select any, even if another one fits the data.
    for (options, expected) in [(&[][..], &right), (&["--uuid", &wrong], &wrong), (&["--uuid", &right], &right)] {
        fixture.succeeds(&[&["header", "restore", "--key", &key, "--overwrite"], options].concat(), &file);
        assert_eq!(uuid(), *expected, "{options:?}");
    }
}

fn a_reencrypted_volume_keeps_its_header_and_gets_a_new_copy(fixture: &Fixture) {
    let (file, key, key_file) = (fixture.path("again.img"), fixture.mesh.leased.to_string(), fixture.path("key"));
    let uuid = fixture.succeeds(&["format", "--key", &key, "--size", "17M"], &file).text("/uuid").expect("an id");
    let got = fixture.mesh.instance.agent_plain().run(["key", "get", &key, "--out-fd", "1"]).expect("it runs");
    fs::write(&key_file, got.stdout).expect("written");
    let mut command = Command::new("cryptsetup");
    command.args(["reencrypt", "--batch-mode", "--force-offline-reencrypt", "--disable-locks", "--key-slot=0"]);
    command.args(["--pbkdf=pbkdf2", "--pbkdf-force-iterations=1500", "--key-file", &key_file, &file]);
    assert!(command.status().expect("it runs").success());
    let restore = ["header", "restore", "--key", &key, "--uuid", &uuid, "--overwrite"];
    assert_eq!(fixture.succeeds(&restore, &file).value["changed"], false, "the copy has the earlier key for the data");
    // As after a restore from an older backup, no version of the key opens this header.
    let (later, passphrase) = (fixture.path("later.img"), fixture.path("only-passphrase"));
    fs::copy(&file, &later).and_then(|_| fs::write(&passphrase, "recovery")).expect("written");
    let mut command = Command::new("cryptsetup");
    command.args(["luksChangeKey", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000", "--key-file", &key_file]);
    assert!(command.args([&later, &passphrase]).status().expect("it runs").success());
    fixture.is_not_restored(&fixture.mesh.instance, &restore[2..], &later, "was encrypted again");
    let stored = fixture.succeeds(&["header", "store"], &file).value;
    assert!(stored["changed"] == true && stored["warnings"].to_string().contains("volume rotate"), "{stored}");
    let rotated = fixture.succeeds(&["rotate"], &file).value;
    assert!(rotated["changed"] == true && !rotated["warnings"].to_string().contains("backup"), "{rotated}");
    assert!(!fixture.succeeds(&["header", "store"], &file).value["warnings"].to_string().contains("volume rotate"));
}

fn a_disk_is_restored_on_another_machine_but_not_on_a_revoked_one(fixture: &Fixture) {
    let ReadyMesh { net, tenant, instance, quorum, .. } = &fixture.mesh;
    let (key, passphrase) = (quorum.to_string(), fixture.path("passphrase"));
    let [other, file] = ["other.img", "data.img"].map(|name| fixture.volume_with_data(name));
    let adopted =
        [&file, &other].map(|file| fixture.succeeds(&["adopt", "--key", &key, "--key-file", &passphrase], file));
    net.run_as_admin(tenant, &["key", "rotate", "payments/vault/web"]).expect("rotated");
    let rotated = fixture.succeeds(&["rotate"], &file).value;
    assert_ne!(rotated["key_version"], adopted[0].value["key_version"]);
    let warnings = rotated["warnings"].to_string();
    assert!(warnings.contains("keymesh backup create") && warnings.contains("volume header restore"), "{warnings}");
    let uuid = fixture.succeeds(&["status"], &file).value["volumes"][0]["uuid"].clone();
    let data = fs::read(&file).expect("read").split_off(HEADER);
    overwrite(&file, 0, HEADER);

    net.run_as_admin(tenant, &["instance", "revoke", &instance.subject, "--reason", "replaced"]).expect("revoked");
    fixture.is_not_restored(instance, &["--key", &key], &file, "refused");
    let refused = fixture.run(instance, &["unlock", "--test"], &other).printed().text("/error").expect("an error");
    assert!(refused.contains(&adopted[1].text("/key_version").expect("a version")), "{refused}");
    assert!(!refused.contains("header restore"), "that cannot help a revoked machine: {refused}");
    let (id, nodes) = ("i-0ccccccccccccccc3", net.all());
    let launch = Launch { name: "next", id, zone: "eu-west-1a", launcher: "deploy", tenant: &tenant.id, nodes: &nodes };
    let next = Instance::launch(net, launch).expect("another machine");
    next.enrol().expect("enrolled");
    let restored = fixture.run(&next, &["header", "restore", "--key", &key], &file).done().expect("restored").value;
    assert_eq!((&restored["uuid"], &restored["data_confirmed"]), (&uuid, &true.into()));
    assert_eq!(restored["key_version"], rotated["key_version"], "the copy under the earlier version was replaced");
    fixture.run(&next, &["unlock", "--test"], &file).done().expect("it opens");
    assert!(fs::read(&file).expect("read")[HEADER..] == data);
}
