#!/usr/bin/env bash
# `keymesh-gateway import-vault` copies the mounts of a real Vault server, also after an interruption.
#
# It needs the variables of clients.env, and `vault`. KEYMESH_PROGRAMS names the directory with keymesh-gateway, and
# FROM_VAULT_PORT the first of two free ports.
set -euo pipefail
gateway=$(realpath "${KEYMESH_PROGRAMS:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug}/keymesh-gateway")
cd "$(mktemp -d)"
export HOME=$PWD KEYMESH_TO_TOKEN=$VAULT_TOKEN
run=$$-$RANDOM source=https://127.0.0.1:${FROM_VAULT_PORT:-18200}
kv1=old-$run kv2=new-$run transit=transit-$run

vault server -dev -dev-tls -dev-tls-cert-dir="$PWD" -dev-root-token-id=root -dev-no-store-token \
    -dev-listen-address="${source#https://}" > vault.log 2>&1 &
server=$!
trap 'kill "$server"; wait "$server" || true; rm -r "$PWD"' EXIT
trap 'echo "line $LINENO failed" >&2; tail -n 12 report progress >&2' ERR

# Sends a request to Vault or the gateway: METHOD PATH [JSON].
request() { curl -sS --fail-with-body --cacert "$1" -H "X-Vault-Token: $3" -X "$4" "$2/v1/$5" ${6:+--data-binary "$6"}; }
old() { request vault-ca.pem "$source" root "$@"; }
new() { request "$CA" "$VAULT_URL" "$KEYMESH_TO_TOKEN" "$@"; }
# Prints a part of the JSON on standard input.
part() { python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }
import=("$gateway" import-vault --from "$source" --from-ca vault-ca.pem --from-token-file token --to "$VAULT_URL" --to-ca "$CA")
# Runs an import, and checks its exit status and counts: STATUS COUNTS ARGUMENTS.
expect() {
    local status=0
    "${import[@]}" --json "${@:3}" > report 2> progress || status=$?
    cat report progress >> outputs
    [ "$status $(part '*(f"{k}={n}" for k, n in it["counts"].items() if n)' < report)" = "$1 $2" ]
}

for _ in $(seq 150); do old GET secret/config > /dev/null 2>&1 && break; sleep 0.2; done
old POST "sys/mounts/$kv1" '{"type": "kv"}'
old POST "sys/mounts/$kv2" '{"type": "kv", "options": {"version": "2"}}'
old POST "sys/mounts/$transit" '{"type": "transit"}'
# The policy in docs/reference/clients/from-vault.md.
VAULT_ADDR=$source VAULT_CACERT=vault-ca.pem VAULT_TOKEN=root vault policy write import - <<END
path "$kv1/*" { capabilities = ["read", "list"] }
path "$kv2/*" { capabilities = ["read", "list"] }
path "$transit/keys/*" { capabilities = ["read", "list"] }
path "$transit/export/encryption-key/*" { capabilities = ["read"] }
path "$transit/encrypt/*" { capabilities = ["update"] }
END
old POST auth/token/create '{"policies": ["import"]}' | part 'it["auth"]["client_token"]' > token

echo "version 1"
old POST "$kv1/shop/data/db" '{"data": {"password": "canary<&>"}, "number": 123456789012345678901234.50}'
old POST "$kv1/shop/sch%C3%BCssel%20%3F%25" '{"value": "canary"}'
old POST "$kv1/large" "{\"value\": \"$(printf '%070000d' 0)\"}"
expect 1 "missing=2 unsupported=1" "$kv1" --dry-run
expect 0 "copied=2" "$kv1" --only shop/
new GET "$kv1/shop/data/db" | grep -F 123456789012345678901234.50 > /dev/null
old POST "$kv1/shop/data/db" '{"value": "canary-changed"}'
expect 1 "equal=1 differs=1 unsupported=1" "$kv1"
[ "$(new GET "$kv1/shop/data/db" | part 'it["data"]["data"]["password"]')" = 'canary<&>' ]

echo "version 2"
old POST "$kv2/config" '{"max_versions": 6, "delete_version_after": "9000h"}'
old POST "$kv2/metadata/a/history" '{"max_versions": 4, "custom_metadata": {"owner": "shop"}}'
old POST "$kv2/metadata/empty" '{"cas_required": true}'
for number in $(seq 9); do old POST "$kv2/data/a/history" "{\"data\": {\"value\": \"canary-$number\"}}" > /dev/null; done
old POST "$kv2/delete/a/history" '{"versions": [5]}'
old POST "$kv2/destroy/a/history" '{"versions": [4]}'
for number in $(seq 10); do old POST "$kv2/data/many/$number" '{"data": {"value": "canary"}}' > /dev/null; done
expect 0 "missing=12" "$kv2" --dry-run
grep 'version 5 is deleted' report > /dev/null
# The first run is killed within the history of its first secret.
"${import[@]}" "$kv2" > report 2> progress &
until new GET "$kv2/metadata/a/history" > /dev/null 2>&1; do kill -0 $!; done
kill -KILL $!
wait $! 2> /dev/null || true
"${import[@]}" "$kv2" > report 2> progress
grep -E ': copied [0-9]+' report
expect 0 "equal=12" "$kv2"
summary='it["data"]["oldest_version"], it["data"]["current_version"], it["data"]["custom_metadata"], sorted(it["data"]["versions"])'
[ "$(new GET "$kv2/metadata/a/history" | part "$summary")" = "$(old GET "$kv2/metadata/a/history" | part "$summary")" ]
[ "$(new GET "$kv2/data/a/history?version=6" | part 'it["data"]["data"]["value"]')" = canary-6 ]
new GET "$kv2/data/a/history?version=5" > /dev/null 2>&1 && exit 1
old POST "$kv2/data/a/history" '{"data": {"value": "canary-10"}}' > /dev/null
expect 0 "copied=1" "$kv2" --only a/history

echo "transit"
input='"context": "Y3R4", "associated_data": "YWFk"'
keys=()
for type in aes256-gcm96 aes128-gcm96 chacha20-poly1305; do
    for derived in false true; do
        key=$type-$derived
        keys+=("$key")
        old POST "$transit/keys/$key" "{\"type\": \"$type\", \"derived\": $derived, \"exportable\": true}" > /dev/null
        old POST "$transit/encrypt/$key" "{\"plaintext\": \"Y2FuYXJ5\", $input}" | part 'it["data"]["ciphertext"]' > "$key"
        old POST "$transit/keys/$key/rotate" > /dev/null
    done
done
old POST "$transit/keys/$key/config" '{"min_encryption_version": 2}' > /dev/null
old POST "$transit/keys/locked" > /dev/null
old POST "$transit/keys/convergent" '{"derived": true, "convergent_encryption": true, "exportable": true}' > /dev/null
old POST "$transit/keys/signing" '{"type": "ed25519", "exportable": true}' > /dev/null
expect 1 "missing=6 unsupported=3" "$transit" --dry-run
expect 1 "copied=6 unsupported=3" "$transit"
grep -F "vault write $transit/keys/locked/config exportable=true" report > /dev/null
old POST "$transit/keys/locked/rotate" > /dev/null
old POST "$transit/keys/locked/config" '{"exportable": true, "min_decryption_version": 2}' > /dev/null
new POST "$transit/rewrap/$key" "{\"ciphertext\": \"$(cat "$key")\", $input}" | part 'it["data"]["ciphertext"]' > rewrapped
old POST "$transit/keys/$key/rotate" > /dev/null
expect 1 "copied=2 equal=5 unsupported=2" "$transit"
decrypts() { [ "$(new POST "$transit/decrypt/$1" "{\"ciphertext\": \"$(cat "$2")\", $input}" | part 'it["data"]["plaintext"]')" = Y2FuYXJ5 ]; }
decrypts "$key" rewrapped
for key in "${keys[@]}"; do decrypts "$key" "$key"; done

old GET "$transit/export/encryption-key/$key" | part '*it["data"]["keys"].values(), sep="\n"' > secrets
printf '%s\n' canary "$(cat token)" "$KEYMESH_TO_TOKEN" >> secrets
! grep -F -f secrets outputs
