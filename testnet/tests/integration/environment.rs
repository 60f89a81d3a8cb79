//! The environment of the programs that `keymesh-testnet` starts.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use keymesh_agent::metadata::NO_DEFAULT_ADDRESSES;

#[test]
fn default_addresses_are_forbidden_even_without_cargo() {
    let folder = tempfile::tempdir().expect("a directory");
    let seen = folder.path().join("seen");
    // These programs only record the variable, so the demo ends at its first step.
    for name in ["keymesh", "keymesh-agent", "keymesh-metadata"] {
        let program = folder.path().join(name);
        fs::write(&program, format!("#!/bin/sh\necho \"${NO_DEFAULT_ADDRESSES}\" > \"$SEEN\"\nexit 1\n"))
            .expect("written");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("executable");
    }
    let mut demo = Command::new(env!("CARGO_BIN_EXE_keymesh-testnet"));
    demo.args(["demo", "--binaries"]).arg(folder.path()).arg("--dir").arg(folder.path().join("mesh"));
    let output = demo.env_remove(NO_DEFAULT_ADDRESSES).env("SEEN", &seen).output().expect("it runs");
    assert_eq!(fs::read_to_string(&seen).ok().as_deref(), Some("1\n"), "{output:?}");
}

#[test]
fn without_root_packages_are_unpacked_and_only_then_tests_are_left_out() {
    // `id` and `apt-get` are stand-ins, so that this works for every user and without a network.
    const SCRIPT: &str = r#"
        program() { mkdir -p "${1%/*}"; printf '#!/bin/sh\n%s\n' "$2" > "$1"; chmod 755 "$1"; }
        program package/usr/sbin/keymesh-example 'echo "unpacked: $*"'
        mkdir -m 755 package/DEBIAN
        printf 'Package: example\nVersion: 1\nArchitecture: all\n' > package/DEBIAN/control
        dpkg-deb --build package example.deb >&2
        program bin/apt-get "cp '$PWD/example.deb' apt/archives"
        program 'a target/build/keymesh/1/out/integration-1' "'$0/unpack' example && keymesh-example \"\$@\""
        program build/keymesh/1/out/integration-1 'echo "root: $*"'
        export PATH="$PWD/bin:$PATH" CARGO_PKG_NAME=keymesh
        program bin/id 'echo 1000'
        "$0/runner" 'a target/build/keymesh/1/out/integration-1' filter
        program bin/id 'echo 0'
        "$0/runner" build/keymesh/1/out/integration-1 filter
    "#;
    let folder = tempfile::tempdir().expect("a directory");
    let scripts = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci");
    let output =
        Command::new("sh").args(["-euc", SCRIPT, scripts]).current_dir(folder.path()).output().expect("sh runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.starts_with("unpacked: --skip ") && said.ends_with(" filter\nroot: filter\n"), "{output:?}");
}
