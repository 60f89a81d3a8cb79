# Shrinks a machine's root, which then takes less time to encrypt, and moves /boot behind it. Runs in its own mount namespace, in the
# machine's directory. Arguments: the identifier of the disk, and the start of the new partition in MiB.
uuid=33333333-3333-4333-8333-333333333333
root=$(losetup --find --show --offset 1048576 system.img)
trap 'losetup --detach "$root"' EXIT
mount "$root" root
mv root/boot boot
mkdir root/boot
echo "UUID=$uuid /boot ext4 defaults 0 0" >>root/etc/fstab
umount root
e2fsck -fp "$root"
resize2fs "$root" "$(($1 - 41))M"
printf 'label: dos\nlabel-id: 0x%s\nstart=2048, size=%sMiB\nstart=%sMiB, size=300MiB\n' "$0" "$(($1 - 1))" "$1" |
    sfdisk -q --wipe never --wipe-partitions never system.img
mke2fs -qF -t ext4 -U $uuid -E "root_owner=0:0,offset=$(($1 << 20)),nodiscard" -d boot system.img 300M
rm -r boot
