//! What admins do: the set-up, the move to another root, and the rescue of a volume.

use std::fs;
use std::os::unix::fs::FileExt as _;

use aes::Aes256;
use aes::cipher::KeyInit as _;
use data_encoding::BASE64;
use keymesh_wire::volumes::{AUDIENCE, object_name, secret_path};
use serde_json::Value;
use xts_mode::{Xts128, get_tweak_default};

use super::site::KEYRINGS;
use super::{BLANK, Volumes, list_of, write};
use crate::binaries::workspace;
use crate::csi::cluster::VolumeCluster;
use crate::csi::driver::NAME;
use crate::csi::worker::{Disk, Pod};
use crate::error::{TestnetError, promised};
use crate::kubernetes::ISS;
use crate::report::Step;
use crate::testnet::TIMEOUT;

/// Rescues a secret as `secret.json`, and tests its key with plain cryptsetup. Arguments: the repository, the secret and the disk.
const RESCUE_SECRET: &str = r#"PATH=$("$0/rescue/install.sh"):$PATH:/usr/sbin
cd ..
backup="bucket --backup-key safe.holder-key"
code=$(keymesh-rescue request $backup --secret "$1" --out volume.request 2>&1 | sed -n 's/.*telephone: //p')
for holder in dora emil; do
    printf '%s\nyes\n' "$code" | keymesh-rescue answer volume.request --holder $holder.holder-key --out $holder.answer
done
keymesh-rescue open $backup --request volume.request --answers dora.answer emil.answer --secret "$1" --out secret.json
jq -r .key secret.json | base64 -d | cryptsetup open --test-passphrase --key-file - "$2""#;

/// The start of a volume's data, in bytes.
const DATA: u64 = 16 << 20;

pub(super) const RESCUE: Step<Volumes> = Step {
    name: "rescue",
    title: "keymesh-rescue gets a volume's key from the backup, and its secret restores a destroyed header",
    run: |scenario, report| {
        let (worker, pod) = (scenario.worker(), scenario.pod("shop", "web"));
        let (disk, other) = (scenario.used("eu/rescued", &pod)?, scenario.used("bystander", &pod)?);
        let (secret, device) = (secret_path(NAME, &disk.id), disk.device.path());
        worker.run(RESCUE_SECRET, &[&workspace(), object_name(&secret).as_ref(), device])?;
        worker.run("dd if=/dev/zero of=$0 bs=1M count=16", &[device])?;
        let refusal = scenario.expect_refusal(&disk, &pod, "header restore")?;
        let advice = refusal.message().split("keymesh-csi header").nth(1).unwrap_or_default();
        let restore = |disk: &Disk| {
            let advice = advice.replace(&*device.to_string_lossy(), &disk.device.path().to_string_lossy());
            worker.run(&format!("$0 header {advice} <../secret.json"), &[&worker.program])
        };
        let (before, refused) = (other.fingerprint(), restore(&other).is_err());
        promised!(refused && other.fingerprint() == before, "a header was written to another volume");
        let rescued =
            fs::read(scenario.site.net().dir.join("secret.json")).map_err(TestnetError::io("read", "secret.json"))?;
        let header = serde_json::from_slice::<Value>(&rescued).unwrap_or_default()["header"].take();
        report.say(while_encrypted(&disk, &header, || restore(&disk))??);
        scenario.expect_file(&disk, &pod)
    },
};

/// Encrypts the first sector of a volume's data for the time of `act`, as dm-crypt would have.
fn while_encrypted<T>(disk: &Disk, header: &Value, act: impl FnOnce() -> T) -> Result<T, TestnetError> {
    let key = BASE64.decode(header["volume_key"].as_str().unwrap_or_default().as_bytes()).unwrap_or_default();
    promised!(key.len() == 64, "the secret has no volume key");
    let [first, second] = [&key[..32], &key[32..]].map(|half| Aes256::new_from_slice(half).expect("32 bytes"));
    let around = || {
        let file = fs::File::options().read(true).write(true).open(disk.device.path())?;
        let mut plain = vec![0; header["layout"]["sector_size"].as_u64().unwrap_or_default() as usize];
        file.read_exact_at(&mut plain, DATA)?;
        let mut encrypted = plain.clone();
        Xts128::new(first, second).encrypt_sector(&mut encrypted, get_tweak_default(0));
        file.write_all_at(&encrypted, DATA)?;
        let result = act();
        file.write_all_at(&plain, DATA).map(|()| result)
    };
    around().map_err(TestnetError::io("change", disk.device.path()))
}

pub(super) const MISTAKES: Step<Volumes> = Step {
    name: "mistakes",
    title: "Commands that would cut volumes off from their keys are refused, and keys stay visible without their client",
    run: |scenario, _| {
        let (site, pod) = (&scenario.site, scenario.pod("blog", "web"));
        let admit = "payments/volumes/blog volumes --issuer prod --kubernetes-namespace blog";
        site.admit(admit)?;
        let early =
            site.admin("key destroy payments/volumes/blog/.index --yes").unwrap_or_else(|error| error.to_string());
        promised!(early.contains("client revoke"), "a client can store keys under a destroyed .index: {early}");
        let disk = scenario.worker().disk("blog", BLANK)?;
        scenario.soon("the admission", || write(&scenario.worker().publish(&disk, &pod)?))?;
        scenario.worker().release(&disk, &pod)?;
        for (line, reason) in [
            ("key destroy payments/volumes/blog/.index --yes", "could not use these keys"),
            ("rename payments/volumes/blog other", "no longer mount"),
            ("rename payments/volumes other", "no longer mount"),
            ("client add payments/volumes/blog volumes --audience other", "keys of Kubernetes volumes"),
        ] {
            let said = site.admin(line).unwrap_or_else(|error| format!("refused: {error}"));
            promised!(said.starts_with("refused") && said.contains(reason), "`{line}`: {said}");
        }
        site.admin("client revoke payments/volumes/blog volumes --yes")?;
        promised!(site.compare("prod", &list_of(&disk))?[0]["secret"].is_string(), "`key compare` misses the key");
        site.admin("key suspend payments/volumes/blog/.index")?;
        promised!(site.admin("key compare volumes.json --issuer prod").is_err(), "`key compare` misses the suspension");
        site.admin("key resume payments/volumes/blog/.index")?;
        site.admit(admit)?;
        scenario.soon("the second admission", || scenario.expect_file(&disk, &pod))
    },
};

const REAL_KEYRINGS: &str = "payments/volumes/real-{namespace}";

/// Checks the set-up in a cluster without nodes, for which `check` can only say that no pod is ready.
const INSTALL: &str = r#"check() { keymesh-csi check --config keymesh-volumes/csi.toml "$@" | grep PROBLEM || true; }
specs() { kubectl get csidrivers,daemonsets,storageclasses -A -o json | jq -S '[.items[] | .spec // .metadata.name]'; }
specs >before
check | grep 'bypasses the proxy'
sh keymesh-volumes/install.sh
sh keymesh-volumes/install.sh
test -z "$(check --namespace shop | grep -v 'on 0 of 0 nodes')"
check --namespace shop2 | grep 'client add payments/volumes/real-shop2'
sh keymesh-volumes/undo.sh
specs | diff before -
sh keymesh-volumes/install.sh
kubectl annotate storageclass keymesh storageclass.kubernetes.io/is-default-class=true"#;

pub(super) const CLUSTER: Step<Volumes> = Step {
    name: "cluster",
    title: "With a real API server: set-up and undo, refused raw claims, logins, needed keys, and a new root",
    run: |scenario, report| {
        let cluster = VolumeCluster::start(scenario.site.net())?;
        report.say(scenario.site.set_up(&cluster, REAL_KEYRINGS)?);
        cluster.run(INSTALL)?;
        refuse_plain_volumes(scenario, &cluster)?;
        let (site, check) =
            (&scenario.site, "keymesh-csi check --config keymesh-volumes/csi.toml --namespace shop2 || true");
        let first = &site.logins.gateways[0].instance.subject;
        site.admin(&format!("client add payments/volumes/real-shop2 volumes --issuer real --kubernetes-namespace shop2 --gateway {first}"))?;
        site.net().wait("a problem with only the second gateway", TIMEOUT, || {
            let found = cluster.run(check)?;
            Ok(if found.contains("ok: namespace shop2") && found.contains("PROBLEM: namespace shop2") {
                Ok(())
            } else {
                Err(found)
            })
        })?;

        scenario.configure(REAL_KEYRINGS, "")?;
        let template = scenario.pod("shop", "web");
        let pod = |namespace: &str, account: &str, audience: &str| {
            let token = cluster
                .run(&format!("kubectl create token {account} --namespace {namespace} --audience {audience}"))?;
            Ok::<_, TestnetError>(Pod { token: Some(token), ..template.clone() })
        };
        let disk = scenario.used("eu/a/disks/data", &pod("shop", "web", AUDIENCE)?)?;
        let other = pod("shop", "other", AUDIENCE)?;
        scenario.expect_file(&disk, &other)?;
        scenario.expect_refusal(&disk, &pod("shop2", "default", AUDIENCE)?, "refuses")?;
        scenario.expect_refusal(&disk, &pod("shop", "web", ISS)?, "refuses")?;

        let site = &scenario.site;
        scenario.used("deleted", &other)?;
        cluster.apply(&cluster.volume("data", "keymesh", "keymesh-ext4", "32Mi"))?;
        let keys = site.compare("real", &cluster.run("kubectl get persistentvolumes --output json")?)?;
        let needs = Vec::from_iter(keys.iter().map(|key| key["needed_by"].to_string().contains("volume data")));
        promised!(needs == [true, false], "`key compare` shows {keys:?}");
        report.say(site.admin("key compare volumes.json --issuer real")?);
        promised!(
            cluster.run("sh keymesh-volumes/undo.sh").is_err(),
            "the proxy was removed below an encrypted volume"
        );

        site.logins.mesh.run_as_admin(&["root", "replace", "--to", "2 of n1 n2 n3", "--same-holders"])?;
        let is_due =
            || site.admin("key rotate --due --keyring payments/volumes/real-shop").err().map(|error| error.to_string());
        site.net().wait("the advice", TIMEOUT, || {
            Ok(is_due().filter(|text| text.contains("move-keys")).map(drop).ok_or_else(String::new))
        })?;
        // Gateways learn of the new root within a minute.
        site.net().wait("the move", TIMEOUT, || {
            let moved = cluster.run("keymesh-csi move-keys --config keymesh-volumes/csi.toml");
            Ok(moved.err().map(|error| error.to_string()).or_else(is_due).map_or(Ok(()), Err))
        })?;
        report.say(site.admin("root replace --status")?);
        scenario.expect_file(&disk, &other)?;
        scenario.configure(KEYRINGS, "")
    },
};

fn refuse_plain_volumes(scenario: &Volumes, cluster: &VolumeCluster) -> Result<(), TestnetError> {
    let [unmarked, mut raw] = cluster.volume("refused", "keymesh", "ext4", "1Gi");
    raw["spec"]["volumeMode"] = "Block".into();
    let with_class = |class: Value| {
        let mut claim = raw.clone();
        claim["spec"]["storageClassName"] = class;
        claim
    };
    let create =
        |object: &Value| cluster.run(&format!("kubectl create --dry-run=server --filename - <<'END'\n{object}\nEND"));
    for (object, reason) in [(&raw, "raw block"), (&with_class(Value::Null), "raw block"), (&unmarked, "csi.fsType")] {
        // The API server loads policies once a second.
        scenario.site.net().wait(reason, TIMEOUT, || {
            Ok(match create(object).map_err(|error| error.to_string()) {
                Err(error) if error.contains(reason) => Ok(()),
                Ok(text) | Err(text) => Err(text),
            })
        })?;
    }
    create(&with_class("disks".into())).map(drop)
}
