//! A temporary data directory with a small write-ahead log (WAL).
//!
//! Each WAL file holds one *segment*: two header blocks, and then *batches* of records. The sample
//! WAL has nine batches, and is laid out like this:
//!
//! | File | Batches |
//! |---|---|
//! | `00.seg` | A vote; entry 1; entry 2 |
//! | `01.seg` | Entry 3; entry 4; entry 5 |
//! | `02.seg` | Entry 6; a new term that replaces entries 5 and 6 (two blocks) |
//! | `03.seg` | Entry 7 |
//! | `04.seg` | None: the file is a spare |

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use fastrand::Rng;
use solder_base::types::{
    Command, Entry, EntryId, Index, Membership, Payload, ProposalId, PutRequest,
};
use solder_wal::{Options, Record, Recovered, StoreCheckpoint, Wal, WalDirectory, WalError};
use tempfile::TempDir;
use test_support::Cli;
use test_support::wal::{
    BATCH_HEADER_BYTES, BLOCK, MEMBER, Model, SEGMENT_HEADERS_BYTES, hard_state, members, open,
    options,
};

pub(super) const SEGMENT_BLOCKS: u32 = 5;
pub(super) const SEGMENT_BYTES: usize = SEGMENT_BLOCKS as usize * BLOCK;

/// Offsets in a file that are inside the records of its first and second batch.
pub(super) const IN_FIRST_BATCH: usize = SEGMENT_HEADERS_BYTES + BATCH_HEADER_BYTES + 5;
pub(super) const IN_SECOND_BATCH: usize = IN_FIRST_BATCH + BLOCK;

pub(super) struct WalFiles {
    data_dir: TempDir,
    pub(super) options: Options,
}

impl WalFiles {
    /// Creates a data directory without a WAL.
    pub(super) fn empty() -> WalFiles {
        WalFiles { data_dir: TempDir::new().unwrap(), options: options(SEGMENT_BLOCKS) }
    }

    /// Creates a data directory with the sample WAL of a single voter.
    pub(super) fn sample() -> WalFiles {
        let files = WalFiles::empty();
        write_sample(&files.wal_dir(), &files.options, &members());
        files
    }

    pub(super) fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    pub(super) fn wal_dir(&self) -> PathBuf {
        self.data_dir().join("wal")
    }

    /// Returns the path of a file in the WAL directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.wal_dir().join(name)
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.contents().into_keys().collect()
    }

    /// Returns all files in the WAL directory by name.
    pub(super) fn contents(&self) -> BTreeMap<String, Vec<u8>> {
        read_files(&self.wal_dir())
    }

    /// Writes these files into the WAL directory.
    pub(super) fn restore(&self, contents: &BTreeMap<String, Vec<u8>>) {
        fs::create_dir_all(self.wal_dir()).unwrap();
        for (name, bytes) in contents {
            fs::write(self.path(name), bytes).unwrap();
        }
    }

    /// Opens the WAL as a server with an empty store would.
    pub(super) fn open(&self) -> Result<(Wal<WalDirectory>, Recovered), WalError> {
        // The store has applied 0 entries, and 1 is the seed for the checksums of new segments.
        open(WalDirectory::open(self.wal_dir()).unwrap(), &self.options, 0, 1)
    }

    /// Opens the WAL, and returns its logical content: the term, the vote and the entries.
    #[track_caller]
    pub(super) fn recover(&self) -> Model {
        let (_, recovered) = self.open().unwrap();
        recovered.into()
    }

    pub(super) fn corrupt(&self, name: &str, offset: usize) {
        let mut bytes = fs::read(self.path(name)).unwrap();
        bytes[offset] ^= 0x5a;
        fs::write(self.path(name), bytes).unwrap();
    }

    pub(super) fn truncate(&self, name: &str, length: usize) {
        let file = File::options().write(true).open(self.path(name)).unwrap();
        file.set_len(length as u64).unwrap();
    }

    /// Runs commands in the data directory, so that `.` refers to it.
    pub(super) fn cli(&self) -> Cli {
        Cli::new().current_dir(self.data_dir())
    }
}

pub(super) fn read_files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for file in fs::read_dir(dir).unwrap() {
        let file = file.unwrap();
        files.insert(file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap());
    }
    files
}

/// Creates the sample WAL in `wal_dir`.
pub(super) fn write_sample(wal_dir: &Path, options: &Options, members: &Membership) {
    let disk = WalDirectory::open(wal_dir).unwrap();
    let checkpoint = StoreCheckpoint { applied: Index(0), catching_up: false, members };
    let (mut wal, _) = Wal::open(disk, options.clone(), checkpoint, Rng::with_seed(1)).unwrap();

    let mut model = Model::default();
    for mut records in sample_batches() {
        // Like a server, add a record that marks the earlier entries as committed.
        if let Some(previous) = model.entries.last() {
            records.push(Record::Committed(previous.id));
        }
        wal.write(&records, members).unwrap();
        wal.sync().unwrap();
        // A spare is a file that is prepared in advance to hold the next segment.
        wal.ensure_spare().unwrap();
        model.append(&records);
    }
}

/// Returns what recovery must find in the sample WAL.
pub(super) fn sample_content() -> Model {
    let mut model = Model::default();
    model.append(&sample_batches().concat());
    model
}

/// The released samples in `tests/data` hold the same records, so these must not change.
fn sample_batches() -> Vec<Vec<Record>> {
    let mut batches = vec![vec![hard_state(1, 1)]];
    for index in 1..=6 {
        batches.push(vec![put(1, index, &format!("value {index}"))]);
    }
    batches.push(vec![hard_state(2, 1), put(2, 5, "instead"), put(2, 6, &"long ".repeat(900))]);
    batches.push(vec![put(2, 7, "last")]);
    batches
}

/// Returns an entry that puts the value under `key/INDEX`.
pub(super) fn put(term: u64, index: u64, value: &str) -> Record {
    let key = format!("key/{index}");
    let request =
        PutRequest { key: key.as_str().into(), value: value.into(), ..PutRequest::default() };
    let id = ProposalId { origin: MEMBER, number: index };
    let payload = Payload::Command { id, data: Command::Put(request).encode() };
    Record::Entry(Entry { id: EntryId::new(term, index), payload })
}
