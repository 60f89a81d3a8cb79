# Runs the functions with the commands of personal-keys.md. $1 is the admin's key file, and standard input is a terminal.
echo age1software1qqqqqqqqw30fg8 > token.recipients
echo AGE-PLUGIN-SOFTWARE-1QQQQQQQQQ3Y20M > token.identity
mkdir token
export TOKEN=$PWD/token SSH_ASKPASS=$PWD/type SSH_ASKPASS_REQUIRE=force
admin() { keymesh --context ../context.toml "$@"; }
fails() { if "$@" > said 2>&1; then cat said; exit 1; fi; }

# A person. Only the agent has the key afterwards.
export KEYMESH_CONTEXT=$PWD/context.toml
cp ../context.toml .
encrypt_persons_key
test ! -e ann.key
admin role grant ann=ann.key.pub auditor
fails keymesh key list
each_morning
keymesh key list

# A holder, whose passphrase is typed.
encrypt_holders_key
test ! -e dan.holder-key
chmod 600 dan.holder-key.age
fails keymesh holder show dan.holder --holder dan.holder-key.age
grep 'encrypted with age' said
keymesh holder new eve --out eve.holder-key
admin root holders dan.holder eve.holder --threshold 2 --yes
admin root status --wait=2m
admin root drill
answer_request
test -s dan.admins

# An existing key gets a passphrase, which a timer has to pass in a file.
cp eve.holder-key before
keymesh holder protect eve.holder-key
fails cmp before eve.holder-key
open='setsid -w keymesh holder open drill.request --holder eve.holder-key'
fails $open
grep KEYMESH_HOLDER_PASSPHRASE_FILE said
KEYMESH_HOLDER_PASSPHRASE_FILE=token.identity fails $open
grep 'does not contain the passphrase' said
./type > passphrase
KEYMESH_HOLDER_PASSPHRASE_FILE=passphrase $open
admin root drill drill-dan.answer drill-eve.answer
keymesh holder protect eve.holder-key --remove
cmp before eve.holder-key

# Nothing opens without the token.
mv token unplugged
fails answer_request
