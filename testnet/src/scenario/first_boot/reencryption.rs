//! The case in which a mounted disk gets a new key for its data, despite interruptions.

use super::FirstBoot;
use super::site::Image;
use super::workload::Service;
use crate::guest::cloud_disks::Provider;
use crate::report::Step;

/// Defines `begin`, which starts the command as a job, and returns once `cryptsetup` rewrites a part.
const FUNCTIONS: &str = r#"set -m
cd /root
disk=/dev/sda
again="keymesh-agent volume reencrypt --file $disk --key-file recovery.txt"
data_key() { cryptsetup luksDump --dump-json-metadata $disk | grep '"digest"'; }
begin() {
    $again >job.log 2>&1 &
    job=$!
    until head -c 16384 $disk | grep -a in-reencryption >/dev/null; do kill -0 $job || { cat job.log; exit 1; }; done
}
is_intact() {
    sync; echo 3 >/proc/sys/vm/drop_caches
    sha256sum --check --quiet sums
    keymesh-agent volume status --check --file $disk
    cryptsetup open --test-passphrase --key-file recovery.txt $disk
    if [ "$(data_key)" = "$(cat data_key)" ]; then exit 1; fi
    data_key >data_key; sync
}"#;

const PREPARE: &str = "keymesh-agent volume recovery --file $disk --save /run/recovery.txt; cp /run/recovery.txt .
head -c 16M /dev/urandom >$mount/large
sha256sum $mount/large >sums
data_key >data_key; sync";

/// Signals the job as a terminal does, while a file is written.
const SIGNALS: &str = r#"for signal in INT HUP; do
    head -c 4M /dev/urandom >$signal
    sha256sum $signal | sed "s|$signal|$mount/$signal|" >>sums
    begin
    kill -$signal -- -$job
    dd if=$signal of=$mount/$signal conv=fsync
    wait $job || $again
    is_intact
done"#;

/// Leaves a part of the disk suspended.
const KILL: &str = "begin
kill -KILL -- -$job
while pidof cryptsetup; do sleep 1; done >/dev/null
if $again 2>refusal; then exit 1; fi
grep 'reset the machine' refusal
sync refusal";

const CONTINUE: &str = "$again\nis_intact";

pub(super) const REENCRYPTION: Step<FirstBoot> = Step {
    name: "reencrypt",
    title: "A mounted disk is encrypted again: with writes, Ctrl-C, a closed terminal, a kill and a power cut",
    run: |scenario, report| {
        let (_, member) = scenario.launch("again", Image::complete(Provider::Gcp, Service::Disabled))?;
        member.machine.disks.add_data();
        member.boot("")?;
        member.expect_service(report)?;
        for script in [PREPARE, SIGNALS, KILL] {
            member.run(&format!("{FUNCTIONS}\n{script}"))?;
        }
        member.cut_power()?;
        member.boot("")?;
        member.expect_service(report)?;
        member.run(&format!("{FUNCTIONS}\n{CONTINUE}")).map(drop)
    },
};
