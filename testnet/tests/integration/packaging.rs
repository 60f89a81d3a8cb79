//! Checks what releases contain next to the programs: container images, manifests, man pages, completions and signatures.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use keymesh_server::config::Config;
use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::packages;

use crate::manual;

/// The files that start containers.
const MANIFESTS: [&str; 3] = [
    "node/package/containers/compose.yaml",
    "node/package/containers/kubernetes.yaml",
    "node/gateway/package/kubernetes-deployment.yaml",
];

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(file: &str) -> String {
    fs::read_to_string(workspace().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Runs a program that has to succeed, and returns what it printed.
fn output(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// Returns the arguments of all containers in a manifest that start with a certain one. Each list is on one line.
fn arguments(manifest: &str, first: &str) -> Vec<Vec<String>> {
    let lists = manifest.lines().filter_map(|line| line.split_once(&format!(": [{first}, "))?.1.strip_suffix(']'));
    lists.map(|list| list.split(", ").map(|word| word.trim_matches('"').to_owned()).collect()).collect()
}

#[test]
fn manifests_set_up_nodes_that_can_start() {
    let programs = Binaries::build().expect("the programs build");
    let folder = tempfile::tempdir().expect("a directory");
    let keymesh = || {
        let mut command = Command::new(&programs.keymesh);
        command.current_dir(folder.path()).env("KEYMESH_CONTEXT", folder.path().join("context.toml"));
        command
    };
    output(keymesh().args(["person", "new", "ann", "--out", "ann.key"]));
    let found = "mesh found --name demo --founder ann=ann.key --endorsements 1 --as ann.key --out mesh.genesis";
    output(keymesh().args(found.split(' ')));

    keymesh_client::keyfile::create_with(&folder.path().join("passphrase"), b"the passphrase of a test")
        .expect("written");
    for (manifest, nodes) in [(MANIFESTS[0], 3), (MANIFESTS[1], 1)] {
        let text = read(manifest);
        let set_up = arguments(&text, "node");
        assert_eq!(set_up.len(), nodes, "{manifest}");
        for started in arguments(&text, "run") {
            assert_eq!(started, ["--config", "/var/lib/keymesh/node/node.toml"], "{manifest}");
        }
        for (number, arguments) in set_up.iter().enumerate() {
            let node = folder.path().join(format!("{nodes}-{number}"));
            let arguments = arguments.iter().map(|argument| match argument.as_str() {
                "/var/lib/keymesh/node" => node.display().to_string(),
                "$(NAME)" => "keymesh-0".to_owned(),
                path if path.ends_with("mesh.genesis") => "mesh.genesis".to_owned(),
                "/etc/keymesh-key/passphrase" => "passphrase".to_owned(),
                other => other.to_owned(),
            });
            let arguments: Vec<String> = arguments.collect();
            let set_up = || output(keymesh().arg("node").args(&arguments).env("KEYMESH_ADVERTISE", "10.2.0.7"));
            assert!(set_up().contains("invite.json"), "{manifest}");
            let config = Config::load(&node.join("node.toml")).expect("a configuration");
            assert!(config.advertise.door.to_string().starts_with("10.2.0.7:"), "{manifest}");
            assert!(set_up().contains("nothing was changed"), "a container repeats this at each start");
        }
    }
}

#[test]
fn kubernetes_waits_for_a_slow_start_and_keeps_an_address_for_each_node() {
    let text = read(MANIFESTS[1]);
    let number = |text: &str, field: &str| -> u32 {
        text.lines().find_map(|line| line.trim().strip_prefix(field)?.parse().ok()).expect(field)
    };
    let (_, probe) = text.split_once("startupProbe:").expect("a probe that delays the others");
    assert!(number(probe, "periodSeconds: ") * number(probe, "failureThreshold: ") >= 3600);
    assert!(text.contains("value: $(NAME)-stable"));
    for pod in 0..number(&text, "replicas: ") {
        let service = text.split("---").find(|object| object.contains(&format!("name: keymesh-{pod}-stable")));
        assert!(service.is_some_and(|service| service.contains(&format!("pod-name: keymesh-{pod} "))), "{pod}");
    }
}

#[test]
fn packaged_programs_need_no_recent_glibc() {
    // The library stands in for a recent glibc, which this machine may lack.
    const SCRIPT: &str = r#"
        echo 'void pidfd_getpid(void) {} void __isoc23_strtol(void) {}' > new.c
        echo 'GLIBC_2.38 { __isoc23_strtol; }; GLIBC_2.39 { pidfd_getpid; };' > versions
        cc -shared -Wl,--version-script=versions -o libnew.so new.c
        echo 'int pidfd_getpid(int); long __isoc23_strtol(const char *, char **, int);
            int main(void) { return pidfd_getpid(0) + __isoc23_strtol("1", 0, 10); }' > main.c
        cc -o portable main.c ./libnew.so "$0/node/package/old-glibc.c"
        "$0/.ci/check-glibc" portable
        ./portable
        if "$0/.ci/check-glibc" main.c; then exit 1; fi
        cc -o recent main.c ./libnew.so
        ! "$0/.ci/check-glibc" recent 2>&1
    "#;
    let folder = tempfile::tempdir().expect("a directory");
    let said = output(Command::new("sh").args(["-euc", SCRIPT]).arg(workspace()).current_dir(folder.path()));
    assert!(said.contains("pidfd_getpid@GLIBC_2.39") && said.contains("__isoc23_strtol@GLIBC_2.38"), "{said}");
}

#[test]
fn manifests_name_the_images_of_this_version() {
    for manifest in MANIFESTS {
        let text = read(manifest);
        let images: Vec<&str> = text.lines().filter_map(|line| line.trim().strip_prefix("image: ")).collect();
        let program = if manifest.contains("gateway") { "keymesh-gateway" } else { "keymesh" };
        let image = format!("localhost/{program}:{}", env!("CARGO_PKG_VERSION"));
        assert!(!images.is_empty() && images.iter().all(|found| *found == image), "{manifest}: {images:?}");
    }
}

#[test]
fn the_configuration_in_the_gateways_manifest_is_valid() {
    let text = read(MANIFESTS[2]);
    let (_, rest) = text.split_once("gateway.toml: |\n").expect("a configuration");
    let lines = rest.lines().take_while(|line| line.is_empty() || line.starts_with("    "));
    let config: Vec<&str> = lines.map(str::trim_start).collect();
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("gateway.toml");
    fs::write(&path, config.join("\n")).expect("written");
    let config = keymesh_gateway::config::Config::read(&path).expect("a valid file");
    assert_eq!((config.vault.len(), config.monitoring.is_some()), (1, true));
}

/// Returns the calls of systemctl after an RPM package was installed, when `count` versions of it are there.
fn service_calls(folder: &str, count: &str) -> String {
    const RUN: &str = r#"exec 3>&1; systemctl() { echo "$*" >&3; }; dracut() { :; }; . "$0""#;
    let script = workspace().join(folder).join("rpm/post-install");
    output(Command::new("sh").args(["-euc", RUN]).arg(script).arg(count))
}

#[test]
fn upgrades_of_rpm_packages_enable_no_service() {
    for (folder, restart) in [
        ("agent/boot", "try-restart keymesh-agent.service"),
        ("node/package", "start --no-block keymesh-restart.service\ntry-restart --no-block keymesh-watch.service"),
        ("node/gateway/package", "try-restart keymesh-gateway.service"),
    ] {
        let (installed, upgraded) = (service_calls(folder, "1"), service_calls(folder, "2"));
        assert!(installed.contains("enable "), "{folder}: {installed}");
        assert_eq!(upgraded, format!("daemon-reload\n{restart}\n"), "{folder}");
    }
}

#[test]
fn the_same_program_gives_the_same_image() {
    let folder = tempfile::tempdir().expect("a directory");
    let program = folder.path().join("program");
    let build = |content: &str, place: &str| {
        fs::write(&program, content).expect("written");
        let mut command = Command::new(workspace().join(".ci/image"));
        command.arg("node").arg(&program).arg(folder.path().join(place)).env("SOURCE_DATE_EPOCH", "1790000000");
        let printed = output(command.env("AUTHORITIES", "/dev/null"));
        let (path, digest) = printed.trim_end().split_once('\n').expect("a path and a digest");
        (fs::read(path).expect("an image"), digest.to_owned())
    };
    let first = build("one", "a");
    assert!(first == build("one", "b"), "the images differ");
    assert_ne!(first.1, build("two", "c").1);
}

#[test]
fn users_can_verify_a_signed_release() {
    packages::ensure("ssh-keygen", "openssh-client").expect("ssh-keygen is here or can be installed");
    let folder = tempfile::tempdir().expect("a directory");
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        command.args(["-euc", script]).current_dir(folder.path());
        command
    };
    let sign = |key: &str| {
        let mut command = Command::new(fs::canonicalize(workspace().join(".ci/sign")).expect("a script"));
        output(command.arg("SHA256SUMS").current_dir(folder.path()).env("KEYMESH_RELEASE_KEY", key))
    };
    let page = manual::read("install.md");
    let verify = manual::commands(&page, "Verify a release")[0];
    let is_accepted = || shell(verify).status().expect("sh runs").success();

    output(&mut shell("ssh-keygen -q -t ed25519 -N '' -f release; ssh-keygen -q -t ed25519 -N '' -f other"));
    output(&mut shell("echo program > keymesh.deb; sha256sum keymesh.deb > SHA256SUMS"));
    sign("release");
    assert!(is_accepted());
    output(&mut shell("echo another > keymesh_2.deb"));
    assert!(!is_accepted(), "a package under another name");
    output(&mut shell("rm keymesh_2.deb"));
    sign("other");
    assert!(!is_accepted(), "the signature of another key");
    sign("release");
    output(&mut shell("echo another > keymesh.deb"));
    assert!(!is_accepted(), "an altered file");
    output(&mut shell("sha256sum keymesh.deb > SHA256SUMS"));
    assert!(!is_accepted(), "altered checksums");
}

#[test]
fn every_program_has_man_pages_and_completions() {
    let programs = Binaries::build().expect("the programs build");
    let folder = tempfile::tempdir().expect("a directory");
    // All packages can be installed together, so no two may contain the same file.
    let mut names = BTreeSet::new();
    for (program, page, least) in [
        (&programs.keymesh, "keymesh-node-init.1", 60),
        (&programs.agent, "keymesh-agent-volume-open.1", 20),
        (&programs.gateway, "keymesh-gateway-check.1", 2),
    ] {
        let name = program.file_name().and_then(|name| name.to_str()).expect("a name");
        let place = folder.path().join(name);
        output(Command::new(program).arg("man").arg(&place));
        let pages: Vec<_> = fs::read_dir(place.join("man1")).expect("pages").flatten().collect();
        assert!(pages.len() >= least, "{name}: {} pages", pages.len());
        for page in pages {
            assert!(names.insert(page.file_name()), "two packages contain {}", page.path().display());
        }
        let text = fs::read_to_string(place.join("man1").join(page)).expect("a page");
        assert!(text.contains(".SH NAME") && text.contains(".SH OPTIONS") && !text.contains(".SH EXTRA"), "{text}");
        let script = place.join(format!("{name}.bash"));
        output(Command::new("bash").arg("-n").arg(&script));
        for shell in ["bash", "zsh", "fish"] {
            let printed = output(Command::new(program).args(["completions", shell]));
            assert!(printed.contains(name), "{name}, {shell}");
        }
    }
}
