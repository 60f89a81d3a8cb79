//! Volumes that would stay closed after the next boot.

use std::process::Command;

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::ready_mesh::ReadyMesh;

/// Runs a command on a Debian machine whose `/etc/crypttab` has a volume. The host does not change, because `/etc` and
/// `/usr` are overlays. Arguments: the volume, the line in `/etc/fstab`, and the command.
const MACHINE: &str = r#"
    mount -t tmpfs tmpfs /mnt
    for folder in /etc /usr; do
        mkdir -p "/mnt$folder/new" "/mnt$folder/work"
        mount -t overlay overlay -o "lowerdir=$folder,upperdir=/mnt$folder/new,workdir=/mnt$folder/work" "$folder"
    done
    mkdir -p /usr/share/initramfs-tools /mnt/bin
    touch /usr/share/initramfs-tools/hook-functions
    install -D /dev/null /usr/lib/systemd/system-generators/systemd-cryptsetup-generator
    echo "db $0 none luks,_netdev" >/etc/crypttab
    echo "$1" >/etc/fstab
    shift
    # Debian does not enable remote-cryptsetup.target.
    printf '#!/bin/sh\necho disabled\nexit 1\n' >/mnt/bin/systemctl
    chmod 755 /mnt/bin/systemctl
    PATH=/mnt/bin:$PATH exec "$@"
"#;

#[test]
fn boot_status_names_a_volume_that_stays_closed_and_the_command_that_helps() {
    let mesh = ReadyMesh::small(Binaries::build().expect("the programs build")).expect("a mesh");
    let disk = mesh.instance.dir.join("data.img");
    let key = mesh.leased.to_string();
    let format = ["volume", "format", "--size", "32M", "--key", &key, "--file", &disk.to_string_lossy()];
    mesh.instance.agent().json(format).expect("a volume");
    let status = |mount: &str| {
        let mut command = Command::new("unshare");
        command.args(["-m", "sh", "-ec", MACHINE]).arg(&disk).arg(mount).arg(&mesh.net.binaries.agent);
        let output =
            command.arg("--config").arg(&mesh.instance.config).args(["boot", "status"]).output().expect("runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let closed = status("");
    assert!(closed.contains("systemctl enable remote-cryptsetup.target"), "{closed}");
    let mounted = status("/dev/mapper/db /srv ext4 _netdev 0 2");
    assert!(!mounted.contains("remote-cryptsetup") && mounted.contains("service keymesh-agent"), "{mounted}");
    assert!(
        mounted.contains("logging in") && !status("/dev/mapper/db /srv ext4 _netdev,nofail").contains("logging in")
    );
}
