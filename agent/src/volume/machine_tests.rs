use std::fs;
use std::os::unix::fs::symlink;

use super::*;
use crate::luks::header::Header;
use crate::volume::testing::{cryptsetup, fields, key};
use crate::volume::{NewVolume, Token};

/// A model of a machine in a directory.
pub(in crate::volume) struct Model {
    folder: tempfile::TempDir,
}

impl Model {
    pub(in crate::volume) fn new() -> Self {
        let model = Self { folder: tempfile::tempdir().expect("a folder") };
        for folder in ["sys/class/block", "sys/fs/btrfs", "dev/mapper", "proc/self"] {
            fs::create_dir_all(model.path(folder)).expect("a folder");
        }
        model
    }

    pub(in crate::volume) fn machine(&self) -> Machine {
        Machine { root: self.folder.path().to_owned() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(in crate::volume) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        fs::write(path, text).expect("written");
    }

    /// Adds a block device with attributes, based on others.
    pub(in crate::volume) fn device(&self, kernel: &str, attributes: &[(&str, &str)], on: &[&str]) {
        self.write(&format!("sys/class/block/{kernel}/size"), "65536\n");
        for (name, value) in attributes {
            self.write(&format!("sys/class/block/{kernel}/{name}"), &format!("{value}\n"));
        }
        for slave in on {
            fs::create_dir_all(self.path(&format!("sys/class/block/{kernel}/slaves/{slave}"))).expect("made");
        }
    }

    /// Adds an open volume.
    pub(in crate::volume) fn mapping(&self, kernel: &str, number: &str, name: &str, uuid: &str, on: &str) {
        let id = format!("CRYPT-LUKS2-{}-{name}", uuid.replace('-', ""));
        self.device(kernel, &[("dev", number), ("dm/name", name), ("dm/uuid", &id), ("dm/suspended", "0")], &[on]);
    }
}

const UUID: &str = "01234567-89ab-cdef-0123-456789abcdef";

#[test]
fn finds_open_volumes_by_name_and_id_with_their_devices() {
    let model = Model::new();
    model.device("vdb", &[("dev", "254:16")], &[]);
    model.device("loop3", &[("dev", "7:3"), ("loop/backing_file", "/srv/data.img")], &[]);
    model.device("dm-1", &[("dm/name", "vg-root"), ("dm/uuid", "LVM-abc")], &["vdb"]);
    model.mapping("dm-0", "253:0", "data-1", UUID, "vdb");
    model.mapping("dm-2", "253:2", "in-file", "11111111-2222-3333-4444-555555555555", "loop3");
    let machine = model.machine();
    let names: Vec<_> = machine.mappings().into_iter().map(|mapping| mapping.name).collect();
    assert_eq!(names, ["data-1", "in-file"]);
    let data = machine.with_uuid(UUID).expect("open");
    assert_eq!((data.on.as_deref(), data.suspended), (Some(Path::new("/dev/vdb")), false));
    assert_eq!(machine.named("in-file").and_then(|mapping| mapping.on), Some("/srv/data.img".into()));
    assert_eq!(machine.named("vg-root"), None, "that is no LUKS volume");
}

#[test]
fn finds_the_disk_of_a_volume_that_is_being_encrypted_again() {
    let fake = Model::new();
    fake.device("vdb", &[], &[]);
    fake.device("dm-1", &[("dm/uuid", "CRYPT-SUBDEV-data-hotzone-forward")], &["vdb"]);
    fake.device("dm-2", &[("dm/uuid", "CRYPT-SUBDEV-data-overlay")], &["dm-1"]);
    fake.mapping("dm-0", "253:0", "data", "0b1e7c52-6a3d-4f0e-9a51-3c2d1e0f4a5b", "dm-2");
    let mapping = fake.machine().named("data").expect("open");
    assert_eq!((mapping.has_overlay, mapping.on), (true, Some("/dev/vdb".into())));
}

#[test]
fn finds_the_meshs_volumes_without_reading_suspended_devices() {
    let model = Model::new();
    let volume = model.path("dev/vdb");
    NewVolume::prepare(&volume, 32 << 20, false)
        .and_then(|place| place.format(&cryptsetup(), &key(1, 32), &Token::new(fields(1))))
        .expect("formatted");
    let uuid = Header::read(&volume).expect("a header").uuid;
    fs::write(model.path("dev/vda"), vec![0; 8192]).expect("written");
    // Reading this would never end.
    symlink("/dev/zero", model.path("dev/mapper/upper")).expect("a link");
    model.device("vda", &[("dev", "254:0")], &[]);
    model.device("vdb", &[("dev", "254:16")], &[]);
    model.device("vdc", &[("dev", "254:32"), ("size", "0")], &[]);
    model.mapping("dm-0", "253:0", "data", &uuid, "vdb");
    model.write("sys/class/block/dm-0/dm/suspended", "1\n");
    model.device("dm-1", &[("dm/name", "upper")], &["dm-0"]);
    let (found, unread) = model.machine().volumes();
    assert_eq!((found.len(), unread.len()), (1, 0));
    assert_eq!(found[0].device, Path::new("/dev/vdb"));
    assert_eq!(found[0].token, Ok(Token::new(fields(1))));
    assert!(found[0].mapping.as_ref().is_some_and(|mapping| mapping.suspended && mapping.name == "data"));

    fs::copy(&volume, model.path("dev/vdd")).expect("a snapshot");
    model.device("vdd", &[("dev", "254:48")], &[]);
    let (found, _) = model.machine().volumes();
    let open: Vec<_> = found.iter().map(|found| (found.device.as_path(), found.mapping.is_some())).collect();
    assert_eq!(open, [(Path::new("/dev/vdb"), true), (Path::new("/dev/vdd"), false)], "with the same id");
    assert!(model.machine().opened_from(&volume, &uuid).is_some());
    assert_eq!(model.machine().opened_from(&model.path("dev/vdd"), &uuid), None);
}
