//! Follows the keys under `devices/`, and passes their changes on to commands, wires and reports.
//!
//! `synced` takes a complete snapshot, and `keys_changed` takes the changes that follow it. These
//! keys of a device cause work:
//!
//! - `set`: the latest command.
//! - `press`: a simulated press of an input.
//! - `info`: its board's report. For a device of another board, that is an input of automations.
//! - `saved` of another board's device, and that board's list: the value of a set point.
//! - `rule/<name>`, the other automations, `combine` and `limit`: what switches an output.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_base::types::Revision;

use super::cluster::{CacheScope, KeyCache, reads_devices};
use super::common::{Deadlines, MAX_EVENT_AGE, Timing};
use super::device::{Device, DeviceSpec};
use super::interface::{BoardView, Effect};
use super::output::Output;
use super::{Controller, rewind};
use crate::{DeviceName, KeyPart, KeyRow, Level, parse_level};

impl Controller {
    /// Replaces the cached keys, and loads the automations in them.
    pub(super) fn load_keys(&mut self, now: Duration, rows: &[KeyRow]) {
        self.keys = KeyCache::default();
        for row in rows {
            self.cache_row(row);
        }

        for name in self.devices.names() {
            self.load_automations(now, &name);
        }
    }

    /// The result of [`Effect::Sync`]: a snapshot of all relevant keys, which
    /// replaces the cache.
    ///
    /// The snapshot is *late* after a restart or a gap in the watch. Its changes then have an
    /// unknown age, so presses in it are not acted on.
    pub fn synced(&mut self, now: Duration, rows: &[KeyRow]) {
        self.detect_stall(now);
        if self.is_stopping {
            return;
        }

        let Some(timing) = self.link.accept_snapshot() else { return };

        let previous_keys = mem::take(&mut self.keys).into_commands();
        self.load_keys(now, rows);
        if !self.link.has_synced() {
            self.finish_startup(now);
        }

        // A pending claim must not take the withdrawal of its command for that command.
        for (name, device) in self.devices.iter_mut() {
            if self.keys.device(name).contradicts_command_in(previous_keys.device(name)) {
                device.forget_command();
            }
        }

        self.replay_snapshot(now, rows, &previous_keys, timing);
        self.link.finish_sync();
        self.rewind.may_have_changed = true;

        self.publisher.retry_writes(&mut self.devices, &self.keys);

        for name in self.devices.names() {
            self.reconcile_device(now, &name, timing);
        }
    }

    /// Acts on the keys in the order in which they were written, so that the latest change wins.
    fn replay_snapshot(
        &mut self,
        now: Duration,
        rows: &[KeyRow],
        previous_keys: &KeyCache,
        timing: Timing,
    ) {
        let mut changes: Vec<&KeyRow> = rows.iter().collect();
        changes.sort_by_key(|row| row.rev);

        // Commands and presses are checked against conditions, so those must be current first.
        let mut unreported_inputs = self.remote_inputs();
        self.set_points.load(unreported_inputs.clone(), rows);
        self.update_set_points(timing);

        let rows_by_key: BTreeMap<_, _> = rows.iter().map(|row| (&row.key, row)).collect();
        for input in &unreported_inputs {
            let key = input.key(&KeyPart::Info);
            let row = rows_by_key.get(&key).copied();
            self.freshness.record(now, input, row, timing, &self.link, &mut self.readings);
        }

        for row in changes {
            let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
            let is_local = device.board == self.config.board;

            match part {
                KeyPart::Info if unreported_inputs.contains(&device) => {
                    unreported_inputs.remove(&device);
                    self.observe_remote(now, &device, row, timing);
                }
                KeyPart::Set if is_local => self.handle_set_key(now, &device.name, timing),
                KeyPart::Press if is_local && timing == Timing::Live => {
                    let last_press = previous_keys.device(&device.name).revision(KeyPart::Press);
                    if row.rev.main != last_press {
                        self.handle_press_key(now, &device.name);
                    }
                }
                _ => {}
            }
        }

        for input in &unreported_inputs {
            self.observe_remote_unknown(now, input);
        }
    }

    /// Checks a device against its keys, because a snapshot does not show deletions.
    fn reconcile_device(&mut self, now: Duration, name: &str, timing: Timing) {
        self.handle_set_key(now, name, timing);
        if let Some(device) = self.devices.get_mut(name) {
            device.trust_commands();
        }

        let press = self.keys.device(name).text(KeyPart::Press);
        if press.is_none_or(|text| parse_level(&text) == Ok(Level::OFF)) {
            self.release_press(name);
        }

        self.check_report(now, name);
    }

    /// Changes that the watch has delivered, in order. Rows that are not relevant are ignored.
    pub fn keys_changed(&mut self, now: Duration, rows: &[KeyRow]) {
        self.detect_stall(now);

        for (index, row) in rows.iter().enumerate() {
            if self.link.has_live_watch() && self.set_points.apply(row) {
                self.update_set_points(Timing::Live);
            }

            // The snapshot that is due includes the changes that are skipped here.
            if self.link.is_watching() || (self.link.has_live_watch() && self.is_urgent(row)) {
                self.key_changed(now, row, &rows[index + 1..]);
            }
        }
    }

    /// Tells whether a change must not wait for a snapshot, because a limit or a rule may have to
    /// switch an output off. Commands do wait, because they are checked against the new inputs.
    fn is_urgent(&self, row: &KeyRow) -> bool {
        DeviceName::from_key(&row.key).is_some_and(|(device, part)| {
            let is_remote_report = part == KeyPart::Info && device.board != self.config.board;
            is_remote_report || defines_automation(&part)
        })
    }

    /// Acts on one change. `later_rows` is the rest of its batch.
    fn key_changed(&mut self, now: Duration, row: &KeyRow, later_rows: &[KeyRow]) {
        let Some((device, part)) = self.cache_row(row) else { return };

        if device.board != self.config.board {
            if self.readers.is_read(&device) {
                self.observe_remote(now, &device, row, Timing::Live);
                self.enforce_limits(now, &device);
            }
            return;
        }

        let name = &device.name;
        if !self.devices.contains(name) {
            // The key may be an orphaned report, or decide whether a guard is still needed.
            self.devices.wake_all();
        }
        self.rewind.may_have_changed |= rewind::is_recorded(&part);
        match part {
            KeyPart::Set => self.handle_set_key(now, name, Timing::Live),
            KeyPart::Press if row.tombstone => self.release_press(name),
            KeyPart::Press => {
                let is_withdrawn =
                    later_rows.iter().any(|later| later.tombstone && later.key == row.key);
                if !is_withdrawn {
                    self.handle_press_key(now, name);
                }
            }
            KeyPart::Rule(_)
            | KeyPart::Wire(_)
            | KeyPart::Schedule
            | KeyPart::Limit
            | KeyPart::Combine => {
                // A limit or a pause may be this board's own write, and no removal may switch an
                // output on. Any other edit is an operator's decision.
                if rewind::is_active_rule(&part, row)
                    && let Some(output) = self.devices.output_mut(name)
                {
                    output.release_hold();
                }

                // A rename deletes a key and puts another, and both must apply together.
                let is_last_change = !changes_automation(later_rows, &device, row.rev.main);
                if is_last_change {
                    self.load_automations(now, name);
                }
                if let Some(output) = self.devices.output_mut(name) {
                    output.discount_restart();
                }
            }
            KeyPart::Info => {
                if let Some(device) = self.devices.get_mut(name) {
                    device.report_arrived(self.keys.device(name), self.config.start_number);
                }
            }
            _ => {}
        }
        self.check_report(now, name);
    }

    /// Applies changes to this board's rules that the cluster may not have yet. `edit` returns the
    /// new row, or `None` for a rule that stays as it is.
    pub fn edit_rules(&mut self, now: Duration, edit: impl Fn(&KeyRow) -> Option<KeyRow>) {
        let rows: Vec<KeyRow> = self.rule_rows().filter_map(edit).collect();
        let outputs: BTreeSet<String> =
            rows.iter().filter_map(|row| self.cache_row(row)).map(|(it, _)| it.name).collect();

        for name in &outputs {
            self.load_automations(now, name);
        }
    }

    /// Tells the controller whether this board receives the cluster's changes. `since` may be in
    /// the past, because a contact with the leader does not count if it has brought no changes.
    pub fn set_current(&mut self, since: Duration, is_current: bool) {
        if self.link.update_current(since, is_current) {
            self.freshness.check_all_now();
            self.publisher.retry_writes(&mut self.devices, &self.keys);
        }
    }

    /// Tells the controller whether another board has a different history of writes.
    pub fn set_history_conflict(&mut self, now: Duration, has_conflict: bool) {
        self.link.update_conflict(now, has_conflict);
    }

    /// Tells whether `keys_changed` has an effect. It has none between the end of a watch and the
    /// next snapshot.
    pub fn is_watching(&self) -> bool {
        self.link.has_live_watch()
    }

    /// The watch has ended, so an unknown number of changes is missing.
    pub fn watch_lost(&mut self) {
        self.link.watch_lost();
    }

    /// If the process was suspended, the watch delivers old changes as if they were new.
    pub(super) fn detect_stall(&mut self, now: Duration) {
        let Some(wakeup) = self.wakeup.take() else { return };
        if now > wakeup + MAX_EVENT_AGE {
            self.watch_lost();
        }
    }

    /// Requests the keys when they are needed and the board is current.
    pub(super) fn poll_link(&mut self, timer: &mut Deadlines) {
        let now = timer.now();
        if self.link.is_outage_long(timer) {
            self.watch_lost();
            if self.devices.are_all_awake() {
                self.stop_waiting_for_first_values(now);
            }
        }

        if self.link.start_sync(|| self.freshness.awaits_checks(now), timer) {
            self.effects.push(Effect::Sync);
        }
    }

    /// Lets the rules run without the cluster.
    fn stop_waiting_for_first_values(&mut self, now: Duration) {
        for output in self.devices.values_mut().filter_map(Device::output_mut) {
            output.resume_alarms(None);
        }
        self.set_points.stop_waiting_for_cluster();
        self.update_set_points(Timing::Late);
        for input in self.remote_inputs() {
            if self.readings.reading(&input).is_none() {
                self.observe_remote_unknown(now, &input);
            }
        }
    }

    /// See [`KeyCache::apply`].
    pub(super) fn cache_row(&mut self, row: &KeyRow) -> Option<(DeviceName, KeyPart)> {
        let is_known = |name: &str| {
            self.devices.contains(name)
                || self.config.devices.contains_key(name)
                || self.config.list.lines.iter().any(|line| line.name == name)
        };
        let scope = CacheScope {
            board: &self.config.board,
            has_virtual_device: self.config.devices.values().any(DeviceSpec::is_virtual),
            device_count: self.devices.len(),
            is_known: &is_known,
        };
        self.keys.apply(row, &scope)
    }

    /// Loads a device's limit, its automations and how they combine from its keys. An invalid
    /// automation becomes a note in the device's report.
    pub(super) fn load_automations(&mut self, now: Duration, name: &str) {
        if self.is_stopping {
            return;
        }

        self.keys.mark_consumers_changed();
        self.devices.wake_all();
        self.guards.pause_revived_rules(name, &mut self.keys, self.link.has_synced());
        if !self.link.has_synced() {
            self.update_hold(name);
        }

        self.load_limit(name);
        let mut unread = BTreeSet::new();
        if let Some(device) = self.devices.get_mut(name) {
            let loaded = device.load_rules(self.keys.device(name), &self.link);
            unread.extend(loaded.unread);
            for (part, revision) in loaded.withdrawn {
                self.guards.record_withdrawal(name, &part, revision);
            }
        }
        let new_inputs = self.update_readers(name);
        unread.extend(new_inputs.into_iter().filter(|input| input.board != self.config.board));

        for input in &unread {
            self.read_new_input(now, name, input);
        }
    }

    /// Records what a device reads now. Returns the inputs that nothing has read before.
    pub(super) fn update_readers(&mut self, name: &str) -> Vec<DeviceName> {
        let inputs =
            self.devices.output(name).into_iter().flat_map(Output::inputs).cloned().collect();
        self.readers.update(name, inputs)
    }

    /// Arranges for the current state of a device to be passed to this output.
    fn read_new_input(&mut self, now: Duration, output: &str, input: &DeviceName) {
        if input.board != self.config.board {
            // The report of the input has to be read first.
            if self.link.is_watching() {
                self.link.request_sync();
            }
            return;
        }

        // An input that is about to be opened passes on its state then.
        let is_opening = self.devices.get(&input.name).is_some_and(|device| device.opens_at(now));
        if !is_opening {
            self.catch_up_with_local_input(now, output, input);
        }
    }

    /// Gives an output its limit from its key or its guard.
    pub(super) fn load_limit(&mut self, name: &str) {
        let Controller { config, keys, link, .. } = self;
        let board = BoardView { config, keys, link, is_stopping: self.is_stopping };
        self.guards.load_limit(name, &mut self.devices, board);
    }

    /// Schedules a report if the keys of a device are not as they should be. Also removes the
    /// placeholder for an unknown device name once its command is deleted and its error has been
    /// reported.
    fn check_report(&mut self, now: Duration, name: &str) {
        let keys = self.keys.device(name);
        let Some(device) = self.devices.get_mut(name) else { return };
        if device.is_spent_placeholder(keys) {
            self.remove(name);
        } else {
            device.schedule_repair(now, keys);
        }
    }
}

/// Tells whether one of the rows changes the automations or the limit of `output` in this revision.
fn changes_automation(rows: &[KeyRow], output: &DeviceName, revision: Revision) -> bool {
    rows.iter()
        .take_while(|row| row.rev.main == revision)
        .filter_map(|row| DeviceName::from_key(&row.key))
        .any(|(device, part)| device == *output && defines_automation(&part))
}

/// Tells whether a key holds an automation, a limit, or how rules combine.
fn defines_automation(part: &KeyPart) -> bool {
    reads_devices(part) || *part == KeyPart::Combine
}
