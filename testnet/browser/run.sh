#!/usr/bin/env bash
# Checks the web console of a real node in Chromium, and takes the pictures for docs/reference/console.md.
#
#   testnet/browser/run.sh [DIRECTORY]     # for the pictures; docs/reference/console by default
#
# Set CHROMIUM to the browser if it is not on PATH, and KEYMESH_PROGRAMS to a directory with programs to use instead of
# new ones.
set -euo pipefail

here=$(realpath "$(dirname "$0")")
pictures=$(realpath -m "${1:-$here/../../docs/reference/console}")
cd "$here/../.."
chromium=${CHROMIUM:-$(command -v chromium || command -v chromium-browser || command -v google-chrome)} ||
    { echo "Chromium is missing; install the package chromium, or set CHROMIUM to its path" >&2; exit 3; }
command -v npm > /dev/null || { echo "npm is missing; install the package npm" >&2; exit 3; }

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
programs=${KEYMESH_PROGRAMS:-$target/debug}
[ -n "${KEYMESH_PROGRAMS:-}" ] || cargo build --workspace --bins
export PATH=$programs:$PATH NODE_PATH=$target/browser/node_modules
npm install --silent --no-fund --no-audit --prefix "$target/browser" playwright-core@1.66.1

mesh=$(mktemp -d)
keymesh-testnet up --dir "$mesh" --binaries "$programs" > "$mesh.log" &
testnet=$!
end() {
    set +e
    kill $testnet
    while pgrep -f "$mesh" > /dev/null; do sleep 0.1; done
    rm -r "$mesh" "$mesh.log"
}
trap end EXIT
until grep -qs ctrl-c "$mesh.log"; do
    kill -0 $testnet
    sleep 0.2
done
"$here/fill.sh" "$mesh" >> "$mesh.log" 2>&1 || { tail -n 20 "$mesh.log"; exit 1; }

mkdir -p "$pictures"
KEYMESH_CONTEXT=$mesh/context.toml node "$here/console.js" "$chromium" "$pictures" $testnet
