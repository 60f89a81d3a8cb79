#!/bin/sh
# Creates the container for backups at Azure, and three signatures. Run it as an owner of another subscription than the nodes'.
# Names of storage accounts are unique in the world. If this one is taken, change it here and in keymesh_backups of hosts.yml.
# The signatures end with the next calendar year, and `keymesh status` warns before that. Run this again to get new ones.
set -eu
umask 077
account=@ACCOUNT@
container=@NAME@
region=@REGION@
end=$(($(date +%Y) + 2))-01-01T00:00:00Z

if ! az storage account show --name $account --resource-group $container --output none 2>/dev/null; then
    az group create --name $container --location $region --output none
    az storage account create --name $account --resource-group $container --location $region --sku Standard_LRS \
        --min-tls-version TLS1_2 --allow-blob-public-access false --output none
fi
AZURE_STORAGE_KEY=$(az storage account keys list --account-name $account --query '[0].value' --output tsv)
export AZURE_STORAGE_KEY AZURE_STORAGE_ACCOUNT=$account
az storage container create --name $container --output none

# Saves a shared access signature: sign FILE PERMISSIONS
sign() {
    signature=$(az storage container generate-sas --name $container --permissions "$2" --expiry $end --https-only --output tsv)
    echo "$signature" >"$1"
}
sign backups-azure.sas c
sign restore-azure.sas rl
# Azure accepts a batch of deletions only with the permission to write.
sign prune-azure.sas rwdl

place="az://$container?account=$account&credentials"
echo "$place=prune-azure.sas" >prune-azure.destination
echo "Give only backups-azure.sas to the nodes. Check the signatures:"
echo "keymesh backup probe '$place=backups-azure.sas' --read-from '$place=restore-azure.sas'"
