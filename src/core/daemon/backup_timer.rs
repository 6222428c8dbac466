//! Reports a failed or overdue backup while `solder-backup.timer` is enabled.
//!
//! Root makes the backups, and the server cannot read them. `packaging/backup` therefore records
//! each result as an empty file in [`RESULT_DIR`]:
//!
//! ```text
//!   succeeded   was last modified by the last successful backup
//!   failed      exists if the last backup failed
//! ```

use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use async_io::{Async, Timer};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use solder_base::blocking::unblock;
use solder_base::logging::format_utc;
use solder_base::signal::within;
use solder_base::system::if_exists;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{BACKUP_FAILED, BACKUP_OVERDUE};
use solder_datadir::clock;
use solder_member::Member;

use super::notify;

const RESULT_DIR: &str = "/var/lib/solder-backup";
const UNIT_DIR: &str = "/etc/systemd/system";
/// `systemctl enable` puts a link to the timer here.
const ENABLED_DIR: &str = "/etc/systemd/system/timers.target.wants";
const TIMER: &str = "solder-backup.timer";

/// Daily backups can be two days apart if the clock goes back, and a backup may take two hours.
const OVERDUE_AFTER_S: u64 = 50 * 3600;

/// How long the timer gets to catch up after a boot, or after the clock was set.
const CATCH_UP_S: u64 = 15 * 60;

const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Holds at least one inotify event with the longest file name.
const EVENT_BUFFER_BYTES: usize = 512;

/// Raises and clears the warnings. While the timer is disabled, only a changed file wakes the task.
pub(super) async fn watch(member: Member) {
    // The timer backs up the installed service, not a server that was started by hand.
    if !notify::has_service_manager() {
        return;
    }

    let changes = FileChanges::new().ok();
    let mut monitor = BackupMonitor::new(ClockReading::now());
    let mut reported = None;
    loop {
        let watched = changes.as_ref().filter(|changes| changes.subscribe().is_ok());
        let record = unblock(TimerRecord::read).await;

        let condition = record.and_then(|record| monitor.check(record, ClockReading::now()));
        if condition != reported {
            member.health().clear(BACKUP_FAILED);
            member.health().clear(BACKUP_OVERDUE);
            if let Some(condition) = &condition {
                member.health().warn(condition.clone());
            }
            reported = condition;
        }

        match watched {
            Some(changes) if record.is_none() => changes.wait().await,
            Some(changes) => _ = within(POLL_INTERVAL, changes.wait()).await,
            None => _ = Timer::after(POLL_INTERVAL).await,
        }
    }
}

/// What the files say about an enabled timer. The Unix times may come from a wrong clock.
#[derive(Clone, Copy, PartialEq)]
struct TimerRecord {
    enabled_at_s: u64,
    succeeded_at_s: Option<u64>,
    has_failed: bool,
}

impl TimerRecord {
    /// Returns `None` if the timer is disabled or masked.
    fn read() -> Option<TimerRecord> {
        let unit_target = fs::read_link(Path::new(UNIT_DIR).join(TIMER));
        if unit_target.is_ok_and(|target| target == Path::new("/dev/null")) {
            return None;
        }

        Some(TimerRecord {
            enabled_at_s: modified_at_s(ENABLED_DIR, TIMER)?,
            succeeded_at_s: modified_at_s(RESULT_DIR, "succeeded"),
            has_failed: modified_at_s(RESULT_DIR, "failed").is_some(),
        })
    }

    fn describe_last_success(&self) -> String {
        match self.succeeded_at_s {
            Some(at_s) => format!("it last succeeded at {}", format_utc(at_s)),
            None => "it has never succeeded".to_owned(),
        }
    }
}

fn modified_at_s(dir: &str, name: &str) -> Option<u64> {
    let metadata = fs::symlink_metadata(Path::new(dir).join(name)).ok()?;
    Some(u64::try_from(metadata.mtime()).unwrap_or(0))
}

#[derive(Clone, Copy)]
struct ClockReading {
    /// See [`clock::booted_at_s`].
    booted_at_s: u64,
    uptime_s: u64,
}

impl ClockReading {
    fn now() -> ClockReading {
        ClockReading { booted_at_s: clock::booted_at_s(), uptime_s: clock::uptime().as_secs() }
    }
}

/// Decides which warning applies. A backup can be overdue by its date, which outlasts a reboot, or
/// by the uptime, which continues when the clock goes back.
struct BackupMonitor {
    /// The boot, or the first reading after the clock was last set.
    steady_since: ClockReading,
    record: Option<TimerRecord>,
    /// The uptime at which `record` was first seen.
    record_uptime_s: u64,
}

impl BackupMonitor {
    fn new(now: ClockReading) -> BackupMonitor {
        let boot = ClockReading { uptime_s: 0, ..now };
        BackupMonitor { steady_since: boot, record: None, record_uptime_s: 0 }
    }

    fn check(&mut self, record: TimerRecord, now: ClockReading) -> Option<Condition> {
        if clock::is_step(self.steady_since.booted_at_s, now.booted_at_s) {
            self.steady_since = now;
        }
        if self.record.replace(record) != Some(record) {
            self.record_uptime_s = now.uptime_s;
        }

        if record.has_failed {
            Some(BACKUP_FAILED.report(format!(
                "the daily backup has failed, and {}",
                record.describe_last_success()
            )))
        } else if self.is_overdue(record, now) {
            Some(BACKUP_OVERDUE.report(format!(
                "the daily backup is overdue, and {}",
                record.describe_last_success()
            )))
        } else {
            None
        }
    }

    fn is_overdue(&self, record: TimerRecord, now: ClockReading) -> bool {
        let since_s = record.succeeded_at_s.unwrap_or(record.enabled_at_s);
        let age_by_date_s = (now.booted_at_s + now.uptime_s).saturating_sub(since_s);
        let age_by_uptime_s = now.uptime_s - self.record_uptime_s;
        let is_catching_up = now.uptime_s - self.steady_since.uptime_s < CATCH_UP_S;

        age_by_uptime_s > OVERDUE_AFTER_S || (age_by_date_s > OVERDUE_AFTER_S && !is_catching_up)
    }
}

/// Tells when the [`TimerRecord`] may have changed.
struct FileChanges {
    inotify: Async<OwnedFd>,
}

impl FileChanges {
    fn new() -> io::Result<FileChanges> {
        Ok(FileChanges { inotify: Async::new(inotify::init(CreateFlags::CLOEXEC)?)? })
    }

    /// Watches the directories that exist now. systemd creates and deletes `ENABLED_DIR` as needed.
    fn subscribe(&self) -> io::Result<()> {
        let events =
            WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::ATTRIB;
        for dir in [UNIT_DIR, ENABLED_DIR, RESULT_DIR] {
            if_exists(inotify::add_watch(&self.inotify, dir, events).map_err(io::Error::from))?;
        }
        Ok(())
    }

    async fn wait(&self) {
        let mut events = [0; EVENT_BUFFER_BYTES];
        let read = self.inotify.read_with(|inotify| Ok(rustix::io::read(inotify, &mut events)?));
        if read.await.is_err() {
            Timer::after(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_S: u64 = 3600;
    const DAY_S: u64 = 24 * HOUR_S;

    /// The timer was enabled on day 100.
    fn record(succeeded_on_day: Option<u64>) -> TimerRecord {
        let succeeded_at_s = succeeded_on_day.map(|day| day * DAY_S);
        TimerRecord { enabled_at_s: 100 * DAY_S, succeeded_at_s, has_failed: false }
    }

    fn at(boot_day: u64, uptime_h: u64) -> ClockReading {
        ClockReading { booted_at_s: boot_day * DAY_S, uptime_s: uptime_h * HOUR_S }
    }

    /// Starts a server at the first reading, and returns whether it reports an overdue backup at each.
    fn overdue<const N: usize>(record: TimerRecord, readings: [ClockReading; N]) -> [bool; N] {
        let mut monitor = BackupMonitor::new(readings[0]);
        readings.map(|now| monitor.check(record, now).is_some_and(|found| found.is(BACKUP_OVERDUE)))
    }

    #[test]
    fn a_timer_that_never_runs_is_overdue_across_reboots() {
        assert_eq!(overdue(record(None), [at(102, 1), at(102, 3)]), [false, true]);
    }

    #[test]
    fn the_timer_may_catch_up_after_a_boot_but_not_after_a_restart() {
        assert_eq!(overdue(record(Some(110)), [at(120, 0), at(120, 1)]), [false, true]);
        assert_eq!(overdue(record(Some(110)), [at(120, 1)]), [true]);
    }

    #[test]
    fn the_timer_may_catch_up_after_the_clock_jumps_ahead() {
        let readings = [at(110, 5), at(500, 5), at(500, 6)];
        assert_eq!(overdue(record(Some(110)), readings), [false, false, true]);
    }

    #[test]
    fn a_clock_that_goes_back_neither_raises_nor_hides_the_warning() {
        let readings = [at(110, 0), at(10, 1), at(10, 48), at(10, 51)];
        assert_eq!(overdue(record(Some(110)), readings), [false, false, false, true]);
    }

    #[test]
    fn reports_a_failure_immediately_and_until_the_next_success() {
        let mut monitor = BackupMonitor::new(at(110, 0));
        let failed = TimerRecord { has_failed: true, ..record(Some(109)) };

        assert!(monitor.check(failed, at(110, 0)).is_some_and(|found| found.is(BACKUP_FAILED)));
        assert_eq!(monitor.check(record(Some(113)), at(110, 72)), None);
    }
}
