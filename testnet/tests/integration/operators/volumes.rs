//! Volumes and keys on realistic machines: disks with data, old programs, missing services, unusual file systems and
//! names. These tests need root, loop devices and `unshare`.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::instance::{Instance, Launch};
use keymesh_testnet::loop_device::LoopDevice;
use keymesh_testnet::packages;
use keymesh_testnet::ready_mesh::ReadyMesh;

const DISK: u64 = 64 << 20;

/// An enrolled instance with a directory for its disks.
struct Fixture {
    prepared: ReadyMesh,
    folder: tempfile::TempDir,
    key: String,
}

impl Fixture {
    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Creates a blank file as a disk's content.
    fn blank(&self, name: &str) -> PathBuf {
        let path = self.path(name);
        File::create(&path).and_then(|file| file.set_len(DISK)).expect("a file");
        path
    }

    /// The agent with the instance's configuration.
    fn agent(&self, words: &[&OsStr]) -> Output {
        let mut command = Command::new(&self.prepared.net.binaries.agent);
        command.arg("--config").arg(&self.prepared.instance.config).args(words).output().expect("it runs")
    }

    fn format(&self, file: &Path, more: &[&str]) -> Output {
        let format = words(&["volume", "format", "--key", &self.key, "--size", "32M", "--file"]);
        self.agent(&[&format[..], &[file.as_os_str()], &words(more)].concat())
    }

    fn unlock(&self, file: &Path) -> Output {
        self.agent(&[&words(&["volume", "unlock", "--test", "--file"]), &[file.as_os_str()][..]].concat())
    }

    /// Runs the agent with another program as `/usr/sbin/cryptsetup`, which only this agent sees. In `script`, `$real`
    /// is the real program.
    fn agent_with_cryptsetup(&self, script: &str, words: &[&OsStr]) -> Output {
        let (real, program) = (self.path("real"), self.path("cryptsetup"));
        copy_program(Path::new("/usr/sbin/cryptsetup"), &real);
        fs::write(&program, format!("#!/bin/sh\nreal='{}'\n{script}\n", real.display())).expect("written");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("the owner may");
        let run = r#"mount --bind "$1" /usr/sbin/cryptsetup && shift && exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", run, "sh"]).arg(program).arg(&self.prepared.net.binaries.agent);
        command.arg("--config").arg(&self.prepared.instance.config).args(words).output().expect("it runs")
    }
}

fn words<'a>(words: &[&'a str]) -> Vec<&'a OsStr> {
    words.iter().map(|word| OsStr::new(*word)).collect()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn succeeds(output: &Output) {
    assert!(output.status.success(), "{}: {}", output.status, stderr(output));
}

#[track_caller]
fn fails(output: &Output, status: i32, expected: &[&str]) {
    let said = stderr(output);
    assert_eq!(output.status.code(), Some(status), "{said}");
    for expected in expected {
        assert!(said.contains(expected), "it should say `{expected}`: {said}");
    }
}

/// Copies in another process. Programs that other tests start could inherit the open file, and it could then not be executed.
fn copy_program(from: &Path, to: &Path) {
    run("cp", &[from.as_os_str(), to.as_os_str()]);
}

fn run(program: &str, arguments: &[&OsStr]) {
    let output = Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {arguments:?}: {}", stderr(&output));
}

/// Returns the start and the end of a file, where all formats write.
fn ends(path: &Path) -> Vec<u8> {
    let mut file = File::open(path).expect("the file");
    let mut bytes = vec![0; 5 << 20];
    file.read_exact(&mut bytes).expect("its start");
    file.seek(SeekFrom::End(-(1 << 20))).expect("its end");
    file.read_to_end(&mut bytes).expect("its end");
    bytes
}

#[test]
fn volumes_work_on_realistic_machines() {
    packages::ensure("cryptsetup", "cryptsetup-bin").expect("cryptsetup is here or can be installed");
    let binaries = Binaries::build().expect("the programs build");
    let prepared = ReadyMesh::small(binaries).expect("a mesh");
    let key = prepared.leased.to_string();
    let fixture = Fixture { prepared, folder: tempfile::tempdir().expect("a directory"), key };
    existing_data_on_a_device_is_named_and_not_changed(&fixture);
    a_device_in_use_is_always_refused(&fixture);
    an_interrupted_format_can_be_repeated(&fixture);
    an_old_cryptsetup_works_or_writes_nothing(&fixture);
    an_unlock_test_uses_only_the_mesh_key(&fixture);
    a_damaged_key_slot_is_named_and_replaced(&fixture);
    a_snapshot_and_a_restored_header_open_next_to_the_volume(&fixture);
    the_class_of_a_key_is_detected(&fixture);
    unusual_names_and_outputs_work_or_are_explained(&fixture);
    the_configuration_can_be_used_from_every_directory(&fixture);
    // These come last, because the service is not restarted, and a copy causes an alarm.
    an_instance_works_without_its_metadata_service(&fixture);
    a_copy_of_the_agents_files_gets_no_key_on_another_machine(&fixture);
}

fn existing_data_on_a_device_is_named_and_not_changed(fixture: &Fixture) {
    let make = |program: &'static str, arguments: &'static [&'static str]| {
        move |file: &Path| run(program, &[&words(arguments)[..], &[file.as_os_str()]].concat())
    };
    let patch = |at: u64, bytes: &'static [u8]| {
        move |file: &Path| {
            let mut file = OpenOptions::new().write(true).open(file).expect("the file");
            file.seek(SeekFrom::Start(at)).and_then(|_| file.write_all(bytes)).expect("written");
        }
    };
    // The fields that identify an mdadm superblock, version 1.2: magic, major version, and its own position.
    let raid = |file: &Path| {
        patch(4096, &[0xfc, 0x4e, 0x2b, 0xa9, 1, 0, 0, 0])(file);
        patch(4096 + 144, &[8])(file);
    };
    // One partition, and the signature at the end of the first sector.
    let partitions = |file: &Path| {
        patch(446, &[0x80, 0, 1, 0, 0x83, 0xff, 0xff, 0xff, 0, 8, 0, 0, 0, 0xf0, 0, 0])(file);
        patch(510, &[0x55, 0xaa])(file);
    };
    let damaged = |file: &Path| {
        fs::write(fixture.path("passphrase"), "long ago").expect("written");
        let passphrase = fixture.path("passphrase");
        let format =
            words(&["luksFormat", "--batch-mode", "--type=luks2", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"]);
        run("cryptsetup", &[&format[..], &[file.as_os_str(), passphrase.as_os_str()]].concat());
        patch(0, &[0; 4096])(file);
    };
    let lost_table = |file: &Path| {
        let options = words(&["-q", "-L", "payroll", "-E", "offset=1048576,nodiscard"]);
        run("mkfs.ext4", &[&options[..], &[file.as_os_str(), OsStr::new("40M")]].concat());
    };
    let lost_start = |file: &Path| {
        make("mkfs.ext4", &["-q"])(file);
        patch(0, vec![0; 1 << 20].leak())(file);
    };
    type Fill<'a> = &'a dyn Fn(&Path);
    let cases: [(&str, Fill, &str); 10] = [
        ("ext4", &make("mkfs.ext4", &["-q", "-L", "payroll"]), "a file system (ext4) labelled `payroll`"),
        ("swap", &make("mkswap", &["-q"]), "swap space"),
        ("raid", &raid, "a part of a RAID or volume group (linux_raid_member)"),
        ("partitions", &partitions, "a partition table (dos)"),
        ("damaged", &damaged, "a LUKS volume"),
        ("lost-table", &lost_table, "a file system (ext4) labelled `payroll` at byte 1048576"),
        ("lost-start", &lost_start, "ext4) at byte"),
        ("far", &patch(41 << 20, b"rows and rows"), "at byte 42991616"),
        ("raw", &patch(8192, b"rows and rows"), "data without a signature"),
        (
            "luks",
            &make(
                "cryptsetup",
                &[
                    "luksFormat",
                    "--batch-mode",
                    "--pbkdf-force-iterations=4",
                    "--pbkdf-memory=32",
                    "--key-file=/etc/hostname",
                ],
            ),
            "is already a LUKS volume",
        ),
    ];
    for (name, fill, found) in cases {
        let file = fixture.blank(name);
        let device = LoopDevice::attach(&file).expect("a loop device");
        fill(device.path());
        let before = ends(device.path());
        fails(&fixture.format(device.path(), &[]), 1, &[found, "pass --overwrite"]);
        assert!(before == ends(device.path()), "{name} was changed");
        if name == "ext4" {
            succeeds(&fixture.format(device.path(), &["--overwrite"]));
            succeeds(&fixture.unlock(device.path()));
        }
    }
    let device = LoopDevice::attach(&fixture.blank("new")).expect("a loop device");
    succeeds(&fixture.format(device.path(), &[]));
    succeeds(&fixture.unlock(device.path()));
    let missing = fixture.format(Path::new("/dev/no-such-disk"), &[]);
    fails(&missing, 5, &["/dev/no-such-disk"]);
}

fn a_device_in_use_is_always_refused(fixture: &Fixture) {
    let file = fixture.blank("used");
    let device = LoopDevice::attach(&file).expect("a loop device");
    let path = device.path();
    let refused = |expected: &str| {
        fails(&fixture.format(path, &["--overwrite"]), 1, &["in use", expected]);
    };
    let place = fixture.path("my place");
    fs::create_dir(&place).expect("a directory");
    run("mkfs.ext4", &[OsStr::new("-q"), path.as_os_str()]);
    run("mount", &[path.as_os_str(), place.as_os_str()]);
    refused(&format!("umount '{}'", place.display()));
    run("umount", &[place.as_os_str()]);
    run("mkswap", &[OsStr::new("-q"), path.as_os_str()]);
    run("swapon", &[path.as_os_str()]);
    refused(&format!("swapoff '{}'", path.display()));
    run("swapoff", &[path.as_os_str()]);
    let held = OpenOptions::new().read(true).custom_flags(libc::O_EXCL).open(path).expect("it is free");
    refused("exclusively");
    drop(held);
    fails(&fixture.format(&file, &["--overwrite"]), 1, &["in use", &format!("losetup -d {}", path.display())]);
}

fn an_interrupted_format_can_be_repeated(fixture: &Fixture) {
    // The worst time: the volume exists, but its token does not.
    let killed = r#"[ "$1" = token ] && { kill -9 $PPID; exit 1; }; exec "$real" "$@""#;
    let folder = fixture.path("interrupted");
    fs::create_dir(&folder).expect("a directory");
    let (file, disk) = (folder.join("data.img"), fixture.blank("disk"));
    let device = LoopDevice::attach(&disk).expect("a loop device");
    for path in [&*file, device.path()] {
        let format = words(&["volume", "format", "--key", &fixture.key, "--size", "32M", "--file"]);
        let format = [&format[..], &[path.as_os_str()]].concat();
        let ended = fixture.agent_with_cryptsetup(killed, &format);
        assert_eq!(ended.status.code(), None, "a signal should end it: {}", stderr(&ended));
        if path == file {
            assert!(!file.exists(), "an incomplete volume must not have the name");
        } else {
            fails(&fixture.unlock(path), 5, &["interrupted"]);
        }
        succeeds(&fixture.agent(&format));
        succeeds(&fixture.unlock(path));
        fails(&fixture.agent(&format), 1, &["--overwrite"]);
    }
    let left: Vec<_> =
        fs::read_dir(&folder).expect("a directory").map(|entry| entry.expect("an entry").file_name()).collect();
    assert_eq!(left, ["data.img"]);
}

fn an_old_cryptsetup_works_or_writes_nothing(fixture: &Fixture) {
    // Versions before 2.4 have neither option.
    let before_2_4 = r#"for a; do case "$a" in --dump-json-metadata|--token-type*) echo "$a: unknown option" >&2; exit 1;; esac; done
exec "$real" "$@""#;
    let file = fixture.path("old.img");
    let format = words(&["volume", "format", "--key", &fixture.key, "--size", "32M", "--file"]);
    let unlock = words(&["volume", "unlock", "--test", "--file"]);
    succeeds(&fixture.agent_with_cryptsetup(before_2_4, &[&format[..], &[file.as_os_str()]].concat()));
    succeeds(&fixture.agent_with_cryptsetup(before_2_4, &[&unlock[..], &[file.as_os_str()]].concat()));
    succeeds(&fixture.unlock(&file));

    // The first versions with LUKS2 could not store tokens of other programs.
    let before_2_1 = r#"[ "$1" = --help ] && { echo "	token <add|remove> <device> - Manipulate LUKS2 tokens"; exit 0; }
[ "$1" = token ] && exit 1; exec "$real" "$@""#;
    let disk = fixture.blank("old-disk");
    let device = LoopDevice::attach(&disk).expect("a loop device");
    let refused = fixture.agent_with_cryptsetup(before_2_1, &[&format[..], &[device.path().as_os_str()]].concat());
    fails(&refused, 3, &["version 2.1"]);
    assert!(ends(device.path()).iter().all(|byte| *byte == 0));
}

fn an_unlock_test_uses_only_the_mesh_key(fixture: &Fixture) {
    let file = fixture.path("two-keys.img");
    succeeds(&fixture.format(&file, &[]));
    let quorum = fixture.prepared.quorum.to_string();
    let get = |key: &str, class: &str, name: &str| {
        let got = fixture.agent(&words(&["key", "get", key, "--class", class, "--out-fd", "1"]));
        succeeds(&got);
        fs::write(fixture.path(name), &got.stdout).expect("written");
        fixture.path(name)
    };
    // Add a second way to open the volume: a token that finds a passphrase in the kernel's keyring.
    let (first, second) = (get(&fixture.key, "leased", "first"), get(&quorum, "quorum", "second"));
    succeeds(&fixture.agent(&words(&[
        "key",
        "get",
        &quorum,
        "--class",
        "quorum",
        "--to-keyring",
        "keymesh-test-second",
    ])));
    let cryptsetup = |arguments: &[&str], files: &[&Path]| {
        let files: Vec<&OsStr> = files.iter().map(|file| file.as_os_str()).collect();
        run("cryptsetup", &[&words(arguments)[..], &files].concat());
    };
    let quick = ["--batch-mode", "--pbkdf=pbkdf2", "--pbkdf-force-iterations=1000"];
    cryptsetup(&[&["luksAddKey", "--new-key-slot=2"], &quick[..], &["--key-file"]].concat(), &[&first, &file, &second]);
    cryptsetup(&["token", "add", "--key-description=keymesh-test-second", "--key-slot=2"], &[&file]);
    succeeds(&fixture.unlock(&file));
    // Without the key slots of the mesh's key, only the second way is left.
    for slot in ["0", "1"] {
        cryptsetup(&["luksKillSlot", "--batch-mode", "--key-file"], &[&second, &file, Path::new(slot)]);
    }
    cryptsetup(&["open", "--test-passphrase", "--key-file"], &[&first, &file]);
    let name = format!("{} does not open with the mesh's key", file.display());
    fails(&fixture.unlock(&file), 5, &[&name, "on key slot 2", "keymesh-agent volume adopt"]);
}

/// Overwrites the start of a key slot's area, as bad sectors would.
fn damage(file: &Path, slot: &str) {
    let dump =
        Command::new("cryptsetup").args(["luksDump", "--dump-json-metadata"]).arg(file).output().expect("it runs");
    let header: serde_json::Value = serde_json::from_slice(&dump.stdout).expect("JSON");
    let at = header["keyslots"][slot]["area"]["offset"].as_str().expect("an offset").parse().expect("a number");
    let mut file = OpenOptions::new().write(true).open(file).expect("the file");
    file.seek(SeekFrom::Start(at)).and_then(|_| file.write_all(&[0; 8192])).expect("written");
}

fn a_damaged_key_slot_is_named_and_replaced(fixture: &Fixture) {
    let file = fixture.path("bad sectors.img");
    let with = |command: &[&str]| fixture.agent(&[&words(command)[..], &[file.as_os_str()]].concat());
    for slot in ["0", "1"] {
        succeeds(&fixture.format(&file, &["--overwrite"]));
        damage(&file, slot);
        let opened = fixture.unlock(&file);
        succeeds(&opened);
        assert!(stderr(&opened).contains(&format!("damaged key slot, {slot}")), "{}", stderr(&opened));
        let status = with(&["volume", "status", "--check", "--file"]);
        succeeds(&status);
        let shown = String::from_utf8_lossy(&status.stdout).into_owned();
        assert!(shown.contains("damaged") && shown.contains("keymesh-agent volume rotate"), "{shown}");
        succeeds(&with(&["volume", "rotate", "--file"]));
        let opened = fixture.unlock(&file);
        succeeds(&opened);
        assert!(!stderr(&opened).contains("damaged"), "{}", stderr(&opened));
        let again = with(&["volume", "rotate", "--file"]);
        succeeds(&again);
        let text = String::from_utf8_lossy(&again.stdout).into_owned();
        assert!(text.contains("newest version"), "{text}");
    }
    succeeds(&fixture.format(&file, &["--overwrite"]));
    damage(&file, "0");
    damage(&file, "1");
    fails(&fixture.unlock(&file), 5, &["key slots 0, 1", "recovery passphrase"]);
}

fn a_snapshot_and_a_restored_header_open_next_to_the_volume(fixture: &Fixture) {
    let (live, snapshot, backup) = (fixture.path("live.img"), fixture.path("snapshot.img"), fixture.path("backup"));
    succeeds(&fixture.format(&live, &[]));
    succeeds(&fixture.unlock(&live));
    fs::copy(&live, &snapshot).expect("copied");
    let header = |action: &str| {
        let options = words(&[action, "--batch-mode", "--header-backup-file"]);
        run("cryptsetup", &[&options[..], &[backup.as_os_str(), live.as_os_str()]].concat());
    };
    header("luksHeaderBackup");
    for file in [&live, &snapshot, &live, &snapshot] {
        succeeds(&fixture.unlock(file));
    }
    header("luksHeaderRestore");
    for file in [&live, &snapshot, &live] {
        succeeds(&fixture.unlock(file));
    }
}

fn the_class_of_a_key_is_detected(fixture: &Fixture) {
    let quorum = fixture.prepared.quorum.to_string();
    for (key, class) in [(&fixture.key, "leased"), (&quorum, "quorum")] {
        let file = fixture.path(format!("{class}.img"));
        let format = words(&["--json", "volume", "format", "--key", key, "--size", "32M", "--file"]);
        let made = fixture.agent(&[&format[..], &[file.as_os_str()]].concat());
        succeeds(&made);
        let made: serde_json::Value = serde_json::from_slice(&made.stdout).expect("JSON");
        assert_eq!((&made["class"], &made["token"]["class"]), (&class.into(), &class.into()));
        succeeds(&fixture.unlock(&file));
        let got = fixture.agent(&words(&["--json", "key", "get", key, "--reveal"]));
        succeeds(&got);
        let got: serde_json::Value = serde_json::from_slice(&got.stdout).expect("JSON");
        assert_eq!(got["class"], class);
        let other = if class == "leased" { "quorum" } else { "leased" };
        let refused = fixture.agent(&words(&["key", "get", key, "--class", other, "--reveal"]));
        fails(&refused, 1, &[&format!("pass --class {class}")]);
    }
    let unknown = format!("key_{}", "0".repeat(64));
    fails(&fixture.agent(&words(&["key", "get", &unknown, "--reveal"])), 1, &["audit log"]);
}

fn unusual_names_and_outputs_work_or_are_explained(fixture: &Fixture) {
    // Latin-1, as in old archives.
    let name = OsString::from_vec(b"caf\xe9.img".to_vec());
    let file = fixture.path(&name);
    let formatted = fixture.format(&file, &["--json"]);
    succeeds(&formatted);
    let json: serde_json::Value = serde_json::from_slice(&formatted.stdout).expect("JSON");
    assert!(json["file"].as_str().expect("a name").ends_with("caf\u{fffd}.img"));
    succeeds(&fixture.unlock(&file));

    let show = || {
        let mut command = Command::new(&fixture.prepared.net.binaries.agent);
        command.args(["volume", "show", "--file"]).arg(&file);
        command
    };
    let full = || Stdio::from(OpenOptions::new().write(true).open("/dev/full").expect("a full device"));
    let spoken = show().stdout(full()).stderr(Stdio::piped()).output().expect("it runs");
    fails(&spoken, 5, &["No space left on device"]);
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let unheard = show().stdout(writer).stderr(Stdio::piped()).output().expect("it runs");
    succeeds(&unheard);
    assert_eq!(stderr(&unheard), "", "a reader that stops early is no error");
    let mut wrong = show();
    wrong.arg("--identity").stdout(full()).stderr(full());
    assert_eq!(wrong.status().expect("it runs").code(), Some(2), "the status reports the error");
    let closed = r#"exec "$0" volume show --file "$1" >&- 2>&-"#;
    let mut command = Command::new("sh");
    command.args(["-c", closed]).arg(&fixture.prepared.net.binaries.agent).arg(&file);
    assert!(command.status().expect("it runs").success());

    let key = fixture.path(OsString::from_vec(b"zo\xeb.key".to_vec()));
    let person = |arguments: &[&str]| {
        let mut command = Command::new(&fixture.prepared.net.binaries.keymesh);
        command.args(["--json", "person"]).args(arguments).arg(&key).stderr(Stdio::piped());
        command
    };
    succeeds(&person(&["new", "zoe", "--out"]).output().expect("it runs"));
    let spoken = person(&["show"]).stdout(full()).output().expect("it runs");
    fails(&spoken, 5, &["No space left on device"]);

    let nowhere = fixture.agent(&words(&["key", "get", &fixture.key, "--out-fd", "9"]));
    fails(&nowhere, 5, &["descriptor 9"]);

    // exFAT has neither hard links nor a rename that fails if the target exists.
    packages::ensure("mount.exfat-fuse", "exfat-fuse").expect("exFAT can be mounted");
    packages::ensure("mkfs.exfat", "exfatprogs").expect("exFAT can be made");
    let device = LoopDevice::attach(&fixture.blank("exfat")).expect("a loop device");
    run("mkfs.exfat", &[device.path().as_os_str()]);
    let stick = Mounted::new(device.path(), &fixture.path("stick"));
    let (key, file) = (stick.0.join("agent.key"), stick.0.join("data.img"));
    let new = || fixture.agent(&[&words(&["identity", "new", "--identity"])[..], &[key.as_os_str()]].concat());
    succeeds(&new());
    fails(&new(), 1, &["already exists"]);
    succeeds(&fixture.agent(&[&words(&["identity", "show", "--identity"])[..], &[key.as_os_str()]].concat()));
    succeeds(&fixture.format(&file, &[]));
    succeeds(&fixture.unlock(&file));
    assert_eq!(fs::read_dir(&stick.0).expect("a directory").count(), 2, "no temporary file is left");
}

/// An exFAT file system that is mounted until this value is dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn new(device: &Path, place: &Path) -> Self {
        fs::create_dir(place).expect("a directory");
        let options = words(&["-o", "fmask=0177,dmask=0077"]);
        run("mount.exfat-fuse", &[&options[..], &[device.as_os_str(), place.as_os_str()]].concat());
        Self(place.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).output();
    }
}

fn the_configuration_can_be_used_from_every_directory(fixture: &Fixture) {
    let config = fs::read_to_string(&fixture.prepared.instance.config).expect("a configuration");
    let identity = format!("{:?}", fixture.prepared.instance.identity);
    let relative = config.replace(&identity, "\"agent.key\"");
    assert_ne!(config, relative);
    let beside = fixture.prepared.instance.dir.join("relative.toml");
    let elsewhere = fixture.path("relative.toml");
    for path in [&beside, &elsewhere] {
        fs::write(path, &relative).expect("written");
    }
    let get = |config: &Path, folder: &Path| {
        let mut command = Command::new(&fixture.prepared.net.binaries.agent);
        command.current_dir(folder).arg("--config").arg(config);
        command.args(["key", "get", &fixture.key, "--to-keyring"]).output().expect("it runs")
    };
    let from_root = get(&beside, Path::new("/"));
    succeeds(&from_root);
    assert!(!stderr(&from_root).contains("working directory"), "{}", stderr(&from_root));
    // Scripts that rely on the working directory keep working.
    let from_its_folder = get(&elsewhere, &fixture.prepared.instance.dir);
    succeeds(&from_its_folder);
    assert!(stderr(&from_its_folder).contains("working directory"), "{}", stderr(&from_its_folder));
    fails(&get(&elsewhere, Path::new("/")), 5, &[&format!("{}/agent.key", fixture.folder.path().display())]);
}

fn an_instance_works_without_its_metadata_service(fixture: &Fixture) {
    let file = fixture.path("no-metadata.img");
    succeeds(&fixture.format(&file, &[]));
    packages::ensure("kill", "procps").expect("kill is here or can be installed");
    run("kill", &[OsStr::new(&fixture.prepared.instance.metadata_pid().to_string())]);
    let unlock = [&words(&["volume", "unlock", "--test", "--file"])[..], &[file.as_os_str()]].concat();
    let show = [&words(&["volume", "show", "--file"])[..], &[file.as_os_str()]].concat();
    let identity = words(&["identity", "show"]);
    for (zone, arguments, warnings) in [
        // The check for a copied disk is skipped.
        (None, &unlock, 1),
        (Some("metadata"), &show, 0),
        (Some("metadata"), &identity, 0),
        // The user also requested this zone, but the agent still gets the key.
        (Some("metadata"), &unlock, 2),
    ] {
        let zone = zone.map(|zone| words(&["--zone", zone])).unwrap_or_default();
        let output = fixture.agent(&[&zone[..], arguments].concat());
        succeeds(&output);
        let warned = stderr(&output).lines().filter(|line| line.contains("metadata service")).count();
        assert_eq!(warned, warnings, "{arguments:?}: {}", stderr(&output));
    }
    let ticket = fixture.prepared.instance.ticket().as_os_str();
    let enrol = fixture.agent(&[&words(&["--wait", "1", "enrol", "--ticket"])[..], &[ticket]].concat());
    fails(&enrol, 5, &["retrying", "token"]);
}

fn a_copy_of_the_agents_files_gets_no_key_on_another_machine(fixture: &Fixture) {
    let (net, tenant) = (&fixture.prepared.net, &fixture.prepared.tenant.id);
    let id = "i-0ccccccccccccccc3";
    let launch = Launch { name: "copy", id, zone: "eu-west-1a", launcher: "deploy", tenant, nodes: &net.all() };
    let second = Instance::launch(net, launch).expect("another machine");
    let cloud = second.metadata_address().expect("its metadata service").to_string();
    let (old, new) = (fixture.path("original.img"), fixture.path("copy.img"));
    succeeds(&fixture.format(&old, &[]));
    let (old, key) = (old.to_str().expect("a name"), fixture.key.as_str());
    for command in [
        &["volume", "format", "--key", key, "--file", new.to_str().expect("a name")][..],
        &["volume", "unlock", "--test", "--file", old],
        &["volume", "rotate", "--file", old],
        &["volume", "recovery", "--file", old],
        &["key", "get", key, "--reveal"],
    ] {
        let output = fixture.agent(&words(&[&["--metadata", &cloud], command].concat()));
        fails(&output, 1, &[&fixture.prepared.instance.subject]);
    }
    assert!(!new.exists());
}

#[test]
fn keys_from_mounted_secrets_are_read_or_refused_with_the_setting_to_change() {
    let binaries = Binaries::build().expect("the programs build");
    let folder = tempfile::tempdir().expect("a directory");
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).expect("the owner may");
    // Another user may be unable to reach the build directory.
    let (agent, key, secret) = (folder.path().join("agent"), folder.path().join("key"), folder.path().join("secret"));
    copy_program(&binaries.agent, &agent);
    fs::create_dir(&secret).expect("a directory");
    run(
        agent.to_str().expect("a name"),
        &[&words(&["identity", "new", "--identity"])[..], &[key.as_os_str()]].concat(),
    );
    // As in Kubernetes: a read-only tmpfs with links, so that all files change at once.
    let script = r#"set -e; key=$1; at=$2; mode=$3; group=$4; user=$5; agent=$6
        mount -t tmpfs -o mode=0755 none "$at"; mkdir "$at/..1"; cat "$key" > "$at/..1/agent.key"
        chown "0:$group" "$at/..1/agent.key"; chmod "$mode" "$at/..1/agent.key"
        ln -s ..1 "$at/..data"; ln -s ..data/agent.key "$at/agent.key"; mount -o remount,ro "$at"
        exec setpriv --reuid "$user" --regid "$user" --clear-groups "$agent" identity show --identity "$at/agent.key""#;
    let show = |mode: &str, group: &str, user: &str| {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", script, "sh"]).arg(&key).arg(&secret);
        command.args([mode, group, user]).arg(&agent).output().expect("it runs")
    };
    // With `fsGroup`, for a program of that group and for root.
    succeeds(&show("0440", "1000", "1000"));
    succeeds(&show("0440", "1000", "0"));
    succeeds(&show("0400", "0", "0"));
    fails(&show("0644", "0", "1000"), 5, &["mode 0644", "defaultMode: 0400"]);
    fails(&show("0400", "0", "1000"), 5, &["user 0", "user 1000", "fsGroup"]);
}

#[test]
fn a_key_file_on_a_volume_is_open_to_its_group_only_in_a_pod() {
    let binaries = Binaries::build().expect("the programs build");
    let folder = tempfile::tempdir().expect("a directory");
    fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).expect("the owner may");
    let (agent, key) = (folder.path().join("agent"), folder.path().join("key"));
    copy_program(&binaries.agent, &agent);
    run(
        agent.to_str().expect("a name"),
        &[&words(&["identity", "new", "--identity"])[..], &[key.as_os_str()]].concat(),
    );
    let show = |mode: u32, group: u32, groups: &str, is_in_pod: bool| {
        std::os::unix::fs::chown(&key, Some(1000), Some(group)).expect("root may");
        fs::set_permissions(&key, fs::Permissions::from_mode(mode)).expect("root may");
        let mut command = Command::new("setpriv");
        command.args(["--reuid", "1000", "--regid", "1000", "--groups", groups]).arg(&agent);
        command.args(["identity", "show", "--identity"]).arg(&key).env_remove("KUBERNETES_SERVICE_HOST");
        if is_in_pod {
            command.env("KUBERNETES_SERVICE_HOST", "10.0.0.1");
        }
        command.output().expect("it runs")
    };
    // Kubernetes sets this mode at each mount for a pod with `fsGroup: 2000`.
    succeeds(&show(0o660, 2000, "2000", true));
    fails(&show(0o660, 2000, "2000", false), 5, &["(mode 0660)", "chmod 600"]);
    fails(&show(0o660, 2000, "3000", true), 5, &["(mode 0660)", "fsGroup"]);
    fails(&show(0o660, 0, "0", true), 5, &["(mode 0660)", "fsGroup"]);
    fails(&show(0o664, 2000, "2000", true), 5, &["(mode 0664)", "chmod 600"]);
}
