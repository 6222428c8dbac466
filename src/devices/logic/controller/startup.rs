//! Restores outputs after a restart: first from this board's own store and files, and then from the
//! cluster.
//!
//! `restore_at_startup` runs immediately, so outputs need no quorum. This board's store may be out
//! of date, so `finish_startup` corrects the result after the first read from the cluster. Both
//! also restore pulse counters, and the free lines that commands have turned into devices.
//!
//! `device::saving` chooses among the copies of an output's state, and `rewind` handles a store
//! that is older than what the board knew.

use std::time::Duration;

use super::Controller;
use super::common::Timing;
use super::saved::{SavedOutputs, SavedState};
use crate::{KeyPart, KeyRow, Level};

impl Controller {
    /// Gives each output the level that it had before the restart. `rows` are the keys in this
    /// board's own store, and `files` is the content of its state files.
    pub(super) fn restore_at_startup(&mut self, rows: &[KeyRow], mut files: SavedOutputs) {
        self.load_keys(Duration::ZERO, rows);
        self.restore_free_lines(Duration::ZERO);
        self.set_points.load(self.remote_inputs(), rows);
        self.publisher.delete_removed_devices(&self.devices, &self.keys);
        self.restore_left_on();
        self.restore_counters(&files);
        for (name, file) in &files {
            if !self.devices.contains(name) {
                self.state_files.keep_count(name, file);
            }
        }

        for name in self.devices.names() {
            let file = files.remove(&name);
            let own = self.own_state(&name, file.clone());
            self.devices[&name].restore_number(Duration::ZERO, own, self.keys.device(&name));
            self.restore_output(&name, file);
            self.record_kept(&name);
        }
        self.observe_at_startup();
    }

    /// Restores one output from its keys and its entry in the state files.
    fn restore_output(&mut self, name: &str, file: Option<SavedState>) {
        // Until a reboot, the file that is never synced has everything that the lost file had.
        let has_file =
            file.as_ref().is_some_and(|file| self.stamp.is_from_directory(&file.incarnation));
        let is_lost =
            self.config.is_durable_file_lost && !has_file && self.devices.resumes_level(name);
        let own = self.own_state(name, file);

        let device = &self.devices[name];
        let stored = device.stored_state(&self.keys);
        if let Some(state) = self.state_after_rewind(name) {
            let mut inherited = stored.into_state();
            if let Some(own) = own.filter(|own| own.version > inherited.version) {
                inherited.off = own.off;
                inherited.version = own.version;
            }
            self.restore_guard(name, &inherited);

            let device = &mut self.devices[name];
            let keys = self.keys.device(name);
            let has_synced = self.link.has_synced();
            device.restore_after_rewind(state, &inherited, keys, &self.stamp, has_synced);
            if is_lost {
                device.discard_level(keys, &self.stamp);
            }
            return;
        }

        let mut newest = stored.or_newer(own, self.keys.device(name), &self.stamp);
        let is_inverted = device.discard_if_inverted(&mut newest, &self.keys);
        self.restore_guard(name, newest.state());

        let device = &mut self.devices[name];
        let keys = self.keys.device(name);
        if is_inverted && let Some(output) = device.output_mut() {
            // The guard file and the key `set` may have a level for the old polarity too.
            output.cancel_return();
            newest.skip_command_for_on(keys);
        }
        let saved = device.with_pending_command(newest, keys);
        device.restore(saved, keys, &self.stamp);
        if is_lost {
            device.discard_level(keys, &self.stamp);
        } else {
            device.skip_startup_run(Duration::ZERO);
        }
    }

    /// Restores an output's guard at startup. `saved` is its newest state apart from the guard.
    pub(super) fn restore_guard(&mut self, name: &str, saved: &SavedState) {
        if self.guards.restore(&mut self.devices[name], saved) {
            self.load_limit(name);
            self.update_readers(name);
        }
    }

    /// Runs once the keys have been read from the cluster.
    pub(super) fn finish_startup(&mut self, now: Duration) {
        let existing = self.devices.names();
        self.restore_free_lines(now);
        self.restore_counters(&SavedOutputs::new());
        self.link.end_startup();

        for name in self.devices.names() {
            let is_new = !existing.contains(&name);
            let own = self.own_state(&name, Some(self.devices[&name].saved().clone()));
            self.devices[&name].restore_number(now, own, self.keys.device(&name));
            self.end_hold_until_sync(&name);
            self.finish_output_startup(now, &name, is_new);
            self.record_kept(&name);
        }
    }

    /// An output takes the cluster's state if that is newer, unless something has switched the
    /// output since the restart or a command is running. A free line that only the cluster knew
    /// about (`is_new`) always takes it.
    fn finish_output_startup(&mut self, now: Duration, name: &str, is_new: bool) {
        let device = &self.devices[name];
        let Some(output) = device.output() else { return };
        let is_untouched = output.is_untouched();
        let has_new_rules = output.rules().has_rules() && output.rules().result().is_none();
        let local_inputs: Vec<_> =
            output.inputs().filter(|input| input.board == self.config.board).cloned().collect();

        let mut stored = device.stored_state(&self.keys);
        device.discard_if_inverted(&mut stored, &self.keys);
        let is_newer = stored.is_newer_than(device.saved(), self.keys.device(name));
        let stored = stored.into_state();
        let highest_version =
            device.saved().version.max(stored.version).max(self.guards.version(name));
        let own_state = device.saved().clone();
        if is_new {
            self.guards.restore_off(&mut self.devices[name], &stored);
        }
        self.load_limit(name);
        self.update_readers(name);
        let rewound = self.state_after_rewind(name);

        let device = &mut self.devices[name];
        let keys = self.keys.device(name);
        self.guards.sync_off(device, &stored);
        if let Some(output) = device.output_mut() {
            if self.stamp.is_own(&stored.incarnation) {
                output.restore_next_window(stored.next_window_s);
            }
            output.resume_alarms(Some(&stored));
        }

        if is_untouched && let Some(state) = rewound {
            device.restore_after_rewind(state, &stored, keys, &self.stamp, self.link.has_synced());
        } else if is_new || (is_newer && is_untouched) {
            device.restore(stored, keys, &self.stamp);
        } else if is_untouched && has_new_rules {
            device.restore(own_state, keys, &self.stamp);
        }
        if is_new && self.config.is_durable_file_lost {
            device.discard_level(keys, &self.stamp);
        }

        for input in &local_inputs {
            self.catch_up_with_local_input(now, name, input);
        }

        self.devices[name].end_startup(highest_version);
    }

    /// Offers each counter the count in the files and the count in `saved`. A counter keeps the
    /// highest.
    fn restore_counters(&mut self, files: &SavedOutputs) {
        for (name, device) in self.devices.iter_mut() {
            device.restore_count(files.get(name), self.keys.device(name));
        }
    }

    /// Recreates the devices that commands have created from free lines.
    fn restore_free_lines(&mut self, now: Duration) {
        let names: Vec<String> = self
            .keys
            .iter()
            .map(|(name, _)| name)
            .filter(|name| !self.devices.contains(name))
            .cloned()
            .collect();

        for name in names {
            let keys = self.keys.device(&name);
            let Some(mode) = keys.line_mode() else { continue };

            // The keys belong to a removed device that was named after its line. Its "off" would
            // now be a low voltage, which runs its load.
            if self.keys.was_active_low(&name, keys.saved()) == Some(true) {
                continue;
            }

            // The config may no longer allow it.
            _ = self.use_free_line(now, &name, mode);
        }
    }

    /// Tells whether only the record that a program was left on would end `level` after a power
    /// cut.
    pub fn needs_left_on_record(&self, name: &str, level: Level) -> bool {
        let output = self.devices.get(name).and_then(|device| device.output());
        output.is_some_and(|output| output.needs_left_on_record(level))
    }

    fn restore_left_on(&mut self) {
        for name in &self.config.left_on {
            if let Some(output) = self.devices.output_mut(name) {
                output.restore_left_on();
            }
        }
    }

    /// Tells wires what is known at startup: the levels of outputs that are not driven, and that
    /// remote inputs are unknown to outputs that do not wait for the cluster.
    fn observe_at_startup(&mut self) {
        for name in self.devices.names() {
            let Some(output) = self.devices.output(&name) else {
                continue;
            };

            if output.runs_while_cut_off() {
                let remote = output.inputs().filter(|input| input.board != self.config.board);
                let wires: Vec<KeyPart> = remote.cloned().map(KeyPart::Wire).collect();
                for part in &wires {
                    self.devices[&name].observe(
                        Duration::ZERO,
                        part,
                        None,
                        Timing::Late,
                        &self.readings,
                    );
                }
            }
            self.observe_local(Duration::ZERO, &name, Timing::Late);
        }
    }
}
