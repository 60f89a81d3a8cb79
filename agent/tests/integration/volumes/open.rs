//! Tests open volumes with a stand-in for the kernel's device-mapper: a `cryptsetup` that checks keys with the real
//! one, and records what is open in the directory of block devices.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Output;

use serde_json::Value;

use super::{Setup, stand_in};
use crate::support::{key, status, stderr};

pub(super) const DEVICE_MAPPER: &str = r#"
# The volume and the name come last, or the name alone.
for word; do volume=$last last=$word; done
device=block/dm-0
opens() { ./real open --test-passphrase --key-file=- "$1"; }
sectors() { if [ -b "$1" ]; then /usr/sbin/blockdev --getsz "$1"; else echo $(($(stat -c %s "$1") / 512)); fi; }
size() { echo $(($(sectors "$1") - 32768)) > $device/size; }
# The kernel maps only whole sectors of the volume.
fits() { [ $(($(sectors "$1") * 512 % $(./real luksDump "$1" | awk '$1 == "sector:" { print $2 }'))) = 0 ]; }
case "$*" in
*--test-passphrase*) exec ./real "$@" ;;
esac
case "$1" in
open)
    opens "$volume" && fits "$volume" || exit
    mkdir -p $device/dm $device/slaves/file block/file/loop
    printf '%s\n' "$last" | sed 's/ /\\x20/g; s/ü/\\xc3\\xbc/g' > $device/dm/name
    echo 0 > $device/dm/suspended
    echo 253:0 > $device/dev
    echo "CRYPT-LUKS2-$(./real luksUUID "$volume" | tr -d -)-$last" > $device/dm/uuid
    echo "$volume" > block/file/loop/backing_file
    size "$volume"
    ;;
close) rm -r $device ;;
luksSuspend) echo 1 > $device/dm/suspended ;;
luksResume) opens "$(cat block/file/loop/backing_file)" && echo 0 > $device/dm/suspended ;;
resize) volume=$(cat block/file/loop/backing_file); opens "$volume" && fits "$volume" && size "$volume" ;;
*) exec ./real "$@" ;;
esac
"#;

#[test]
fn opens_suspends_resumes_enlarges_and_closes_a_volume() {
    let setup = Setup::new();
    let (agent, file) = (&setup.agent, setup.agent.path("data.img"));
    let run = |words: &[&str]| -> Output { stand_in::run(agent, DEVICE_MAPPER, words) };
    let succeeds = |words: &[&str]| -> Value {
        let output = run(&[words, &["--json"]].concat());
        assert_eq!(status(&output), 0, "{words:?}: {}", stderr(&output));
        serde_json::from_slice(&output.stdout).expect("JSON")
    };
    let refused = |words: &[&str], reason: &str| {
        let output = run(words);
        assert_eq!(status(&output), 1, "{words:?}: {}", stderr(&output));
        assert!(stderr(&output).contains(reason), "{}", stderr(&output));
    };
    succeeds(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    let open = ["volume", "open", "--file", &file, "data"];
    assert_eq!(succeeds(&open)["name"], "data");
    let releases = setup.releases();
    succeeds(&open);
    assert_eq!(setup.releases(), releases, "opening an open volume must cause no release");
    refused(&["volume", "open", "--file", &file, "other"], "is open as /dev/mapper/data");
    succeeds(&["volume", "format", "--file", &agent.path("other.img"), "--key", &key(), "--size", "32M"]);
    refused(&["volume", "open", "--file", &agent.path("other.img"), "data"], "/dev/mapper/data is another volume");

    succeeds(&["volume", "suspend", "data"]);
    let state = || succeeds(&["volume", "status", "--file", &file])["volumes"][0]["suspended"].clone();
    assert_eq!(state(), true);
    refused(&open, "suspended; run `keymesh-agent volume resume data`");
    succeeds(&["volume", "resume", "--file", &file]);
    assert_eq!(state(), false);

    let grown = succeeds(&["volume", "grow", "data", "--size", "48M"]);
    assert_eq!((&grown["bytes_before"], &grown["bytes"]), (&(16 << 20).into(), &(32 << 20).into()), "{grown}");
    succeeds(&["volume", "rotate", "--file", &file]);
    assert_eq!(succeeds(&["volume", "close", "data"])["open"], false);
    assert_eq!(succeeds(&["volume", "close", "--file", &file])["open"], false, "closing twice must succeed");
}

#[test]
fn the_rest_of_a_detached_volume_is_named_and_can_be_closed() {
    let setup = Setup::new();
    let (agent, file, name) = (&setup.agent, setup.formatted("data.img"), "Daten Süd");
    let run = |words: &[&str]| stand_in::run(agent, DEVICE_MAPPER, &[&["volume"], words].concat());
    let open = ["open", "--file", &file, name];
    for close in [&["close", name][..], &["close", "--file", &file]] {
        // The second of these finds the volume under the name that the kernel has for it.
        assert_eq!([status(&run(&open)), status(&run(&open))], [0, 0]);
        let disk = agent.path("block/dm-0/slaves/file");
        fs::remove_dir(&disk).and_then(|()| symlink("../../gone", &disk)).expect("detached");
        let releases = setup.releases();
        for (words, code) in
            [(&open[..], 1), (&["unlock", "--file", &file, name], 1), (&["resume", name], 5), (&["list"], 0)]
        {
            let output = run(words);
            assert!(status(&output) == code && stderr(&output).contains("volume close"), "{words:?}: {output:?}");
        }
        assert_eq!((status(&run(close)), setup.releases()), (0, releases));
        assert!(!fs::exists(agent.path("block/dm-0")).expect("known"));
    }
}
