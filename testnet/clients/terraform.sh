#!/usr/bin/env bash
# Terraform learns which setting it needs, manages secrets and a key, and then sees no difference to its configuration.
set -euo pipefail
cd "$(mktemp -d)"
trap 'rm -r "$PWD"' EXIT
export HOME=$PWD VAULT_ADDR=$VAULT_URL VAULT_CACERT=$CA VAULT_TOKEN CHECKPOINT_DISABLE=1 TF_IN_AUTOMATION=1
unset TF_CLI_CONFIG_FILE
name=terraform-$$-$RANDOM

cat > main.tf <<END
variable "skip" { default = true }
provider "vault" { skip_child_token = var.skip }

resource "vault_kv_secret_v2" "versioned" {
  mount     = "$name/a"
  name      = "db"
  data_json = jsonencode({ password = "one" })
  custom_metadata { max_versions = 5 }
}
resource "vault_generic_secret" "generic" {
  path      = "secret/$name/db"
  data_json = jsonencode({ password = "two" })
}
resource "vault_kv_secret" "plain" {
  path      = "kv/$name/db"
  data_json = jsonencode({ password = "three" })
}
resource "vault_transit_secret_backend_key" "key" {
  backend          = "transit"
  name             = "$name"
  deletion_allowed = true
}
END
terraform init -no-color -plugin-dir="$TERRAFORM_PLUGINS"
terraform apply -no-color -auto-approve -var skip=false 2> refused && exit 1
grep skip_child_token refused

terraform apply -no-color -auto-approve
terraform plan -no-color -detailed-exitcode
[ "$(vault kv get -field=password -mount="$name/a" db)" = one ]
[ "$(vault read -format=json "secret/data/$name/db" | grep -c '"password": "two"')" = 1 ]
terraform destroy -no-color -auto-approve
