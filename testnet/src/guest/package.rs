//! The packages of agent, node and gateway.
//!
//! An optimised test network installs the packages that users get. For an unoptimised one, that would take longer than
//! everything else, because it needs a second build of all dependencies and of the packaging tool. Instead, the programs
//! that were built with this one are packed with the same files, scripts and triggers. The agent is linked again as a
//! static program.
//!
//! Programs from `--binaries` are packed in the same way, but as they are.

use std::env;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use super::image::text;
use super::run;
use crate::binaries::{self, Binaries};
use crate::error::TestnetError;
use crate::testnet::Testnet;

/// Links the agent again, with the libraries that were built for the test network's programs. Arguments: workspace,
/// target directory, profile.
const LINK: &str = r#"
    cd "$0"
    # Remove the variables that cargo set for this program, because they would make build scripts run again.
    unset $(env | sed -n 's/^\(CARGO_\(PKG\|MANIFEST\|BIN\|CRATE\|PRIMARY\)_[A-Z_]*\)=.*/\1/p') CARGO_TARGET_TMPDIR
    export RUSTC_WRAPPER="$1/guests/static-rustc"
    mkdir -p "$1/guests"
    cat >"$RUSTC_WRAPPER" <<'END'
#!/bin/sh
case " $* " in
*" --crate-name keymesh_agent "*" --crate-type bin "*) exec "$@" -C target-feature=+crt-static ;;
*) exec "$@" ;;
esac
END
    chmod 755 "$RUSTC_WRAPPER"
    find "$1/debug/build/keymesh-agent" -samefile "$1/debug/keymesh-agent" -delete
    cargo build --quiet --bin keymesh-agent -p keymesh-agent -p keymesh-testnet --target-dir "$1" --profile "$2"
    # Let the next build link the agent again, because a static one ignores the shifted clocks of tests.
    find "$1/debug/build/keymesh-agent" -samefile "$1/debug/keymesh-agent" -delete
"#;

/// A program that has a package.
#[derive(Debug)]
struct Packaged {
    /// Its crate, which has the same name.
    name: &'static str,
    /// The directory of the crate. Its last part is the name for `.ci/package`.
    folder: &'static str,
    /// The environment variable that names an existing package.
    variable: &'static str,
    built: Mutex<Option<PathBuf>>,
}

static AGENT: Packaged =
    Packaged { name: "keymesh-agent", folder: "agent", variable: "KEYMESH_AGENT_DEB", built: Mutex::new(None) };
static NODE: Packaged =
    Packaged { name: "keymesh", folder: "node", variable: "KEYMESH_NODE_DEB", built: Mutex::new(None) };
static GATEWAY: Packaged = Packaged {
    name: "keymesh-gateway",
    folder: "node/gateway",
    variable: "KEYMESH_GATEWAY_DEB",
    built: Mutex::new(None),
};

/// Returns the agent's package: the file in `KEYMESH_AGENT_DEB`, or one with the network's agent.
///
/// # Errors
/// [`TestnetError::Command`] with the output of the build.
pub fn package(net: &Testnet) -> Result<PathBuf, TestnetError> {
    AGENT.package(&net.binaries, &net.dir)
}

/// Returns the node's package: the file in `KEYMESH_NODE_DEB`, or one with the network's node.
///
/// # Errors
/// As [`package`].
pub(crate) fn node_package(net: &Testnet) -> Result<PathBuf, TestnetError> {
    NODE.package(&net.binaries, &net.dir)
}

/// Returns the gateway's package: the file in `KEYMESH_GATEWAY_DEB`, or one with the network's gateway.
///
/// # Errors
/// As [`package`].
pub(crate) fn gateway_package(net: &Testnet) -> Result<PathBuf, TestnetError> {
    GATEWAY.package(&net.binaries, &net.dir)
}

impl Packaged {
    /// Returns the package. If the programs were not built here, packs them in `dir`.
    fn package(&self, programs: &Binaries, dir: &Path) -> Result<PathBuf, TestnetError> {
        if let Some(named) = env::var_os(self.variable) {
            return Ok(named.into());
        }
        let mut built = self.built.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(path) = built.as_ref().filter(|path| path.exists()) {
            return Ok(path.clone());
        }
        eprintln!("making the package {}", self.name);
        let path = match binaries::target_folder() {
            _ if !programs.are_built_here => self.pack(programs, dir)?,
            Some(target) if cfg!(debug_assertions) => {
                if self.name == AGENT.name {
                    let (workspace, profile) = (binaries::workspace(), binaries::profile());
                    run(Path::new("/dev/null"), "sh", ["-ec", LINK, text(&workspace), text(&target), &profile])?;
                }
                self.pack(programs, &target.join("guests"))?
            }
            _ => {
                let script = binaries::workspace().join(".ci/package");
                let answer =
                    run(Path::new("/dev/null"), text(&script), [self.folder.trim_start_matches("node/"), "deb"])?;
                let path = String::from_utf8_lossy(&answer.stdout).lines().last().unwrap_or_default().trim().to_owned();
                binaries::workspace().join(path)
            }
        };
        Ok(built.insert(path).clone())
    }

    /// Makes the same package from existing programs in `dir`, without the packaging tool and without cargo.
    fn pack(&self, programs: &Binaries, dir: &Path) -> Result<PathBuf, TestnetError> {
        let (folder, nowhere) = (binaries::workspace().join(self.folder), Path::new("/dev/null"));
        let manifest = folder.join("Cargo.toml");
        let read = fs::read_to_string(&manifest).map_err(TestnetError::io("read", &manifest))?;
        let found: Value = toml::from_str(&read)
            .map_err(|error| TestnetError::Unexpected(format!("{} is invalid: {error}", manifest.display())))?;
        let deb = &found["package"]["metadata"]["deb"];

        let root = dir.join(format!("package-{}", self.name));
        if root.exists() {
            fs::remove_dir_all(&root).map_err(TestnetError::io("remove", &root))?;
        }
        let place = |from: &Path, to: &str, mode: &str| {
            let to = if to.ends_with('/') {
                root.join(to).join(from.file_name().unwrap_or_default())
            } else {
                root.join(to)
            };
            run(nowhere, "install", ["-D", "-m", mode, text(from), text(&to)])
        };
        for asset in deb["assets"].as_array().into_iter().flatten() {
            let [from, to, mode] = [0, 1, 2].map(|field| asset[field].as_str().unwrap_or_default());
            // Only `.ci/package` generates man pages and completions, and expands the patterns for the manual's pages.
            if from.contains("../target/") || from.contains('*') {
                continue;
            }
            let from = match from.strip_prefix("target/release/") {
                Some(program) => programs.keymesh.with_file_name(program),
                None => folder.join(from),
            };
            place(&from, to, mode)?;
        }
        run(nowhere, "strip", [text(&root.join("usr/bin").join(self.name))])?;
        let units = &deb["systemd-units"];
        for unit in units.as_array().map_or(slice::from_ref(units), Vec::as_slice) {
            let [scripts, name] = ["unit-scripts", "unit-name"].map(|field| unit[field].as_str().unwrap_or_default());
            place(&folder.join(scripts).join(format!("{name}.service")), "usr/lib/systemd/system/", "644")?;
        }
        if let Some(scripts) = deb["maintainer-scripts"].as_str().map(|scripts| folder.join(scripts)) {
            for script in fs::read_dir(&scripts).map_err(TestnetError::io("list", &scripts))?.flatten() {
                let mode = if script.file_name() == "triggers" { "644" } else { "755" };
                place(&script.path(), "DEBIAN/", mode)?;
            }
        }
        let control = format!(
            "Package: {}\nVersion: {}\nArchitecture: {}\nMaintainer: {}\nDescription: {}\n",
            self.name,
            env!("CARGO_PKG_VERSION"),
            String::from_utf8_lossy(&run(nowhere, "dpkg", ["--print-architecture"])?.stdout).trim(),
            deb["maintainer"].as_str().unwrap_or_default(),
            self.name,
        );
        let path = root.join("DEBIAN/control");
        fs::write(&path, control).map_err(TestnetError::io("write", &path))?;
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).map_err(TestnetError::io("change", &root))?;
        // A name as the packaging tool gives.
        let package = dir.join(format!("{}_{}.deb", self.name, env!("CARGO_PKG_VERSION")));
        run(nowhere, "dpkg-deb", ["-Zgzip", "-z1", "--root-owner-group", "--build", text(&root), text(&package)])?;
        Ok(package)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn given_programs_are_packed_instead_of_built() {
        let folder = tempfile::tempdir().expect("a directory");
        let dir = folder.path();
        for name in ["keymesh", "keymesh-agent", "keymesh-metadata"] {
            fs::copy("/bin/echo", dir.join(name)).expect("copied");
        }
        let programs = Binaries::in_folder(dir).expect("programs");
        let agent = Packaged { variable: "KEYMESH_NO_PACKAGE", built: Mutex::new(None), ..AGENT };
        let (package, root) = (agent.package(&programs, dir).expect("a package"), dir.join("root"));
        let log = Path::new("/dev/null");
        run(log, "dpkg-deb", ["--extract", text(&package), text(&root)]).expect("extracted");
        assert_eq!(run(log, text(&root.join("usr/bin/keymesh-agent")), ["given"]).expect("it runs").stdout, b"given\n");
        assert!(root.join("usr/share/initramfs-tools/hooks/keymesh").is_file());
    }
}
