//! Checks that tests of one crate compile dependencies with the same features as tests of the whole workspace. Otherwise,
//! cargo would compile them again. `tests/features` adds the features that a crate lacks, only in tests.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::process::Command;

/// The features with which cargo compiles each package. A macro may need others than a program.
type Features = BTreeMap<String, BTreeSet<String>>;

/// Returns all packages that cargo compiles for `selected`. `edges` are the kinds of dependencies that it follows.
fn features(selected: &[&str], edges: &str) -> Features {
    let cargo = env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
    // Without a target, `cargo tree` confuses the features of a package for programs with those for macros.
    let line = ["tree", "--locked", "--target=x86_64-unknown-linux-gnu", "--prefix=none", "--format={p}|{f}"];
    let output = Command::new(cargo).args(line).args(["--edges", edges]).args(selected).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let mut found = Features::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let Some((package, features)) = line.split_once('|') else { continue };
        let name = package.split(" (").next().unwrap_or_default();
        // Cargo marks packages whose dependencies it has listed before.
        found.entry(name.to_owned()).or_default().insert(features.trim_end_matches(" (*)").to_owned());
    }
    found
}

/// Returns the line that adds these features to tests.
fn line(package: &str, features: &str) -> String {
    let (name, version) = package.split_once(" v").expect("a name and a version");
    let features: Vec<String> = features.split(',').map(|feature| format!("{feature:?}")).collect();
    format!("{name} = {{ version = {version:?}, default-features = false, features = [{}] }}", features.join(", "))
}

#[test]
fn tests_of_one_crate_compile_no_dependency_again() {
    // Cargo resolves the features of macros separately.
    for (edges, section) in [("normal,dev,no-proc-macro", "dependencies"), ("normal,dev,build", "build-dependencies")] {
        let shared = features(&["--workspace"], edges);
        let mut missing = BTreeSet::new();
        for package in shared.keys().filter_map(|package| package.split(' ').next()) {
            if package.starts_with("keymesh") {
                let own = features(&["--package", package], edges);
                let has_list = own.keys().any(|name| name.starts_with("keymesh-test-features "));
                assert!(has_list, "add `keymesh-test-features.workspace = true` to the dev-dependencies of {package}");
                let differing = own.iter().filter(|(name, features)| !features.is_subset(&shared[*name]));
                missing
                    .extend(differing.flat_map(|(name, _)| shared[name].iter().map(|features| line(name, features))));
            }
        }
        let missing: Vec<String> = missing.into_iter().collect();
        assert!(missing.is_empty(), "add to [{section}] in tests/features/Cargo.toml:\n{}", missing.join("\n"));
    }
}

#[test]
fn programs_compile_no_dependency_again_after_the_tests() {
    let shared = features(&["--workspace"], "normal,dev,build");
    for (name, features) in features(&["--package", "keymesh-testnet"], "normal,build") {
        assert!(
            features.is_subset(&shared[&name]),
            "only tests use some features of {name}: {:?} instead of {features:?}; remove them from \
             tests/features/Cargo.toml, or add them to testnet/Cargo.toml",
            shared[&name]
        );
    }
}
