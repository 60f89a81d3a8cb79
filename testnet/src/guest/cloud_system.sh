# Turns a Debian archive into a cloud image without the agent. Runs in its own mount namespace.
# Arguments: an empty directory for the results, the archive, and the identifier of the disk.
cd "$0"
mkdir tree repository
tar -C tree -xf "$1"
mount -t proc proc tree/proc
mount --bind /dev tree/dev
cp --remove-destination /etc/resolv.conf /etc/hosts tree/etc/
env -u TMPDIR DEBIAN_FRONTEND=noninteractive chroot tree sh -ec '
    # The kernel has the drivers for the root, and an emulated machine needs minutes to build an initramfs.
    echo update_initramfs=no >/etc/initramfs-tools/update-initramfs.conf
    apt-get -qq update
    apt-get -qq install --no-install-recommends cloud-init curl ca-certificates nvme-cli
    cd /tmp
    apt-get -qq download cryptsetup-bin systemd-cryptsetup curl
    apt-get clean
    rm -r /var/lib/apt/lists/*
    systemctl enable systemd-networkd.service
    # These units only cost time in an emulator.
    systemctl mask getty.target serial-getty@.service timers.target ldconfig.service e2scrub_reap.service \
        systemd-hwdb-update.service systemd-journal-catalog-update.service systemd-sysusers.service \
        systemd-update-done.service systemd-firstboot.service systemd-pstore.service systemd-binfmt.service \
        systemd-network-generator.service systemd-networkd-persistent-storage.service modprobe@.service \
        dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
        sys-kernel-config.mount sys-fs-fuse-connections.mount nvmefc-boot-connections.service \
        nvmf-autoconnect.service
    mkdir -p /etc/systemd/system-generators
    for name in ssh gpt-auto hibernate-resume tpm2 getty sysv rc-local debug run system-update; do
        ln -s /dev/null "/etc/systemd/system-generators/systemd-$name-generator"
    done
'
umount tree/proc tree/dev

# The packages that some machines lack.
mv tree/tmp/*.deb repository/
cd repository
for file in *.deb; do
    # Versions contain characters that a URL has to escape.
    package=${file%%_*}.deb
    mv "$file" "$package"
    dpkg-deb --field "$package"
    printf 'Filename: %s\nSize: %s\nSHA256: %s\n\n' \
        "$package" "$(stat -c %s "$package")" "$(sha256sum "$package" | cut -d ' ' -f 1)"
done >Packages
cd ../tree

echo debian >etc/hostname
echo '127.0.0.1 localhost debian' >etc/hosts
: >etc/resolv.conf
: >etc/machine-id
echo "PARTUUID=$2-01 / ext4 defaults 0 0" >etc/fstab

mkdir -p etc/systemd/system.conf.d
printf '[Manager]\nDefaultEnvironment=KEYMESH_NO_DEFAULT_ADDRESSES=1\n' >etc/systemd/system.conf.d/guest.conf

# Asks no metadata service, and leaves out the modules that only cost time in an emulator.
cat >etc/cloud/cloud.cfg.d/99-guest.cfg <<'END'
datasource_list: [ NoCloud ]
network: { config: disabled }
cloud_init_modules: [bootcmd, write_files, mounts]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts_user]
END

# Runs the user data on machines without cloud-init, at the same point as Google's guest agent.
cat >etc/systemd/system/startup-script.service <<'END'
[Unit]
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
ExecStart=/bin/bash /var/lib/startup-script

[Install]
WantedBy=multi-user.target
END

# A root shell for people, on the third serial port.
cat >etc/systemd/system/root-shell.service <<'END'
[Unit]
DefaultDependencies=no
Conflicts=shutdown.target
Before=shutdown.target

[Service]
Environment=HOME=/root TERM=vt220 SYSTEMD_PAGER=
WorkingDirectory=/root
ExecStart=/bin/bash
Restart=always
StandardInput=tty
TTYPath=/dev/ttyS2
KillSignal=SIGHUP

[Install]
WantedBy=sysinit.target
END

cd ..
cp tree/boot/vmlinuz-* kernel
truncate -s 2G system.img
printf 'label: dos\nlabel-id: 0x%s\nstart=2048\n' "$2" | sfdisk -q system.img
mke2fs -q -t ext4 -E root_owner=0:0,offset=1048576,lazy_itable_init=0 -d tree system.img 2047M
rm -r tree
