//! Records the history of this board's devices: a week of sensor values, and the latest changes of all other devices.
//!
//! ```text
//!   the agent's reports --> buffer in memory --once an hour--> files, one per day
//!                                   \--------- queries ---------/--> the web UI of any board
//! ```
//!
//! The history is not worth wearing out an SD card. Its files are not synced, so a power cut may lose the last hour.
//! One hour of twenty sensors takes 4 KB, which is one or two blocks on the card.

mod files;
mod series;

use std::{
    cell::RefCell,
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant},
};

use async_io::Timer;

pub use self::series::{Change, Measured};
use self::series::{Point, Series, What};
use super::{agent::unix_time_of_zero, handle::Handle};
use solder_base::signal::within;

/// The name of the history directory inside the data directory.
const FOLDER: &str = "past";

/// The history has one entry per sensor for each interval of this length.
const QUARTER: Duration = Duration::from_secs(15 * 60);

/// The number of 15-minute intervals between writes.
const WRITTEN_EVERY: u32 = 4;

/// Changes that arrive within this time are processed as one batch.
const COLLECTED_FOR: Duration = Duration::from_millis(200);

/// The number of changes kept per device. Users rarely read more.
const CHANGES_MAX: usize = 20;

/// The history of one device, oldest entry first. Times are in Unix seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Told {
    pub measured: Vec<(i64, Measured)>,
    pub changes: Vec<(i64, Change)>,
}

/// Records and reads the history of this board's devices.
#[derive(Clone)]
pub struct Past(Rc<Shared>);

struct Shared {
    folder: PathBuf,
    begun: Instant,
    series: RefCell<Series>,
}

impl Past {
    /// `folder` is the data directory.
    pub fn new(folder: &Path) -> Past {
        let folder = folder.join(FOLDER);
        Past(Rc::new(Shared { folder, begun: Instant::now(), series: RefCell::default() }))
    }

    /// Records this board's devices until the agent stops.
    pub async fn keep(self, own: Handle) {
        let changes = own.changes().await;
        let (mut quarters, mut next) = (0, QUARTER);
        loop {
            let reports = own.reports().await;
            self.0.series.borrow_mut().see(self.now(), &reports);
            let changed = match next.checked_sub(self.now()) {
                Some(left) => within(left, changes.recv()).await,
                None => None,
            };
            match changed {
                Some(Err(_)) => return,
                Some(Ok(())) => drop(Timer::after(COLLECTED_FOR).await),
                None => {
                    self.0.series.borrow_mut().end_quarter(self.now());
                    // Count from now, because a board that was suspended has no values for the missed intervals.
                    next = self.now() + QUARTER;
                    quarters += 1;
                    if quarters % WRITTEN_EVERY == 0 {
                        self.write().await;
                    }
                }
            }
        }
    }

    fn now(&self) -> Duration {
        self.0.begun.elapsed()
    }

    /// Appends the buffered entries to the files. They stay in memory until the system clock has been set.
    async fn write(&self) {
        let Some(zero_s) = unix_time_of_zero(self.now()) else { return };
        let points = self.0.series.borrow_mut().take(zero_s);
        let folder = self.0.folder.clone();
        if let Err(error) = smol::unblock(move || files::append(&folder, &points)).await {
            log::warn!("the past of this board's devices is not kept: {}: {error}", self.0.folder.display());
        }
    }

    /// Returns the history of one of this board's devices. Sensor values are limited to the last `measured_s` seconds.
    pub async fn of(&self, device: &str, measured_s: i64) -> Told {
        let (folder, name) = (self.0.folder.clone(), device.to_owned());
        let mut told = smol::unblock(move || files::read(&folder, &name)).await;
        if let Some(zero_s) = unix_time_of_zero(self.now()) {
            self.0.series.borrow().tell(device, zero_s, &mut told);
            let now_s = zero_s + i64::try_from(self.now().as_secs()).unwrap_or_default();
            told.measured.retain(|(at_s, _)| *at_s >= now_s - measured_s);
        }
        told.settle();
        told
    }
}

/// Writes the buffered entries when the server stops, so that the last hour is not lost.
impl Drop for Shared {
    fn drop(&mut self) {
        let Some(zero_s) = unix_time_of_zero(self.begun.elapsed()) else { return };
        let points = self.series.borrow_mut().take(zero_s);
        if let Err(error) = files::append(&self.folder, &points) {
            log::warn!("the last hour of this board's devices is not kept: {error}");
        }
    }
}

/// Imports history for a device. The board that owns `data_dir` must not be running. This function blocks.
pub fn add_past(data_dir: &Path, device: &str, told: Told) -> io::Result<()> {
    let measured = told.measured.into_iter().map(|(at_s, measured)| (at_s, What::Measured(measured)));
    let changes = told.changes.into_iter().map(|(at_s, change)| (at_s, What::Changed(change)));
    let point = |(at_s, what)| Point { at_s, device: device.to_owned(), what };
    files::append(&data_dir.join(FOLDER), &measured.chain(changes).map(point).collect::<Vec<_>>())
}

/// Moves the history of renamed devices to their new names. This function blocks.
pub(super) fn rename(folder: &Path, names: &BTreeMap<String, String>) {
    if let Err(error) = files::rename(&folder.join(FOLDER), names) {
        log::warn!("the past of renamed devices stays under their old names: {error}");
    }
}

impl Told {
    /// Removes the duplicate changes that restarts cause, and keeps only the latest `CHANGES_MAX` changes.
    fn settle(&mut self) {
        self.changes.dedup_by(|later, earlier| later.1.repeats(&earlier.1));
        let old = self.changes.len().saturating_sub(CHANGES_MAX);
        self.changes.drain(..old);
    }
}
