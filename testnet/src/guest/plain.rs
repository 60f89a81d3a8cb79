//! A machine with an unencrypted disk, as in most clouds.

use std::fs;
use std::path::{Path, PathBuf};

use super::image::{ARGUMENTS, Builder, Image, PATIENT, arguments_for, text};
use super::{Family, run};
use crate::error::TestnetError;
use crate::tool::Answer;

const BOOT_ID: &str = "33333333-3333-4333-8333-333333333333";
const ROOT_ID: &str = "66666666-6666-4666-8666-666666666666";
const ROOT_PARTITION: &str = "44444444-4444-4444-8444-444444444444";

/// The type of the partition on which GRUB stores its program for a BIOS.
const FOR_GRUB: &str = "21686148-6449-6E6F-744E-656564454649";

/// The length in MiB of the root, which comes last and fills the disk.
const ROOT: u32 = 750;

/// Runs a command in the root of a disk on the host's processor, because an emulated one needs minutes to build an
/// initramfs. The command sees the disk, its partitions and `/boot` as on a running machine, including partitions that
/// it creates. Arguments: disk, directory, command.
const INSIDE: &str = r#"
    export disk=$(losetup --find --show "$0") root="$1" act="$2"
    trap 'partx --delete "$disk"; losetup --detach "$disk"' EXIT
    partx --add "$disk"
    mkdir -p "$root"
    unshare --mount bash -ec '
        mount "${disk}p1" "$root"
        mount -t proc proc "$root/proc"
        mount -t sysfs sysfs "$root/sys"
        mount -t tmpfs tmpfs "$root/dev"
        mount -t tmpfs tmpfs "$root/run"
        mkdir -p "$root/dev/disk/by-partuuid" "$root/dev/disk/by-uuid" "$root/dev/mapper"
        cp -a /dev/null /dev/zero /dev/urandom /dev/random /dev/full "$disk" "$root/dev/"
        ln -s /proc/self/fd "$root/dev/fd"
        # Create the links that udev would create.
        devices() {
            for device in "$disk"p*; do
                [ -b "$device" ] && [ ! -e "$root$device" ] || continue
                for kind in partuuid:PART_ENTRY_UUID uuid:UUID; do
                    id=$(blkid -p -o value -s "${kind#*:}" "$device") || continue
                    [ -z "$id" ] || ln -sf "$device" "$root/dev/disk/by-${kind%:*}/$id"
                done
                cp -a "$device" "$root/dev/"
            done
        }
        devices
        while sleep 0.2; do devices; done &
        trap "kill $!; sleep 0.3" EXIT
        export PATH=/usr/sbin:/usr/bin:/sbin:/bin
        ! grep -q " /boot " "$root/etc/fstab" || chroot "$root" mount /boot
        # The kernel of the host may lack FAT. A file system in memory stands in, under the name of the partition.
        if grep -q " /boot/efi " "$root/etc/fstab"; then
            mkdir -p "$root/run/efi" "$root/boot/efi"
            mount -t tmpfs "${disk}p2" "$root/run/efi"
            mcopy -s -i "${disk}p2" ::/EFI "$root/run/efi/"
            printf "%s\n" \#!/bin/sh "exec mount --bind /run/efi /boot/efi" | install /dev/stdin "$root/usr/sbin/mount.vfat"
            chroot "$root" mount /boot/efi
        fi
        env -u TMPDIR chroot "$root" sh -ec "$act"
        [ ! -d "$root/run/efi" ] || mcopy -s -o -i "${disk}p2" "$root/run/efi/EFI" ::/
    '
"#;

/// Configures GRUB to start a guest without a screen.
const GRUB: &str = "\
    printf '%s\\n' GRUB_TIMEOUT=0 GRUB_TERMINAL=serial 'GRUB_CMDLINE_LINUX=\"ARGUMENTS\"' >/etc/default/grub\n\
    grub-install TARGET\n\
    update-grub";

/// Creates the partition for UEFI and a root with XFS. Arguments: disk, the system's directory.
const UEFI_AND_XFS: &str = r#"
    disk=$(losetup --find --show "$0")
    trap 'partx --delete "$disk"; losetup --detach "$disk"' EXIT
    partx --add "$disk"
    mkfs.vfat "${disk}p2"
    mmd -i "${disk}p2" ::/EFI
    mkfs.xfs -q "${disk}p1"
    unshare --mount sh -ec 'mount "$0" /mnt; cp -a "$1/." /mnt; umount /mnt' "${disk}p1" "$1"
"#;

/// The location of a machine's kernels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kernels {
    /// On a separate partition for `/boot`. QEMU starts them, as the boot loader would.
    Apart,
    /// In the root, as in most cloud images. GRUB starts them.
    Inside,
    /// The same, with XFS as the root's file system, and UEFI instead of a BIOS.
    InsideXfs,
}

/// A machine that is initially unencrypted.
#[derive(Debug)]
pub(crate) struct Plain {
    /// Its disk, with the kernel and initramfs that its boot loader would read.
    pub image: Image,
    kernels: Kernels,
    dir: PathBuf,
    transcript: PathBuf,
    initramfs: String,
}

impl Builder<'_> {
    /// Builds an unencrypted machine with the agent's package.
    pub(crate) fn build_plain(&self, family: Family, kernels: Kernels) -> Result<Plain, TestnetError> {
        let (transcript, dir) = (self.transcript(), self.dir.join("plain"));
        // Each case gets a new machine.
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(TestnetError::io("remove", &dir))?;
        }
        let (root_type, first_type, first_line) = match kernels {
            Kernels::Apart => ("ext4", "L", format!("UUID={BOOT_ID} /boot ext4 defaults 0 2\n")),
            Kernels::Inside => ("ext4", FOR_GRUB, String::new()),
            Kernels::InsideXfs => ("xfs", "U", "/dev/vda2 /boot/efi vfat defaults 0 0\n".to_owned()),
        };
        let fstab = format!("PARTUUID={ROOT_PARTITION} / {root_type} defaults 0 1\n{first_line}");
        let (build, root) = match family {
            Family::InitramfsTools => ("update-initramfs -u -k all", format!("PARTUUID={ROOT_PARTITION}")),
            // These machines boot only after the agent has built their initramfs.
            Family::Dracut => ("true", format!("UUID={ROOT_ID} {PATIENT}")),
        };
        let tree = self.install(family, &dir, ["", &fstab], build)?;
        let disk = dir.join("disk.img");
        let image = Image {
            family,
            kernel: dir.join("kernel"),
            initramfs: dir.join("initramfs"),
            disk: disk.clone(),
            arguments: arguments_for(&root),
        };
        let boot = tree.join("boot");
        let names = fs::read_dir(&boot).map_err(TestnetError::io("list", &boot))?.flatten();
        let names: Vec<String> = names.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let named = |prefix: &str| names.iter().find(|name| name.starts_with(prefix)).cloned().unwrap_or_default();
        let plain = Plain { image, kernels, dir, transcript, initramfs: named("initrd.img-") };
        // Keep the kernel in `/boot`, because an initramfs is built for the kernels there.
        let kernel = boot.join(named("vmlinuz-"));
        fs::copy(&kernel, &plain.image.kernel).map_err(TestnetError::io("copy", &kernel))?;

        let (start, length) = plain.first();
        let table = format!(
            "label: gpt\n2 : start={start}MiB, size={length}MiB, type={first_type}\n\
             1 : start={}MiB, size={ROOT}MiB, uuid={ROOT_PARTITION}\n",
            start + length
        );
        let run = |program, arguments: &[&str]| run(&plain.transcript, program, arguments);
        run("truncate", &["-s", &format!("{}M", start + length + ROOT + 1), text(&disk)])?;
        run("sh", &["-ec", "echo \"$1\" | sfdisk --quiet \"$0\"", text(&disk), &table])?;
        let file_system = |folder: &Path, start: u32, length: u32, id: &str| {
            let place = format!("root_owner=0:0,offset={}", u64::from(start) << 20);
            let options = ["-q", "-F", "-t", "ext4", "-U", id, "-E", &place, "-d"];
            run("mke2fs", &[&options[..], &[text(folder), text(&disk), &format!("{length}M")]].concat())
        };
        if kernels == Kernels::Apart {
            file_system(&boot, start, length, BOOT_ID)?;
            fs::remove_dir_all(&boot).and_then(|()| fs::create_dir(&boot)).map_err(TestnetError::io("empty", &boot))?;
        }
        match kernels {
            Kernels::Apart | Kernels::Inside => file_system(&tree, start + length, ROOT, ROOT_ID)?,
            Kernels::InsideXfs => run("bash", &["-ec", UEFI_AND_XFS, text(&disk), text(&tree)])?,
        };
        fs::remove_dir_all(&tree).map_err(TestnetError::io("remove", &tree))?;
        let grub = GRUB.replace("ARGUMENTS", &format!("{ARGUMENTS} {PATIENT}"));
        match kernels {
            Kernels::Apart => plain.load()?,
            Kernels::Inside => _ = plain.run_inside(&grub.replace("TARGET", "--target=i386-pc \"$disk\""))?,
            Kernels::InsideXfs => {
                _ = plain.run_inside(&grub.replace("TARGET", "--target=x86_64-efi --removable --no-nvram"))?
            }
        }
        Ok(plain)
    }
}

impl Plain {
    /// Returns start and length in MiB of the partition before the root.
    fn first(&self) -> (u32, u32) {
        match self.kernels {
            Kernels::Apart => (1, 300),
            Kernels::Inside => (1, 3),
            Kernels::InsideXfs => (1, 32),
        }
    }

    /// Makes the next boot use the initramfs that is now in `/boot`.
    pub fn load(&self) -> Result<(), TestnetError> {
        let request = format!("dump /{} {}", self.initramfs, self.image.initramfs.display());
        let boot = format!("{}?offset={}", self.image.disk.display(), self.first().0 << 20);
        run(&self.transcript, "debugfs", ["-R", &request, &boot]).map(drop)
    }

    /// Runs a command in the machine's root, which must be unencrypted. `$disk` is the machine's disk.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it fails.
    pub(crate) fn run_inside(&self, command: &str) -> Result<Answer, TestnetError> {
        let root = self.dir.join("root");
        run(&self.transcript, "bash", ["-ec", INSIDE, text(&self.image.disk), text(&root), command])
    }

    /// Enlarges the machine's disk by this many MiB, as a cloud does.
    pub(crate) fn enlarge(&self, more: u32) -> Result<(), TestnetError> {
        run(&self.transcript, "truncate", ["-s", &format!("+{more}M"), text(&self.image.disk)]).map(drop)
    }

    /// Checks that the text in `key_file` opens the root's partition.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it does not.
    pub(crate) fn opens_with(&self, key_file: &Path) -> Result<(), TestnetError> {
        const TEST: &str = "disk=$(losetup --find --show --offset \"$2\" \"$0\")\n\
            trap 'losetup --detach \"$disk\"' EXIT\n\
            cryptsetup open --test-passphrase --key-file \"$1\" \"$disk\"";
        let (start, length) = self.first();
        let start = (u64::from(start + length) << 20).to_string();
        run(&self.transcript, "bash", ["-ec", TEST, text(&self.image.disk), text(key_file), &start]).map(drop)
    }
}
