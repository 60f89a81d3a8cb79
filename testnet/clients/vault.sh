#!/usr/bin/env bash
# The command `vault` keeps mounts apart, and Vault Agent logs in again after a restart.
set -euo pipefail
cd "$(mktemp -d)"
trap 'rm -r "$PWD"' EXIT
export HOME=$PWD VAULT_ADDR=$VAULT_URL VAULT_CACERT=$CA VAULT_TOKEN
run=$$-$RANDOM

vault status -format=json | grep '"sealed": false'

for first in "team-$run" "kv1-$run"; do
    for part in production staging; do
        vault kv put -mount="$first/$part" db password="for-$part"
    done
    for part in production staging; do
        [ "$(vault kv get -field=password -mount="$first/$part" db)" = "for-$part" ]
        [ "$(vault kv get -field=password "$first/$part/db")" = "for-$part" ]
        [ "$(vault kv get -field=password -mount="$first" "$part/db")" = "for-$part" ]
    done
    vault kv list -mount="$first/staging" | grep -x db
    vault kv list "$first/staging" | grep -x db
    vault kv delete -mount="$first/staging" db
    vault kv get -field=password "$first/staging/db" && exit 1
    [ "$(vault kv get -field=password "$first/production/db")" = for-production ]
done

secret=secret/$run/db
vault kv put "$secret" password=one
vault kv patch "$secret" password=two
vault kv rollback -version=1 "$secret"
vault kv delete -versions=3 "$secret"
vault kv undelete -versions=3 "$secret"
vault kv destroy -versions=2 "$secret"
vault kv metadata put -max-versions=5 "$secret"
[ "$(vault read -field=max_versions "secret/metadata/$run/db")" = 5 ]

VAULT_NAMESPACE=staging vault kv put "$secret" password=other 2> refused && exit 1
grep VAULT_NAMESPACE refused
[ "$(vault kv get -field=password "$secret")" = one ]

# The settings in docs/reference/clients/vault.md.
printf %s "$VAULT_ROLE" > role-id
printf %s "$VAULT_SECRET" > secret-id
cat > agent.hcl <<END
auto_auth {
  method "approle" {
    config = {
      role_id_file_path                   = "role-id"
      secret_id_file_path                 = "secret-id"
      remove_secret_id_file_after_reading = false
    }
  }
}
template {
  contents    = "{{ with secret \"team-$run/production/db\" }}{{ .Data.data.password }}{{ end }}"
  destination = "password"
}
END
for _ in first second; do
    env -u VAULT_TOKEN timeout 40 vault agent -config=agent.hcl -exit-after-auth
    [ "$(cat password)" = for-production ]
    rm password
done
