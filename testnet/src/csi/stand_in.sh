#!/bin/sh
# Stands in for cryptsetup and mount where the kernel has no device mapper. A "mapping" is a loop device behind the header, so it
# encrypts nothing. Everything about headers and keys is left to the real cryptsetup.
#
# If the file `countdown` exists, the proxy is killed after that many calls.
here=${STAND_INS:?} program=${0##*/}
for word; do device=$name name=$word; done
mapping=/dev/mapper/$name

act() {
    case "$program $*" in
    "cryptsetup open "*--disable-keyring*)
        shift
        "$here/real/cryptsetup" open --test-passphrase "$@" || return
        [ ! -e "$mapping" ] || return 5
        case $* in *--readonly*) how=--read-only ;; *) how= ;; esac
        ln -s "$(losetup --find --show --offset 16M $how "$device")" "$mapping"
        ;;
    "cryptsetup close "*)
        loop=$(readlink "$mapping") || return 4
        [ ! -e "/sys/fs/ext4/${loop##*/}" ] && [ ! -e "/sys/fs/xfs/${loop##*/}" ] || return 5
        blockdev --flushbufs "$loop" && losetup --detach "$loop" && rm "$mapping"
        ;;
    "cryptsetup resize "*) losetup --set-capacity "$mapping" ;;
    *) "$here/real/$program" "$@" ;;
    esac
}

act "$@"
status=$?
if [ -e "$here/countdown" ] && read -r left <"$here/countdown"; then
    echo $((left - 1)) >"$here/countdown"
    [ "$left" != 1 ] || kill -KILL "$PPID"
fi
exit $status
