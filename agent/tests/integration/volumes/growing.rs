//! Tests disks that grow to a size that is not a multiple of their volume's sectors. The partitions are real.

use std::fs::{self, File};
use std::io::{Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use keymesh_agent::luks::layout::Layout;
use keymesh_agent::passphrase::Passphrase;
use keymesh_agent::prompts::answerer::Answerer;
use keymesh_agent::prompts::release::{Delay, Request, Source};
use keymesh_agent::prompts::{Answer, Prompt, Prompts};
use keymesh_client::programs;

use super::open::DEVICE_MAPPER;
use super::{Setup, stand_in};
use crate::packages;
use crate::support::{key, status, stderr};

const MIB: u64 = 1 << 20;

/// The size that `growpart` gives to the only partition of a disk of 64 MiB. The table's copy takes 33 sectors.
const GROWN: u64 = 63 * MIB - 33 * 512;

/// The part of such a partition that sectors of 4,096 bytes fill.
const USABLE: u64 = GROWN - GROWN % 4096;

/// A loop device, which is detached when this is dropped.
struct Disk(String);

impl Disk {
    fn attach(file: &str) -> Self {
        Self(shell(&format!("losetup --find --show --partscan '{file}'")))
    }

    /// Creates a disk of 64 MiB whose partition of 32 MiB starts with `content`.
    fn partitioned(setup: &Setup, content: &[u8]) -> Self {
        if programs::find("sfdisk").is_none() {
            packages::install("fdisk");
        }
        let file = setup.agent.path("disk.img");
        shell(&format!("truncate -s 64M '{file}'; echo 1MiB,32MiB | sfdisk --quiet --label gpt '{file}'"));
        File::options().write(true).open(&file).and_then(|disk| disk.write_all_at(content, MIB)).expect("written");
        let disk = Self::attach(&file);
        shell(&format!("partx --update {}", disk.0));
        disk
    }

    /// Creates a disk whose partition has a volume with sectors of 4,096 bytes.
    fn with_volume(setup: &Setup) -> Self {
        let file = setup.formatted("volume.img");
        assert_eq!(sector_size(&file), 4096);
        Self::partitioned(setup, &fs::read(file).expect("the volume"))
    }

    fn partition(&self) -> String {
        format!("{}p1", self.0)
    }

    /// Does what `growpart` does.
    fn grow_partition(&self) {
        let sfdisk = "sfdisk --quiet --no-reread --no-tell-kernel --partno 1";
        shell(&format!("echo ,{} | flock {1} {sfdisk} {1}; partx --update {1}", GROWN / 512, self.0));
        shell("! command -v udevadm || udevadm settle || :");
        assert_eq!(size(&self.partition()), GROWN);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("/usr/sbin/losetup").args(["--detach", &self.0]).output();
    }
}

fn shell(script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).env("PATH", "/usr/sbin:/usr/bin").output().expect("it runs");
    assert!(output.status.success(), "{script}: {}", stderr(&output));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

fn size(volume: &str) -> u64 {
    File::open(volume).and_then(|mut file| file.seek(SeekFrom::End(0))).expect("a size")
}

fn resize(file: &str, bytes: u64) {
    File::options().write(true).open(file).and_then(|file| file.set_len(bytes)).expect("resized");
}

fn sector_size(volume: &str) -> u64 {
    Layout::read(Path::new(volume)).expect("a header").expect("a usual one").sector_size
}

#[track_caller]
fn volume(setup: &Setup, expected: i32, words: &[&str]) -> Output {
    let output = stand_in::run(&setup.agent, DEVICE_MAPPER, &[&["volume"], words].concat());
    assert_eq!(status(&output), expected, "{words:?}: {}", stderr(&output));
    output
}

/// Asserts that both checks exit with this status. Returns the error of the second.
#[track_caller]
fn checks(setup: &Setup, expected: i32, file: &str) -> String {
    volume(setup, expected, &["status", "--check", "--file", file]);
    stderr(&volume(setup, expected, &["unlock", "--test", "--file", file]))
}

#[test]
fn a_new_volume_fits_every_size_of_its_partition() {
    let setup = Setup::new();
    let disk = Disk::partitioned(&setup, &[]);
    // A loop device cannot have physical sectors that are larger than its logical ones, as the clouds' disks have.
    let large_sectors = r#"case "$*" in *--sector-size*) ;; luksFormat*) set -- --sector-size=4096 "$@" ;; esac
exec ./real "$@""#;
    let format = ["volume", "format", "--file", &disk.partition(), "--key", &key()];
    let made = stand_in::run(&setup.agent, large_sectors, &format);
    assert_eq!((status(&made), sector_size(&disk.partition())), (0, 512), "{}", stderr(&made));
    disk.grow_partition();
    checks(&setup, 0, &disk.partition());
    volume(&setup, 0, &["open", "--file", &disk.partition(), "data"]);
    assert_eq!(size(&disk.partition()), GROWN);
}

#[test]
fn a_volume_with_large_sectors_opens_and_grows_on_a_grown_partition() {
    let setup = Setup::new();
    let disk = Disk::with_volume(&setup);
    let partition = disk.partition();
    volume(&setup, 0, &["open", "--file", &partition, "data"]);
    disk.grow_partition();
    let table = shell(&format!("sfdisk --dump {}", disk.0));
    assert!(checks(&setup, 5, &partition).contains(&format!("keymesh-agent volume grow --file {partition}")));
    assert_eq!(size(&partition), GROWN, "a check must change nothing");
    volume(&setup, 0, &["grow", "data"]);
    checks(&setup, 0, &partition);
    assert_eq!((size(&partition), shell(&format!("sfdisk --dump {}", disk.0))), (USABLE, table));

    // After a restart, the kernel has the size in the table again.
    for open in [&["open", "data"][..], &["open", "data", "--read-only"], &["unlock", "data"], &["grow"]] {
        volume(&setup, 0, &["close", "--file", &partition]);
        disk.grow_partition();
        volume(&setup, 0, &[open, &["--file", &partition]].concat());
        assert_eq!(size(&partition), USABLE, "{open:?}");
    }
}

#[test]
fn a_file_is_rounded_up_unless_its_end_is_missing() {
    let setup = Setup::new();
    let file = setup.formatted("data.img");
    resize(&file, 32 * MIB - 512);
    checks(&setup, 5, &file);
    volume(&setup, 5, &["grow", "--file", &file]);
    volume(&setup, 5, &["open", "--file", &file, "data", "--read-only"]);
    assert_eq!(size(&file), 32 * MIB - 512);

    resize(&file, 32 * MIB);
    for _ in 0..2 {
        volume(&setup, 0, &["grow", "--file", &file, "--size", "40000000"]);
        assert_eq!(size(&file), 40_001_536);
    }
    for (mib, repair) in [(40, &["grow"][..]), (41, &["open", "data"])] {
        resize(&file, mib * MIB + 512);
        checks(&setup, 5, &file);
        volume(&setup, 0, &[repair, &["--file", &file]].concat());
        assert_eq!(size(&file), mib * MIB + 4096);
        checks(&setup, 0, &file);
    }
}

#[test]
fn a_whole_disk_with_an_odd_size_gets_a_command_that_works() {
    let setup = Setup::new();
    let file = setup.formatted("data.img");
    resize(&file, GROWN);
    let (disk, releases) = (Disk::attach(&file), setup.releases());
    checks(&setup, 5, &disk.0);
    volume(&setup, 5, &["grow", "--file", &disk.0]);
    let refused = stderr(&volume(&setup, 5, &["open", "--file", &disk.0, "data"]));
    assert_eq!((size(&disk.0), setup.releases()), (GROWN, releases));
    let part = Disk(shell(&refused[refused.find("losetup").expect("a command")..]));
    assert_eq!(size(&part.0), USABLE);
    volume(&setup, 0, &["open", "--file", &part.0, "data"]);
}

/// One prompt that stays open.
struct Console(Prompt);

impl Prompts for Console {
    fn open(&mut self) -> Vec<Prompt> {
        vec![self.0.clone()]
    }

    fn wait(&mut self, _: Duration) {}

    fn answer(&mut self, _: &Prompt, _: &Passphrase) -> Answer {
        Answer::Gone
    }
}

/// A mesh that is down.
struct Outage;

impl Source for Outage {
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>> {
        requests.iter().map(|_| Err(Delay::Unreachable("outage".to_owned()))).collect()
    }

    fn instance(&mut self) -> Option<String> {
        None
    }
}

#[test]
fn a_prompt_finds_a_size_that_fits_even_if_a_person_has_to_answer_it() {
    let prompt = |volume: &str| {
        let (console, (lines, said)) = (Console(Prompt { serial: "1".into(), volume: volume.into() }), mpsc::channel());
        Answerer::new(console, Outage, Vec::new(), move |line| _ = lines.send(line.to_owned())).step(Instant::now());
        said.try_iter().collect::<String>()
    };
    let setup = Setup::new();
    let disk = Disk::with_volume(&setup);
    disk.grow_partition();
    assert!(prompt(&disk.partition()).contains("outage"));
    assert_eq!(size(&disk.partition()), USABLE);

    // The kernel would refuse the right key, too, so the console names that problem.
    let file = setup.formatted("whole.img");
    resize(&file, GROWN);
    let said = prompt(&Disk::attach(&file).0);
    assert!(said.contains("4096") && !said.contains("outage"), "{said}");
}
