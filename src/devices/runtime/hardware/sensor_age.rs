//! Detects a sensor file that is no longer updated, for the setting `max-age`.
//!
//! A file's age normally follows from its modification time. But a board without a real-time clock
//! may boot with a date in the past, which makes an old file look new. So the file also ages while
//! this process sees the same modification time. A file that is dated in the future at the first
//! read may have any age, so it fails until it changes.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use solder_base::blocking::unblock;

use super::error::FileProblem;

/// File systems round modification times, by up to 2 s on FAT.
const DATE_TOLERANCE: Duration = Duration::from_secs(2);

/// What earlier reads have seen of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileAge {
    /// The latest modification time, and when this process first saw it.
    seen: Option<(SystemTime, Instant)>,
    /// The modification time at the first read, if it was in the future.
    future_date: Option<SystemTime>,
}

impl FileAge {
    /// Fails if the file is older than `max_age`.
    pub(super) async fn check(
        &mut self,
        path: &Path,
        max_age: Duration,
    ) -> Result<(), FileProblem> {
        let path = path.to_owned();
        let modified = unblock(move || fs::metadata(path)?.modified()).await;
        let modified = modified.map_err(FileProblem::Unreadable)?;

        let wall_clock = SystemTime::now();
        if self.seen.is_none() && modified > wall_clock + DATE_TOLERANCE {
            self.future_date = Some(modified);
        }

        let age = self.observe(modified, wall_clock, Instant::now());
        if self.future_date == Some(modified) {
            return Err(FileProblem::FutureDate);
        }
        if age > max_age {
            return Err(FileProblem::Outdated);
        }
        Ok(())
    }

    /// Records the file's modification time, and returns its age.
    fn observe(&mut self, modified: SystemTime, wall_clock: SystemTime, now: Instant) -> Duration {
        let first_seen_at = match self.seen {
            Some((previous, seen_at)) if previous == modified => seen_at,
            _ => now,
        };
        self.seen = Some((modified, first_seen_at));

        let age_by_date = wall_clock.duration_since(modified).unwrap_or_default();
        age_by_date.max(now - first_seen_at)
    }
}
