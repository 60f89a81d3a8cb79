//! Runs commands of the manual exactly as written.

use std::process::Command;

use keymesh_testnet::binaries::Binaries;
pub use keymesh_testnet::manual::{commands, read};
use keymesh_testnet::packages;

/// Gives the commands more time than users need, because tests run on busy machines. Also saves the process id of each
/// node, next to its directory.
const PATIENTLY: &str = r#"
keymesh() {
    if [ "$1" = run ]; then
        echo "$BASHPID" > "${3%/*}.pid"
        exec keymesh "$@"
    fi
    case "$1 ${2-}" in
        "node join")
            echo "$BASHPID" > "$5.pid"
            exec keymesh "$@" ;;
        "node add" | "node admit" | "backup activate") wait_for_doors "${@:3}" ;;
        "restore "*) wait_for_doors "${@:2}" ;;
        "node replace") wait_for_doors "${@:5}"; set -- "$@" --wait=10m ;;
    esac
    command keymesh --timeout=30s "$@"
}
keymesh-agent() { command keymesh-agent --wait=120 "$@"; }
# Waits until the nodes with these invites accept connections. Skips other arguments.
wait_for_doors() {
    for invite; do
        [[ $invite = */invite.json ]] || continue
        for _ in {1..180}; do
            door=$(sed -n 's/^door = "\(.*\):\(.*\)"/\1\/\2/p' "${invite%/*}/node.toml" | head -n 1)
            if (: < "/dev/tcp/$door") 2>/dev/null; then break; fi
            sleep 1
        done
    done
}
"#;

/// Runs a script that contains commands of the manual. No other test may use the same `network`, whose addresses are
/// `127.0.NETWORK.x`. Returns what it printed.
pub fn run(network: u8, script: &str) -> String {
    packages::ensure("cryptsetup", "cryptsetup-bin").expect("cryptsetup is here or can be installed");
    let binaries = Binaries::build().expect("the programs build");
    let folder = tempfile::tempdir().expect("a directory");
    let programs = binaries.keymesh.parent().expect("a directory").display().to_string();
    // Use the same commands, but with existing programs and a directory for this test.
    let script = script
        .replace("cargo build --bins", "true")
        .replace("$PWD/target/debug", &programs)
        .replace("/tmp/keymesh", &folder.path().display().to_string())
        .replace("127.0.0.1:", &format!("127.0.{network}.1:"))
        .replace("10.0.0.", &format!("127.0.{network}."))
        .replace("--wait", "--wait=10m")
        .replace("--wait=10m=", "--wait=");
    // Always end the nodes, and show when each command started, in seconds.
    let begin = "set -eu\ntrap 'kill $(jobs -p) 2>/dev/null || true' EXIT\nPS4='+ ${SECONDS} s: '\nset -x";
    let script = format!("{begin}\n{PATIENTLY}\n{script}");
    let output = Command::new("bash").arg("-c").arg(script).output().expect("bash runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "the commands of the manual failed:\n{said}\n{errors}");
    said
}
