#!/usr/bin/env bash
# Fills the mesh of `keymesh-testnet up` with a tenant that has keys, machines in three clouds, their requests, and
# decisions that people have to make. The node aws-1 serves the web console.
#
#   testnet/browser/fill.sh MESH-DIRECTORY
set -euo pipefail

cd "${1:?usage: fill.sh MESH-DIRECTORY}"
export KEYMESH_CONTEXT=$PWD/context.toml KEYMESH_NO_DEFAULT_ADDRESSES=1 KEYMESH_WITHOUT_TPM=1
aws_1=i-0c1f2a9be47d30615 aws_2=i-04b8d6e2f1a7c5930 gcp=5520817363410278194 azure=3f1b0c52-7a94-4d1e-8c66-92d0e5b7a418
old=i-09e5a3c7b1d8f6042

# The addresses of the machines' metadata services, which run until this script ends.
declare -A metadata
services=()
trap 'kill "${services[@]}" 2> /dev/null || true' EXIT

# Enrols a machine: CLOUD ACCOUNT REGION ZONE INSTANCE.
enrol() {
    local id=$5 signer=(--key-file metadata-signer.pem) port
    [ "$1" = aws ] || signer=(--cloud "$1" --authority authority)
    keymesh-metadata "${signer[@]}" --account "$2" --region "$3" --zone "$4" --instance "$id" \
        --image ami-0d7e3b1c5a9f24680 > "$id.json" &
    services+=($!)
    until port=$(grep -o '[0-9]\{4,\}' "$id.json"); do
        kill -0 "${services[-1]}"
        sleep 0.05
    done
    metadata[$id]=127.0.0.1:$port
    keymesh ticket issue --instance "$1:$2:$id" --as people/ci.key --out "$id.ticket"
    keymesh-agent identity new --identity "$id.key"
    keymesh-agent enrol --config agent.toml --identity "$id.key" --metadata "${metadata[$id]}" --ticket "$id.ticket"
}

# Requests a key from a node: NODE MACHINE KEY. Some of these requests are refused.
request() {
    local door
    door=$(sed -n 's/^door = "\(.*\)"/\1/p' "$1/node.toml" | head -n 1)
    keymesh-agent key get "$3" --config agent.toml --identity "$2.key" --node "$door" --wait 1 \
        --metadata "${metadata[$2]}" --out-fd 3 3> /dev/null || true
}

for name in ann bob cleo lea ci; do keymesh person new "$name" --out "people/$name.key"; done
keymesh tenant create example-bank --disposable --admin ann=people/ann.key --endorsements 1 \
    --zones aws/eu-west-1a gcp/europe-west4-b azure/westeurope-1 --as people/ann.key
keymesh context set --key people/ann.key --default-tenant example-bank
keymesh root create --committee "3 of aws-1 aws-2 gcp-1 gcp-2 azure-1"
keymesh root status --wait=30s
keymesh-metadata --new-authority authority
keymesh evidence trust --cert metadata-certificate.pem
keymesh evidence trust --cert authority/google-certs.json
keymesh evidence trust --cert authority/azure-root.pem --kind azure
keymesh launcher add ci=people/ci.key
keymesh role grant lea=people/lea.key approver

echo 'permit (principal, action, resource) when { context.launched_by == "ci" };' > payments.cedar
echo 'permit (principal, action, resource) when { context.approvals >= 2 };' > ledger.cedar
for name in payments ledger; do
    keymesh namespace create "$name"
    keymesh policy set "$name" --file "$name.cedar"
done
keymesh keyring create payments/volumes --class leased --lease 30s
keymesh keyring create ledger/archive --class quorum
names=()
for key in payments/volumes/{gateway,postgres-1,postgres-2,queue} ledger/archive/{2025,2026}; do
    keymesh key create "$key"
    names+=(--key "$key")
done
keymesh agent config --out agent.toml "${names[@]}"
enrol aws 123456789012 eu-west-1 eu-west-1a "$aws_1"
enrol aws 123456789012 eu-west-1 eu-west-1b "$aws_2"
enrol aws 123456789012 eu-west-1 eu-west-1b "$old"
enrol gcp example-bank europe-west4 europe-west4-b "$gcp"
enrol azure 8d2f6c1e-4b7a-4f39-9d05-1c3e5a7b9f20 westeurope westeurope "$azure"

keymesh fleet add web --account azure:5b1e7c3a-2d94-4f60-8a17-c9e03d6b4f28 --whole-subscription --out web.join
keymesh client add payments/app checkout --protocol vault --gateway "$aws_1" "$aws_2" --out checkout.env
keymesh client add payments/databases mongodb --protocol kmip --gateway "$aws_1" --until 365d \
    --new-certificate mongodb --out mongodb.env
for safe in safe-east safe-west; do keymesh holder new "$safe" --out "$safe.key"; done
keymesh root holders safe-east.holder safe-west.holder --threshold 2 --yes
keymesh backup create --to safe-east.holder backup
keymesh backup verify backup --holder safe-east.key
keymesh instance revoke "$old" --reason "the disk was sold"
keymesh admin add bob=people/bob.key
keymesh admin add cleo=people/cleo.key    # waits for Bob

for key in postgres-1 postgres-2 gateway queue; do
    request aws-1 "$aws_1" "payments/volumes/$key"
    request aws-2 "$aws_2" "payments/volumes/$key"
    request azure-1 "$azure" "payments/volumes/$key"
done
for _ in 1 2 3; do request aws-2 "$old" payments/volumes/postgres-2; done
request gcp-1 "$gcp" payments/volumes/queue
request aws-2 "$aws_2" ledger/archive/2025
request gcp-1 "$gcp" ledger/archive/2026
keymesh approval approve "$gcp" --as people/lea.key
