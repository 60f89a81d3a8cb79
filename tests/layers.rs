//! Checks the direction of dependencies, and which crates may be used, with `cargo metadata`.
//!
//! The pure crates contain no runtimes. No crate may depend, even indirectly, on one that reconstructs secrets or has a
//! licence that we cannot ship.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

struct Metadata {
    names: BTreeMap<String, String>,
    licences: BTreeMap<String, String>,
    /// Normal and build dependencies. Dependencies of tests are excluded, because they do not ship.
    uses: BTreeMap<String, BTreeSet<String>>,
}

fn metadata() -> Metadata {
    let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    let output = Command::new(cargo)
        .args(["metadata", "--format-version=1", "--locked", "--filter-platform=x86_64-unknown-linux-gnu"])
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let parsed: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata is JSON");
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (mut names, mut licences, mut uses) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for package in parsed["packages"].as_array().expect("packages") {
        names.insert(text(&package["id"]), text(&package["name"]));
        licences.insert(text(&package["name"]), text(&package["license"]));
    }
    for node in parsed["resolve"]["nodes"].as_array().expect("nodes") {
        let used = node["deps"].as_array().expect("deps").iter().filter(|dependency| {
            let kinds = dependency["dep_kinds"].as_array().expect("kinds");
            kinds.iter().any(|kind| kind["kind"].as_str() != Some("dev"))
        });
        uses.insert(text(&node["id"]), used.map(|dependency| text(&dependency["pkg"])).collect());
    }
    Metadata { names, licences, uses }
}

impl Metadata {
    fn reachable(&self, from: &str) -> BTreeSet<String> {
        let start = self.names.iter().find(|(_, name)| *name == from).map(|(id, _)| id.clone());
        let mut open = vec![start.unwrap_or_else(|| panic!("{from} is a package"))];
        let mut seen = BTreeSet::new();
        while let Some(next) = open.pop() {
            if seen.insert(next.clone()) {
                open.extend(self.uses.get(&next).into_iter().flatten().cloned());
            }
        }
        seen.iter().filter_map(|id| self.names.get(id).cloned()).filter(|name| name != from).collect()
    }
}

#[test]
fn dependencies_point_one_way() {
    let metadata = metadata();
    let ours = |names: BTreeSet<String>| -> BTreeSet<String> {
        names.into_iter().filter(|name| name == "keymesh" || name.starts_with("keymesh-")).collect()
    };
    // Each crate with those that it may use directly.
    let direct: BTreeMap<&str, &[&str]> = BTreeMap::from([
        ("kem", &[][..]),
        ("wire", &["kem"]),
        ("custody", &["kem"]),
        ("manual", &[]),
        ("opening", &["wire", "custody"]),
        ("client", &["wire"]),
        ("listener", &["wire"]),
        ("fetcher", &["client", "listener"]),
        ("mesh", &["opening"]),
        ("advisor", &["mesh"]),
        ("entries", &["advisor", "client"]),
        ("admin", &["entries"]),
        ("access", &["opening", "client"]),
        ("agent", &["access", "manual"]),
        ("gateway", &["agent", "fetcher"]),
        ("csi", &["gateway"]),
        ("server", &["entries", "fetcher"]),
        ("cli", &["admin", "server", "manual"]),
        ("sim", &["admin", "access"]),
        ("appliance", &["client"]),
    ]);
    for name in direct.keys() {
        let (mut allowed, mut open) = (BTreeSet::new(), direct[name].to_vec());
        while let Some(next) = open.pop() {
            allowed.insert(format!("keymesh-{next}"));
            open.extend(direct[next]);
        }
        let found = ours(metadata.reachable(&format!("keymesh-{name}")));
        assert!(found.is_subset(&allowed), "{name} depends on {:?}", found.difference(&allowed));
    }
}

#[test]
fn pure_crates_have_no_runtime_and_no_sockets() {
    let metadata = metadata();
    let pure = [
        "keymesh-wire",
        "keymesh-custody",
        "keymesh-opening",
        "keymesh-client",
        "keymesh-access",
        "keymesh-mesh",
        "keymesh-advisor",
        "keymesh-entries",
        "keymesh-admin",
        "keymesh-sim",
        "keymesh-agent",
    ];
    for package in pure {
        let found = metadata.reachable(package);
        for banned in ["tokio", "mio", "libp2p", "hyper", "axum", "redb"] {
            assert!(!found.contains(banned), "{package} must not depend on {banned}");
        }
    }
    for package in
        ["keymesh-wire", "keymesh-custody", "keymesh-opening", "keymesh-client", "keymesh-access", "keymesh-agent"]
    {
        let found = metadata.reachable(package);
        for banned in ["automerge", "cedar-policy"] {
            assert!(!found.contains(banned), "{package} must not depend on {banned}");
        }
    }
}

#[test]
fn crates_that_rebuild_secrets_or_need_a_system_library_stay_out() {
    let metadata = metadata();
    let banned = ["shamir", "sharks", "blahaj", "vsss-rs", "openssl", "openssl-sys", "native-tls", "rusqlite"];
    for name in metadata.names.values() {
        assert!(!banned.contains(&name.as_str()), "{name} must not be depended upon");
        assert!(!name.starts_with("cosmian_"), "{name} must not be depended upon");
    }
}

#[test]
fn every_licence_is_one_we_can_ship() {
    let allowed: BTreeSet<&str> = [
        "Apache-2.0",
        "MIT",
        "BSD-2-Clause",
        "BSD-3-Clause",
        "ISC",
        "Zlib",
        "Unicode-3.0",
        "CC0-1.0",
        "0BSD",
        "Unlicense",
        "MPL-2.0",
        "CDLA-Permissive-2.0",
        "OpenSSL",
        "BSL-1.0",
        "MIT-0",
        "BSD-1-Clause",
        "Apache-2.0 WITH LLVM-exception",
        "BlueOak-1.0.0",
    ]
    .into();
    let fits = |expression: &str| {
        // "A OR B" needs one, "A AND B" both; slashes are an old way to write OR.
        let text = expression.replace('/', " OR ").replace(['(', ')'], " ");
        // "MPL-2.0+" is that version or a later one.
        let is_allowed = |one: &str| allowed.contains(one.trim().trim_end_matches('+'));
        text.split(" AND ").all(|all| all.split(" OR ").any(is_allowed))
    };
    for (name, licence) in metadata().licences {
        assert!(fits(&licence), "{name} is under `{licence}`");
    }
}

#[test]
fn modules_of_the_server_depend_in_one_direction() {
    let banned: [(&str, &[&str]); 4] = [
        ("node", &["custodian", "ops", "doors", "runtime"]),
        ("ops", &["doors", "runtime"]),
        ("doors", &["runtime"]),
        ("runtime", &["ops"]),
    ];
    for (module, banned) in banned {
        verify_uses(&files_of("node/server", module), banned);
    }
}

#[test]
fn modules_of_the_command_line_depend_in_one_direction() {
    let modules = ["output", "input", "commands"];
    for (place, module) in modules.iter().enumerate() {
        verify_uses(&without_tests(files_of("node/cli", module)), &modules[place + 1..]);
    }
}

/// The core's list shows neither the steps of a proposal nor its fate, so a command that reads it overlooks these.
#[test]
fn only_one_module_interprets_the_raw_proposals() {
    let mut readers = BTreeSet::new();
    for package in ["mesh/advisor", "mesh/entries", "mesh/admin", "node/cli", "node/server"] {
        for (path, text) in without_tests(files_of(package, "")) {
            let code = text.split_whitespace().collect::<String>().replace("()", "").replace('?', "");
            let reads = ["tenant", "mesh", "state", "whole"]
                .iter()
                .any(|state| code.replace(".pending_", "").contains(&format!("{state}.pending")));
            readers.extend(reads.then(|| format!("{package} {}", path.display())));
        }
    }
    assert_eq!(readers, ["mesh/advisor proposal/list.rs".to_owned()].into(), "use `Proposal` or `Tally` in that file");
}

/// The modules of the core. Each uses only modules in the lines above its own, except in tests.
const CORE: &[&[&str]] = &[
    &["mutant"],
    &[
        "accusation",
        "agreement",
        "buckets",
        "cold_store",
        "evidence",
        "rate_limit",
        "record_copies",
        "token_bucket",
        "warning",
    ],
    &["archive", "policy"],
    &["gossip", "state"],
    &["view"],
    &["release"],
    &["custody"],
    &["step"],
    &["local_node"],
    &["keygen", "leases", "masks", "relay", "repair", "resharing"],
    &["recovery"],
    &["replica"],
];

/// The modules of the library for admins, in the same form.
const ADMIN: &[&[&str]] = &[
    &["change", "error", "generated", "warning"],
    &["text"],
    &["rules"],
    &["report"],
    &["session"],
    &["agent", "impact", "ticket", "volumes"],
    &["plan"],
    &["approval", "halt", "holder", "issuer", "keyring", "lift", "mesh", "policy", "role", "tenant"],
    &["audit", "evidence", "fleet", "upgrade"],
    &["key"],
    &["client", "disk", "namespace", "root"],
    &["node", "person"],
    &["admins", "backup", "proposal", "stolen_node"],
    &["inbox", "lift_by_name", "status"],
    &["machine", "watch"],
    &["tenant_file"],
    &["setup"],
];

#[test]
fn modules_of_the_core_depend_in_one_direction() {
    verify_order("mesh", CORE);
}

#[test]
fn modules_of_the_library_for_admins_depend_in_one_direction() {
    verify_order("mesh/admin", ADMIN);
}

/// Fails if a module of the package is not in these lines, or uses one that is not above its own.
fn verify_order(package: &str, lines: &[&[&str]]) {
    for (place, line) in lines.iter().enumerate() {
        for module in *line {
            let banned = lines[place..].concat().into_iter().filter(|other| other != module);
            verify_uses(&without_tests(files_of(package, module)), &banned.collect::<Vec<_>>());
        }
    }
    let root = files_of(package, "lib")[Path::new("lib.rs")].replace("#[cfg(test)]\n", "#[cfg(test)] ");
    let declared = root.lines().filter_map(|line| line.trim_start_matches("pub ").strip_prefix("mod "));
    for module in declared.filter_map(|module| module.strip_suffix(';')) {
        assert!(lines.concat().contains(&module), "add `{module}` to the lines of {package}");
    }
}

/// Returns the files of a module, by their path in `src`.
fn files_of(package: &str, module: &str) -> BTreeMap<PathBuf, String> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(package).join("src");
    let (mut open, mut files) = (vec![source.join(module), source.join(module).with_extension("rs")], BTreeMap::new());
    while let Some(path) = open.pop() {
        if let Ok(folder) = fs::read_dir(&path) {
            open.extend(folder.map(|entry| entry.expect("an entry").path()));
        } else if let Ok(text) = fs::read_to_string(&path) {
            files.insert(path.strip_prefix(&source).expect("a file in `src`").to_owned(), text);
        }
    }
    assert!(!files.is_empty(), "{package} has no module {module}");
    files
}

fn without_tests(mut files: BTreeMap<PathBuf, String>) -> BTreeMap<PathBuf, String> {
    files.retain(|path, text| {
        let starts = ["#[cfg(test)]\nmod tests {", "#[cfg(test)]\npub(super) mod tests {"];
        text.truncate(starts.into_iter().find_map(|start| text.find(start)).unwrap_or(text.len()));
        !path
            .iter()
            .any(|part| part == "tests" || part == "tests.rs" || part == "test_mesh.rs" || part == "test_fleet.rs")
    });
    files
}

/// Fails if a file names one of the `banned` modules of its own crate.
fn verify_uses(files: &BTreeMap<PathBuf, String>, banned: &[&str]) {
    for (path, text) in files {
        for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
            // `crate::a::b`, or `crate::{a, b::c}`.
            let uses = line.split("crate::").skip(1).flat_map(|uses| match uses.strip_prefix('{') {
                Some(several) => several.split(", ").collect(),
                None => vec![uses],
            });
            let is_end = |character: char| !character.is_alphanumeric() && character != '_';
            let found = uses.filter_map(|path| path.split(is_end).next()).find(|module| banned.contains(module));
            assert!(found.is_none(), "{} must not use {found:?}: {line}", path.display());
        }
    }
}
