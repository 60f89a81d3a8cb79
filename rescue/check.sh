#!/usr/bin/env bash
# Lints and tests keymesh-rescue. The tests need the programs in target/debug, or in $KEYMESH_PROGRAMS.
set -euo pipefail
cd "$(dirname "$0")/.."
KEYMESH_PROGRAMS=$(realpath -m "${KEYMESH_PROGRAMS:-target/debug}")
export KEYMESH_PROGRAMS PATH="$PATH:/usr/sbin:/sbin" PYTHONPYCACHEPREFIX="$PWD/target/rescue/pycache"
venv=$PWD/target/rescue/venv
cd rescue

missing=()
command -v cryptsetup >/dev/null || missing+=(cryptsetup-bin)
python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
[[ $(ldconfig -p) == *libsodium.so* ]] || missing+=(libsodium23)
if ((${#missing[@]})); then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=120 install -y -qq --no-install-recommends "${missing[@]}"
fi

if ! cat requirements.txt pyproject.toml | cmp -s - "$venv/installed"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install -q --disable-pip-version-check -r requirements.txt -e .
    cat requirements.txt pyproject.toml >"$venv/installed"
fi

"$venv/bin/ruff" check
"$venv/bin/ruff" format --check
"$venv/bin/mypy"
"$venv/bin/pytest" -q "$@"
