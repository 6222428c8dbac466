//! `backup --full --keep N DIR`: names a board's next backup, and deletes its oldest backups.
//!
//! A backup is named `BOARD-20260501T060708Z.backup`, without the colons that FAT forbids. Its time
//! is later than that of every existing backup, even if the clock has gone back. The order of the
//! names is therefore the order in which the backups were made.
//!
//! A name does not identify a cluster: a reflashed board has its old name and an empty store. So a
//! backup is deleted only if the new backup *supersedes* it, by continuing the same history.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use rustix::fs::{FlockOperation, flock};
use rustix::io::retry_on_intr;
use solder_base::input::percent_encode;
use solder_base::system::if_exists;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_datadir::offline::BackupRelation;

use crate::file::read_cluster;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const COMPLETE_SUFFIX: &str = ".backup";
const PARTIAL_SUFFIX: &str = ".backup.part";

/// One new backup in a directory. No backup is deleted before [`Rotation::finish`].
pub struct Rotation {
    file: PathBuf,
    /// The backups with this board's name, oldest first.
    existing: Vec<PathBuf>,
    keep: NonZeroUsize,
    /// Keeps a second command from choosing the same name, or deleting the partial file.
    _locked_dir: File,
}

/// What became of the earlier backups with this board's name.
#[derive(Default)]
pub struct RotationOutcome {
    pub deleted: Vec<PathBuf>,
    /// These are from another cluster, or unreadable. They stay, and do not count as backups.
    pub foreign: Vec<PathBuf>,
}

impl Rotation {
    pub fn begin(dir: &Path, board: &str, keep: NonZeroUsize) -> CliResult<Rotation> {
        Rotation::begin_at(dir, board, keep, Offset::UTC.to_datetime(Timestamp::now()))
    }

    fn begin_at(dir: &Path, board: &str, keep: NonZeroUsize, now: DateTime) -> CliResult<Rotation> {
        let locked_dir = lock(dir).map_err(|error| directory_error(dir, &error))?;
        let series = Series { dir, prefix: percent_encode(board, &[]) + "-" };
        let list = |suffix| series.list(suffix).map_err(|error| directory_error(dir, &error));

        // A power cut leaves a partial file, whose space the new backup may need.
        for time in list(PARTIAL_SUFFIX)? {
            delete(&series.path(time, PARTIAL_SUFFIX))?;
        }

        let existing = list(COMPLETE_SUFFIX)?;
        let time = match existing.last() {
            Some(newest) => now.max(newest.checked_add(SignedDuration::from_secs(1))?),
            None => now,
        };

        Ok(Rotation {
            file: series.path(time, COMPLETE_SUFFIX),
            keep,
            existing: existing.iter().map(|&time| series.path(time, COMPLETE_SUFFIX)).collect(),
            _locked_dir: locked_dir,
        })
    }

    /// Where to write the new backup.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Deletes the oldest of the backups that the new backup supersedes. It must be durable.
    pub fn finish(self) -> CliResult<RotationOutcome> {
        self.finish_with(supersedes)
    }

    fn finish_with(self, supersedes: fn(&Path, &Path) -> bool) -> CliResult<RotationOutcome> {
        let (mut surplus, foreign): (Vec<_>, Vec<_>) =
            self.existing.into_iter().partition(|old| supersedes(&self.file, old));
        surplus.truncate(surplus.len().saturating_sub(self.keep.get() - 1));

        for path in &surplus {
            delete(path).map_err(|error| {
                error.map_message(|reason| format!("saved {}, but {reason}", self.file.display()))
            })?;
        }
        Ok(RotationOutcome { deleted: surplus, foreign })
    }
}

/// Whether `new` is a later backup of the cluster of `old`, or of a cluster that was restored from
/// there. Reads only the beginning of each store.
fn supersedes(new: &Path, old: &Path) -> bool {
    let (Ok(new), Ok(old)) = (read_cluster(new), read_cluster(old)) else { return false };
    let has_same_ca = false;
    new.relation_to(&old, has_same_ca) == BackupRelation::Newer
}

/// The backups of one board in a directory, which other boards and programs may use too.
struct Series<'a> {
    dir: &'a Path,
    prefix: String,
}

impl Series<'_> {
    fn path(&self, time: DateTime, suffix: &str) -> PathBuf {
        self.dir.join(format!("{}{}{suffix}", self.prefix, time.strftime(TIME_FORMAT)))
    }

    /// The inverse of `path`.
    fn time_of(&self, path: &Path, suffix: &str) -> Option<DateTime> {
        let name = path.file_name()?.to_str()?;
        let text = name.strip_prefix(&self.prefix)?.strip_suffix(suffix)?;
        let time = DateTime::strptime(TIME_FORMAT, text).ok()?;

        // The parser also accepts a sign, and numbers without leading zeros.
        (time.year() > 0 && self.path(time, suffix) == path).then_some(time)
    }

    /// The times of the board's files with this suffix, oldest first.
    fn list(&self, suffix: &str) -> io::Result<Vec<DateTime>> {
        let mut times = Vec::new();
        for entry in fs::read_dir(self.dir)? {
            let entry = entry?;
            if let Some(time) = self.time_of(&entry.path(), suffix)
                && entry.file_type()?.is_file()
            {
                times.push(time);
            }
        }

        times.sort_unstable();
        Ok(times)
    }

    /// The readable backups that no later backup supersedes, newest first.
    fn newest(&self) -> Vec<PathBuf> {
        let mut newest: Vec<PathBuf> = Vec::new();
        for time in self.list(COMPLETE_SUFFIX).unwrap_or_default().into_iter().rev() {
            let path = self.path(time, COMPLETE_SUFFIX);
            if read_cluster(&path).is_ok() && !newest.iter().any(|new| supersedes(new, &path)) {
                newest.push(path);
            }
        }
        newest
    }
}

/// The newest backup of each board and cluster in `dir`. Empty if the directory is unreadable.
pub(crate) fn newest_backups(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut prefixes = BTreeSet::new();
    for entry in entries.flatten() {
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(COMPLETE_SUFFIX)
            && let Some((board, _time)) = name.rsplit_once('-')
        {
            prefixes.insert(format!("{board}-"));
        }
    }

    prefixes.into_iter().flat_map(|prefix| Series { dir, prefix }.newest()).collect()
}

fn lock(dir: &Path) -> io::Result<File> {
    let handle = File::open(dir)?;
    // Some network file systems have no locks.
    let _ = retry_on_intr(|| flock(&handle, FlockOperation::LockExclusive));
    Ok(handle)
}

fn delete(path: &Path) -> CliResult {
    if_exists(fs::remove_file(path)).map(drop).map_err(|error| {
        CliError::file(path, &error).map_message(|reason| format!("cannot delete {reason}"))
    })
}

fn directory_error(dir: &Path, error: &io::Error) -> CliError {
    let path = dir.display();
    match error.kind() {
        // Creating it would put the backups on the SD card whenever their disk is missing.
        io::ErrorKind::NotFound => CliError::other(format!(
            "the directory {path} does not exist. Mount its disk, or create the directory"
        ))
        .with_code(ErrorCode::of_io(error)),
        io::ErrorKind::NotADirectory => CliError::usage(format!(
            "{path} is not a directory. With --keep, pass the directory for the backups"
        )),
        _ => CliError::file(dir, error),
    }
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;
    use tempfile::TempDir;

    use super::*;

    fn begin(dir: &Path, keep: usize, day: i8) -> CliResult<Rotation> {
        let keep = NonZeroUsize::new(keep).expect("a positive number");
        Rotation::begin_at(dir, "hall", keep, date(2026, 5, day).at(6, 7, 8, 9))
    }

    fn back_up(dir: &TempDir, keep: usize, day: i8) {
        let rotation = begin(dir.path(), keep, day).expect("the directory exists");
        fs::write(rotation.file(), format!("day {day}")).expect("free space");
        rotation.finish_with(|_, _| true).expect("the test owns the files");
    }

    /// The contents of all files, in the order of their names.
    fn contents(dir: &TempDir) -> Vec<String> {
        let entries = fs::read_dir(dir).expect("the directory exists");
        let mut paths: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        paths.iter().map(|path| fs::read_to_string(path).expect("a text file")).collect()
    }

    #[test]
    fn keeps_the_last_backups_wherever_the_clock_goes() {
        let dir = TempDir::new().expect("a temporary directory");
        let days = [10, 11, 12, 13, 2, 3, 3, 12, 20, 1];

        for (index, &day) in days.iter().enumerate() {
            back_up(&dir, 3, day);

            let last_days = &days[index.saturating_sub(2)..=index];
            let expected: Vec<_> = last_days.iter().map(|day| format!("day {day}")).collect();
            assert_eq!(contents(&dir), expected);
        }
        assert!(dir.path().join("hall-20260520T060708Z.backup").exists());
    }

    #[test]
    fn a_failed_backup_deletes_only_partial_files() {
        let dir = TempDir::new().expect("a temporary directory");
        back_up(&dir, 2, 1);
        back_up(&dir, 2, 2);
        fs::write(dir.path().join("hall-20260503T060708Z.backup.part"), "").expect("free space");

        drop(begin(dir.path(), 1, 4).expect("the directory exists"));

        assert_eq!(contents(&dir), ["day 1", "day 2"]);
    }

    #[test]
    fn leaves_other_files_alone() {
        let dir = TempDir::new().expect("a temporary directory");
        let others = [
            "hall-2-20260101T000000Z.backup",
            "hall--20260101T000000Z.backup",
            "hall-20260101T000000Z.backup.gpg",
            "hall-2026011T000000Z.backup",
            "hall-before-upgrade.backup",
            "shed-20260101T000000Z.backup",
            "shed-20260101T000000Z.backup.part",
        ];
        for name in others {
            fs::write(dir.path().join(name), "").expect("free space");
        }

        back_up(&dir, 1, 1);

        assert_eq!(contents(&dir).len(), others.len() + 1);
    }

    #[test]
    fn rejects_a_missing_directory() {
        let dir = TempDir::new().expect("a temporary directory");

        let error = begin(&dir.path().join("usb"), 1, 1).err().expect("an error");

        assert!(error.to_string().contains("Mount its disk"), "{error}");
    }
}
