//! The manual's lines for systemd, on Debian 13 with the package: a node backs up to a shared directory, and the timer prunes it.

use std::net::Ipv4Addr;

use super::ScenarioSteps;
use super::packages::{block, follow};
use crate::error::TestnetError;
use crate::guest;
use crate::guest::debian::{Machine, System};
use crate::report::{Observed, Step};
use crate::testnet::Testnet;
use crate::topology::Place;

/// The second disk stands for a file server. The node's user is in the group of its directory.
const PREPARATION: &str = "dpkg --install keymesh_*.deb
groupadd backups
usermod --append --groups backups keymesh
mkfs.ext4 -q /dev/disk/by-id/virtio-data
mkdir /mnt/nas
mount /dev/disk/by-id/virtio-data /mnt/nas
install -d -g backups -m 2770 /mnt/nas/keymesh
keymesh init ann
keymesh holder new safe --out safe.holder-key
keymesh node join mesh.genesis --name n1 --zone own/a --listen 10.0.0.1 --service --start --plain-key \
    --backup /mnt/nas/keymesh --backup-to safe.holder 2>&1 | grep ReadWritePaths
soon logged 'is read-only'
install -m 600 safe.holder /var/lib/keymesh/node
(! keymesh backup probe) | grep 'unable to read'
chown keymesh /var/lib/keymesh/node/safe.holder
mkdir -m 700 '/mnt/nas/keymesh/#recycle'
umount /mnt/nas";

const LATE_MOUNT: &str = "soon logged 'directory does not exist'
soon keymesh node add /var/lib/keymesh/node/invite.json
mount /dev/disk/by-id/virtio-data /mnt/nas
soon has_runs 1
systemctl restart keymesh
soon has_runs 2
setpriv --reuid 4242 --regid backups --clear-groups sh -ec 'cd /mnt/nas/keymesh/mesh_*; mkdir other; cat */2*/0* >/dev/null'";

const WITHOUT_NODE: &str = "systemctl is-failed keymesh-prune.service
soon logged 'this machine has a node'
has_runs 2
systemctl stop keymesh
mv /var/lib/keymesh/node removed
systemctl start keymesh-prune.service
has_runs 1
systemctl is-active keymesh-prune.timer
umount /mnt/nas
if systemctl start keymesh-prune.service; then exit 1; fi";

const FUNCTIONS: &str = r#"trap 'journalctl --unit "keymesh*" --lines 20 --no-pager' ERR
soon() { for _ in $(seq 60); do "$@" && return; sleep 3; done; return 1; }
logged() { journalctl --unit 'keymesh*' | grep "$1"; }
has_runs() { [ "$(ls /mnt/nas/keymesh/*/*/2*/00000000-* | wc -l)" = "$1" ]; }"#;

/// State that the steps share.
#[derive(Debug)]
pub(crate) struct BackupUnits {
    net: Testnet,
    machines: Vec<Machine>,
}

impl ScenarioSteps for BackupUnits {
    const NAME: &'static str = "backup-units";
    const ABOUT: &'static str = "the package's units back up to a shared directory, and prune it; needs root";
    const PLACES: &'static [Place] = &[];
    const NEEDS: &'static [(&'static str, &'static str)] = guest::NEEDS;
    const STEPS: &'static [Step<Self>] = &[NODE, DIRECTORY, TIMER];

    fn new(net: Testnet) -> Self {
        Self { net, machines: Vec::new() }
    }

    fn into_net(self) -> Testnet {
        self.net
    }
}

impl BackupUnits {
    fn follow(&mut self, script: &str, report: &mut Observed) -> Result<(), TestnetError> {
        follow(&mut self.machines[0], &format!("{FUNCTIONS}\n{script}"), report)
    }
}

const NODE: Step<BackupUnits> = Step {
    name: "node",
    title: "The set-up and the log say that the service may not write to the directory yet",
    run: |scenario, report| {
        let (dir, log) = (scenario.net.dir.join("machines"), scenario.net.dir.join("commands.log"));
        let system = System::install(&dir, &[guest::node_package(&scenario.net)?], &log)?;
        scenario.machines = system.boot(&[Ipv4Addr::new(10, 0, 0, 1)], &dir, &log)?;
        scenario.follow(PREPARATION, report)
    },
};

const DIRECTORY: Step<BackupUnits> = Step {
    name: "directory",
    title: "The node starts without its directory, uses it once it is mounted, and locks no other user out",
    run: |scenario, report| scenario.follow(&(block("continuous-backups.md", "Directories", 0)? + LATE_MOUNT), report),
};

const TIMER: Step<BackupUnits> = Step {
    name: "timer",
    title: "The timer's service refuses to run next to a node, prunes without one, and fails without its destination",
    run: |scenario, report| {
        let lines = block("production.md", "Afterwards", 0)?;
        let script =
            format!("echo /mnt/nas/keymesh > prune-nas.destination\n{} || true\n{WITHOUT_NODE}", lines.trim_end());
        scenario.follow(&script, report)
    },
};
