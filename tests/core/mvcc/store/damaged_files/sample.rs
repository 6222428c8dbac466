//! A real LMDB file with a history, and the kinds of damage that an SD card does to it.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use solder_base::types::{Entry, EntryId, LeaseId, Revision};
use solder_mvcc::store::LmdbOptions;
use test_support::store::StoreExt as _;

use crate::mvcc::store::commands::{
    add_user, command_payload, compact, delete, grant_lease, put_with_lease,
};
use crate::mvcc::store::fixture::StoreFixture;

pub(super) const LMDB_OPTIONS: LmdbOptions =
    LmdbOptions { map_bytes: 8 << 20, map_bytes_max: 1 << 28, headroom_bytes: 0 };

pub(super) const KEYS: u32 = 400;
pub(super) const ENTRIES: usize = 1200;
const FLUSHES: usize = 12;
const WORD: usize = size_of::<usize>();

pub(super) fn key(number: u32) -> String {
    format!("house/room-{}/setting-{number:03}", number % 7)
}

/// The entries that the sample has applied.
pub(super) fn entries() -> Vec<Entry> {
    let mut rng = Rng::with_seed(1);
    let mut commands = vec![grant_lease(LeaseId(1), 60), grant_lease(LeaseId(2), 90)];
    for step in 2..ENTRIES as i64 {
        let key = key(rng.u32(..KEYS));
        let value = vec![rng.u8(..); if step % 150 == 0 { 5000 } else { rng.usize(..60) }];
        commands.push(match step {
            _ if step % 250 == 0 => add_user(&format!("user{step}")),
            _ if step % 333 == 0 => compact(Revision(step - 200)),
            _ if step % 8 == 1 => delete(key),
            _ => put_with_lease(key, value, LeaseId(rng.i64(0..3))),
        });
    }

    let entry =
        |(index, command)| Entry { id: EntryId::new(1, index), payload: command_payload(command) };
    (1..).zip(&commands).map(entry).collect()
}

/// A directory with a copy of the file after each flush.
pub(super) struct Sample(pub(super) PathBuf);

impl Sample {
    pub(super) fn create(&self) -> StoreFixture {
        let db = self.0.join("original");
        let mut fixture = StoreFixture::on_lmdb(&db, &LMDB_OPTIONS);
        let entries = entries();
        for (flush, entries) in entries.chunks(entries.len() / FLUSHES).enumerate() {
            for entry in entries {
                fixture.store.apply_fully(entry).unwrap();
            }
            fixture.flush();
            fs::copy(db.join("data.mdb"), self.after_flush(flush)).unwrap();
        }
        fixture
    }

    fn after_flush(&self, flush: usize) -> PathBuf {
        self.0.join(format!("flush-{flush}"))
    }

    pub(super) fn copy_to(&self, db: &Path) {
        fs::create_dir(db).unwrap();
        fs::copy(self.after_flush(FLUSHES - 1), db.join("data.mdb")).unwrap();
    }

    /// Chooses a flipped bit, a zeroed page or a stale page, among the pages in use.
    pub(super) fn random_damage(&self, rng: &mut Rng) -> Damage {
        let file = fs::read(self.after_flush(FLUSHES - 1)).unwrap();
        let page_bytes = rustix::param::page_size().min(32 << 10);
        let pages = pages_in_use(&file, page_bytes);
        let kind = rng.u8(..4);

        loop {
            // The first pages are the headers and the roots.
            let choices = if rng.u8(..3) == 0 { 10 } else { pages.len() };
            let offset = pages[rng.usize(..choices)] * page_bytes;
            let intact = &file[offset..offset + page_bytes];

            let mut page = intact.to_vec();
            match kind {
                0 => page.fill(0),
                1 => {
                    let earlier = File::open(self.after_flush(rng.usize(..FLUSHES))).unwrap();
                    earlier.read_at(&mut page, offset as u64).unwrap();
                }
                _ => {
                    // A page fills from both ends.
                    let places = [0..160, page_bytes - 300..page_bytes, 0..page_bytes];
                    let place = rng.choice(places).unwrap();
                    page[rng.usize(place)] ^= 1 << rng.u8(..8);
                }
            }
            if page != intact {
                return Damage { offset: offset as u64, page };
            }
        }
    }
}

pub(super) struct Damage {
    offset: u64,
    page: Vec<u8>,
}

impl Damage {
    pub(super) fn apply(&self, db: &Path) {
        let file = File::options().write(true).open(db.join("data.mdb")).unwrap();
        file.write_all_at(&self.page, self.offset).unwrap();
    }
}

/// Walks an intact little-endian file breadth first, without the code under test. The layout is
/// drawn in `src/core/mvcc/store/damage/pages/page.rs`.
fn pages_in_use(file: &[u8], page_bytes: usize) -> Vec<usize> {
    const HEADER: usize = WORD + 8;
    const TREE: usize = 8 + 5 * WORD;
    let word = |at: usize| usize::from_le_bytes(file[at..at + WORD].try_into().unwrap());
    let short = |at: usize| usize::from(u16::from_le_bytes([file[at], file[at + 1]]));
    let root = |tree: usize| word(tree + TREE - WORD);

    let trees = [0, page_bytes].map(|header| header + HEADER + 8 + 2 * WORD);
    let trees = trees.into_iter().max_by_key(|trees| word(trees + 2 * TREE + WORD)).unwrap();
    let mut pages = vec![0, 1, root(trees), root(trees + TREE)];
    let mut large_values = Vec::new();

    let mut next = 2;
    while let Some(page) = pages.get(next).map(|page| page * page_bytes) {
        next += 1;
        let is_branch = short(page + WORD + 2) == 1;
        for slot in (HEADER..short(page + WORD + 4)).step_by(2) {
            let node = page + short(page + slot);
            let value = node + 8 + short(node + 6);
            match short(node + 4) {
                _ if is_branch => pages.push(short(node)),
                1 => large_values.extend(word(value)..=word(value) + short(node) / page_bytes),
                2 => pages.push(root(value)),
                _ => {}
            }
        }
    }
    [pages, large_values].concat()
}
