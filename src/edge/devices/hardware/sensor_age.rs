//! Detects a sensor file that is no longer updated, for the setting `max-age`.
//!
//! A file's age normally follows from its modification time. But a board without a real-time clock
//! may boot with a date in the past, which makes an old file look new. So the file also ages while
//! this process sees the same modification time.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use super::error::FileProblem;

/// What earlier reads have seen of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileAge {
    /// The latest modification time, and when this process first saw it.
    seen: Option<(SystemTime, Instant)>,
}

impl FileAge {
    /// Fails if the file is older than `max_age`.
    pub(super) async fn check(
        &mut self,
        path: &Path,
        max_age: Duration,
    ) -> Result<(), FileProblem> {
        let path = path.to_owned();
        let modified = smol::unblock(move || fs::metadata(path)?.modified()).await;
        let modified = modified.map_err(FileProblem::Unreadable)?;

        if self.observe(modified, SystemTime::now(), Instant::now()) > max_age {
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
