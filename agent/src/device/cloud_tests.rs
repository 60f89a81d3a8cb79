use std::collections::BTreeMap;
use std::os::unix::fs::symlink;

use proptest::prelude::*;
use tempfile::TempDir;

use super::*;

/// A copy of sysfs, and the vendor's bytes of each NVMe device.
struct Machine {
    root: TempDir,
    identities: BTreeMap<PathBuf, String>,
}

impl Machine {
    fn new() -> Self {
        Self { root: tempfile::tempdir().expect("a folder"), identities: BTreeMap::new() }
    }

    fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let path = self.root.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).and_then(|()| fs::write(path, content)).expect("written");
    }

    fn nvme(&mut self, name: &str, namespace: u32, model: &str, identity: &str) {
        self.write(&format!("block/{name}/nsid"), format!("{namespace}\n"));
        self.write(&format!("block/{name}/device/model"), format!("{model:<40}\n"));
        self.identities.insert(Path::new("/dev").join(name), identity.to_owned());
    }

    fn hyper_v(&self, name: &str, controller: &str, lun: u32) {
        let address = format!("devices/{controller}/host1/target1:0:0/1:0:0:{lun}");
        self.write(&format!("devices/{controller}/device_id"), format!("{{{controller}-0000-000000000000}}\n"));
        self.write(&format!("{address}/vendor"), "Msft    \n");
        self.write(&format!("block/{name}/hidden"), "0\n");
        symlink(self.root.path().join(address), self.root.path().join("block").join(name).join("device"))
            .expect("a link");
    }

    fn disks(&self) -> CloudDisks {
        CloudDisks::in_sysfs(&self.root.path().join("block"), &|device, namespace| {
            let identity = self.identities.get(device).ok_or(io::ErrorKind::PermissionDenied)?;
            // Only AWS writes into the identity of the controller.
            let is_aws = identity.contains("sd") || identity.contains("ephemeral");
            let (mut bytes, at) = (vec![0; IDENTITY], if is_aws { OF_CONTROLLER } else { OF_NAMESPACE });
            if is_aws == (namespace == 0) {
                bytes[at..at + identity.len()].copy_from_slice(identity.as_bytes());
            }
            Ok(bytes)
        })
    }

    /// Asserts which device each name finds, and whether that is temporary.
    #[track_caller]
    fn finds(&self, expected: &[(&str, &str, Option<bool>)]) {
        let disks = self.disks();
        for (name, device, is_temporary) in expected {
            let found = disks.named(&DiskName::try_from(PathBuf::from(name)).expect(name));
            let found: Vec<_> = found.iter().map(|disk| (disk.device.clone(), disk.is_temporary)).collect();
            assert_eq!(found, [(Path::new("/dev").join(device), *is_temporary)], "{name}: {}", disks.describe());
        }
    }
}

#[test]
fn aws_names_disks_in_the_identity_of_their_controller() {
    let mut machine = Machine::new();
    machine.nvme("nvme0n1", 1, "Amazon Elastic Block Store", &format!("{:<32}", "/dev/sdg"));
    machine.nvme("nvme1n1", 1, "Amazon EC2 NVMe Instance Storage", "ephemeral0:sdb");
    machine.nvme("nvme2n1", 1, "Amazon Elastic Block Store", &format!("{:<32}more", "sdf"));
    machine.nvme("nvme3n1", 1, "Amazon EC2 NVMe Instance Storage", "ephemeral1:none");
    machine.nvme("nvme2c2n1", 1, "Amazon Elastic Block Store", "sdf");
    machine.write("block/nvme2c2n1/hidden", "1\n");
    machine.finds(&[
        ("aws:sdf", "nvme2n1", Some(false)),
        ("aws:sdg", "nvme0n1", Some(false)),
        ("aws:sdb", "nvme1n1", Some(true)),
        ("aws:ephemeral0", "nvme1n1", Some(true)),
        ("aws:ephemeral1", "nvme3n1", Some(true)),
    ]);
    machine.identities.clear();
    assert!(machine.disks().describe().contains("cannot read the name of /dev/nvme0n1"));
}

#[test]
fn disks_on_xen_keep_their_names_if_the_kernel_shifts_them() {
    let machine = Machine::new();
    for (name, number) in [("xvdj", 2128), ("xvdk", 51808), ("xvdba", (1 << 28) + (52 << 8))] {
        machine.write(&format!("block/{name}/device/nodename"), format!("device/vbd/{number}\n"));
    }
    machine.finds(&[("aws:sdf", "xvdj", None), ("aws:xvdg", "xvdk", None), ("aws:xvdba", "xvdba", None)]);
}

#[test]
fn google_names_disks_in_their_namespace_or_their_scsi_id() {
    let mut machine = Machine::new();
    machine.nvme("nvme0n1", 2, "nvme_card-pd", r#"{"device_name":"data","disk_type":"PERSISTENT"}"#);
    machine.nvme("nvme1n1", 2, "nvme_card", "");
    machine.nvme("nvme2n1", 1, "nvme_card3", "");
    for (name, model, page, content) in [
        ("sdb", "PersistentDisk", "vpd_pg83", &b"\0\x83\0\x0e\x01\x03\0\x02ab\x02\0\0\x04logs"[..]),
        ("sdc", "EphemeralDisk", "vpd_pg80", b"\0\x80\0\x0blocal-ssd-0"),
    ] {
        machine.write(&format!("block/{name}/device/vendor"), "Google  \n");
        machine.write(&format!("block/{name}/device/model"), format!("{model:<16}\n"));
        machine.write(&format!("block/{name}/device/{page}"), content);
    }
    machine.finds(&[
        ("gcp:data", "nvme0n1", Some(false)),
        ("gcp:local-nvme-ssd-1", "nvme1n1", Some(true)),
        ("gcp:local-nvme-ssd-3", "nvme2n1", Some(true)),
        ("gcp:logs", "sdb", Some(false)),
        ("gcp:local-ssd-0", "sdc", Some(true)),
    ]);
}

#[test]
fn the_system_disk_of_azure_is_not_lun_0() {
    let machine = Machine::new();
    machine.hyper_v("sda", "f8b3781b-1e82", 0);
    machine.hyper_v("sdb", "f8b3781a-1e82", 0);
    machine.hyper_v("sdc", "f8b3781a-1e82", 1);
    machine.hyper_v("sdd", "f8b3781b-1e82", 1);
    let persistent = Some(false);
    machine.finds(&[
        ("azure:0", "sda", persistent),
        ("azure:1", "sdd", persistent),
        ("azure:resource", "sdc", Some(true)),
    ]);

    let mut machine = Machine::new();
    machine.nvme("nvme0n1", 1, "MSFT NVMe Accelerator v1.0", "");
    machine.nvme("nvme0n2", 4, "MSFT NVMe Accelerator v1.0", "type=data,lun=7,name=x");
    machine.nvme("nvme0n3", 2, "MSFT NVMe Accelerator v1.0", "");
    machine.nvme("nvme1n1", 1, "Microsoft NVMe Direct Disk v2", "type=local,index=1,name=nvme-110G-1");
    machine.finds(&[
        ("azure:0", "nvme0n3", persistent),
        ("azure:7", "nvme0n2", persistent),
        ("azure:local1", "nvme1n1", Some(true)),
    ]);
}

proptest! {
    #[test]
    fn any_page_of_designators_is_read_without_a_panic(page in proptest::collection::vec(any::<u8>(), 0..64)) {
        prop_assert!(vendors_id(&page).is_none_or(|id| id.is_ascii() && id.len() <= page.len()));
    }
}
