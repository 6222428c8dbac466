//! Restores outputs after a restart: first from this board's own store and files, and then from the
//! cluster.
//!
//! `restore_at_startup` runs immediately, so outputs need no quorum. This board's store may be out
//! of date, so `finish_startup` corrects the result after the first read from the cluster. Both
//! also restore pulse counters and *free lines*: GPIO lines that the config does not name, but that
//! a command has turned into devices.
//!
//! These keys of an output matter here:
//!
//! - `set` holds the latest command. The command is *new* until the board acknowledges it by
//!   writing `reason`.
//! - `reason` names what switched the output last, such as a client or a *wire* (a rule that links
//!   it to an input).
//! - `saved` holds a `SavedState`, as the local state files do. It has the level (`millionths`),
//!   whether a deadline was running (`timed`), the last revision of `set` that has a result
//!   (`seen`), and a `version`.
//! - `info` holds the board's last report.
//!
//! A state's *version* is a counter that grows with each change. The files and keys of early 0.2.0
//! (the first of the two 0.2.0 releases) and older have no version, which reads as 0. State is
//! *inherited* if it comes from a backup or an earlier installation.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::cause::StoredCause;
use super::keys::DeviceKeys;
use super::saved::{SavedOutputs, SavedState};
use crate::device::{Action, KeyPart, KeyRow, Level, LineMode, Report, StoredCommand};

/// A state that an output could be restored from.
struct Candidate {
    state: SavedState,
    /// The state was not saved, but derived from other keys. It does not record which commands
    /// have been executed.
    is_inferred: bool,
}

impl Controller {
    /// Gives each output the level that it had before the restart. `rows` are the keys in this
    /// board's own store, and `files` is the content of its state files.
    pub(super) fn restore_at_startup(&mut self, rows: &[KeyRow], mut files: SavedOutputs) {
        self.load_keys(Duration::ZERO, rows);
        self.restore_free_lines(Duration::ZERO);
        self.delete_removed_devices();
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
        self.skip_startup_run(name);
    }

    /// Returns the state with the higher version: the file's or the keys'. The keys win a tie.
    fn newest_state(&self, name: &str, stored: Candidate, file: Option<SavedState>) -> Candidate {
        let Some(mut file) = file else { return stored };

        // A file of early 0.2.0 has no version to compare. It gets a version above that of the
        // keys, unless `set` holds a new command that the file has not seen.
        if file.version == 0 && !has_unseen_command(self.keys.device(name), &file) {
            file.version = self.persistence.next_epoch(stored.state.version);
        }

        if file.version > stored.state.version {
            Candidate { state: file, is_inferred: false }
        } else {
            stored
        }
    }

    /// Lets a pending command for a plain level replace the restored level, if the output's rules
    /// let it resume a level after a restart. Other commands wait for the cluster, because most
    /// must be *claimed* first: the board rewrites `set`, so that the command cannot run twice.
    fn with_pending_command(&self, name: &str, candidate: Candidate) -> SavedState {
        let Candidate { mut state, is_inferred } = candidate;

        // A command on a lease does not count, because its client may have given up long ago.
        let keys = self.keys.device(name);
        if !has_unseen_command(keys, &state) || keys.is_leased() {
            return state;
        }

        let set_revision = keys.revision(KeyPart::Set).0;
        let valid_action =
            keys.action().filter(|action| self.devices[name].interpret(*action).is_ok());
        if let Some(Action::Level(level)) = valid_action
            && !self.is_guarded(name)
            && self.resumes_level(name)
        {
            state.millionths = level.as_millionths();
            state.timed = false;
            if let Some(rules) = &mut state.rules {
                rules.overridden = true;
            }
            state.seen = set_revision;
        } else if is_inferred {
            // Nothing records whether early 0.2.0 or older has executed the command, so mark it as
            // done.
            state.seen = set_revision;
        }
        state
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

    /// The state of an output according to its keys. Without a usable `saved`, it is inferred.
    fn stored_state(&self, name: &str) -> Candidate {
        let keys = self.keys.device(name);

        // If the board's last device list shows early 0.2.0 or older, which neither claims commands
        // nor updates `saved`, then `saved` may be stale.
        let is_saved_current = self.keys.board_list().is_none_or(|list| list.claims_commands());
        if is_saved_current && let Some(saved) = &keys.saved {
            let state = SavedState { claimed: None, ..saved.clone() };
            return Candidate { state, is_inferred: false };
        }

        let initial = self.output(name).map_or(Level::OFF, |output| output.rules.initial);
        let level = infer_level(keys).unwrap_or(initial);

        // If a wire switched the output last, this level is also what that wire wanted last.
        let mut wires = BTreeMap::new();
        if let Some(StoredCause::Wire(id)) = &keys.cause
            && !keys.has_new_command()
        {
            wires.insert(id.clone(), level.is_on());
        }

        let state = SavedState {
            millionths: level.as_millionths(),
            version: keys.saved_version(),
            wires,
            ..SavedState::default()
        };
        Candidate { state, is_inferred: true }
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

    /// Applies `run-at-startup = false`: the hardware is assumed to have its level still, so it is
    /// not driven. That does not hold with a limit, if a deadline was running, or if the output
    /// must have another level than before the restart.
    pub(super) fn skip_startup_run(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        let level = output.wanted();

        // A momentary output rests at "off", and an extra run could trigger it.
        let is_limited = device.saved.limited || output.limit.exists();
        let may_be_on = device.saved.timed || (is_limited && !output.is_momentary());
        if output.rules.runs_at_startup || may_be_on || device.saved.level() != level {
            return;
        }

        output.is_idle = true;
        output.driver.confirmed = Some(level);
        output.driver.on_since = if level.is_on() { Some(Duration::ZERO) } else { None };

        let by = output.cause().name();
        device.set_level(Duration::ZERO, level, &by);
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
            // A command on a lease may never have run, so then only `saved` proves that the line
            // was an output.
            let was_output =
                if keys.is_leased() { keys.saved.is_some() } else { keys.action().is_some() };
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

    /// Runs once the keys have been read from the cluster.
    pub(super) fn finish_startup(&mut self, now: Duration) {
        let existing = self.device_names();
        self.restore_free_lines(now);
        self.restore_counters(&SavedOutputs::new());
        self.link.has_synced = true;

        for name in self.device_names() {
            let is_new = !existing.contains(&name);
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
        self.sync_guard(name, &stored.state);

        if is_untouched && let Some(safe) = self.safe_level_if_inherited(name) {
            self.restore_safe_level(name, safe, &stored.state);
        } else if is_new || (is_newer && is_untouched) {
            self.restore(name, stored.state);
        } else if is_untouched && has_new_rules {
            self.restore(name, own_state);
        }

        for input in &local_inputs {
            self.catch_up_with_local_input(now, input);
        }

        // The result outranks both the files and the cluster's state.
        let Some(device) = self.devices.get_mut(name) else { return };
        device.saved.version = highest_version.saturating_add(1);
        if let Some(output) = &mut device.output {
            output.end_startup();
        }
    }
}

impl Candidate {
    /// An inferred state has no stored version. It counts as newer if the board has nothing beyond
    /// the version in the keys, and if it was not inferred from a command that has yet to run.
    fn is_newer_than(&self, current: &SavedState, keys: &DeviceKeys) -> bool {
        if self.is_inferred {
            self.state.version == current.version && !keys.has_new_command()
        } else {
            self.state.version > current.version
        }
    }
}

/// Tells whether `set` holds a new command that `state` does not reflect.
fn has_unseen_command(keys: &DeviceKeys, state: &SavedState) -> bool {
    keys.has_new_command() && keys.revision(KeyPart::Set).0 > state.seen
}

/// Infers an output's level from the command in `set`, where all but a plain level count as
/// "off". If that command is on a lease or invalid, the last report decides.
fn infer_level(keys: &DeviceKeys) -> Option<Level> {
    if !keys.rows.contains_key(&KeyPart::Set) {
        return None;
    }

    if !keys.is_leased()
        && let Some(action) = keys.action()
    {
        return match action {
            Action::Level(level) => Some(level),
            Action::Timed(..) | Action::Pulse | Action::Keep(_) | Action::Auto => Some(Level::OFF),
        };
    }

    let info = keys.rows.get(&KeyPart::Info)?;
    let report = Report::parse(&info.value)?;
    Level::parse(&report.state)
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
