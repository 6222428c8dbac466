//! Counts the crashes inside the store, because a damaged page can crash LMDB or make it loop.
//!
//! The crash handler creates `db/crashes`, and the next start then checks the whole database before
//! it uses it. The file's *size* is the count, so counting needs no disk space. A panic causes the
//! check but does not count: a bug would hit every member, and stop all their stores.

use std::cell::Cell;
use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, thread};

use rustix::fs::{Mode, OFlags, SeekFrom, ftruncate, open, seek};
use solder_base::system::if_exists;

/// After this many crashes, the board starts without its store, so that its devices run. It checks
/// the database afterwards, and waits longer before that check after each further crash.
const CRASHES_MAX: u32 = 3;

static PATH: OnceLock<CString> = OnceLock::new();
static IS_HUNG: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_IN_STORE: Cell<bool> = const { Cell::new(false) };
}

/// Chooses the data directory in which `on_crash` counts.
pub fn count_in(data_dir: &Path) {
    if let Ok(path) = CString::new(path(data_dir).as_os_str().as_bytes()) {
        PATH.get_or_init(|| path);
    }
}

/// Blames the store for the watchdog's signal, which may reach any thread.
pub fn set_hung(is_hung: bool) {
    IS_HUNG.store(is_hung, Ordering::SeqCst);
}

/// Counts this crash if it happened in the store. Async-signal-safe. It does not sync, because the
/// outputs are made safe only afterwards.
pub fn on_crash() {
    let is_in_store = IS_IN_STORE.get() || IS_HUNG.load(Ordering::SeqCst);
    let Some(path) = PATH.get().filter(|_| is_in_store) else { return };

    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
    if let Ok(file) = open(path.as_c_str(), flags, Mode::RUSR | Mode::WUSR)
        && let Ok(count) = seek(&file, SeekFrom::End(0))
        && !thread::panicking()
    {
        // A dying process can do nothing about an error.
        let _ = ftruncate(&file, count + 1);
    }
}

/// Runs `work`, and blames the store if this thread crashes meanwhile.
pub fn in_store<T>(work: impl FnOnce() -> T) -> T {
    let was_in_store = IS_IN_STORE.replace(true);
    let result = work();
    IS_IN_STORE.set(was_in_store);
    result
}

pub fn has_crashed(data_dir: &Path) -> bool {
    path(data_dir).exists()
}

pub(crate) fn keeps_crashing(data_dir: &Path) -> bool {
    count(data_dir) >= CRASHES_MAX
}

/// The number of crashes since the board began to start without its store.
pub fn crashed_rechecks(data_dir: &Path) -> u32 {
    count(data_dir).saturating_sub(CRASHES_MAX)
}

fn count(data_dir: &Path) -> u32 {
    fs::metadata(path(data_dir)).map_or(0, |file| file.len().try_into().unwrap_or(u32::MAX))
}

pub fn forget(data_dir: &Path) {
    if let Err(error) = if_exists(fs::remove_file(path(data_dir))) {
        log::warn!("cannot remove {}: {error}", path(data_dir).display());
    }
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("db/crashes")
}
