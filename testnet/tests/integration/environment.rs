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
