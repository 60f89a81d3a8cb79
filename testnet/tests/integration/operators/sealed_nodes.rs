//! The package's service has a key that is sealed to the TPM, unless its operator chooses otherwise.

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::tool::Tool;
use keymesh_testnet::tpm::SocketTpm;

/// Runs in a mount namespace. `start` does what systemd does with the unit's commands; its user cannot reach the TPM.
const SCRIPT: &str = r#"
    mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /mnt
    touch /mnt/keymesh; mount --bind "$0" /mnt/keymesh
    export PATH=/mnt:$PATH KEYMESH_CONTEXT=$PWD/context.toml
    unit=$1 dir=/var/lib/keymesh/node
    fails_with() { if "${@:2}" &> failed; then echo "$2 succeeded"; exit 1; fi; grep -e "$1" failed || { cat failed; exit 1; }; }
    join() { keymesh node join mesh.genesis --name n1 --zone own/a --listen 127.0.61.1 --service "$@"; }
    protect() { keymesh node protect --config $dir/node.toml "$@"; }
    line() { sed -n "s|^$1=[-+]*/usr/bin/||p" "$unit"; }
    start() (
        export "$(sed -n 's/^Environment=//p' "$unit")"
        install -d -o nobody -m 700 /run/keymesh-node; chmod a+x /var/lib/keymesh; chown -R nobody $dir
        eval "$(line ExecStartPre)" || true
        setpriv --reuid nobody --clear-groups --regid 65534 env -u KEYMESH_TPM KEYMESH_CONTEXT=/none $(line ExecStart) & node=$!
        until (: < /dev/tcp/127.0.61.1/7401) 2> /dev/null; do kill -0 $node || return 1; sleep 0.1; done
        kill $node; wait $node; [ ! -e "$KEYMESH_UNSEALED" ]
    )
    keymesh init ann

    fails_with 'add --plain-key' join
    keymesh holder new safe --out safe.holder-key; mkdir /var/lib/backups
    fails_with 'would be lost with it' join --plain-key --backup /var/lib/backups --backup-to safe.holder
    [ ! -e $dir/node.key ]
    join --plain-key; protect --show | grep 'not encrypted'; start
    export KEYMESH_TPM=$PWD/first.socket
    protect --with tpm --recovery-file recovery | grep "this machine's TPM"; start

    rm -r $dir
    join 2> said; sed -n '/^Recovery passphrase/,$s/^  //p' said > recovery; start
    keymesh node invite --config $dir/node.toml --out invite.json
    export KEYMESH_TPM=$PWD/second.socket
    fails_with 'sealed to another TPM' start
    protect --with tpm --current-passphrase-fd 0 < recovery; start
"#;

#[test]
fn a_service_seals_its_key_and_a_copy_needs_the_recovery_passphrase() {
    let (keymesh, folder) =
        (Binaries::build().expect("the programs build").keymesh, tempfile::tempdir().expect("a directory"));
    let path = |name: &str| folder.path().join(name);
    let _tpms = ["first", "second"]
        .map(|name| SocketTpm::start(&path(name), &path(name).with_extension("socket")).expect("a TPM"));
    let unit = concat!(env!("CARGO_MANIFEST_DIR"), "/../node/package/keymesh.service");
    let shell = Tool::new("unshare".as_ref(), &path("commands.log")).working_in(folder.path());
    let ran = shell.run(["-m", "bash", "-exc", SCRIPT, &keymesh.to_string_lossy(), unit]).expect("it runs");
    assert!(ran.succeeded(), "{}", ran.stderr);
}
