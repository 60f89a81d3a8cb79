//! Predicts the registers of a TDX machine that starts a disk image.
//!
//! This holds if firmware that is based on EDK II starts a unified kernel image (UKI) directly, without Secure Boot. Each
//! step of the boot extends a register with a SHA-384 digest:
//!
//! | register | by | digests of |
//! |---|---|---|
//! | `rtmr1` | firmware | the start of the boot, the partition table, the UKI, the kernel in it, the end of the firmware's services |
//! | `rtmr2` | systemd's stub | name and content of each section of the UKI |
//! | `rtmr2` | kernel | its command line and initramfs, but only if the machine has no TPM, which it prefers |

use sha2::{Digest as _, Sha384};

use super::gpt::Table;
use super::pe::Program;

/// The version of systemd's stub whose steps are known. Others measure or pass other data.
const STUB: &str = "257";

/// The sections that the stub measures, in its order.
const MEASURED: [&str; 10] =
    [".linux", ".osrel", ".cmdline", ".initrd", ".ucode", ".splash", ".dtb", ".uname", ".sbat", ".pcrpkey"];

/// Sections whose use depends on the machine.
const VARYING: [&str; 3] = [".profile", ".dtbauto", ".hwids"];

/// The sections that the stub appends to the initramfs, with their names in the directory `/.extra`.
const APPENDED: [(&str, &str); 3] =
    [(".pcrsig", "tpm2-pcr-signature.json"), (".pcrpkey", "tpm2-pcr-public-key.pem"), (".osrel", "os-release")];

/// The value of a register.
pub type Register = [u8; 48];

/// The predicted registers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Measurements {
    pub rtmr1: Register,
    pub rtmr2: Register,
    /// The value of `rtmr2` on a machine that also has a TPM.
    pub rtmr2_with_tpm: Register,
    /// True if the command line has the hash of a file system, so that the registers cover that, too.
    pub covers_root: bool,
}

/// The reason why the registers cannot be predicted. Its text follows the name of the UKI.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MeasureError {
    #[error("is not a unified kernel image with a kernel, an initramfs and a command line; build one with `ukify`")]
    NotUnified,
    #[error("has the stub `{0}`, but only the measurements of systemd-stub {STUB} are known; build it on Debian 13")]
    Stub(String),
    #[error("has a section {0}, whose measurement depends on the machine; build it without")]
    Varying(&'static str),
}

/// Predicts the registers for a disk with this partition table, from which the firmware starts the UKI `file`.
///
/// # Errors
/// [`MeasureError`].
pub fn measure(table: &Table, file: &[u8]) -> Result<Measurements, MeasureError> {
    let uki = Program::parse(file).ok_or(MeasureError::NotUnified)?;
    let needed = |name| uki.section(name).ok_or(MeasureError::NotUnified);
    let (kernel, line, initramfs) = (needed(".linux")?, needed(".cmdline")?, needed(".initrd")?);
    check_stub(&uki)?;
    let rtmr1 = [
        digest(b"Calling EFI Application from Boot Option"),
        digest(&[0; 4]),
        digest(&table.measured()),
        uki.digest(),
        Program::parse(&kernel).ok_or(MeasureError::NotUnified)?.digest(),
        digest(b"Exit Boot Services Invocation"),
        digest(b"Exit Boot Services Returned with Success"),
    ];
    let section = |name: &&str| Some([digest(format!("{name}\0").as_bytes()), digest(&uki.section(name)?)]);
    let rtmr2_with_tpm = MEASURED.iter().filter_map(section).flatten().fold([0; 48], extend);

    let line = String::from_utf8_lossy(line.split(|byte| *byte == 0).next().unwrap_or_default());
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let options: Vec<u8> = words.join(" ").encode_utf16().chain([0]).flat_map(u16::to_le_bytes).collect();
    let appended = APPENDED.iter().filter_map(|(section, name)| Some(archive(name, &uki.section(section)?).into()));
    let parts: Vec<_> = uki.section(".ucode").into_iter().chain([initramfs]).chain(appended).collect();
    let mut initramfs = Sha384::new();
    for part in &parts {
        initramfs.update(part);
        // The stub aligns the parts only if it has to join them.
        initramfs.update(if parts.len() > 1 { padding(part.len()) } else { &[] });
    }
    Ok(Measurements {
        rtmr1: rtmr1.into_iter().fold([0; 48], extend),
        rtmr2: [digest(&options), initramfs.finalize().into()].into_iter().fold(rtmr2_with_tpm, extend),
        rtmr2_with_tpm,
        covers_root: words.iter().any(|word| word.starts_with("roothash=")),
    })
}

fn check_stub(uki: &Program<'_>) -> Result<(), MeasureError> {
    // "#### LoaderInfo: systemd-stub 257.8-1 ####"
    let magic = uki.section(".sdmagic").unwrap_or_default();
    let words: Vec<&str> = str::from_utf8(&magic).unwrap_or_default().split(' ').skip(2).take(2).collect();
    match words.as_slice() {
        ["systemd-stub", version] if version.split(['.', '-', '~']).next() == Some(STUB) => {}
        other => return Err(MeasureError::Stub(other.join(" ").escape_default().take(80).collect())),
    }
    VARYING.into_iter().find(|name| uki.section(name).is_some()).map_or(Ok(()), |name| Err(MeasureError::Varying(name)))
}

/// Returns the cpio archive in which the stub passes one file to the kernel.
fn archive(name: &str, content: &[u8]) -> Vec<u8> {
    let mut archive = Vec::new();
    let entries = [
        (1, 0o040_555, ".extra", &[][..]),
        (2, 0o100_444, &format!(".extra/{name}"), content),
        (0, 0, "TRAILER!!!", &[]),
    ];
    for (inode, mode, path, content) in entries {
        let fields = [inode, mode, 0, 0, 1, 0, content.len(), 0, 0, 0, 0, path.len() + 1, 0];
        let header = fields.map(|field| format!("{field:08x}")).concat();
        // Only the stub's last entry has capital letters.
        let header = if inode == 0 { header.to_uppercase() } else { header };
        for part in [format!("070701{header}{path}\0").as_bytes(), content] {
            archive.extend(part);
            archive.extend(padding(archive.len()));
        }
    }
    archive
}

/// Returns the zeros that bring a length to a multiple of four.
fn padding(length: usize) -> &'static [u8] {
    &[0; 3][..length.next_multiple_of(4) - length]
}

fn digest(bytes: &[u8]) -> Register {
    Sha384::digest(bytes).into()
}

fn extend(register: Register, digest: Register) -> Register {
    Sha384::new().chain_update(register).chain_update(digest).finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::gpt::tests::table;

    /// Returns a program with these sections, each stored in 512 bytes or a multiple of that.
    fn program(sections: &[(&str, &[u8])]) -> Vec<u8> {
        let mut file = vec![0; 1024];
        let set = |file: &mut Vec<u8>, at: usize, number: usize| {
            file[at..at + 4].copy_from_slice(&(number as u32).to_le_bytes())
        };
        file[..2].copy_from_slice(b"MZ");
        for (at, number) in
            [(0x3c, 64), (64, 0x4550), (70, sections.len()), (84, 240), (88, 0x20b), (148, 1024), (196, 16)]
        {
            set(&mut file, at, number);
        }
        for (at, (name, content)) in (328..).step_by(40).zip(sections) {
            let (start, stored) = (file.len(), content.len().next_multiple_of(512));
            file[at..at + name.len()].copy_from_slice(name.as_bytes());
            [(8, content.len()), (16, stored), (20, start)]
                .into_iter()
                .for_each(|(field, number)| set(&mut file, at + field, number));
            file.extend(*content);
            file.resize(start + stored, 0);
        }
        file
    }

    /// Returns a UKI in which these sections are added or replaced.
    fn uki(changed: &[(&str, &[u8])]) -> Vec<u8> {
        let kernel = program(&[(".text", b"kernel")]);
        let usual: [(&str, &[u8]); 5] = [
            (".sdmagic", b"#### LoaderInfo: systemd-stub 257.8-1 ####"),
            (".linux", &kernel),
            (".osrel", b"ID=debian\n"),
            (".cmdline", b"roothash=5f3c quiet"),
            (".initrd", b"initramfs"),
        ];
        let kept = usual.into_iter().filter(|(name, _)| changed.iter().all(|(other, _)| name != other));
        program(&kept.chain(changed.iter().copied()).collect::<Vec<_>>())
    }

    fn measured(file: &[u8]) -> Result<Measurements, MeasureError> {
        measure(&table(&[(1 << 20, 4 << 20, false)]), file)
    }

    #[test]
    fn every_part_of_an_image_changes_its_registers() {
        let usual = measured(&uki(&[])).expect("registers");
        assert!(usual.covers_root && usual.rtmr2 != usual.rtmr2_with_tpm);
        let kernel = program(&[(".text", b"other")]);
        for part in [(".linux", &kernel[..]), (".cmdline", b"quiet"), (".initrd", b"other"), (".ucode", b"microcode")] {
            let other = measured(&uki(&[part])).expect("registers");
            assert!(
                other.rtmr1 != usual.rtmr1
                    && other.rtmr2 != usual.rtmr2
                    && other.rtmr2_with_tpm != usual.rtmr2_with_tpm
            );
            assert_eq!(other.covers_root, part.0 != ".cmdline");
        }
        let larger = measure(&table(&[(1 << 20, 8 << 20, false)]), &uki(&[])).expect("registers");
        assert!(larger.rtmr1 != usual.rtmr1 && larger.rtmr2 == usual.rtmr2);
    }

    #[test]
    fn a_signature_changes_nothing() {
        let mut signed = uki(&[]);
        let (start, usual) = (signed.len() as u32, measured(&signed));
        signed[152] = 7;
        signed[232..240].copy_from_slice([start.to_le_bytes(), 8_u32.to_le_bytes()].as_flattened());
        signed.extend([9; 8]);
        assert_eq!(measured(&signed), usual);
    }

    #[test]
    fn images_that_cannot_be_predicted_are_refused() {
        let later = uki(&[(".sdmagic", b"#### LoaderInfo: systemd-stub 258 ####")]);
        assert_eq!(measured(&later), Err(MeasureError::Stub("systemd-stub 258".to_owned())));
        assert_eq!(measured(&uki(&[(".profile", b"ID=other")])), Err(MeasureError::Varying(".profile")));
        assert_eq!(measured(&uki(&[(".linux", b"no program")])), Err(MeasureError::NotUnified));
        let file = uki(&[]);
        for length in (0..file.len()).step_by(61) {
            assert_eq!(measured(&file[..length]), Err(MeasureError::NotUnified), "{length}");
        }
    }
}
