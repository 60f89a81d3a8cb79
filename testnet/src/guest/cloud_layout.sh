# Puts the files of `cloud_system.sh` on a disk with a stock image's partitions, and installs GRUB. Runs in its own mount namespace.
# Arguments: the directory with `tree`, `debian` or `rhel`, the id of the root's partition, and the kernel's arguments.
cd "$0"
for_grub=21686148-6449-6E6F-744E-656564454649
root_size=$(($(du -sm tree | cut -f 1) + 350))
if [ "$1" = debian ]; then
    number=1 start=128
    table="14 : start=1MiB, size=3MiB, type=$for_grub\n15 : start=4MiB, size=124MiB, type=U"
else
    number=4 start=702
    table="1 : start=1MiB, size=1MiB, type=$for_grub\n2 : start=2MiB, size=200MiB, type=U\n3 : start=202MiB, size=500MiB"
fi
truncate -s $((start + root_size + 1))M system.img
printf "label: gpt\n$table\n$number : start=${start}MiB, size=${root_size}MiB, uuid=$2\n" | sfdisk -q system.img
disk=$(losetup --find --show system.img)
trap 'umount --recursive root; partx --delete "$disk"; losetup --detach "$disk"' EXIT
partx --add "$disk"
device=${disk}p$number
id_of() { blkid -p -o value -s UUID "$1"; }

mkdir root
printf '%s\n' GRUB_TIMEOUT=0 GRUB_TERMINAL=serial "GRUB_CMDLINE_LINUX=\"$3\"" >tree/etc/default/grub
if [ "$1" = debian ]; then
    mke2fs -q -t ext4 -E lazy_itable_init=0 "$device"
    mount "$device" root
    echo "PARTUUID=$2 / ext4 rw,discard,errors=remount-ro,x-systemd.growfs 0 1" >tree/etc/fstab
    printf '%s\n' GRUB_DISABLE_LINUX_UUID=true GRUB_DISABLE_LINUX_PARTUUID=false >>tree/etc/default/grub
    initramfs='update-initramfs -c -k "$(ls /lib/modules)"'
else
    mkfs.xfs -q "$device"
    mkfs.xfs -q "${disk}p3"
    mount "$device" root
    mkdir root/boot
    mount "${disk}p3" root/boot
    printf 'UUID=%s %s xfs defaults 0 0\n' "$(id_of "$device")" / "$(id_of "${disk}p3")" /boot >tree/etc/fstab
    echo GRUB_CMDLINE_LINUX_DEFAULT=lsm=selinux >>tree/etc/default/grub
    initramfs='dracut --quiet --regenerate-all --force'
fi
cp -a tree/. root
rm -r tree

mount -t proc proc root/proc
mount -t sysfs sysfs root/sys
mount -t tmpfs tmpfs root/dev
mkdir -p root/dev/disk/by-uuid
cp -a /dev/null /dev/zero /dev/urandom "$disk" "$disk"p* root/dev/
ln -s /proc/self/fd root/dev/fd
ln -s "$device" "root/dev/disk/by-uuid/$(id_of "$device")"
env -u TMPDIR chroot root sh -ec "$initramfs; grub-install --target=i386-pc $disk; update-grub"
umount root/proc root/sys root/dev
[ "$1" = debian ] || chroot root setfiles -m -F /etc/selinux/default/contexts/files/file_contexts / /boot
cp root/boot/vmlinuz-* kernel
cp root/boot/initrd.img-* initramfs
