//! Knows the set points of other boards, whether those boards are online or not.
//!
//! A set point is a setting, so it does not age for rules. Its value depends only on the store:
//!
//! | the device has | its value is |
//! |---|---|
//! | a report | that of the report, which may call it unknown |
//! | no report, because its board is offline | that in `saved`, or else the list's `initial` |
//! | no report and no entry in its board's list | unknown |
//!
//! Limits do not use these values. For them, a set point ages like any other value (see
//! `freshness`).

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::link::ClusterLink;
use super::report_check::{CheckResult, ReportCheck};
use crate::controller::common::{Timing, rounded};
use crate::controller::conditions::{Reading, Readings, SetPoint};
use crate::number::SavedValue;
use crate::{
    BoardList, DeviceName, KeyPart, KeyRow, ListedDevice, Number, NumberRange, Report, UnitId,
};

#[derive(Default)]
pub(crate) struct SetPoints {
    /// Any input may be redefined as a set point, so all remote inputs have an entry. Only a
    /// snapshot adds one, because single changes would give an incomplete picture.
    inputs: BTreeMap<DeviceName, InputKeys>,
    /// The keys from this board's own store must do, because the cluster is out of reach.
    may_use_own_store: bool,
}

/// What the store says about one device of another board.
#[derive(Default)]
struct InputKeys {
    listed: Option<ListedDevice>,
    saved: Option<SavedValue>,
    has_report: bool,
    reported: Option<SetPoint>,
    /// Its board has been removed from the cluster, which leaves the keys behind.
    is_orphaned: bool,
}

impl InputKeys {
    fn set_point(&self) -> Option<SetPoint> {
        if self.is_orphaned {
            return None;
        }
        if self.has_report {
            return self.reported;
        }

        let listed = self.listed.as_ref()?;
        let Number(value) = SavedValue::restore(self.saved.as_ref(), listed)?;
        Some(SetPoint {
            value: rounded(value),
            gap: listed.number?.gap,
            unit: UnitId::of(&listed.unit),
        })
    }
}

fn reported_set_point(report: &Report) -> Option<SetPoint> {
    let range = report.device.number.filter(NumberRange::is_set_point)?;
    match Reading::from_report(report) {
        Reading::Number(value) => {
            Some(SetPoint { value, gap: range.gap, unit: UnitId::of(&report.device.unit) })
        }
        _ => None,
    }
}

impl SetPoints {
    /// Replaces all keys with those in a snapshot.
    pub(crate) fn load(&mut self, inputs: BTreeSet<DeviceName>, rows: &[KeyRow]) {
        self.inputs = inputs.into_iter().map(|name| (name, InputKeys::default())).collect();
        for row in rows {
            self.apply(row);
        }
    }

    pub(crate) fn retain(&mut self, needed: &BTreeSet<DeviceName>) {
        self.inputs.retain(|name, _| needed.contains(name));
    }

    /// Takes a changed key. Returns whether a set point may have changed.
    pub(crate) fn apply(&mut self, row: &KeyRow) -> bool {
        if self.inputs.is_empty() {
            return false;
        }
        if let Some(board) = BoardList::board_from_key(&row.key) {
            return self.apply_list(board, row);
        }

        let Some((device, part)) = DeviceName::from_key(&row.key) else { return false };
        let Some(input) = self.inputs.get_mut(&device) else { return false };
        let previous = input.set_point();
        match part {
            KeyPart::Saved => input.saved = row.live_value().and_then(SavedValue::parse),
            KeyPart::Info => {
                let report = row.live_value().and_then(Report::parse);
                input.has_report = !row.tombstone;
                input.reported = report.as_ref().and_then(reported_set_point);
            }
            _ => {}
        }
        input.set_point() != previous
    }

    fn apply_list(&mut self, board: &str, row: &KeyRow) -> bool {
        if !self.inputs.keys().any(|name| name.board == board) {
            return false;
        }

        let list = row.live_value().and_then(BoardList::parse);
        let mut listed = list.unwrap_or_default().devices;
        for (name, input) in self.inputs.iter_mut().filter(|(name, _)| name.board == board) {
            input.listed = listed.remove(&name.name);
        }
        true
    }

    /// Learns from the result of a check whether its board is a member of the cluster. Returns
    /// whether that has changed.
    pub(crate) fn reports_checked(&mut self, check: &ReportCheck, result: &CheckResult) -> bool {
        let is_orphaned = match result {
            CheckResult::Confirmed(_) | CheckResult::Alive => false,
            CheckResult::NotAMember => true,
            CheckResult::LeaseExpired | CheckResult::NoResponse => return false,
        };

        let mut has_changed = false;
        for (_, input) in self.inputs.iter_mut().filter(|(name, _)| name.board == check.board) {
            has_changed |= mem::replace(&mut input.is_orphaned, is_orphaned) != is_orphaned;
        }
        has_changed
    }

    /// This board's own store may be out of date, so it counts only after this call.
    pub(crate) fn stop_waiting_for_cluster(&mut self) {
        self.may_use_own_store = true;
    }

    /// Passes the set points to the rules. During an alarm there are none, because their boards
    /// cannot publish a change.
    pub(crate) fn update_readings(
        &self,
        link: &ClusterLink,
        timing: Timing,
        readings: &mut Readings,
    ) {
        let are_usable = (link.has_synced() || self.may_use_own_store) && !link.has_alarm();
        for (name, input) in &self.inputs {
            readings.record_set_point(name, input.set_point().filter(|_| are_usable), timing);
        }
    }
}
