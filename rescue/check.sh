#!/usr/bin/env bash
# Lints and tests keymesh-rescue. The tests need the programs in target/debug, or in $KEYMESH_PROGRAMS.
set -euo pipefail
cd "$(dirname "$0")/.."
KEYMESH_PROGRAMS=$(realpath -m "${KEYMESH_PROGRAMS:-target/debug}")
export KEYMESH_PROGRAMS PATH="$PATH:/usr/sbin:/sbin" PYTHONPYCACHEPREFIX="$PWD/target/rescue/pycache"
programs=$(rescue/install.sh)
cd rescue

"$programs/ruff" check
"$programs/ruff" format --check
"$programs/mypy"
"$programs/pytest" -q "$@"
