//! Every pair of a secret and a disk that the proxy must leave alone.

use serde_json::json;

use super::site::KEYRINGS;
use super::{BLANK, Volumes, write};
use crate::csi::worker::{Disk, MANY_WRITERS, ONE_READER, Pod};
use crate::error::{TestnetError, promised};
use crate::loop_device::LoopDevice;
use crate::report::Step;

const RANDOM: &str = "head --bytes 32M /dev/urandom >$0";
const OTHER_DATA: [&str; 3] = ["Only blank disks", "Only blank disks", "header restore"];

/// Scripts that create a disk, each with a part of the error for a volume without a secret, with an unused and with a used one.
/// `$used` is the disk of the used volume, and `$other` that of another. An empty text is a pair that is not refused.
const DISKS: &[(&str, [&str; 3])] = &[
    (BLANK, ["", "", "header restore"]),
    ("mkfs.ext4 -q $0 32M", OTHER_DATA),
    ("truncate -s 32M $0; echo x | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 $0", OTHER_DATA),
    (RANDOM, ["--new-disks random", "--new-disks random", "header restore"]),
    ("head --bytes 24M /dev/urandom >$0; truncate -s 32M $0", OTHER_DATA),
    ("truncate -s 31M $0; echo remains >>$0; truncate -s 32M $0", OTHER_DATA),
    ("cp $used $0; dd if=/dev/zero of=$0 bs=1M count=16 conv=notrunc", OTHER_DATA),
    ("cp $used $0; wipefs --all $0", OTHER_DATA),
    ("cp $used $0; truncate -s 8M $0", [": "; 3]),
    ("cp $used $0; dd if=/dev/urandom of=$0 bs=4K seek=8 count=64 conv=notrunc", ["does not open"; 3]),
    ("cp $other $0", ["", "does not open", "does not open"]),
    ("cp $used $0; cryptsetup token export --token-id 0 $0 | sed s/used/none/ | cryptsetup token import --token-id 0 --token-replace $0", ["No new key", "does not open", ""]),
    ("truncate -s 32M $0; echo x | cryptsetup luksFormat -q --pbkdf pbkdf2 --pbkdf-force-iterations 1000 --cipher aes-ecb --key-size 256 $0
      cryptsetup token export --token-id 0 $used | cryptsetup token import $0", ["unexpected encryption"; 3]),
];

/// Creates a file system with a disk's file in it, for a disk that fails later.
const FAILING: &str =
    "mkdir failing; truncate -s 320M failing.xfs; mkfs.xfs -q failing.xfs; mount -o loop failing.xfs failing
truncate -s 32M failing/disk";

pub(super) const REFUSALS: Step<Volumes> = Step {
    name: "refusals",
    title: "Disks with other data, lost headers or read errors stay unchanged, whatever their secret is",
    run: |scenario, report| {
        let (worker, pod) = (scenario.worker(), scenario.pod("shop", "web"));
        let [used, other] = [scenario.used("used", &pod)?, scenario.used("other", &pod)?];
        let key = json!({ "data": { "key": data_encoding::BASE64.encode(&[7; 64]) } });
        promised!(scenario.about_secret("unused", "POST", Some(&key))?.0 == 200, "a pod cannot store a new key");
        let try_all = |disk: &mut Disk, errors: [&str; 3]| {
            for (id, error) in ["none", "unused", "used"].into_iter().zip(errors).filter(|(_, error)| !error.is_empty())
            {
                id.clone_into(&mut disk.id);
                scenario.expect_refusal(disk, &pod, error)?;
            }
            Ok::<_, TestnetError>(())
        };
        let variables = format!(
            "PATH=$PATH:/usr/sbin used={} other={}",
            used.device.path().display(),
            other.device.path().display()
        );
        for (script, errors) in DISKS {
            let tried = try_all(&mut worker.disk("refused", &format!("{variables}; {script}"))?, *errors);
            tried.map_err(|error| TestnetError::Unexpected(format!("after `{script}`: {error}")))?;
        }
        worker.run(FAILING, &[])?;
        let mut failing = Disk {
            id: String::new(),
            device: LoopDevice::attach(&scenario.site.net().dir.join("worker/failing/disk"))?,
        };
        worker.run(
            "xfs_io -x -c shutdown failing; umount --lazy failing; blockdev --flushbufs $0",
            &[failing.device.path()],
        )?;
        try_all(&mut failing, ["cannot read"; 3])?;

        let blank = worker.disk("none", BLANK)?;
        for (pod, error) in [
            (Pod { token: None, ..pod.clone() }, "tokenRequests"),
            (scenario.pod("shop2", "web"), "keymesh client add payments/volumes/shop2"),
            (Pod { token: scenario.pod("mail", "web").token, ..pod.clone() }, "refuses"),
            (Pod { access: MANY_WRITERS, ..pod.clone() }, "ReadWriteOnce"),
            (Pod { access: ONE_READER, ..pod.clone() }, "read-only"),
            (Pod { file_system: "keymesh-btrfs", ..pod.clone() }, "keymesh-ext4"),
        ] {
            report.say(scenario.expect_refusal(&blank, &pod, error)?.message());
        }
        promised!(scenario.about_secret("none", "GET", None)?.0 == 404, "a refused volume has got a key");
        for (method, body) in [("POST", Some(&key)), ("PATCH", Some(&key)), ("DELETE", None)] {
            promised!(
                scenario.about_secret("used", method, body)?.0 == 403,
                "a pod may {method} the secret of a volume"
            );
        }
        scenario.expect_file(&used, &pod)?;

        scenario.restart(|worker| worker.uses_proxy = false)?;
        scenario.expect_refusal(&blank, &pod, "keymesh-ext4")?;
        scenario.restart(|worker| worker.uses_proxy = true)?;
        scenario.configure(KEYRINGS, "new-disks = \"random\"")?;
        let (worker, random) = (scenario.worker(), scenario.worker().disk("random", RANDOM)?);
        write(&worker.publish(&random, &pod)?)?;
        worker.release(&random, &pod)?;
        scenario.expect_refusal(&worker.disk("random", RANDOM)?, &pod, "header restore")?;
        scenario.configure(KEYRINGS, "")?;
        scenario.expect_nothing_left()
    },
};
