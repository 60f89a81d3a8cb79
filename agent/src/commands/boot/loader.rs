//! Checks what the boot loader starts. Only GRUB's own entries are read; for other loaders, the present boot is the evidence.

use std::fs;
use std::path::Path;

use crate::commands::failure::Failure;
use crate::commands::finding::{Check, Finding};
use crate::commands::{files, programs};

const CONFIGURATIONS: [&str; 2] = ["/boot/grub/grub.cfg", "/boot/grub2/grub.cfg"];

/// Settings that follow those of Ubuntu's cloud images.
const OVERRIDE: &str = "/etc/default/grub.d/99-keymesh.cfg";

/// The images of both tools create this directory.
const TRACE_OF_INITRAMFS: &str = "/run/initramfs";

/// The first entry for this system in GRUB's menu, which is the default.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    arguments: Vec<String>,
    /// The file name of its initramfs. Absent if any branch of the entry lacks one: Ubuntu's cloud images load it only after a
    /// failure, and otherwise nothing or only microcode.
    initramfs: Option<String>,
}

impl Entry {
    fn read() -> Option<(&'static str, Self)> {
        CONFIGURATIONS.into_iter().find_map(|path| Some((path, Self::parse(&fs::read_to_string(path).ok()?)?)))
    }

    fn parse(configuration: &str) -> Option<Self> {
        let section = configuration.split_once("### BEGIN /etc/grub.d/10_linux ###")?.1.split("### END").next()?;
        let lines = section.lines().map(str::trim).skip_while(|line| !line.starts_with("menuentry "));
        let lines: Vec<&str> = lines.take_while(|line| *line != "}").collect();
        let commands = |name: &'static str| {
            let words = lines.iter().map(|line| line.split_whitespace());
            words.filter_map(move |mut words| {
                matches!(words.next()?.strip_prefix(name)?, "" | "efi" | "16").then_some(words)
            })
        };
        let arguments = commands("linux").next()?.skip(1).map(str::to_owned).collect();
        let images: Vec<&str> = commands("initrd")
            .filter_map(|paths| paths.filter_map(|path| path.rsplit('/').next()).find(|name| name.starts_with("initr")))
            .collect();
        let initramfs = images.first().filter(|_| images.len() >= commands("linux").count());
        Some(Self { arguments, initramfs: initramfs.map(|name| (*name).to_owned()) })
    }
}

/// Checks that the machine starts with an initramfs.
pub fn loads_initramfs() -> Finding {
    match Entry::read() {
        Some((path, Entry { initramfs: Some(name), .. })) if !Path::new("/boot").join(&name).exists() => {
            Check::BootLoader.problem(
                format!("the first entry in {path} loads {name}, which is not in /boot"),
                "build that initramfs, or generate grub.cfg again",
            )
        }
        Some((path, Entry { initramfs: Some(_), .. })) => {
            Check::BootLoader.ok(format!("the first entry in {path} loads an initramfs"))
        }
        Some((path, _)) => Check::BootLoader.problem(
            format!("{path} starts the kernel without an initramfs, which an encrypted root needs"),
            "remove GRUB_FORCE_PARTUUID from /etc/default/grub and /etc/default/grub.d, then run `update-grub`",
        ),
        None if Path::new(TRACE_OF_INITRAMFS).exists() => Check::BootLoader.ok("this boot used an initramfs"),
        None => Check::BootLoader.not_checked("cannot tell whether the boot loader loads an initramfs"),
    }
}

/// Makes GRUB load an initramfs, if the setting of Ubuntu's cloud images prevents that.
pub fn enable_initramfs() -> Result<(), Failure> {
    let has_setting = Path::new(OVERRIDE).parent().is_some_and(Path::is_dir);
    if !has_setting || !matches!(Entry::read(), Some((_, Entry { initramfs: None, .. }))) {
        return Ok(());
    }
    files::update(Path::new(OVERRIDE), "# keymesh: an encrypted root needs an initramfs.\nGRUB_FORCE_PARTUUID=\n")?;
    programs::run("update-grub", "grub2-common", &[])
}

/// Checks that dracut would find the root inside a volume.
pub fn suits_dracut() -> Finding {
    match Entry::read() {
        Some((_, entry)) => check_arguments(&entry.arguments, "in GRUB's settings, and generate grub.cfg again"),
        None => {
            let present = fs::read_to_string("/proc/cmdline").unwrap_or_default();
            let arguments: Vec<String> = present.split_whitespace().map(str::to_owned).collect();
            check_arguments(&arguments, "in the boot loader's entries, and restart")
        }
    }
}

fn check_arguments(arguments: &[String], place: &str) -> Finding {
    let root = arguments.iter().rev().find_map(|argument| argument.strip_prefix("root=")).unwrap_or_default();
    if !["UUID=", "LABEL=", "/dev/disk/by-uuid/", "/dev/disk/by-label/"].iter().any(|form| root.starts_with(form)) {
        return Check::BootLoader.problem(
            format!("the kernel argument root={root} would not find the file system inside an encrypted volume"),
            format!("write root=UUID= and the id that `findmnt -no UUID /` prints {place}"),
        );
    }
    // With these, systemd ignores the root's line in crypttab.
    let hides_root = |argument: &&String| match argument.trim_start_matches("rd.").split_once('=') {
        Some(("luks" | "luks.crypttab", value)) => matches!(value, "0" | "no" | "n" | "false" | "f" | "off"),
        Some((name, _)) => matches!(name, "luks.uuid" | "luks.name"),
        None => false,
    };
    match arguments.iter().find(hides_root) {
        Some(argument) => Check::BootLoader.problem(
            format!("with the kernel argument {argument}, the initramfs would not open an encrypted root"),
            format!("make sure that /etc/crypttab lists your volumes, then delete that argument {place}"),
        ),
        None => Check::BootLoader.ok("the kernel's arguments also suit an encrypted root"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(body: &str) -> Option<Entry> {
        Entry::parse(&format!(
            "### BEGIN /etc/grub.d/10_linux ###\nfunction f {{\n}}\n{body}\n### END /etc/grub.d/10_linux ###\n\
             menuentry 'Another system' {{\n linux /other\n}}\n"
        ))
    }

    #[test]
    fn an_initramfs_that_is_only_a_fallback_does_not_count() {
        let usual = entry("menuentry 'A' {\n\tlinux\t/k root=UUID=1 ro\n\tinitrd\t/microcode.cpio /initrd.img\n}");
        assert_eq!(
            usual,
            Some(Entry { arguments: vec!["root=UUID=1".into(), "ro".into()], initramfs: Some("initrd.img".into()) })
        );
        for otherwise in ["", "initrd /microcode.cpio"] {
            let text = format!(
                "menuentry 'A' {{\n if x; then\n linux /k\n initrd /initrd.img\n else\n linux /k\n{otherwise}\n fi\n}}"
            );
            assert_eq!(entry(&text).map(|entry| entry.initramfs), Some(None), "{text}");
        }
        assert_eq!(entry("insmod blscfg\nblscfg"), None, "the entries are in other files");
    }

    #[test]
    fn dracut_needs_the_name_of_the_file_system_and_its_crypttab() {
        let suits =
            |line: &str| !check_arguments(&line.split(' ').map(str::to_owned).collect::<Vec<_>>(), "").is_problem();
        for line in ["root=UUID=1 ro", "root=/dev/sda1 root=LABEL=/", "root=UUID=1 rd.luks=1"] {
            assert!(suits(line), "{line}");
        }
        for line in ["ro", "root=PARTUUID=1", "root=/dev/sda1", "root=UUID=1 rd.luks=0", "root=UUID=1 luks.uuid=2"] {
            assert!(!suits(line), "{line}");
        }
    }
}
