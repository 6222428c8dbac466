//! Follows the keys under `devices/`, and passes their changes on to commands, wires and reports.
//!
//! `synced` takes a complete snapshot, and `keys_changed` takes the changes that follow it. These
//! keys of a device cause work:
//!
//! - `set`: the latest command.
//! - `press`: a simulated press of an input.
//! - `info`: its board's report. For a device of another board, that is an input of automations.
//! - `rule/<name>`, the other automations, `combine` and `limit`: what switches an output.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::keys::{KeyCache, reads_devices};
use super::link::SyncState;
use super::observation::Timing;

use crate::{DeviceName, KeyPart, KeyRow, Level, parse_level};

impl Controller {
    /// Replaces the cached keys, and loads the automations in them.
    pub(super) fn load_keys(&mut self, now: Duration, rows: &[KeyRow]) {
        self.keys = KeyCache::default();
        self.guards.known_outputs = super::outputs_in(rows);
        for row in rows {
            self.cache_row(row);
        }

        for name in self.device_names() {
            self.load_automations(now, &name);
        }
    }

    /// The result of [`Effect::Sync`](super::Effect::Sync): a snapshot of all relevant keys, which
    /// replaces the cache.
    ///
    /// The snapshot is *late* after a restart or a gap in the watch. Its changes then have an
    /// unknown age, so presses in it are not acted on.
    pub fn synced(&mut self, now: Duration, rows: &[KeyRow]) {
        self.detect_stall(now);
        if self.link.sync != SyncState::Running || self.is_stopping {
            return;
        }

        let timing = if self.link.is_late { Timing::Late } else { Timing::Live };
        self.link.is_late = false;

        let previous_keys = mem::take(&mut self.keys);
        self.load_keys(now, rows);
        if !self.link.has_synced {
            self.finish_startup(now);
        }

        self.replay_snapshot(now, rows, &previous_keys, timing);
        self.link.sync = SyncState::Done;

        self.retry_writes();

        for name in self.device_names() {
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
        let rows_by_key: BTreeMap<_, _> = rows.iter().map(|row| (&row.key, row)).collect();
        for input in &unreported_inputs {
            let key = input.key(&KeyPart::Info);
            self.record_remote(now, input, rows_by_key.get(&key).copied(), timing);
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
            device.mailbox.distrusts_snapshot = false;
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
            // If a new snapshot is needed, it includes the remaining changes.
            if self.link.sync != SyncState::Done {
                return;
            }
            self.key_changed(now, row, &rows[index + 1..]);
        }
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
                // A rename deletes a key and puts another, and both must apply together.
                let is_last_change = !changes_automation(later_rows, &device, row.rev.main);
                if is_last_change {
                    self.load_automations(now, name);
                }
                if let Some(output) = self.output_mut(name) {
                    output.restarts.excuse();
                }
            }
            KeyPart::Info => self.report_arrived(name),
            _ => {}
        }
        self.check_report(now, name);
    }
}

/// Tells whether one of the rows changes the automations or the limit of `output` in this revision.
fn changes_automation(rows: &[KeyRow], output: &DeviceName, revision: Revision) -> bool {
    rows.iter()
        .take_while(|row| row.rev.main == revision)
        .filter_map(|row| DeviceName::from_key(&row.key))
        .any(|(device, part)| {
            device == *output && (reads_devices(&part) || part == KeyPart::Combine)
        })
}
