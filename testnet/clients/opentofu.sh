#!/usr/bin/env bash
# OpenTofu encrypts its state and plans with data keys of a transit key, and still reads them after a rotation.
set -euo pipefail
cd "$(mktemp -d)"
trap 'rm -r "$PWD"' EXIT
export HOME=$PWD VAULT_ADDR=$VAULT_URL VAULT_CACERT=$CA VAULT_TOKEN TF_IN_AUTOMATION=1 TF_CLI_ARGS=-no-color
export BAO_ADDR=$VAULT_URL BAO_CACERT=$CA BAO_TOKEN=$VAULT_TOKEN
unset TF_CLI_CONFIG_FILE TF_ENCRYPTION
name=opentofu-$$-$RANDOM

# The resource is built in, so OpenTofu downloads no provider.
cat > main.tf <<END
terraform {
  encryption {
    key_provider "openbao" "keymesh" { key_name = "$name" }
    method "aes_gcm" "keymesh" { keys = key_provider.openbao.keymesh }
    state {
      method   = method.aes_gcm.keymesh
      enforced = true
    }
    plan {
      method   = method.aes_gcm.keymesh
      enforced = true
    }
  }
}
variable "password" {}
resource "terraform_data" "db" { input = var.password }
output "password" { value = terraform_data.db.output }
END

# Prints the version of the transit key that protects the state.
key_version() {
    python -c 'import base64, json
[meta] = json.load(open("terraform.tfstate"))["meta"].values()
print(base64.b64decode(json.loads(base64.b64decode(meta))["ciphertext"]).decode().split(":")[1])'
}

vault write -f "transit/keys/$name"
tofu init
tofu apply -auto-approve -var password=correct-horse
grep correct-horse terraform.tfstate && exit 1
[ "$(key_version)" = v1 ]
[ "$(tofu output -raw password)" = correct-horse ]

tofu plan -out=saved -var password=battery-staple
grep -q encrypted_data saved
vault write -f "transit/keys/$name/rotate"
tofu apply saved
[ "$(key_version)" = v2 ]
[ "$(tofu output -raw password)" = battery-staple ]

BAO_TOKEN=wrong VAULT_TOKEN=wrong tofu output -raw password 2> refused && exit 1
grep "permission denied" refused
