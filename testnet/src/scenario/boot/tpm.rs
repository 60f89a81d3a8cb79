//! The case in which the agent's key in the initramfs is sealed to the machine's TPM.

use std::fs;
use std::path::Path;

use keymesh_client::keyfile::{self, KeyKind};

use super::{Boot, How, TIMEOUT, opened};
use crate::error::{TestnetError, promised};
use crate::guest::appliance::start_tpm;
use crate::guest::image::{Image, ROOT_RUNS, text};
use crate::guest::{self, Family};
use crate::packages;
use crate::report::Step;
use crate::tpm::SocketTpm;

/// Writes the initramfs `$1` to `$2`, followed by the files in `$0`, which replace its own.
const APPEND: &str =
    r#"cp "$1" "$2" && truncate -s %4 "$2" && cd "$0" && find var -type f | cpio --quiet -o -H newc >>"$2""#;

pub(super) const SEALED_KEY: Step<Boot> = Step {
    name: "sealed-key",
    title: "The agent's key is sealed to the TPM: a copy of the disks does not boot with another TPM, but the original does",
    run: |scenario, report| {
        packages::ensure("cpio", "cpio")?;
        for family in Family::ALL {
            let (image, dir) = (scenario.image(family)?, scenario.mesh.net.dir.join(format!("tpm-{}", family.name())));
            let (files, initramfs) = (dir.join("files"), dir.join("initramfs"));
            seal(&scenario.mesh.instance()?.identity, &dir, &files.join("var/lib/keymesh"))?;
            let line = ["-ec", APPEND, text(&files), text(&image.initramfs), text(&initramfs)];
            guest::run(&scenario.mesh.net.dir.join("commands.log"), "sh", line)?;
            let image = Image { initramfs, ..image };
            for name in ["other", "own"] {
                let place = dir.join(name);
                fs::create_dir_all(&place).map_err(TestnetError::io("make", &place))?;
                let (_tpm, socket) = start_tpm(&place, &place)?;
                let mut guest = scenario.boot(&image, &How { tpm: Some(&socket), ..How::default() })?;
                if name == "own" {
                    opened(&mut guest, report)?;
                } else {
                    report.say(guest.wait_for("sealed to another TPM", TIMEOUT)?);
                    promised!(!guest.shown().contains(ROOT_RUNS), "the copy opened its root");
                }
            }
        }
        Ok(())
    },
};

/// Writes the key at `plain` into `folder`, sealed to the TPM `own` in `dir`.
fn seal(plain: &Path, dir: &Path, folder: &Path) -> Result<(), TestnetError> {
    fs::create_dir_all(folder).map_err(TestnetError::io("make", folder))?;
    let (tpm, file) = (SocketTpm::start(&dir.join("own"), &dir.join("socket"))?, folder.join("agent.key"));
    let sealed = keyfile::load(plain, KeyKind::Agent)
        .and_then(|identity| keyfile::sealed::create(&file, &identity, &tpm.socket));
    sealed.map_err(|error| TestnetError::Unexpected(error.to_string()))?;
    let in_guest = fs::read_to_string(&file).map(|key| key.replace(text(&tpm.socket), "/dev/tpmrm0"));
    in_guest.and_then(|key| fs::write(&file, key)).map_err(TestnetError::io("write", &file))
}
