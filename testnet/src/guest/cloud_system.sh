# Turns a Debian archive into the files of a cloud image without the agent. Runs in its own mount namespace.
# Arguments: an empty directory for the results, the archive, and further packages.
cd "$0"
mkdir tree repository
tar -C tree -xf "$1"
mount -t proc proc tree/proc
mount --bind /dev tree/dev
cp --remove-destination /etc/resolv.conf /etc/hosts tree/etc/
env -u TMPDIR DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 chroot tree sh -ec '
    # An emulated machine needs minutes to build an initramfs, so keep it small.
    if [ -d /etc/dracut.conf.d ]; then
        printf "%s\n" hostonly=no do_strip=no do_hardlink=no "compress=\"zstd -1\"" "filesystems+=\" xfs \"" \
            "omit_dracutmodules+=\" i18n hwdb nvmf nvdimm lunmask terminfo virtfs virtiofs \"" >/etc/dracut.conf.d/10-guest.conf
    else
        printf "%s\n" MODULES=list COMPRESSLEVEL=1 RESUME=none >/etc/initramfs-tools/conf.d/guest
        echo update_initramfs=no >/etc/initramfs-tools/update-initramfs.conf
    fi
    # PostgreSQL needs these large libraries only to compile queries.
    printf "path-exclude=/usr/lib/*/%s\n" "libLLVM*" "libz3*" "bitcode/*" >/etc/dpkg/dpkg.cfg.d/guest
    printf "#!/bin/sh\nexit 101\n" | install /dev/stdin /usr/sbin/policy-rc.d
    apt-get -qq update
    apt-get -qq install --no-install-recommends cloud-init cloud-guest-utils curl ca-certificates nvme-cli dbus \
        openssh-server postgresql $0
    rm /usr/sbin/policy-rc.d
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
' "$2"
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

# Each driver costs time at a boot, or when an initramfs is built.
version=$(ls usr/lib/modules)
(
    cd "usr/lib/modules/$version/kernel"
    rm -rf arch/x86/kvm drivers/ata drivers/cpufreq drivers/infiniband drivers/net/ethernet drivers/nvme drivers/target net/*/netfilter \
        net/netfilter net/sched
    find fs -name '*.ko' ! -name xfs.ko -delete
)
chroot . depmod "$version"
# The agent rebuilds the initramfs when that is necessary, so installing its package need not.
rm -f var/lib/dpkg/triggers/update-initramfs

echo debian >etc/hostname
echo '127.0.0.1 localhost debian' >etc/hosts
: >etc/resolv.conf
: >etc/machine-id
rm -f var/lib/dbus/machine-id
echo LANG=C.UTF-8 >etc/locale.conf

mkdir -p etc/systemd/system.conf.d
printf '[Manager]\nDefaultEnvironment=KEYMESH_NO_DEFAULT_ADDRESSES=1\n' >etc/systemd/system.conf.d/guest.conf

# Asks no metadata service, and generates no RSA key, which takes long in an emulator. All default modules run.
cat >etc/cloud/cloud.cfg.d/99-guest.cfg <<'END'
datasource_list: [ NoCloud ]
network: { config: disabled }
apt: { preserve_sources_list: true }
ssh_genkeytypes: [ ed25519 ]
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
