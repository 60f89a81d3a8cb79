//! The programs of 0.5.0, which have to work in one mesh with today's.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::binaries::{self, Binaries};
use crate::error::TestnetError;
use crate::tool::Tool;

const COMMIT: &str = "1136695b";
/// Time limit for building them.
const BUILD: Duration = Duration::from_secs(2 * 3600);

/// Returns the released programs: from the directory in `KEYMESH_RELEASED`, or built from this checkout's history and
/// cached below `target/`. The metadata service is `today`'s, because it represents the cloud.
///
/// # Errors
/// [`TestnetError::NoProgram`], and [`TestnetError::Command`] with the output of git or cargo.
pub fn programs(today: &Binaries) -> Result<Binaries, TestnetError> {
    let folder = env::var_os("KEYMESH_RELEASED").map_or_else(|| build(today), |folder| Ok(PathBuf::from(folder)))?;
    let program = |name| {
        let path = folder.join(name);
        if path.is_file() { Ok(path) } else { Err(TestnetError::NoProgram { program: name, path }) }
    };
    Ok(Binaries {
        keymesh: program("keymesh")?,
        agent: program("keymesh-agent")?,
        gateway: program("keymesh-gateway")?,
        ..today.clone()
    })
}

fn build(today: &Binaries) -> Result<PathBuf, TestnetError> {
    let made = binaries::workspace().join("target/released").join(COMMIT);
    let (source, target) = (made.join("source"), made.join("target"));
    if !target.join("release/keymesh-gateway").is_file() {
        if !today.are_built_here {
            return Err(TestnetError::Unexpected(format!(
                "this needs the programs of commit {COMMIT}, and --binaries compiles nothing; set KEYMESH_RELEASED to \
                 their directory"
            )));
        }
        eprintln!(
            "building the released programs, which takes 20 minutes; to skip this, set \
             KEYMESH_RELEASED to their directory"
        );
        let (from, to) = (binaries::workspace(), source.as_os_str());
        if !source.join("Cargo.toml").is_file() {
            run("git", ["clone".as_ref(), "--shared".as_ref(), "--no-checkout".as_ref(), from.as_os_str(), to])?;
            run("git", ["-C".as_ref(), to, "checkout".as_ref(), COMMIT.as_ref()])?;
        }
        let (manifest, programs) = (
            source.join("Cargo.toml"),
            ["build", "--release", "-p", "keymesh", "-p", "keymesh-agent", "-p", "keymesh-gateway"],
        );
        let places = ["--manifest-path".as_ref(), manifest.as_os_str(), "--target-dir".as_ref(), target.as_os_str()];
        run("cargo", programs.iter().map(OsStr::new).chain(places))?;
    }
    Ok(target.join("release"))
}

fn run<'s>(program: &str, line: impl IntoIterator<Item = &'s OsStr>) -> Result<(), TestnetError> {
    let answer = Tool::new(Path::new(program), Path::new("/dev/null")).within(BUILD).run(line)?;
    if answer.succeeded() { Ok(()) } else { Err(answer.failed()) }
}
