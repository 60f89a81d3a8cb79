#!/bin/sh
# Creates the bucket for backups at AWS, and three users. Run it once, as an admin of another account than the nodes'.
# Names of buckets are unique in the world. If this one is taken, change it here and in keymesh_backups of hosts.yml.
set -eu
umask 077
bucket=@NAME@
region=@REGION@
export AWS_REGION=$region AWS_DEFAULT_REGION=$region AWS_PAGER=

set --
[ $region = us-east-1 ] || set -- --create-bucket-configuration LocationConstraint=$region
aws s3api create-bucket --bucket $bucket "$@"

# The right to write would also let a node overwrite objects.
aws s3api put-bucket-policy --bucket $bucket --policy '{"Version": "2012-10-17", "Statement": [{
    "Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::'$bucket'/*",
    "Condition": {"Null": {"s3:if-none-match": "true"}}}]}'

# Creates a user, and saves its key: user NAME FILE ACTIONS
user() {
    aws iam create-user --user-name "$bucket-$1" >/dev/null
    aws iam put-user-policy --user-name "$bucket-$1" --policy-name backups --policy-document '{"Version": "2012-10-17",
        "Statement": [{"Effect": "Allow", "Action": ['"$3"'], "Resource": ["arn:aws:s3:::'$bucket'", "arn:aws:s3:::'$bucket'/*"]}]}'
    key=$(aws iam create-access-key --user-name "$bucket-$1" --query 'AccessKey.[AccessKeyId,SecretAccessKey]' --output text)
    printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' $key >"$2"
}
user nodes backups-aws.env '"s3:PutObject"'
user restore restore-aws.env '"s3:ListBucket", "s3:GetObject"'
user prune prune-aws.env '"s3:ListBucket", "s3:GetObject", "s3:DeleteObject"'

place="s3://$bucket?region=$region&credentials"
echo "$place=prune-aws.env" >prune-aws.destination
echo "Give only backups-aws.env to the nodes. New keys work after a few seconds. Then check them:"
echo "keymesh backup probe '$place=backups-aws.env' --read-from '$place=restore-aws.env'"
