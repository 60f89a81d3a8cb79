#!/bin/sh
# Creates the bucket for backups at Google, and the identities that use it. These are attached to machines, and have no keys.
# The commands and rights come from Google's documentation, and were not tried.
# Names of buckets are unique in the world. If this one is taken, change it here and in keymesh_backups of hosts.yml.
set -eu
project=${1:?name the project for the bucket, and then that of the nodes}
nodes=${2:?also name the project of the nodes}
bucket=@NAME@
region=@REGION@

gcloud storage buckets create gs://$bucket --project "$project" --location $region --uniform-bucket-level-access \
    --public-access-prevention

# Creates a service account with a role in the bucket's policy: identity NAME PROJECT ROLE
identity() {
    gcloud iam service-accounts create "$1" --project "$2"
    # A new account is not known everywhere at once.
    sleep 60
    gcloud storage buckets add-iam-policy-binding gs://$bucket --member "serviceAccount:$1@$2.iam.gserviceaccount.com" --role "$3"
}
identity keymesh-nodes "$nodes" roles/storage.objectCreator
identity keymesh-restore "$project" roles/storage.objectViewer
identity keymesh-prune "$project" roles/storage.objectUser

echo "gs://$bucket?credentials=machine" >prune-gcp.destination
echo "Create each node's machine with: --service-account keymesh-nodes@$nodes.iam.gserviceaccount.com --scopes cloud-platform"
echo "Attach keymesh-restore and keymesh-prune in the same way to the machines that restore and prune."
