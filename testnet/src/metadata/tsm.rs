//! An imitation of the kernel's directory for reports of confidential machines (configfs-tsm), with a simulated chip.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::thread::{self, JoinHandle};

use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use sha2::{Digest as _, Sha384};

/// Offers the quotes of a simulated chip in the directory `reports`, from a thread that runs until the directory is removed or the
/// process ends. Only the kernel can fill a directory while it is created, so the agent's directory exists already.
/// `provider` names the kernel's driver, and `quote` signs report data.
///
/// # Errors
/// An I/O error.
pub fn serve_quotes(
    reports: &Path,
    provider: &str,
    quote: impl Fn(&[u8; 64]) -> Vec<u8> + Send + 'static,
) -> io::Result<JoinHandle<io::Result<()>>> {
    let report = reports.join("keymesh");
    fs::create_dir_all(&report)?;
    fs::write(report.join("provider"), format!("{provider}\n"))?;
    fs::write(report.join("auxblob"), "")?;
    let (input, output) = (report.join("inblob"), report.join("outblob"));
    fs::write(&input, "")?;
    mkfifo(&output, Mode::S_IRWXU)?;
    Ok(thread::spawn(move || {
        loop {
            // This waits for a reader. The next one gets a new pipe, so that this one reaches its end.
            let mut reader = File::options().write(true).open(&output)?;
            fs::remove_file(&output)?;
            mkfifo(&output, Mode::S_IRWXU)?;
            if let Ok(data) = <[u8; 64]>::try_from(fs::read(&input)?) {
                reader.write_all(&quote(&data))?;
            }
        }
    }))
}

/// Returns RTMR 1 and 2 of a TDX machine that has booted like one with this event log of a TPM (TCG PC Client
/// Platform Firmware Profile, section 10). Returns `None` if the log is damaged or has no SHA-384 digests.
pub fn registers_of(mut log: &[u8]) -> Option<[[u8; 48]; 2]> {
    const SEPARATOR: usize = 4;
    const SHA_384: usize = 0xc;
    let number = |log: &mut &[u8], length: usize| {
        Some(log.split_off(..length)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    };
    // The first event has an earlier format, and only lists the algorithms.
    log.split_off(..28)?;
    let length = number(&mut log, 4)?;
    log.split_off(..length)?;
    let mut registers = [[0; 48]; 2];
    while !log.is_empty() {
        let (pcr, kind, mut digest) = (number(&mut log, 4)?, number(&mut log, 4)?, None);
        for _ in 0..number(&mut log, 4)? {
            let algorithm = number(&mut log, 2)?;
            let (_, length) =
                [(4, 20), (0xb, 32), (SHA_384, 48), (0xd, 64)].into_iter().find(|(id, _)| *id == algorithm)?;
            let found = log.split_off(..length)?;
            digest = digest.or((algorithm == SHA_384).then_some(found));
        }
        let length = number(&mut log, 4)?;
        log.split_off(..length)?;
        // UEFI 2.10, section 38.4.1. Firmware writes one separator for each register.
        let register = match pcr {
            2..=6 if kind != SEPARATOR || pcr == 4 => &mut registers[0],
            8..=15 => &mut registers[1],
            _ => continue,
        };
        *register = Sha384::new().chain_update(*register).chain_update(digest?).finalize().into();
    }
    Some(registers)
}
