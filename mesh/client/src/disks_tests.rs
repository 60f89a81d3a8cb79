use super::*;

#[test]
fn disks_have_the_names_of_their_templates() {
    for (provider, spellings, expected) in [
        ("aws", &["/dev/sdf", "sdf", "aws:sdf", "aws:/dev/sdf"][..], "aws:sdf"),
        ("aws", &["/dev/xvdba"], "aws:xvdba"),
        ("gcp", &["data", "google-data", "/dev/disk/by-id/google-data", "gcp:data"], "gcp:data"),
        ("azure", &["0", "lun0", "lun00", "/dev/disk/azure/scsi1/lun0", "azure:0"], "azure:lun0"),
        ("aws", &["/dev/disk/by-id/virtio-data"], "/dev/disk/by-id/virtio-data"),
    ] {
        for text in spellings {
            let name = DiskName::in_template(provider, text).expect(text);
            assert_eq!(name.to_string(), expected);
            assert!(name.is_stable() && !name.is_temporary(), "{text}");
            assert_eq!(DiskName::try_from(PathBuf::from(expected)), Ok(name));
        }
    }
    for (provider, text) in [("aws", "ephemeral0"), ("gcp", "google-local-nvme-ssd-0"), ("azure", "resource")] {
        assert!(DiskName::in_template(provider, text).expect(text).is_temporary());
    }
}

#[test]
fn names_that_can_change_or_contain_commands_are_refused() {
    for provider in ["aws", "gcp", "azure"] {
        for text in ["/dev/nvme1n1", "", "a b", "sdf;reboot", "/dev/disk/$(reboot)", "sdf\n"] {
            assert!(DiskName::in_template(provider, text).is_err(), "{provider}: {text}");
        }
    }
    for (provider, text) in [("aws", "/dev/xvda"), ("gcp", "/dev/sdb"), ("azure", "/dev/sdc"), ("gcp", "aws:sdf")] {
        assert!(DiskName::in_template(provider, text).is_err(), "{provider}: {text}");
    }
    for path in ["/dev/nvme1n1", "/dev/sdb", "data.img", "./aws:sdf"] {
        let name = DiskName::try_from(PathBuf::from(path)).expect(path);
        assert!(name.path().is_some() && !name.is_stable(), "{path}");
    }
}

#[test]
fn a_mount_point_names_its_volume_and_its_unit() {
    let place = |text: &str| text.parse::<MountPoint>();
    let data = place("/srv//my-data.1/").expect("valid");
    assert_eq!(
        [data.to_string(), data.volume(), data.unit()],
        ["/srv/my-data.1", "srv_my_data_1", r"srv-my\x2ddata.1.mount"]
    );
    for wrong in ["", "data", "/", "/var/", "/home", "/etc/app", "/srv/../etc", "/srv/a b", "/srv/$x", "/srv/ü"] {
        assert!(place(wrong).is_err(), "{wrong}");
    }
    for (other, is_apart) in
        [("/srv", false), ("/srv/my-data.1/a", false), ("/srv/my/data/1", false), ("/srv/my", true)]
    {
        assert_eq!(data.ensure_apart_from(&place(other).expect(other)).is_ok(), is_apart, "{other}");
    }
}

#[test]
fn only_single_services_can_wait_for_a_mount() {
    for text in ["postgresql@16-main", "postgresql@16-main.service"] {
        assert_eq!(text.parse::<ServiceName>().expect(text).to_string(), "postgresql@16-main.service");
    }
    for wrong in ["", "app@.service", "multi-user.target", "../app", "a b", "-x", "ssh", "keymesh-agent.service"] {
        assert!(wrong.parse::<ServiceName>().is_err(), "{wrong}");
    }
}

#[test]
fn doubtful_names_are_accepted_with_a_warning() {
    let mount = |text: &str, provider| text.parse::<MountPoint>().expect(text).doubt(Some(provider)).is_some();
    assert!(["/var/lib/keymesh", "/var/lib/cloud/data", "/var/tmp", "/home/ann"].iter().all(|text| mount(text, "aws")));
    assert!(!["/var/lib/cloudera", "/var/cache/nginx", "/srv/data", "/mnt"].iter().any(|text| mount(text, "gcp")));
    assert!(mount("/mnt", "azure") && mount("/mnt/data", "azure"));

    let service = |text: &str| text.parse::<ServiceName>().expect(text).doubt().is_some();
    assert!(["dbus", "cloud-final.service", "serial-getty@ttyS0"].into_iter().all(service));
    assert!(!["cloud-sql-proxy", "postgresql@16-main"].into_iter().any(service));

    let disk = |text: &str| DiskName::try_from(PathBuf::from(text)).expect(text);
    assert!(disk("/dev/md127").is_stable() && disk("/dev/md127").doubt().is_some());
    assert!(["/dev/md/data", "aws:sdf", "/dev/disk/by-uuid/1"].iter().all(|text| disk(text).doubt().is_none()));
    assert!(disk("/dev/disk/by-uuid/1").doubt_in_template().is_some());
}
