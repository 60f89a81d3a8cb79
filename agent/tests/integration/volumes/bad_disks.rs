//! Tests disks that are full, damaged, too short, or members of a RAID.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use serde_json::Value;

use super::open::DEVICE_MAPPER;
use super::{Setup, stand_in};
use crate::support::{key, status, stderr};

fn writable(file: &str) -> File {
    File::options().write(true).open(file).expect("the file")
}

/// Writes the superblock of a RAID 1 in version 1.0, which is at the end of each member.
fn make_raid_member(file: &str) {
    let at = fs::metadata(file).expect("the file").len() - 8192;
    let mut words = [0_u32; 64];
    // Magic number, major version, level, and its own sector.
    (words[0], words[1], words[18], words[36]) = (0xa92b_4efc, 1, 1, u32::try_from(at / 512).expect("a sector"));
    words[54] = words.iter().sum();
    writable(file).write_all_at(words.map(u32::to_le_bytes).as_flattened(), at).expect("written");
}

#[test]
fn nothing_is_written_to_a_member_of_a_raid() {
    let setup = Setup::new();
    let (file, key) = (setup.formatted("member"), key());
    make_raid_member(&file);
    let (before, releases) = (fs::read(&file).expect("the file"), setup.releases());
    let run =
        |words: &[&str]| stand_in::run(&setup.agent, DEVICE_MAPPER, &[&["volume"], words, &["--file", &file]].concat());
    for words in [
        &["open", "data"][..],
        &["unlock", "data"],
        &["unlock", "--test"],
        &["rotate"],
        &["recovery"],
        &["adopt", "--key", &key],
        &["grow", "--size", "64M"],
    ] {
        let refused = run(words);
        assert!(status(&refused) == 1 && stderr(&refused).contains("mdadm"), "{words:?}: {}", stderr(&refused));
    }
    assert_eq!(setup.releases(), releases);
    for words in [&["status", "--check"][..], &["open", "data", "--read-only"]] {
        let done = run(words);
        assert_eq!(status(&done), 0, "{words:?}: {}", stderr(&done));
    }
    assert!(before == fs::read(&file).expect("the file"));
}

#[test]
fn a_disk_that_is_too_short_opens_only_to_rescue_its_data() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.formatted("data.img"));
    let open = |more: &[&str]| {
        let opened =
            stand_in::run(agent, DEVICE_MAPPER, &[&["volume", "open", "--file", &file, "data"], more].concat());
        stand_in::run(agent, DEVICE_MAPPER, &["volume", "close", "data"]);
        status(&opened)
    };
    let resize = |mib: u64| writable(&file).set_len(mib << 20).expect("resized");
    resize(24);
    assert_eq!((setup.unlocks(&file), open(&[]), setup.releases()), (false, 5, 1));
    assert_eq!(agent.json(&["volume", "grow", "--file", &file, "--size", "32M"]).0, 5);
    assert_eq!(open(&["--read-only"]), 0);

    // A volume uses all of a disk that has grown.
    resize(48);
    assert_eq!(open(&[]), 0);
    resize(40);
    let (code, refused) = agent.json(&["volume", "unlock", "--test", "--file", &file]);
    assert_eq!(code, 5, "{refused}");
    let (_, remedy) = refused["error"].as_str().and_then(|text| text.split_once("run: ")).expect("a command");
    assert!(
        Command::new("/bin/sh").args(["-c", remedy]).env("PATH", "/usr/sbin").status().is_ok_and(|done| done.success())
    );
    assert!(setup.unlocks(&file));
    resize(16);
    assert!(!setup.unlocks(&file), "only the header is left");
}

#[test]
fn two_damaged_headers_need_a_backup() {
    let setup = Setup::new();
    let file = setup.formatted("data.img");
    let advice = || setup.agent.json(&["volume", "unlock", "--test", "--file", &file]).1["error"].to_string();
    for at in [5000, 21_000] {
        writable(&file).write_all_at(b"damage", at).expect("written");
    }
    assert!(advice().contains("luksHeaderRestore") && !advice().contains("repair"), "{}", advice());
    writable(&file).write_all_at(&[0; 4096], 0).expect("written");
    assert!(advice().contains("luksHeaderRestore"), "{}", advice());
}

/// Runs the agent in a directory with 20 MiB of space, after the shell command `before`.
fn on_small_disk(setup: &Setup, before: &str, words: &[&str]) -> (i32, Value) {
    let script = format!("mkdir -p small; mount -t tmpfs -o size=20M tmpfs small; cd small; {before}; exec \"$@\"");
    let mut command = Command::new("unshare");
    command.current_dir(setup.agent.folder.path()).args(["--mount", "sh", "-ec", &script, "sh"]);
    command.args([env!("CARGO_BIN_EXE_keymesh-agent"), "--json", "--config", &setup.agent.configure()]);
    let output = command.args(words).output().expect("it runs");
    (status(&output), serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}")))
}

#[test]
fn a_lack_of_space_is_named() {
    let (setup, key) = (Setup::new(), key());
    let says = |json: &Value, field: &str| json[field].to_string().contains("space");
    let format = ["volume", "format", "--file", "data.img", "--key", &key, "--size", "64M"];
    let fill = "head -c 10M /dev/zero >other";
    let (code, refused) = on_small_disk(&setup, fill, &format);
    assert!(code == 5 && says(&refused, "error"), "{refused}");
    let image = ["image", "encrypt", "../plain.img", "--out", "disk.img", "--key", &key, "--save", "../recovery"];
    let (code, refused) = on_small_disk(&setup, "/usr/sbin/mke2fs -q ../plain.img 8M >&2", &image);
    assert!(code == 5 && says(&refused, "error"), "{refused}");
    assert_eq!(setup.releases(), 0);

    let (code, made) = on_small_disk(&setup, ":", &format);
    assert!(code == 0 && says(&made, "warnings"), "{made}");
    let overwrite = [&format[..], &["--overwrite"]].concat();
    let (code, failed) = on_small_disk(&setup, &format!("{fill}; truncate -s 64M data.img"), &overwrite);
    assert!(code == 5 && says(&failed, "error"), "{failed}");
}
