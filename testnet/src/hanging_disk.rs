//! Disks that hang, through a library that makes a node wait in every sync.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::error::TestnetError;
use crate::testnet::{TIMEOUT, Testnet};

/// The library. It waits while the file `$HANG` exists.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <unistd.h>
#define HANGS(name) int name(int file) { \
    while (!access(getenv("HANG"), F_OK)) usleep(20000); \
    return ((int (*)(int)) dlsym(RTLD_NEXT, #name))(file); }
HANGS(fsync)
HANGS(fdatasync)
"#;

/// The disks of some nodes, which hang together. They recover when this value is dropped.
#[derive(Debug)]
pub struct HangingDisks {
    switch: PathBuf,
}

impl HangingDisks {
    /// Restarts these nodes on disks that can hang, and that work at first.
    ///
    /// # Errors
    /// Without a C compiler, or if a node does not start.
    pub fn attach(net: &mut Testnet, nodes: &[usize]) -> Result<Self, TestnetError> {
        // The nodes of an earlier call still watch their switch.
        let switch = format!("hang-{}", net.names(nodes).join("-"));
        let [source, library, switch] = ["hang.c", "hang.so", &switch].map(|name| net.dir.join(name));
        if !library.exists() {
            fs::write(&source, SOURCE).map_err(TestnetError::io("write", &source))?;
            let status =
                Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl").status();
            let built = status.and_then(|status| match status.success() {
                true => Ok(()),
                false => Err(std::io::Error::other(status.to_string())),
            });
            built.map_err(TestnetError::io("compile", &source))?;
        }
        // A wrong clock needs a library, too.
        let usual = net.variables().to_vec();
        let others = usual.iter().filter(|(name, _)| *name == "LD_PRELOAD").map(|(_, paths)| format!(":{paths}"));
        let libraries = format!("{}{}", library.display(), others.collect::<String>());
        net.use_variables(
            [usual.clone(), vec![("LD_PRELOAD", libraries), ("HANG", switch.display().to_string())]].concat(),
        );
        let started = nodes.iter().try_for_each(|node| {
            net.stop(&[*node], TIMEOUT);
            net.start(&[*node]).map(drop)
        });
        net.use_variables(usual);
        started.map(|()| Self { switch })
    }

    /// Lets every sync wait.
    ///
    /// # Errors
    /// If the testnet's directory cannot be written.
    pub fn hang(&self) -> Result<(), TestnetError> {
        fs::write(&self.switch, "").map_err(TestnetError::io("write", &self.switch))
    }
}

impl Drop for HangingDisks {
    fn drop(&mut self) {
        // The file is missing if the disks never hung.
        let _ = fs::remove_file(&self.switch);
    }
}
