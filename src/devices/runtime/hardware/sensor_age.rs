//! Detects a sensor file that is no longer updated, for the setting `max-age`.
//!
//! A file's age normally follows from its modification time. But a board without a real-time clock
//! may boot with a date in the past, which makes an old file look new. So the file also ages while
//! this process sees the same modification time. A file that is dated in the future at the first
//! read may have any age, so it fails until it changes.
//!
//! Only a stored value has an age. The kernel, a device or a pipe produces the value for each read,
//! whatever the modification time says. A FUSE file system may do either, so its files do age.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};
use std::{fs, io};

use rustix::fs::statfs;
use solder_base::blocking::unblock;

use super::error::FileProblem;

/// File systems round modification times, by up to 2 s on FAT.
const DATE_TOLERANCE: Duration = Duration::from_secs(2);

/// The types of sysfs and procfs, from `linux/magic.h`. A container may have them at any path.
const KERNEL_FILE_SYSTEMS: [u32; 2] = [0x6265_6572, 0x9fa0];

/// What earlier reads have seen of one file.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileAge {
    last_read: Option<LastRead>,
    /// The modification time at the first read, if it was in the future.
    future_date: Option<SystemTime>,
}

#[derive(Clone, Copy, Debug)]
struct LastRead {
    at: Instant,
    modified: SystemTime,
    age: Duration,
}

impl FileAge {
    /// Fails if the file is older than `max_age`.
    pub(super) async fn check(
        &mut self,
        path: &Path,
        max_age: Duration,
    ) -> Result<(), FileProblem> {
        let path = path.to_owned();
        let modified = unblock(move || stored_at(&path)).await.map_err(FileProblem::Unreadable)?;
        let Some(modified) = modified else { return Ok(()) };

        let wall_clock = SystemTime::now();
        if self.last_read.is_none() && modified > wall_clock + DATE_TOLERANCE {
            self.future_date = Some(modified);
        }

        let age = self.observe(modified, wall_clock, Instant::now());
        if self.future_date == Some(modified) {
            return Err(FileProblem::FutureDate);
        }
        if age > max_age {
            return Err(FileProblem::Outdated(max_age));
        }
        Ok(())
    }

    /// Records the file's modification time, and returns its age. Setting the clock back does not
    /// make a file younger.
    fn observe(&mut self, modified: SystemTime, wall_clock: SystemTime, now: Instant) -> Duration {
        let mut age = wall_clock.duration_since(modified).unwrap_or_default();
        if let Some(last) = self.last_read.filter(|last| last.modified == modified) {
            age = age.max(last.age + (now - last.at));
        }

        self.last_read = Some(LastRead { at: now, modified, age });
        age
    }
}

/// Returns when a sensor's value was written, or `None` if it is produced for each read.
fn stored_at(sensor: &Path) -> io::Result<Option<SystemTime>> {
    // This is the name of a kernel sensor.
    if sensor.is_relative() && !sensor.exists() {
        return Ok(None);
    }

    let metadata = fs::metadata(sensor)?;
    if !metadata.is_file() || is_kernel_file(sensor) {
        return Ok(None);
    }
    metadata.modified().map(Some)
}

/// Follows symbolic links.
fn is_kernel_file(path: &Path) -> bool {
    // The type is a signed number of varying width.
    statfs(path).is_ok_and(|stat| KERNEL_FILE_SYSTEMS.contains(&(stat.f_type as u32)))
        || path.canonicalize().is_ok_and(|path| path.starts_with("/sys"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn only_a_stored_value_has_an_age() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, "15").unwrap();
        let has_age = |target: &Path| {
            let link = dir.path().join(target.file_name().unwrap()).with_extension("link");
            symlink(target, &link).unwrap();
            stored_at(&link).unwrap().is_some()
        };

        assert!(has_age(&file));
        assert!(!has_age(Path::new("/proc/uptime")));
        assert!(!has_age(Path::new("/dev/null")));
        assert_eq!(stored_at(Path::new("bme280/temperature")).unwrap(), None);
    }

    #[test]
    fn setting_the_clock_back_does_not_revive_a_file() {
        let modified = SystemTime::now();
        let now = Instant::now();
        let mut age = FileAge::default();

        assert_eq!(age.observe(modified, modified + 5 * HOUR, now), 5 * HOUR);
        assert_eq!(age.observe(modified, modified, now + HOUR), 6 * HOUR);
        assert_eq!(age.observe(modified + HOUR, modified, now + HOUR), Duration::ZERO);
    }
}
