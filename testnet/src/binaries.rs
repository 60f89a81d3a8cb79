//! The programs that a test network runs.
//!
//! In a checkout, this module builds them with cargo, because `cargo run -p keymesh-testnet` builds no programs of
//! other packages. It uses the same workspace, profile, target directory and packages as for this program, so that
//! cargo resolves the same features and compiles no dependency twice. An installed program uses the programs next to
//! it.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use crate::error::TestnetError;

/// Paths of the programs.
#[derive(Debug, Clone)]
pub struct Binaries {
    /// `keymesh`: the node and the command line.
    pub keymesh: PathBuf,
    pub agent: PathBuf,
    pub metadata: PathBuf,
    pub gateway: PathBuf,
    /// True if this process built the programs. Otherwise it compiles nothing else either, such as packages.
    pub are_built_here: bool,
}

const NAMES: [&str; 4] = ["keymesh", "keymesh-agent", "keymesh-metadata", "keymesh-gateway"];

impl Binaries {
    /// Builds the programs if this one was built in a checkout that still exists. Otherwise uses the programs next to
    /// it, where `cargo install` puts them.
    ///
    /// # Errors
    /// As [`Binaries::build`] and [`Binaries::in_folder`].
    pub fn find() -> Result<Self, TestnetError> {
        if target_folder().is_some() && workspace().join("Cargo.toml").is_file() {
            eprintln!("building keymesh, keymesh-agent and keymesh-gateway (cargo's progress follows)");
            return Self::build();
        }
        let program = env::current_exe().map_err(TestnetError::io("find", "this program"))?;
        Self::in_folder(program.parent().unwrap_or(Path::new("/")))
    }

    /// Builds programs that are not up to date, once in each process; cargo prints its progress to standard error. If
    /// `KEYMESH_PROGRAMS` names a directory, uses the programs there instead.
    ///
    /// # Errors
    /// [`TestnetError::Build`] if cargo fails, and as [`Binaries::in_folder`].
    pub fn build() -> Result<Self, TestnetError> {
        static BUILT: Mutex<Option<Binaries>> = Mutex::new(None);
        let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(built) = &*built {
            return Ok(built.clone());
        }
        Ok(built.insert(Self::build_now()?).clone())
    }

    fn build_now() -> Result<Self, TestnetError> {
        if let Some(folder) = env::var_os("KEYMESH_PROGRAMS") {
            return Self::in_folder(Path::new(&folder));
        }
        let messages = cargo_build(&[])?;
        let mut found = NAMES.map(|_| None);
        for line in messages.split(|byte| *byte == b'\n') {
            let Ok(message) = serde_json::from_slice::<Value>(line) else { continue };
            let Some(program) = message["executable"].as_str() else { continue };
            let place = NAMES.iter().position(|name| message["target"]["name"] == **name);
            if let Some(place) = place {
                found[place] = Some(PathBuf::from(program));
            }
        }
        let [keymesh, agent, metadata, gateway] = found;
        let there = |path: Option<PathBuf>, program| path.ok_or(TestnetError::NoProgram { program, path: workspace() });
        Ok(Self {
            keymesh: there(keymesh, NAMES[0])?,
            agent: there(agent, NAMES[1])?,
            metadata: there(metadata, NAMES[2])?,
            gateway: there(gateway, NAMES[3])?,
            are_built_here: true,
        })
    }

    /// Returns the path of a package's program that few tests need. Builds it if the others were built here.
    ///
    /// # Errors
    /// [`TestnetError::Build`].
    pub fn of_package(&self, name: &str) -> Result<PathBuf, TestnetError> {
        if self.are_built_here {
            cargo_build(&[name])?;
        }
        Ok(self.keymesh.with_file_name(name))
    }

    /// Uses the programs in `folder`.
    ///
    /// # Errors
    /// [`TestnetError::NoProgram`] with the first missing program, except the gateway.
    pub fn in_folder(folder: &Path) -> Result<Self, TestnetError> {
        let programs = Self::without_clouds(folder)?;
        if !programs.metadata.is_file() {
            return Err(TestnetError::NoProgram { program: NAMES[2], path: programs.metadata });
        }
        Ok(programs)
    }

    /// Uses the programs in `folder` for a test that emulates no cloud, so the metadata service may be missing.
    ///
    /// # Errors
    /// [`TestnetError::NoProgram`] if the node or the agent is missing.
    pub fn without_clouds(folder: &Path) -> Result<Self, TestnetError> {
        let folder = folder.canonicalize().map_err(TestnetError::io("find", folder))?;
        let there = |program| {
            let path = folder.join(program);
            if path.is_file() { Ok(path) } else { Err(TestnetError::NoProgram { program, path }) }
        };
        let [keymesh, agent, metadata, gateway] = NAMES;
        Ok(Self {
            keymesh: there(keymesh)?,
            agent: there(agent)?,
            metadata: folder.join(metadata),
            gateway: folder.join(gateway),
            are_built_here: false,
        })
    }
}

/// Builds the programs of a test network and of the packages `others`. Returns cargo's messages, one on each line.
fn cargo_build(others: &[&str]) -> Result<Vec<u8>, TestnetError> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(&cargo);
    command.current_dir(workspace());
    command.args(["build", "--message-format=json-render-diagnostics", "--bins"]);
    command.args(["-p", "keymesh", "-p", "keymesh-agent", "-p", "keymesh-gateway", "-p", "keymesh-testnet"]);
    command.args(others.iter().flat_map(|package| ["-p", package]));
    command.args(["--profile", &profile()]);
    if let Some(target) = target_folder() {
        command.arg("--target-dir").arg(target);
    }
    // Remove the variables that cargo set for this program's package. Otherwise build scripts that watch them (such
    // as ring's) run again here, and again in the next build outside.
    let describes_this_package = |name: &str| {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_", "CARGO_PRIMARY_"];
        prefixes.iter().any(|prefix| name.starts_with(prefix)) || name == "CARGO_TARGET_TMPDIR"
    };
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(describes_this_package)) {
        command.env_remove(name);
    }
    command.stderr(Stdio::inherit()).stdin(Stdio::null());
    let output = command.output().map_err(TestnetError::io("start", PathBuf::from(&cargo)))?;
    if !output.status.success() {
        return Err(TestnetError::Build { status: output.status });
    }
    Ok(output.stdout)
}

/// Returns the profile with which cargo built this program. It cannot tell `test` from `dev`, so `.ci/runner` names the
/// profile of tests in `KEYMESH_PROFILE`.
pub(crate) fn profile() -> String {
    match cfg!(debug_assertions) {
        true => env::var("KEYMESH_PROFILE").unwrap_or_else(|_| "dev".to_owned()),
        false => "release".to_owned(),
    }
}

/// Returns the checkout. Cargo passes its current path to the programs that it runs; the path at compile time may be
/// outdated.
pub fn workspace() -> PathBuf {
    // A release must not contain a path of the machine that built it.
    const BUILT_IN: &str = match option_env!("KEYMESH_COMMIT") {
        Some(_) => "/keymesh/testnet",
        None => env!("CARGO_MANIFEST_DIR"),
    };
    let package = env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| BUILT_IN.into(), PathBuf::from);
    package.join("..")
}

/// Returns the target directory that contains this program, which cargo marks with a file. Returns `None` if the
/// program was moved elsewhere; cargo then chooses the directory.
pub(crate) fn target_folder() -> Option<PathBuf> {
    let program = env::current_exe().ok()?;
    program.ancestors().find(|folder| folder.join("CACHEDIR.TAG").is_file()).map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_directory_of_this_program_is_found() {
        assert!(target_folder().is_some_and(|folder| folder.is_dir()));
    }

    #[test]
    fn an_error_names_the_first_missing_program() {
        let folder = tempfile::tempdir().expect("a directory");
        let error = Binaries::in_folder(folder.path()).expect_err("nothing there").to_string();
        assert!(error.contains(&folder.path().join("keymesh").display().to_string()), "{error}");
    }
}
