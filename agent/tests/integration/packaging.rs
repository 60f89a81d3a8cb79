//! Tests the files of the packages: units for all supported versions of systemd, and a module for old versions of
//! dracut.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Options that would disable the agent's service, each with the reason.
const HARMFUL_TO_THE_AGENT: &[(&str, &str)] = &[
    ("ProtectClock", "systemd 245 to 252 then refuses all block devices (systemd issue 18142)"),
    ("PrivateDevices", "hides block devices"),
    ("DevicePolicy", "refuses block devices"),
    ("DeviceAllow", "refuses all devices that it does not name"),
    ("ProtectKernelTunables", "makes /proc/sysrq-trigger read-only, which switches a machine off"),
    ("PrivateIPC", "separates device mapper from udev, which share a semaphore"),
    ("PrivateUsers", "takes away the right to open volumes"),
    ("ProcSubset", "hides /proc/uptime and /proc/swaps"),
];

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the options that a unit sets, in order.
fn options(unit: &str) -> Vec<(String, String)> {
    let text = fs::read_to_string(workspace().join(unit)).expect("a unit");
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split_once('=')).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[test]
fn units_have_no_option_that_disables_their_service() {
    for unit in [
        "keymesh-agent.service",
        "keymesh-encrypt-root.service",
        "keymesh-disk@.service",
        "dracut/keymesh-answer.service",
    ] {
        for (name, value) in options(&format!("agent/boot/{unit}")) {
            let harm = HARMFUL_TO_THE_AGENT.iter().find(|(harmful, _)| *harmful == name);
            assert!(harm.is_none(), "{unit} has {name}={value}, which {}", harm.map_or("", |(_, why)| why));
        }
    }
    // libseccomp before 2.5.2 does not know `memfd_secret`, and a filter kills the process for calls that it does not
    // allow.
    let node = options("node/package/keymesh.service");
    let is_filtered = node.iter().any(|(name, _)| name == "SystemCallFilter");
    let is_mild = node.iter().any(|(name, value)| name == "SystemCallErrorNumber" && value == "ENOSYS");
    assert!(!is_filtered || is_mild, "an older system would kill the node for a system call that it does not know");
}

#[test]
fn systemd_knows_all_options_of_the_units() {
    let folder = tempfile::tempdir().expect("a folder");
    for unit in [
        "agent/boot/keymesh-agent.service",
        "agent/boot/keymesh-encrypt-root.service",
        "agent/boot/keymesh-disk@.service",
        "agent/boot/keymesh-opened@.service",
        "agent/boot/dracut/keymesh-answer.service",
        "agent/boot/dracut/keymesh-root.service",
        "node/package/keymesh.service",
        "node/package/keymesh-restart.service",
    ] {
        let text = fs::read_to_string(workspace().join(unit)).expect("a unit");
        // The programs are not installed here, so replace them.
        let text = text.replace("/usr/bin/keymesh-agent", "/bin/true").replace("/usr/bin/keymesh", "/bin/true");
        let copy = folder.path().join(Path::new(unit).file_name().expect("a name"));
        fs::write(&copy, text).expect("written");
        let verified = match Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&copy).output() {
            // Without systemd-analyze, the other test still checks the options.
            Err(error) if error.kind() == ErrorKind::NotFound => return,
            verified => verified.expect("systemd-analyze runs"),
        };
        let said = String::from_utf8_lossy(&verified.stderr);
        let about_it = said.lines().filter(|line| line.contains(&*copy.to_string_lossy()));
        assert_eq!(about_it.collect::<Vec<_>>(), Vec::<&str>::new(), "{unit}");
    }
}

/// Runs the module's `install` with only what dracut 049 provides.
const INSTALL: &str = r#"
    unset SYSTEMCTL
    moddir=$0 initdir=$1 systemdsystemunitdir=/usr/lib/systemd/system
    inst_binary() { :; }
    inst_simple() { command install -D "$1" "$initdir${2:-$1}"; }
    . "$moddir/module-setup.sh"
    install
"#;

#[test]
fn old_versions_of_dracut_start_the_agent() {
    let image = tempfile::tempdir().expect("a folder");
    let module = workspace().join("agent/boot/dracut");
    let ran = Command::new("bash").args(["-c", INSTALL]).arg(module).arg(image.path()).output().expect("bash runs");
    let started = image.path().join("usr/lib/systemd/system/sysinit.target.wants/keymesh-answer.service");
    assert!(started.is_file(), "{}", String::from_utf8_lossy(&ran.stderr));
}
