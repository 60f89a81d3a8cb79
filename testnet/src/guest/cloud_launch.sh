# Prepares the disks of one machine. Runs in its own mount namespace, in the machine's directory.
# Arguments: the cloud image, and commands to run in it. The directory `files` is copied to its root.
cp --sparse=always "$0" system.img
# The unwritten blocks of an encrypted EBS volume read as random bytes.
head -c 48M /dev/urandom >data.img
head -c 20M /dev/urandom >other.img
mkdir root
mount -o loop,offset=1048576 system.img root
cp -r files/. root/
mount -t proc proc root/proc
env -u TMPDIR DEBIAN_FRONTEND=noninteractive chroot root sh -ec "$1"
test ! -e root/etc/keymesh
test ! -e root/usr/bin/keymesh-agent
umount --recursive root
