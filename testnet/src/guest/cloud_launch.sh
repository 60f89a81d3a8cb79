# Prepares the disks of one machine. Runs in its own mount namespace, in the machine's directory.
# Arguments: the cloud image, commands to run in it, the id of the root's partition, and the number of bytes by which the disk is larger
# than the image. The directory `files` is copied to the root.
cp --sparse=always "$0" system.img
# The unwritten blocks of an encrypted EBS volume read as random bytes.
head -c 96M /dev/urandom >data.img
head -c 20M /dev/urandom >other.img
mkdir root
start=$(partx --raw --output START,UUID system.img | sed -n "s/ $2//p")
# XFS refuses to mount two copies of an image at once.
mount -o "loop,offset=$((start * 512)),nouuid" system.img root 2>/dev/null || mount -o "loop,offset=$((start * 512))" system.img root
cp -r files/. root/
mount -t proc proc root/proc
env -u TMPDIR DEBIAN_FRONTEND=noninteractive chroot root sh -ec "$1"
labels=/etc/selinux/default/contexts/files/file_contexts
[ ! -e root$labels ] || chroot root setfiles -m -F $labels /etc /srv /usr/local /var
test ! -e root/etc/keymesh
test ! -e root/usr/bin/keymesh-agent
umount --recursive root
truncate -s "+$3" system.img
