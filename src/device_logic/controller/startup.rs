//! Restores outputs after a restart: first from this board's own store and files, and then from the
//! cluster.
//!
//! `restore_at_startup` runs immediately, so outputs need no quorum. This board's store may be out
//! of date, so `finish_startup` corrects the result after the first read from the cluster. Both
//! also restore pulse counters, and the free lines that commands have turned into devices.
//!
//! `candidate` chooses among the copies of an output's state. The key `set` holds the latest
//! command, and `reason` names what switched the output last. `inherited` handles state from a
//! backup or an earlier installation.

use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::keys::DeviceKeys;
use super::saved::{SavedOutputs, SavedState};
use super::start_level::start_level;
use crate::{KeyPart, KeyRow, Level, LineMode, StoredCommand};

impl Controller {
    /// Gives each output the level that it had before the restart. `rows` are the keys in this
    /// board's own store, and `files` is the content of its state files.
    pub(super) fn restore_at_startup(&mut self, rows: &[KeyRow], mut files: SavedOutputs) {
        self.load_keys(Duration::ZERO, rows);
        self.restore_free_lines(Duration::ZERO);
        self.delete_removed_devices();
        self.restore_left_on();
        self.restore_counters(&files);
        for (name, file) in &files {
            if file.count > 0 && !self.devices.contains_key(name) {
                self.persistence.absent_counters.insert(name.clone(), file.clone());
            }
        }

        // The file in /run outlives the data directory.
        files.retain(|_, file| self.is_own_stamp(&file.incarnation));
        for name in self.device_names() {
            let file = files.remove(&name);
            self.restore_number(Duration::ZERO, &name, file.clone());
            self.restore_output(&name, file);
        }
        self.observe_at_startup();
    }

    /// Restores one output from its keys and its entry in the state files.
    fn restore_output(&mut self, name: &str, file: Option<SavedState>) {
        let mut stored = self.stored_state(name);
        if let Some(safe) = self.safe_level_if_inherited(name) {
            if let Some(file) = file.filter(|file| file.version > stored.state.version) {
                stored.state.off = file.off;
                stored.state.version = file.version;
            }
            self.restore_guard(name, &stored.state);
            self.restore_safe_level(name, safe, &stored.state);
            return;
        }

        let newest = self.newest_state(name, stored, file);
        self.restore_guard(name, &newest.state);
        let saved = self.with_pending_command(name, newest);
        self.restore(name, saved);
        self.skip_startup_run(Duration::ZERO, name);
    }

    /// Runs once the keys have been read from the cluster.
    pub(super) fn finish_startup(&mut self, now: Duration) {
        let existing = self.device_names();
        self.restore_free_lines(now);
        self.restore_counters(&SavedOutputs::new());
        self.link.has_synced = true;

        for name in self.device_names() {
            let is_new = !existing.contains(&name);
            self.restore_number(now, &name, None);
            self.finish_output_startup(now, &name, is_new);
        }
    }

    /// An output takes the cluster's state if that is newer, unless something has switched the
    /// output since the restart or a command is running. A free line that only the cluster knew
    /// about (`is_new`) always takes it.
    fn finish_output_startup(&mut self, now: Duration, name: &str, is_new: bool) {
        let device = &self.devices[name];
        let Some(output) = &device.output else { return };
        let is_untouched = output.is_untouched();
        let has_new_rules = output.automations.has_rules() && output.automations.result.is_none();
        let local_inputs: Vec<_> =
            output.inputs().filter(|input| input.board == self.config.board).cloned().collect();

        let stored = self.stored_state(name);
        let is_newer = stored.is_newer_than(&device.saved, self.keys.device(name));
        let highest_version =
            device.saved.version.max(stored.state.version).max(self.guards.version(name));
        let own_state = device.saved.clone();
        if is_new {
            self.restore_off(name, &stored.state);
        }
        self.sync_guard(name, &stored.state);

        if is_untouched && let Some(safe) = self.safe_level_if_inherited(name) {
            self.restore_safe_level(name, safe, &stored.state);
        } else if is_new || (is_newer && is_untouched) {
            self.restore(name, stored.state);
        } else if is_untouched && has_new_rules {
            self.restore(name, own_state);
        }

        for input in &local_inputs {
            self.catch_up_with_local_input(now, name, input);
        }

        // The result outranks both the files and the cluster's state.
        let Some(device) = self.devices.get_mut(name) else { return };
        device.saved.version = highest_version.saturating_add(1);
        if let Some(output) = &mut device.output {
            output.end_startup();
        }
    }

    /// Offers each counter the count in the files and the count in `saved`. A counter keeps the
    /// highest.
    fn restore_counters(&mut self, files: &SavedOutputs) {
        for (name, device) in &mut self.devices {
            let Some(counter) = &mut device.counter else { continue };
            counter.restore(files.get(name));
            counter.restore(self.keys.device(name).saved.as_ref());
        }
    }

    pub(super) fn restore_number(
        &mut self,
        now: Duration,
        name: &str,
        earlier: Option<SavedState>,
    ) {
        if let Some(device) = self.devices.get_mut(name) {
            device.restore_number(now, earlier, self.keys.device(name));
        }
    }

    /// Applies `saved` to an output, and marks all commands up to `saved.seen` as processed.
    pub(super) fn restore(&mut self, name: &str, saved: SavedState) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };

        let by = switched_by(self.keys.device(name), saved.level());
        output.restore(&saved, by);

        device.mailbox.received = Revision(saved.seen);
        device.mailbox.completed = Revision(saved.seen);
        device.saved = SavedState { incarnation: self.config.list.incarnation.clone(), ..saved };
    }

    /// Applies `run-at-startup = false`: hardware that is assumed to have its level is not driven.
    pub(super) fn skip_startup_run(&mut self, now: Duration, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        let level = output.wanted();

        let mut memory = output.memory(&device.saved);
        memory.has_limit |= device.saved.limited;
        if start_level(&output.rules, &memory).assumed != Some(level) {
            return;
        }

        output.is_idle = true;
        output.driver.confirmed = Some(level);
        output.driver.on_since = if level.is_on() { Some(now) } else { None };

        let by = output.cause().name();
        device.set_level(now, level, &by);
    }

    /// Recreates the devices that commands have created from free lines.
    fn restore_free_lines(&mut self, now: Duration) {
        let names: Vec<String> = self
            .keys
            .devices
            .keys()
            .filter(|name| !self.devices.contains_key(*name))
            .cloned()
            .collect();

        for name in names {
            let keys = self.keys.device(&name);
            // A toggle or a command on a lease may never have run, so then only `saved` proves that
            // the line was an output.
            let is_toggle = keys.command == Some(Ok(StoredCommand::Toggle));
            let was_output = if is_toggle || keys.is_leased() {
                keys.saved.is_some()
            } else {
                keys.action().is_some()
            };
            let was_guarded =
                keys.saved.as_ref().is_some_and(|saved| saved.limited || saved.off.is_some());
            let mode = match keys.command {
                _ if was_guarded && keys.has_new_command() => LineMode::Output,
                Some(Ok(StoredCommand::Input(bias))) => LineMode::Input(bias),
                _ if was_output => LineMode::Output,
                _ => continue,
            };

            // The config may no longer allow it.
            _ = self.use_free_line(now, &name, mode);
        }
    }
}

/// Names what switched the output to `level`. The keys show that only if `set` holds this level.
fn switched_by(keys: &DeviceKeys, level: Level) -> Option<String> {
    if keys.text(KeyPart::Set) != Some(level.to_string()) {
        None
    } else if keys.has_new_command() {
        Some(keys.client())
    } else {
        keys.text(KeyPart::Reason)
    }
}
