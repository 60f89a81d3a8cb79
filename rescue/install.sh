#!/usr/bin/env bash
# Installs keymesh-rescue and its tools for tests below target/, and prints the directory with the programs.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH="$PATH:/usr/sbin:/sbin"
venv=$PWD/target/rescue/venv
mkdir -p target/rescue
# Two tests may need it at the same time.
exec 9>target/rescue/lock
flock 9
cd rescue

missing=()
command -v cryptsetup >/dev/null || missing+=(cryptsetup-bin)
python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
[[ $(ldconfig -p) == *libsodium.so* ]] || missing+=(libsodium23)
if ((${#missing[@]})); then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=120 install -y -qq --no-install-recommends "${missing[@]}"
fi >&2

if ! cat requirements.txt pyproject.toml | cmp -s - "$venv/installed"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install -q --disable-pip-version-check -r requirements.txt -e .
    cat requirements.txt pyproject.toml >"$venv/installed"
fi >&2
echo "$venv/bin"
