# shellcheck shell=bash disable=SC2154
# What the builds of the appliance and of the image for confidential machines share. They run in the root of the
# repository, and put `image`, `initrd` and `no-login.conf` into the directory `$work`.

out=$PWD/target/appliance
tools=$out/tools

fail() {
    echo "$0: $*" >&2
    exit 1
}

# Fails unless this machine can build images. Arguments: further programs that the build needs, as PROGRAM:PACKAGE.
check_host() {
    [ "$(uname -m)" = x86_64 ] || fail "this machine is $(uname -m), but images are built on x86-64"
    [ "$(id -u)" = 0 ] || fail "run it as root, because it creates a Debian tree"
    for need in mmdebstrap:mmdebstrap dpkg-deb:dpkg unshare:util-linux "$@"; do
        command -v "${need%:*}" >/dev/null || fail "${need%:*} is missing; run \`apt-get install ${need#*:}\`"
    done
    mkdir -p "$out"
}

# Runs a program and shows the end of its output if it fails.
logged() {
    local log=$out/$1.log
    shift
    "$@" >"$log" 2>&1 || { tail -n 40 "$log" >&2; fail "the build failed; its output is in $log"; }
}

make_tools() {
    if [ ! -e "$tools" ]; then
        echo "creating a Debian 13 tree with mkosi, only once"
        rm -rf "$tools.new"
        logged tools mmdebstrap --variant=minbase --mode=root --dpkgopt=force-unsafe-io \
            --dpkgopt='path-exclude=/usr/share/doc/*' --include=mkosi,systemd-boot,debian-archive-keyring trixie "$tools.new"
        mv "$tools.new" "$tools"
    fi
}

prepare_work() {
    # The permissions in a checkout depend on its owner.
    find "$work/image" "$work/initrd" '(' -type d -o -type f -perm -100 ')' -exec chmod 755 {} + -o -type f -exec chmod 644 {} +
    chown -R --no-dereference 0:0 "$work"
    # mkosi's own list has suites for debugging, which many mirrors lack.
    for image in image initrd; do
        mkdir -p "$work/$image/mkosi.sandbox/etc/apt/sources.list.d"
        for suite in "debian trixie trixie-updates" "debian-security trixie-security"; do
            printf 'Types: deb\nURIs: http://deb.debian.org/%s\nSuites: %s\nComponents: main\nSigned-By: %s\n\n' \
                "${suite%% *}" "${suite#* }" /usr/share/keyrings/debian-archive-keyring.gpg
        done >"$work/$image/mkosi.sandbox/etc/apt/sources.list.d/mkosi.sources"
    done
}

# Runs a command in the Debian 13 tree, where the directory `work` is /share. The tree is bound onto itself, because
# mkosi needs a mount point as its root. All mounts end with the command.
inside() {
    unshare --mount --propagation private bash -ec '
        tools=$0 work=$1
        shift
        mkdir -p "$tools/share"
        mount --bind "$tools" "$tools"
        mount -t proc proc "$tools/proc"
        mount --rbind /dev "$tools/dev"
        mount --bind "$work" "$tools/share"
        cp -L --remove-destination /etc/resolv.conf "$tools/etc/resolv.conf"
        exec env -u TMPDIR HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot "$tools" "$@"
    ' "$tools" "$work" "$@"
}

# Fails if a root file system, named by its path in the Debian 13 tree, has a program that reads commands or lets users in.
refuse_shells() {
    for directory in /usr/bin /usr/sbin; do
        inside dump.erofs --ls --path="$directory" "$1"
    done >"$out/programs.log"
    grep -q ' systemctl$' "$out/programs.log" || fail "cannot list the programs in the image; see $out/programs.log"
    if grep -E ' (sh|bash|dash|busybox|perl|python3|agetty|getty|login|su|sulogin)$' "$out/programs.log" >&2; then
        fail "the image contains these programs; add them to RemoveFiles= in appliance/no-login.conf"
    fi
}
