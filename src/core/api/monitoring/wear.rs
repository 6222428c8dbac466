//! Measures how much is written to the SD card or disk, and estimates how long a new card lasts at
//! that rate.
//!
//! ```text
//!   /sys and /proc --> WriteSample --> WearMeter --> Wear --> status, /metrics, web UI
//!                                                      \-----> a warning about early wear
//! ```
//!
//! The rate counts all that the kernel sends to the card, including the file system's journal and
//! the writes of other programs. It cannot include the card's internal write amplification.
//!
//! The server's *own* count is the bytes that the WAL and database threads pass to the kernel
//! (`wchar`). They write and sync whole blocks. `write_bytes` would be the natural counter, but the
//! kernel adds whole page cache folios to it: on Linux 6.18, ext4 counts 2 MB for a 4 KB block. The
//! own count stands in for the card's if the file system has no single device, as with btrfs.
//!
//! The meter uses monotonic time, because the clock of a board without a battery starts in 1970 and
//! then jumps. It saves its counts in `past/wear.json` every hour, so that a board that restarts
//! daily also gets a forecast:
//!
//! ```text
//!   [{"length":{"secs":86400,"nanos":0},"bytes":210000000}, ..]
//! ```

use std::cell::{Cell, RefCell};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use serde::{Deserialize, Serialize};
use solder_base::blocking::unblock;
use solder_base::input::{Rounding, SizeStyle, format_duration, format_size};
use solder_base::system::BlockDevice;
use solder_client::rpc;
use solder_client::rpc::conditions::CARD_WEAR;
use solder_datadir::board::record::{CheckedFile, WEAR};

use crate::Api;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// The minimum measuring time for a rate. Over a shorter time, a single database flush would
/// distort it.
const RATE_PERIOD_MIN: Duration = HOUR;

/// The minimum measuring time for a forecast. Most boards have a daily pattern, not an hourly one,
/// and a board that has just joined has written the whole store.
const FORECAST_PERIOD_MIN: Duration = DAY;

/// The number of daily periods. The rate covers the last seven to eight days, so it follows changes
/// in the workload.
const DAYS_MAX: usize = 8;

const YEAR_DAYS: u64 = 365;

/// Solder warns if a new card would last less than this.
const WARN_BELOW_DAYS: u64 = 2 * YEAR_DAYS;

/// The warning stays until a card would last this long, so that it does not flap from hour to hour.
const CLEAR_ABOVE_DAYS: u64 = 5 * YEAR_DAYS / 2;

/// The totals of written bytes at one point in time.
#[derive(Clone, Copy, Debug)]
pub struct WriteSample {
    pub at: Instant,
    /// `None`: the file system has no single device.
    pub card_bytes: Option<u64>,
    pub own_bytes: u64,
}

impl WriteSample {
    fn card_bytes_since(&self, earlier: &WriteSample) -> Option<u64> {
        Some(self.card_bytes?.saturating_sub(earlier.card_bytes?))
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The bytes that can be written to a new card before it wears out, if configured.
    pub card_endurance_bytes: Option<u64>,
    /// Takes a sample. Returns `None` if the count is unavailable or the data is not on a disk.
    pub sample: fn(Option<&BlockDevice>) -> Option<WriteSample>,
}

impl Default for Options {
    fn default() -> Options {
        Options { card_endurance_bytes: None, sample }
    }
}

/// The threads of a member that write to its disk.
const WRITER_THREADS: [&str; 3] = ["wal", "store", "flush"];

/// Takes a sample from `/proc` and `/sys`, which are in memory and do not block.
fn sample(card: Option<&BlockDevice>) -> Option<WriteSample> {
    let tasks = fs::read_dir("/proc/self/task").ok()?;
    let tasks: Vec<PathBuf> = tasks.filter_map(|task| Some(task.ok()?.path())).collect();

    let mut own_bytes = 0;
    for name in WRITER_THREADS {
        own_bytes += thread_written_bytes(&tasks, name)?;
    }

    let card_bytes = card.and_then(BlockDevice::disk_written_bytes);
    Some(WriteSample { at: Instant::now(), card_bytes, own_bytes })
}

/// Returns the bytes written by the first thread with this name. LMDB starts short-lived threads
/// with the same name.
fn thread_written_bytes(tasks: &[PathBuf], name: &str) -> Option<u64> {
    let task = tasks.iter().find(|task| {
        fs::read_to_string(task.join("comm")).is_ok_and(|comm| comm.trim_end() == name)
    });
    // A new thread sets its name only when it first runs, which can be after the first sample.
    let Some(task) = task else { return Some(0) };

    let io_stats = fs::read_to_string(task.join("io")).ok()?;
    let written = io_stats.lines().find_map(|line| line.strip_prefix("wchar: "))?;
    written.trim().parse().ok()
}

/// The writes during a stretch of running time.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
struct Period {
    length: Duration,
    bytes: u64,
}

impl Period {
    fn plus(self, other: Period) -> Period {
        Period {
            length: self.length.saturating_add(other.length),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// Turns samples into a write rate, and decides when to warn.
pub(crate) struct WearMeter {
    options: Options,
    card: Option<BlockDevice>,
    file: CheckedFile,
    first_sample: Option<WriteSample>,
    last_sample: Cell<Option<WriteSample>>,
    /// One period per day, oldest first. The last period is still growing.
    days: RefCell<Vec<Period>>,
    is_warning: Cell<bool>,
}

impl WearMeter {
    /// Continues the measurement that was saved in `data_dir`, unless it is missing or damaged.
    pub(crate) fn new(options: Options, data_dir: &Path) -> WearMeter {
        let file = WEAR.file(data_dir);
        let days = file.load_if_intact().unwrap_or_default();
        let card = BlockDevice::of(data_dir);
        let first_sample = (options.sample)(card.as_ref());

        WearMeter {
            options,
            card,
            file,
            first_sample,
            last_sample: Cell::new(first_sample),
            days: RefCell::new(days),
            is_warning: Cell::new(false),
        }
    }

    /// Returns the current measurement, or `None` if writes cannot be measured on this system.
    pub(crate) fn measure(&self) -> Option<Wear> {
        let now = (self.options.sample)(self.card.as_ref())?;
        let last = self.last_sample.replace(Some(now)).unwrap_or(now);
        let own_bytes = now.own_bytes.saturating_sub(last.own_bytes);
        self.record(Period {
            length: now.at.saturating_duration_since(last.at),
            bytes: now.card_bytes_since(&last).unwrap_or(own_bytes),
        });

        let total = self.days.borrow().iter().copied().fold(Period::default(), Period::plus);
        Some(Wear {
            own_bytes: now.own_bytes,
            card_bytes: now.card_bytes_since(&self.first_sample.unwrap_or(now)),
            period_bytes: total.bytes,
            period: total.length,
            card_endurance_bytes: self.options.card_endurance_bytes,
        })
    }

    fn record(&self, recent: Period) {
        let mut days = self.days.borrow_mut();
        let today = days.pop().unwrap_or_default().plus(recent);
        days.push(today);
        if today.length >= DAY {
            days.push(Period::default());
        }

        let expired = days.len().saturating_sub(DAYS_MAX);
        days.drain(..expired);
    }

    async fn save(&self) {
        if self.measure().is_none() {
            return;
        }

        let days = self.days.borrow().clone();
        let file = self.file.clone();
        if let Err(error) = unblock(move || file.store(&days)).await {
            // A full or failing disk has its own condition.
            log::debug!("{error}");
        }
    }

    /// Updates `is_warning`. Returns the warning text while the card is wearing out early.
    fn update_warning(&self) -> Option<String> {
        let wear = self.measure()?;
        let days = wear.card_days()?;

        let threshold_days = if self.is_warning.get() { CLEAR_ABOVE_DAYS } else { WARN_BELOW_DAYS };
        let is_wearing_out = days < threshold_days;
        self.is_warning.set(is_wearing_out);
        if !is_wearing_out {
            return None;
        }

        Some(format!(
            "the SD card is wearing out early. A new card lasts {} at this board's write rate of \
             {}",
            format_lifetime(days),
            wear.describe_rate()
        ))
    }
}

/// A measurement of the bytes written so far.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wear {
    /// What the server has written since its start.
    pub(crate) own_bytes: u64,
    /// What has reached the card in that time.
    pub(crate) card_bytes: Option<u64>,
    /// The bytes written to the card during `period`.
    period_bytes: u64,
    period: Duration,
    pub(crate) card_endurance_bytes: Option<u64>,
}

impl Wear {
    /// Returns `None` if the server has not run long enough to measure a rate.
    pub(crate) fn bytes_per_day(&self) -> Option<u64> {
        if self.period < RATE_PERIOD_MIN {
            return None;
        }

        let per_day = u128::from(self.period_bytes) * DAY.as_millis() / self.period.as_millis();
        Some(u64::try_from(per_day).unwrap_or(u64::MAX))
    }

    /// Returns how many days a new card lasts, or `None` if the endurance is not configured or the
    /// server has not run long enough.
    pub(crate) fn card_days(&self) -> Option<u64> {
        let endurance = self.card_endurance_bytes?;
        if self.period < FORECAST_PERIOD_MIN {
            return None;
        }

        // A board that writes nothing also gets a number, so that alert rules need no special case.
        Some(endurance / self.bytes_per_day()?.max(1))
    }

    /// Describes the rate, as in `210 MB a day (mean of 3 days)`, or the total if there is no rate
    /// yet.
    pub(crate) fn describe_rate(&self) -> String {
        let period = format_duration(self.period.as_secs(), Rounding::Down);
        if let Some(bytes) = self.bytes_per_day() {
            return format!("{} a day (mean of {period})", format_size(bytes, SizeStyle::Plain));
        }

        // Avoid showing seconds, so that the web UI does not get an update every second.
        let total = format_size(self.card_bytes.unwrap_or(self.own_bytes), SizeStyle::Plain);
        let scope = if self.card_bytes.is_some() { ", including other programs" } else { "" };
        if self.period < MINUTE {
            format!("{total} since Solder started{scope}")
        } else {
            format!("{total} since Solder started {period} ago{scope}")
        }
    }

    /// Describes what the rate means for the card. Returns `None` if there is no rate yet.
    pub(crate) fn describe_lifetime(&self) -> Option<String> {
        if self.period < RATE_PERIOD_MIN {
            return None;
        }

        let text = if let Some(days) = self.card_days() {
            format!("a new card lasts {} at this rate", format_lifetime(days))
        } else if self.card_endurance_bytes.is_some() {
            "the card's lifetime is estimated after a day".to_owned()
        } else {
            "set `--card-endurance`, for example to 30TB, to see how long a card lasts at this rate"
                .to_owned()
        };
        Some(text)
    }

    /// Returns the `wear` field of the status response, or `None` if there is no rate yet.
    pub(crate) fn to_rpc(self) -> Option<rpc::Wear> {
        let bytes_per_day = i64::try_from(self.bytes_per_day()?).unwrap_or(i64::MAX);
        let lifetime = self.describe_lifetime()?;
        let text = format!("written to the card: {}; {lifetime}", self.describe_rate());
        Some(rpc::Wear { bytes_per_day, text })
    }
}

/// Formats a lifetime in a single unit, rounded down. The forecast is no more precise than that.
fn format_lifetime(days: u64) -> String {
    match days {
        0..14 => "less than two weeks".into(),
        14..61 => format!("about {} weeks", days / 7),
        61..WARN_BELOW_DAYS => format!("about {} months", days * 12 / YEAR_DAYS),
        _ if days <= 20 * YEAR_DAYS => format!("about {} years", days / YEAR_DAYS),
        _ => "more than 20 years".into(),
    }
}

/// Keeps the warning of this board's status up to date, and saves the measurement.
pub async fn watch_wear(api: Rc<Api>) {
    loop {
        let was_warning = api.wear.is_warning.get();
        let warning = api.wear.update_warning();

        // `report` only updates the status. `warn` also logs, which happens once, when the warning
        // begins.
        match warning.map(|text| CARD_WEAR.report(text)) {
            Some(condition) if was_warning => api.member.health().report(condition),
            Some(condition) => api.member.health().warn(condition),
            None if was_warning => {
                log::info!(
                    "the SD card is no longer wearing out early, because this board writes less"
                );
                api.member.health().clear(CARD_WEAR);
            }
            None => {}
        }

        Timer::after(HOUR).await;
        api.wear.save().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_DIR: &str = "/nonexistent";
    const GB: u64 = 1_000_000_000;
    const TB: u64 = 1000 * GB;

    fn wear(bytes: u64, period: Duration, card_endurance_bytes: Option<u64>) -> Wear {
        Wear {
            own_bytes: bytes,
            card_bytes: None,
            period_bytes: bytes,
            period,
            card_endurance_bytes,
        }
    }

    #[test]
    fn a_rate_needs_an_hour_and_a_forecast_needs_a_day() {
        let day = |bytes, endurance| wear(bytes, DAY, endurance);
        for (wear, per_day, card_days) in [
            (wear(GB, Duration::ZERO, Some(TB)), None, None),
            (wear(GB, HOUR - Duration::from_secs(1), Some(TB)), None, None),
            (wear(GB, HOUR, Some(TB)), Some(24 * GB), None),
            (wear(GB, DAY - HOUR, Some(TB)), Some(1_043_478_260), None),
            (day(GB, None), Some(GB), None),
            (day(GB, Some(TB)), Some(GB), Some(1000)),
            (wear(14 * GB, 7 * DAY, Some(30 * TB)), Some(2 * GB), Some(15_000)),
            (day(0, Some(TB)), Some(0), Some(TB)),
            (wear(u64::MAX, HOUR, Some(TB)), Some(u64::MAX), None),
        ] {
            assert_eq!((wear.bytes_per_day(), wear.card_days()), (per_day, card_days), "{wear:?}");
        }
    }

    #[test]
    fn describes_the_rate_and_the_lifetime() {
        let minutes = Duration::from_secs(300);
        assert_eq!(
            wear(3_400_000, Duration::ZERO, None).describe_rate(),
            "3.4 MB since Solder started"
        );
        assert_eq!(
            wear(3_400_000, minutes, None).describe_rate(),
            "3.4 MB since Solder started 5 min ago"
        );
        assert!(wear(GB, minutes, Some(TB)).to_rpc().is_none());

        let status = |wear: Wear| wear.to_rpc().map(|status| status.text).unwrap_or_default();
        assert_eq!(
            status(wear(21 * GB, 3 * DAY, Some(30 * TB))),
            "written to the card: 7.0 GB a day (mean of 3 days); a new card lasts about 11 years \
             at this rate"
        );
        assert!(
            status(wear(GB, 3 * HOUR, Some(TB))).ends_with(
                "8.0 GB a day (mean of 3 h); the card's lifetime is estimated after a day"
            )
        );
        assert!(status(wear(GB, DAY, None)).contains("; set `--card-endurance`"));
    }

    #[test]
    fn formats_a_lifetime_in_one_unit() {
        for (days, expected) in [
            (0, "less than two weeks"),
            (14, "about 2 weeks"),
            (60, "about 8 weeks"),
            (61, "about 2 months"),
            (729, "about 23 months"),
            (730, "about 2 years"),
            (4400, "about 12 years"),
            (7300, "about 20 years"),
            (7301, "more than 20 years"),
            (u64::MAX, "more than 20 years"),
        ] {
            assert_eq!(format_lifetime(days), expected, "{days}");
        }
    }

    thread_local! {
        static NOW: Cell<Option<WriteSample>> = const { Cell::new(None) };
    }

    /// Returns a meter whose clock and count are driven by `pass_day`.
    fn fake_meter(card_endurance_bytes: u64) -> WearMeter {
        NOW.set(Some(WriteSample { at: Instant::now(), card_bytes: None, own_bytes: 0 }));
        let card_endurance_bytes = Some(card_endurance_bytes);
        WearMeter::new(Options { card_endurance_bytes, sample: |_| NOW.get() }, Path::new(NO_DIR))
    }

    /// Advances by one day in which `bytes` were written. Returns the daily rate.
    fn pass_day(meter: &WearMeter, bytes: u64) -> u64 {
        let before = NOW.get().expect("fake_meter has set the sample");
        NOW.set(Some(WriteSample {
            at: before.at + DAY,
            own_bytes: before.own_bytes + bytes,
            ..before
        }));

        meter.measure().and_then(|wear| wear.bytes_per_day()).expect("a day is enough")
    }

    #[test]
    fn the_rate_covers_the_last_week() {
        let meter = fake_meter(TB);

        assert_eq!(pass_day(&meter, 8 * GB), 8 * GB);
        assert_eq!(pass_day(&meter, 0), 4 * GB);
        for _ in 0..4 {
            pass_day(&meter, 0);
        }
        assert_eq!(pass_day(&meter, 0), 8 * GB / 7);

        // The first day is forgotten now.
        assert_eq!(pass_day(&meter, GB), GB / 7);
        assert_eq!(meter.days.borrow().len(), DAYS_MAX);
    }

    #[test]
    fn continues_after_a_restart_unless_the_file_is_damaged() {
        let dir = tempfile::TempDir::new().expect("a temporary directory");
        let restart = || WearMeter::new(fake_meter(TB).options, dir.path());

        let meter = restart();
        pass_day(&meter, 8 * GB);
        smol::block_on(meter.save());
        assert_eq!(pass_day(&restart(), 2 * GB), 5 * GB);

        fs::write(WEAR.file(dir.path()).path(), "[{").expect("free space");
        assert_eq!(pass_day(&restart(), 2 * GB), 2 * GB);
    }

    /// 730 GB last two years at 1 GB a day.
    #[test]
    fn a_warning_does_not_flap() {
        let meter = fake_meter(730 * GB);
        let tenths_of_gb = [10, 11, 9, 10, 9, 11, 8, 9, 9, 9, 9, 2, 2, 2, 12, 12];

        let mut warned_days: Vec<u32> = Vec::new();
        for (day, tenths) in (1..).zip(tenths_of_gb) {
            pass_day(&meter, tenths * GB / 10);
            let warning = meter.update_warning();
            if warning.is_some() {
                warned_days.push(day);
            }
        }

        assert_eq!(warned_days, (2..=12).collect::<Vec<_>>());
    }

    #[test]
    fn a_thread_that_has_not_set_its_name_yet_has_written_nothing() {
        let task = tempfile::tempdir().unwrap();
        let written = || thread_written_bytes(&[task.path().to_owned()], "flush");

        fs::write(task.path().join("comm"), "solder\n").unwrap();
        assert_eq!(written(), Some(0));

        fs::write(task.path().join("comm"), "flush\n").unwrap();
        assert_eq!(written(), None, "the kernel does not count writes");

        fs::write(task.path().join("io"), "rchar: 1\nwchar: 4096\n").unwrap();
        assert_eq!(written(), Some(4096));
    }

    #[test]
    fn reports_nothing_if_the_kernel_does_not_count_writes() {
        let meter = WearMeter::new(
            Options { card_endurance_bytes: Some(TB), sample: |_| None },
            Path::new(NO_DIR),
        );

        assert!(meter.measure().is_none());
        assert!(meter.update_warning().is_none());
    }
}
