//! The past of this board's own devices: what sensors have measured in a week, and the last changes of everything else.
//!
//! ```text
//!   the agent's reports --> Series, in memory --once an hour--> files, one a day
//!                                   \--------- `of` ------------/--> the page, also that of other boards
//! ```
//!
//! It is worth less than the card: nothing here is synced, so a power cut may take the last hour. An hour of twenty
//! sensors has 4 KB, which lie in one block of the card or in two.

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
use crate::signal::within;

/// In the data directory.
const FOLDER: &str = "past";

/// Sensors have one value for each of these.
const QUARTER: Duration = Duration::from_secs(15 * 60);

/// Quarters that are written together.
const WRITTEN_EVERY: u32 = 4;

/// Changes that follow each other within this time are looked at together.
const COLLECTED_FOR: Duration = Duration::from_millis(200);

/// As many changes as a person reads.
const CHANGES_MAX: usize = 20;

/// The past of one device, the oldest first. Times are in Unix seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Told {
    pub measured: Vec<(i64, Measured)>,
    pub changes: Vec<(i64, Change)>,
}

#[derive(Clone)]
pub struct Past(Rc<Shared>);

struct Shared {
    folder: PathBuf,
    begun: Instant,
    series: RefCell<Series>,
}

impl Past {
    /// `folder`: the data directory.
    pub fn new(folder: &Path) -> Past {
        let folder = folder.join(FOLDER);
        Past(Rc::new(Shared { folder, begun: Instant::now(), series: RefCell::default() }))
    }

    /// Follows the devices of this board until the agent has ended.
    pub async fn keep(self, own: Handle) {
        let changes = own.changes().await;
        let (mut quarters, mut next) = (0, QUARTER);
        loop {
            let reports = own.reports().await;
            self.0.series.borrow_mut().see(self.now(), &reports);
            let changed = if let Some(left) = next.checked_sub(self.now()) {
                within(left, changes.recv()).await
            } else {
                None
            };
            match changed {
                Some(Err(_)) => return,
                Some(Ok(())) => drop(Timer::after(COLLECTED_FOR).await),
                None => {
                    self.0.series.borrow_mut().end_quarter(self.now());
                    // A board that was asleep has no values for that time.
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

    /// What has no date yet waits for it.
    async fn write(&self) {
        let Some(zero_s) = unix_time_of_zero(self.now()) else { return };
        let points = self.0.series.borrow_mut().take(zero_s);
        let folder = self.0.folder.clone();
        if let Err(error) = smol::unblock(move || files::append(&folder, &points)).await {
            log::warn!("the past of this board's devices is not kept: {}: {error}", self.0.folder.display());
        }
    }

    /// What is known of a device of this board. `measured_s`: of a sensor, the values of this many seconds.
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

/// The end of the server is no reason to lose the last hour.
impl Drop for Shared {
    fn drop(&mut self) {
        let Some(zero_s) = unix_time_of_zero(self.begun.elapsed()) else { return };
        let points = self.series.borrow_mut().take(zero_s);
        if let Err(error) = files::append(&self.folder, &points) {
            log::warn!("the last hour of this board's devices is not kept: {error}");
        }
    }
}

/// Adds what happened to a device elsewhere. `data_dir`: that of a board that does not run. Blocks.
pub fn add_past(data_dir: &Path, device: &str, told: Told) -> io::Result<()> {
    let measured = told.measured.into_iter().map(|(at_s, measured)| (at_s, What::Measured(measured)));
    let changes = told.changes.into_iter().map(|(at_s, change)| (at_s, What::Changed(change)));
    let point = |(at_s, what)| Point { at_s, device: device.to_owned(), what };
    files::append(&data_dir.join(FOLDER), &measured.chain(changes).map(point).collect::<Vec<_>>())
}

/// Devices keep their past under a new name. Blocks.
pub(super) fn rename(folder: &Path, names: &BTreeMap<String, String>) {
    if let Err(error) = files::rename(&folder.join(FOLDER), names) {
        log::warn!("the past of renamed devices stays under their old names: {error}");
    }
}

impl Told {
    /// Leaves out what a restart of the board only repeats, and all but the last changes.
    fn settle(&mut self) {
        self.changes.dedup_by(|later, earlier| later.1.repeats(&earlier.1));
        let old = self.changes.len().saturating_sub(CHANGES_MAX);
        self.changes.drain(..old);
    }
}
