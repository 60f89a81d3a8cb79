use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::*;

fn request() -> Request {
    Request { partition: String::new(), file_system: String::new(), from: 256 << 20, to: 64 << 20, nonce: [1; 16] }
}

/// Makes a root whose kernel is in the part that is cut off, and a shrunk copy.
const ROOTS: &str = r#"cd "$0"
    mke2fs -q -t ext4 -b 4096 -J size=4,location=5000 -N 256 old 256M
    seq 300000 >kernel
    yes | head -c 64M >filler
    printf '%s\n' 'mkdir boot' 'cd boot' 'write filler filler' 'write kernel kernel' 'rm filler' | debugfs -w -f - old
    [ "$(debugfs -R 'bmap boot/kernel 0' old)" -gt 16384 ]
    cp old new
    resize2fs -f new 64M"#;

/// Applies the changes of a real `resize2fs` as the table directs them, and cuts the power after each merged chunk.
#[test]
fn the_kernel_stays_readable_at_each_step_of_a_merge() {
    let (folder, request) = (tempfile::tempdir().expect("a folder"), request());
    let shell = |script: &str| run("sh", &["-ec", script, &folder.path().to_string_lossy()], "").expect(script);
    shell(ROOTS);
    let (root, new) = (folder.path().join("old"), fs::read(folder.path().join("new")).expect("read"));
    let (blocks, old) = (Blocks::read(&root).expect("blocks"), fs::read(&root).expect("read"));
    let chunk = |at: u64| at as usize..(at + CHUNK) as usize;
    let disk = File::options().write(true).open(&root).expect("open");
    let (mut end, mut merged) = (0, Vec::new());
    for line in request.table(&blocks, "device", "snapshot").lines() {
        let fields: Vec<&str> = line.split(' ').collect();
        let [start, length, offset] = [0, 1, 4].map(|index| fields[index].parse::<u64>().expect(line) * SECTOR);
        assert!(start == end && offset == start, "{line}");
        end += length;
        for at in (start..end.min(request.to)).step_by(CHUNK as usize).filter(|at| old[chunk(*at)] != new[chunk(*at)]) {
            match fields[3] {
                "device" => disk.write_all_at(&new[chunk(at)], at).expect("written"),
                _ => merged.push(at),
            }
        }
    }
    assert_eq!(end, request.from);

    let at = request.place_of_mark(&blocks).expect("a place");
    disk.write_all_at(&vec![0xff; (STEP + CHANGES) as usize], at).expect("written");
    assert_eq!(request.find_mark(&root).expect("read"), None);
    write(&root, &request.mark(), at).expect("written");
    assert_eq!(request.find_mark(&root).expect("read"), Some(at));
    assert_eq!(Request { nonce: [2; 16], ..request }.find_mark(&root).expect("read"), None);

    // With these options, `debugfs` ignores bitmaps and checksums, as GRUB does.
    let (is_intact, boots) = ("e2fsck -fn $0/old", "debugfs -cn -R 'cat boot/kernel' $0/old | cmp - $0/kernel");
    shell(&format!("{is_intact}; {boots}"));
    let mut random = ChaCha20Rng::seed_from_u64(1);
    merged.sort_by_cached_key(|_| random.next_u32());
    assert!((3..200).contains(&merged.len()), "only metadata waits for the merge: {} chunks", merged.len());
    for at in merged {
        disk.write_all_at(&new[chunk(at)], at).expect("written");
        shell(boots);
    }
    shell(is_intact);
    assert_eq!(FileSystem::read(&root).expect("read").map(|found| found.bytes), Some(64 << 20));
}
