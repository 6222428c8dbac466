//! Measures the write-ahead log: the number of syncs for a group of proposals, the bytes that reach
//! the device for a single small record, and the time of a sync.
//!
//! Run it with `cargo bench --bench wal`. Bytes are counted at the block device, below the file
//! system. This needs root, because the benchmark mounts a new ext4 on a loop device. Without root,
//! it skips this part and says so. (The kernel's I/O counters of the process are useless here,
//! because they count whole folios of the page cache.)

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, io};

use solder_base::types::{
    Bugs, ClusterId, Command as Asked, Entry, EntryId, Index, Membership, NodeId, Payload,
    ProposalId, PutRequest,
};
use solder_wal::{Options, Record, StoreCheckpoint, Wal, WalDirectory};
use test_support::sim_disk::SimDisk;

const RECORD_BYTES: usize = 200;
const TOGETHER: u64 = 64;
const ROUNDS: u64 = 1000;

fn main() {
    syncs_of_a_group();
    let here = env::temp_dir();
    match LoopDevice::new(&here) {
        Ok(device) => at_the_device(&device),
        Err(error) => {
            println!("SKIPPED: bytes at the block device: no loop device: {error} (root is needed)")
        }
    }
    let directory = tempfile::tempdir().expect("a directory");
    times(&format!("in {}", here.display()), directory.path());
}

fn members() -> Membership {
    Membership::from_voters([NodeId(1)])
}

fn options() -> Options {
    Options {
        segment_bytes: Options::SEGMENT_BYTES,
        cluster: ClusterId(1),
        member: NodeId(1),
        bugs: Bugs::default(),
    }
}

fn open<D: solder_wal::Disk>(disk: D) -> Wal<D> {
    let members = members();
    let known = StoreCheckpoint { applied: Index(0), catching_up: false, members: &members };
    Wal::open(disk, options(), known, fastrand::Rng::with_seed(1)).expect("an empty disk").0
}

/// A put whose record is about `RECORD_BYTES` long.
fn record(index: u64) -> Record {
    let (key, value) = (format!("bench/{index:010}"), "v".repeat(RECORD_BYTES - 40));
    let request = PutRequest {
        key: key.as_str().into(),
        value: value.as_str().into(),
        ..PutRequest::default()
    };
    let id = ProposalId { origin: NodeId(1), number: index };
    let payload = Payload::Command { id, data: Asked::Put(request).encode() };
    Record::Entry(Entry { id: EntryId::new(1, index), payload })
}

/// Writes `count` records, beginning with `index`, and syncs them as one group. Then releases the
/// log up to `index`, as for a store that keeps up.
fn group<D: solder_wal::Disk>(wal: &mut Wal<D>, index: u64, count: u64, members: &Membership) {
    let records: Vec<Record> = (index..index + count).map(record).collect();
    wal.write(&records, members).expect("room");
    wal.sync().expect("a good disk");
    wal.release(Index(index));
    wal.ensure_spare().expect("space");
}

fn syncs_of_a_group() {
    let twin = SimDisk::new();
    let mut wal = open(twin.clone());
    let before = twin.counts();
    group(&mut wal, 1, TOGETHER, &members());
    let after = twin.counts();
    println!(
        "{TOGETHER} proposals in one group: {} sync, {} bytes written",
        after.syncs - before.syncs,
        after.bytes_written - before.bytes_written
    );
}

fn at_the_device(device: &LoopDevice) {
    let path = device.mount.join("wal");
    let mut wal = open(WalDirectory::open(&path).expect("a directory"));
    let members = members();
    // First, the file system must write what the creation of the files has left in its journal.
    group(&mut wal, 1, 1, &members);
    device.quiet();
    let (before, began) = (device.written(), Instant::now());
    for index in 2..2 + ROUNDS {
        group(&mut wal, index, 1, &members);
    }
    let (took, after) = (began.elapsed(), device.written());
    println!(
        "one record of {RECORD_BYTES} bytes alone, on ext4 over a loop device: {:.0} bytes at the device ({ROUNDS} \
         times in {took:.1?})",
        (after - before) as f64 / ROUNDS as f64,
    );
    device.quiet();
    println!(
        "  and in the 6 s after the last one: {} bytes (time stamps of the file)",
        device.written() - after
    );
    times("on ext4 over the loop device", &device.mount.join("times"));
}

fn times(place: &str, path: &Path) {
    let mut wal = open(WalDirectory::open(path).expect("a directory"));
    let members = members();
    let mut index = 1;
    for count in [1, TOGETHER] {
        let mut took: Vec<Duration> = Vec::new();
        for _ in 0..ROUNDS / 4 {
            let began = Instant::now();
            group(&mut wal, index, count, &members);
            took.push(began.elapsed());
            index += count;
        }
        took.sort_unstable();
        let (half, most) = (took[took.len() / 2], took[took.len() * 99 / 100]);
        println!("{count:>2} records and a sync, {place}: {half:.1?} (median), {most:.1?} (99 %)");
    }
}

/// A new ext4 on a loop device over a temporary file. All of it is removed on drop.
struct LoopDevice {
    mount: PathBuf,
    device: String,
    // Last, so that it is removed after the unmount.
    _directory: tempfile::TempDir,
}

impl LoopDevice {
    fn new(place: &Path) -> io::Result<LoopDevice> {
        let directory = tempfile::tempdir_in(place)?;
        let (image, mount) = (directory.path().join("image"), directory.path().join("mount"));
        fs::create_dir(&mount)?;
        fs::File::create(&image)?.set_len(128 << 20)?;
        run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image))?;
        let device = run(Command::new("losetup").args(["--find", "--show"]).arg(&image))?;
        let device = device.trim().to_owned();
        let mounted = LoopDevice { mount, device, _directory: directory };
        run(Command::new("mount")
            .args(["-o", "noatime"])
            .arg(&mounted.device)
            .arg(&mounted.mount))?;
        Ok(mounted)
    }

    /// Waits until the file system has nothing more to write. Its journal commits every 5 s.
    fn quiet(&self) {
        std::thread::sleep(Duration::from_secs(6));
    }

    /// Returns the number of bytes written to the device so far. The seventh number in `stat`
    /// counts sectors of 512 bytes (Documentation/block/stat.rst).
    fn written(&self) -> u64 {
        let name = self.device.trim_start_matches("/dev/");
        let stat = fs::read_to_string(format!("/sys/block/{name}/stat")).expect("a block device");
        let sectors = stat.split_whitespace().nth(6).and_then(|number| number.parse::<u64>().ok());
        sectors.expect("a number") * 512
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        // Errors are ignored, because `new` may have failed before the mount.
        let _ = run(Command::new("umount").arg(&self.mount));
        let _ = run(Command::new("losetup").arg("--detach").arg(&self.device));
    }
}

fn run(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(io::Error::other(format!(
            "{}: {}",
            command.get_program().display(),
            String::from_utf8_lossy(&output.stderr).trim()
        )))
    }
}
