//! Records when each device last changed, once for all readers of a registry.
//!
//! A reader has only a [`LogPosition`], so it needs no more memory when it falls behind. The log has
//! one entry for each device. The entry of a removed device stays until every reader has seen it.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::Rc;

use crate::summary::DeviceSummary;
use crate::{ChangeSet, DeviceName, DeviceRegistry};

/// Every method that takes a registry needs the one whose changes have all been recorded.
#[derive(Default)]
pub struct ChangeLog {
    /// The number of recorded batches.
    version: u64,
    devices: BTreeMap<Rc<DeviceName>, DeviceChange>,
    /// The version at which each board's list last changed.
    boards: BTreeMap<String, u64>,
    /// The last version with [`ChangeSet::has_edits`].
    edit_version: u64,
}

/// The last change of a device.
struct DeviceChange {
    version: u64,
    exists: bool,
    /// Computed for the first reader that needs it.
    summary: OnceCell<Option<Rc<DeviceSummary>>>,
}

/// How far a reader has come. By default, it has seen nothing.
#[derive(Default)]
pub struct LogPosition {
    /// The reader has seen all changes up to this version.
    seen: u64,
    round: Option<Round>,
}

/// An unfinished visit of the changed devices, in the order of their names.
struct Round {
    /// The version when the round began. The round may have passed a device that changed later.
    version: u64,
    last_device: Rc<DeviceName>,
}

impl LogPosition {
    pub fn seen_version(&self) -> u64 {
        self.seen
    }
}

impl ChangeLog {
    /// Records a batch of changes that `registry` has applied.
    pub fn record(&mut self, changed: ChangeSet, registry: &DeviceRegistry) {
        self.version += 1;
        let version = self.version;

        for device in changed.devices {
            let exists = registry.contains(&device);
            let change = DeviceChange { version, exists, summary: OnceCell::new() };
            // An existing entry keeps its key, so all summaries of a device share one name.
            self.devices.insert(Rc::new(device), change);
        }
        self.boards.extend(changed.boards.into_iter().map(|board| (board, version)));
        if changed.has_edits {
            self.edit_version = version;
        }
    }

    /// Records that `registry` was rebuilt, so that anything may have changed or disappeared.
    pub fn record_rebuild(&mut self, registry: &DeviceRegistry) {
        let mut changed = self.changed_after(0);
        changed.merge(everything(registry));
        self.record(changed, registry);
    }

    /// Forgets the devices and boards that were removed up to a version that all readers have seen.
    pub fn forget_removals(&mut self, seen_by_all: u64, registry: &DeviceRegistry) {
        self.devices.retain(|_, change| change.exists || change.version > seen_by_all);
        self.boards.retain(|board, version| *version > seen_by_all || registry.has_board(board));
    }

    pub fn has_changes(&self, position: &LogPosition) -> bool {
        position.seen < self.version
    }

    /// Returns all changes after `position`, and advances it. A new reader gets all that exists.
    pub fn take(&self, position: &mut LogPosition, registry: &DeviceRegistry) -> ChangeSet {
        let changed = match position.seen {
            0 => everything(registry),
            seen => self.changed_after(seen),
        };
        *position = LogPosition { seen: self.version, round: None };
        changed
    }

    /// Like `take`, but returns one device at a time, and `None` at the end of each round. A device
    /// that changes during a round is also in the next round.
    pub fn next_device(&self, position: &mut LogPosition) -> Option<Rc<DeviceName>> {
        let round = position.round.take();
        let (version, start) = match &round {
            Some(round) => (round.version, Bound::Excluded(&*round.last_device)),
            None => (self.version, Bound::Unbounded),
        };

        let mut remaining = self.devices.range::<DeviceName, _>((start, Bound::Unbounded));
        let Some((device, _)) = remaining.find(|(_, change)| change.version > position.seen) else {
            position.seen = version;
            return None;
        };
        position.round = Some(Round { version, last_device: device.clone() });
        Some(device.clone())
    }

    /// Returns the one summary of a device's current state, or `None` if there is no such device.
    pub(crate) fn summary(
        &self,
        device: &DeviceName,
        registry: &DeviceRegistry,
    ) -> Option<Rc<DeviceSummary>> {
        let (device, change) = self.devices.get_key_value(device)?;
        change.summary.get_or_init(|| DeviceSummary::new(device, registry).map(Rc::new)).clone()
    }

    fn changed_after(&self, seen: u64) -> ChangeSet {
        let devices = self.devices.iter().filter(|(_, change)| change.version > seen);
        let boards = self.boards.iter().filter(|(_, version)| **version > seen);
        ChangeSet {
            devices: devices.map(|(device, _)| DeviceName::clone(device)).collect(),
            boards: boards.map(|(board, _)| board.clone()).collect(),
            has_edits: self.edit_version > seen,
        }
    }
}

fn everything(registry: &DeviceRegistry) -> ChangeSet {
    ChangeSet {
        devices: registry.devices().map(|(name, _)| name).collect(),
        boards: registry.boards().map(|(name, _)| name.to_owned()).collect(),
        has_edits: true,
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use super::*;
    use crate::controller::Changes;
    use crate::{ListedDevice, Report};

    struct Board {
        registry: DeviceRegistry,
        log: ChangeLog,
    }

    impl Board {
        fn with(devices: &[(&str, &str)]) -> Board {
            let registry = DeviceRegistry::new(Some("hall"));
            let mut board = Board { registry, log: ChangeLog::default() };
            board.report(devices);
            board
        }

        /// Sets the states of these devices, and removes all others.
        fn report(&mut self, devices: &[(&str, &str)]) {
            let reports = devices.iter().map(|&(name, state)| {
                let device = ListedDevice {
                    line: "GPIO17".into(),
                    direction: "output".into(),
                    ..ListedDevice::default()
                };
                (name.to_owned(), Report { state: state.into(), device, ..Report::default() })
            });
            self.registry.set_local_reports(Changes::complete(reports.collect()));
            self.log.record(self.registry.take_changed(), &self.registry);
        }

        fn take(&self, position: &mut LogPosition) -> Vec<String> {
            let devices = self.log.take(position, &self.registry).devices;
            devices.into_iter().map(|device| device.name).collect()
        }

        fn finish_round(&self, position: &mut LogPosition) -> Vec<String> {
            let devices = iter::from_fn(|| self.log.next_device(position));
            devices.map(|device| device.name.clone()).collect()
        }
    }

    #[test]
    fn each_reader_gets_the_changes_after_its_own_position() {
        let mut board = Board::with(&[("a", "off"), ("b", "off"), ("c", "off")]);
        let [mut fast, mut slow, mut late] = Default::default();
        assert_eq!(board.take(&mut fast), ["a", "b", "c"]);
        assert_eq!(board.take(&mut slow), ["a", "b", "c"]);

        board.report(&[("a", "on"), ("b", "off"), ("c", "off")]);
        assert_eq!(board.take(&mut fast), ["a"]);
        board.report(&[("a", "on"), ("b", "off")]);
        assert_eq!(board.take(&mut fast), ["c"]);

        assert_eq!(board.take(&mut slow), ["a", "c"]);
        assert_eq!(board.take(&mut late), ["a", "b"]);
        assert!(!board.log.has_changes(&slow));
    }

    #[test]
    fn a_change_behind_a_reader_is_in_its_next_round() {
        let mut board = Board::with(&[("a", "off"), ("b", "off"), ("c", "off")]);
        let mut reader = LogPosition::default();
        assert_eq!(board.log.next_device(&mut reader).unwrap().name, "a");

        board.report(&[("a", "on"), ("b", "off"), ("c", "off")]);
        assert_eq!(board.finish_round(&mut reader), ["b", "c"]);
        assert!(board.log.has_changes(&reader));
        assert_eq!(board.finish_round(&mut reader), ["a"]);
        assert!(!board.log.has_changes(&reader));
    }

    #[test]
    fn a_removal_is_kept_until_the_slowest_reader_has_seen_it() {
        let mut board = Board::with(&[("a", "off"), ("b", "off")]);
        let mut reader = LogPosition::default();
        board.finish_round(&mut reader);

        board.report(&[("a", "off")]);
        board.log.forget_removals(reader.seen_version(), &board.registry);
        assert_eq!(board.finish_round(&mut reader), ["b"]);

        board.log.forget_removals(reader.seen_version(), &board.registry);
        assert_eq!(board.finish_round(&mut LogPosition::default()), ["a"]);
    }

    #[test]
    fn a_rebuild_reports_the_devices_that_have_disappeared() {
        let mut board = Board::with(&[("a", "off")]);
        let mut reader = LogPosition::default();
        board.take(&mut reader);

        board.registry = Board::with(&[("b", "off")]).registry;
        board.log.record_rebuild(&board.registry);

        assert_eq!(board.take(&mut reader), ["a", "b"]);
    }
}
