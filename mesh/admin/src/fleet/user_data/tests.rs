use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use keymesh_wire::body::{FleetCloud, Scope, TokenRule};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::time::Millis;
use sha2::{Digest as _, Sha256};

use super::existing::{JOIN_LINE, dropped_options, hides_boot_hook, is_of, with_join_file};
use super::*;

const JOIN_FILE: &str = "{\"keymesh_join\":2,\"nodes\":[\"$(false)\"]}\n";
const URL: &str = "https://files.example/'$(false)`false`\";#.deb";

/// Replaces programs by functions that print their calls. The package contains its URL, and a file stands for each program. That
/// of the agent contains its help. One of the repositories is gone.
const MACHINE: &str = r#"
    command() { [ $2 = apt-get ] || [ -e "$ROOT/$2" ]; }
    keymesh-agent() { [ -e "$ROOT/agent" ] && if [ $2 = --help ]; then cat "$ROOT/agent"; else echo "keymesh-agent $*"; fi; }
    apt-get() { echo "apt-get $*"; [ $1 != update ] && touch "$ROOT"/{cryptsetup,mkfs.ext4,curl}; }
    dpkg() { echo "dpkg $*"; [ $1 != --install ] || { echo --grow > "$ROOT/agent"; [ ! -e "$ROOT/power-cut" ]; }; }
    curl() { printf %s "${@: -1}" > agent.deb; }
    chattr() { echo "chattr $*"; }
    systemctl() { echo "systemctl $*"; }
    sync() { :; }
    test() { :; }
"#;

fn fleet(cloud: FleetCloud) -> NewFleet {
    let (keyring, term) = (KeyringId::from_bytes([1; 32]), Millis::seconds(86_400));
    NewFleet {
        name: "web".into(),
        cloud,
        account: "1".into(),
        keyring,
        scope: Scope::Keyring(keyring),
        hourly: 1,
        term,
    }
}

fn aws() -> NewFleet {
    fleet(FleetCloud::Aws(TokenRule { issuer: "aws".into(), claims: Default::default() }))
}

fn template(disks: &[(&str, &str)]) -> Template {
    let disks = disks.iter().map(|(disk, mount)| ((*disk).to_owned(), mount.parse().expect(mount))).collect();
    Template { disks, services: vec!["app".parse().expect("valid")], ..Template::default() }
}

/// Runs a script in a directory that stands for the machine's root. Returns whether it succeeded, and the calls.
fn run(root: &Path, script: &str) -> (bool, String) {
    let output =
        Command::new("bash").args(["-c", &format!("{MACHINE}{script}")]).env("ROOT", root).output().expect("bash");
    (output.status.success(), String::from_utf8_lossy(&output.stdout).replace(&*root.to_string_lossy(), ""))
}

fn hook(root: &Path, template: &Template) -> String {
    let text = template.user_data(&aws(), JOIN_FILE).expect("user data");
    let inside = |folder: &str| format!(" {}{folder}", root.display());
    let (is_done, calls) = run(root, &text.replace(" /etc/", &inside("/etc/")).replace(" /srv/", &inside("/srv/")));
    assert!(is_done, "{calls}");
    calls
}

fn setup(root: &Path) -> (bool, String) {
    run(root, &fs::read_to_string(root.join("etc/keymesh/setup")).expect("the script"))
}

#[test]
fn the_hook_protects_the_directory_and_changes_nothing_at_later_boots() {
    let (root, template) = (tempfile::tempdir().expect("a directory"), template(&[("/dev/sdf", "/srv/data")]));
    let (root, read) = (root.path(), |file: &str| fs::read_to_string(root.path().join(file)).expect(file));
    let first = "chattr +i /srv/data\nsystemctl daemon-reload\nsystemctl restart --no-block keymesh-setup.service\n";
    assert_eq!(hook(root, &template), first);
    assert_eq!(read("etc/keymesh/web.join"), JOIN_FILE);
    assert!(read("etc/systemd/system/app.service.d/keymesh-srv_data.conf").contains("BindsTo=srv-data.mount"));
    assert!(read("etc/systemd/system/multi-user.target.wants/keymesh-setup.service").contains("Restart="));
    assert!(!setup(root).0, "the image has no agent");

    fs::create_dir(root.join("etc/keymesh/disks")).expect("a directory");
    fs::write(root.join("etc/keymesh/disks/srv_data.json"), "").expect("declared");
    assert_eq!(hook(root, &template), "systemctl start --no-block keymesh-setup.service\n");
}

#[test]
fn the_service_checks_the_package_and_completes_an_interrupted_installation() {
    let root = tempfile::tempdir().expect("a directory");
    let (root, mut template) = (root.path(), template(&[("sdf", "/srv/data"), ("sdg", "/srv/logs")]));
    (template.new_disk, template.agent_options) = (true, vec!["--zone=a b".to_owned()]);
    let mut with_checksum_of = |package: &str| {
        template.package = Some((URL.to_owned(), data_encoding::HEXLOWER.encode(&Sha256::digest(package))));
        hook(root, &template);
    };
    with_checksum_of("another package");
    let (is_done, calls) = setup(root);
    assert!(!is_done && calls.contains(" cryptsetup-bin e2fsprogs curl\n") && !calls.contains("--install"), "{calls}");

    with_checksum_of(URL);
    fs::write(root.join("power-cut"), "").expect("written");
    assert!(!setup(root).0);
    fs::remove_file(root.join("power-cut")).expect("removed");
    let (is_done, calls) = setup(root);
    assert!(is_done && calls.contains("dpkg --install agent.deb"), "{calls}");

    let join = |disk: &str| {
        format!(
            "keymesh-agent join web.join --no-block --grow --disk {disk} --service app.service --file-system ext4 --new-disk --zone=a b\n"
        )
    };
    assert_eq!(setup(root), (true, join("aws:sdf --mount /srv/data") + &join("aws:sdg --mount /srv/logs")));
}

#[test]
fn only_root_reads_the_ticket_of_a_single_machine() {
    let (root, link) = (tempfile::tempdir().expect("a directory"), "/dev/disk/by-id/virtio-data");
    let (root, single) = (root.path(), template(&[(link, "/srv/data")]));
    let text = single.for_machine("join:web-7", JOIN_FILE).expect("user data");
    let inside = |folder: &str| format!(" {}{folder}", root.display());
    assert!(run(root, &text.replace(" /etc/", &inside("/etc/")).replace(" /srv/", &inside("/srv/"))).0);
    let mode = |file: &str| fs::metadata(root.join("etc").join(file)).expect(file).permissions().mode() & 0o777;
    assert_eq!(
        ["keymesh", "keymesh/machine.join", "systemd/system/keymesh-setup.service"].map(mode),
        [0o755, 0o600, 0o644]
    );
    fs::write(root.join("agent"), "--grow").expect("written");
    assert!(!setup(root).0, "an agent of 0.5.0 seals no key");
    fs::write(root.join("agent"), "--grow --without-tpm").expect("written");
    assert!(setup(root).1.contains(&format!("join machine.join --no-block --grow --disk {link} --mount /srv/data")));

    for (machine, disk, is_accepted) in
        [("web-7", "/dev/sdb", false), ("aws", "sdf", false), ("aws:1:i-0", "sdf", true)]
    {
        assert_eq!(template(&[(disk, "/srv/data")]).check_for_machine(machine).is_ok(), is_accepted, "{machine}");
    }
    for refused in [Template { borrows: true, ..single.clone() }, Template { encrypts_root: true, ..single }] {
        assert!(refused.check_for_machine("web-7").is_err());
    }
}

#[test]
fn a_new_join_file_replaces_only_its_line() {
    let text = template(&[("sdf", "/srv/data")]).user_data(&aws(), JOIN_FILE).expect("user data");
    let (saved, new) = (text.replace('\n', "\r\n"), "{\"keymesh_join\":2}\n");
    assert!(is_of(&aws(), &saved) && !is_of(&NewFleet { name: "db".into(), ..aws() }, &saved));
    assert_eq!(with_join_file(&aws(), &saved, new).expect("user data"), text.replace(JOIN_FILE, new));
    assert!(text.len() < AWS_BYTES / 4, "{} bytes leave little room for the join file", text.len());
    let large = format!("{JOIN_LINE}{}\n", "x".repeat(AWS_BYTES));
    assert!(with_join_file(&aws(), &text, &large).is_err());
    assert!(with_join_file(&fleet(FleetCloud::Azure), &text, &large).is_ok());
}

#[test]
fn a_template_for_snapshots_asks_for_loans() {
    for borrows in [false, true] {
        let text = Template { borrows, ..template(&[("sdf", "/srv/a")]) }.user_data(&aws(), JOIN_FILE);
        assert_eq!(text.expect("user data").contains(" --loan "), borrows);
    }
}

#[test]
fn disks_that_a_machine_would_refuse_are_refused_at_once() {
    for (disks, cause) in [
        (&[("/dev/nvme1n1", "/srv/a")][..], "does not name a data disk"),
        (&[("ephemeral0", "/srv/a")], "--temporary-disk"),
        (&[("sdf", "/srv/a"), ("/dev/sdf", "/srv/b")], "twice"),
        (&[("sdf", "/srv/a"), ("/dev/xvdf", "/srv/b")], "the same disk"),
        (&[("sdf", "/srv/a"), ("sdg", "/srv/a/b")], "overlap"),
    ] {
        let error = template(disks).user_data(&aws(), JOIN_FILE).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
    let escaping = Template { agent_options: vec!["\nEND\nreboot".to_owned()], ..template(&[("sdf", "/srv/a")]) };
    assert!(escaping.user_data(&aws(), JOIN_FILE).is_err());
}

#[test]
fn services_and_disks_follow_the_encryption_of_the_root() {
    for (disks, last) in
        [(&[][..], "systemctl start --no-block -- app.service"), (&[("sdf", "/srv/data")], "--mount /srv/data")]
    {
        let (root, template) =
            (tempfile::tempdir().expect("a folder"), Template { encrypts_root: true, ..template(disks) });
        hook(root.path(), &template);
        let held = fs::read_to_string(root.path().join("etc/systemd/system/app.service.d/keymesh.root.conf"));
        assert!(held.expect("a drop-in").contains("ConditionPathExists="));
        let script = fs::read_to_string(root.path().join("etc/keymesh/setup")).expect("a script");
        let boot = |status: u8| {
            let agent = format!("keymesh-agent() {{ echo \"$* --grow\"; [ $2 = --help ] || return {status}; }}\n");
            let (is_done, calls) = run(root.path(), &(agent + &script));
            assert_eq!(root.path().join("etc/growroot-disabled").exists(), !is_done, "the root must not grow earlier");
            (is_done, calls.contains(last), root.path().join("etc/keymesh/root-encrypted").exists())
        };
        assert_eq!([boot(5), boot(0)], [(false, false, false), (true, true, true)], "{script}");
    }
    let agent_options = vec!["--evidence=nitro-tpm".to_owned()];
    assert!(Template { encrypts_root: true, agent_options, ..template(&[]) }.user_data(&aws(), JOIN_FILE).is_err());
}

#[test]
fn an_agent_that_is_too_old_declares_no_disk() {
    let root = tempfile::tempdir().expect("a directory");
    let with = |copies_files, help: &str| {
        hook(root.path(), &Template { copies_files, ..template(&[("sdf", "/srv/data")]) });
        fs::write(root.path().join("agent"), help).expect("written");
        let (is_done, calls) = setup(root.path());
        (is_done, ["--mount", "--grow", "--copy-files"].map(|option| calls.contains(option)))
    };
    assert_eq!(with(false, "--mount"), (false, [false; 3]));
    assert_eq!(with(false, "--mount --grow --copy-files"), (true, [true, true, false]));
    assert_eq!(with(true, "--mount --grow --copy-files"), (true, [true; 3]));
}

#[test]
fn edited_user_data_gets_the_new_join_file() {
    let text = template(&[("sdf", "/srv/data")]).user_data(&aws(), JOIN_FILE).expect("user data");
    let (new, other) = ("{\"keymesh_join\":2}\n", "{\"keymesh_join\":2,\"fleet\":{\"name\":\"db\"}}\n");
    let indented: String = text.lines().map(|line| format!("    {line}\n")).collect();
    for (edited, is_hook) in [
        (text.replacen('\n', "\n# Owner: the storage team\n", 2), true),
        (format!("# Owner: the storage team\n{text}"), false),
        (format!("#cloud-config-archive\n- type: text/cloud-boothook\n  content: |\n{indented}"), true),
        (format!("{text}{other}"), true),
    ] {
        assert!(is_of(&aws(), &edited) && hides_boot_hook(&edited) != is_hook, "{edited}");
        assert_eq!(with_join_file(&aws(), &edited, new).expect("user data"), edited.replace(JOIN_FILE, new));
    }
}

#[test]
fn each_dropped_option_is_named_once() {
    let plain = template(&[("sdf", "/srv/data")]);
    let full = Template {
        encrypts_root: true,
        new_disk: true,
        package: Some((URL.to_owned(), "0".to_owned())),
        agent_options: vec!["--zone=a b".to_owned()],
        ..template(&[("sdf", "/srv/data"), ("sdg", "/srv/logs")])
    };
    let [plain, full] = [plain, full].map(|template| template.user_data(&aws(), JOIN_FILE).expect("user data"));
    assert_eq!(
        dropped_options(&full, &plain).join(", "),
        "--encrypt-root, --agent-option=--zone=a b, --new-disk, --disk aws:sdg, --mount /srv/logs, --package-url"
    );
    assert!(dropped_options(&plain, &full).is_empty());
}

#[test]
fn a_database_needs_its_directory_and_its_files() {
    let doubts = |mount, copies_files| {
        let services = vec!["postgresql".parse().expect("valid")];
        Template { services, copies_files, ..template(&[("sdf", mount)]) }.doubts(&aws()).concat()
    };
    assert!(doubts("/srv/data", true).contains("stays unencrypted"));
    assert!(doubts("/var/lib/postgresql", false).contains("hides"));
    assert_eq!(doubts("/var/lib/postgresql", true), "");
}

#[test]
fn nothing_waits_for_an_encryption_that_would_not_end_the_wait() {
    let root = tempfile::tempdir().expect("a directory");
    let holds = |encrypts_root| {
        hook(root.path(), &Template { encrypts_root, ..template(&[("sdf", "/srv/data")]) });
        ["etc/growroot-disabled", "etc/systemd/system/app.service.d/keymesh.root.conf"]
            .map(|file| root.path().join(file).exists())
    };
    assert_eq!(holds(true), [true, true]);
    assert_eq!(holds(false), [false, false]);
    fs::write(root.path().join("etc/growroot-disabled"), "").expect("the image's own file");
    assert_eq!([holds(true), holds(false)], [[true, true], [true, false]]);
}
