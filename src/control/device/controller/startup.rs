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
//! "Version" always means `SavedState::version`, a counter that grows with each change. Early 0.2.0
//! and older are called "releases". The files and keys that they leave behind have no version,
//! which reads as 0.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::cause::StoredCause;
use super::output::Output;
use super::saved::{SavedOutputs, SavedState};
use crate::device::{Action, BoardList, KeyPart, KeyRow, Level, LineMode, Report, StoredCommand};

impl Controller {
    /// Gives each output the level that it had before the restart. `rows` are the keys in this
    /// board's own store, and `files` is the content of its state files. For each output:
    ///
    /// 1. The state with the higher version wins: the file's or the keys'. The keys win a tie.
    /// 2. A pending command for a plain level replaces that level, if the output's rules let it
    ///    resume a level after a restart. Other commands wait for the cluster, because most must be
    ///    *claimed* first: the board rewrites `set`, so that the command cannot run twice.
    pub(super) fn restore_at_startup(&mut self, rows: &[KeyRow], mut files: SavedOutputs) {
        self.load_keys(Duration::ZERO, rows);
        self.restore_free_lines(Duration::ZERO);
        self.delete_removed_devices();
        self.restore_counters(&files);

        // The file in /run outlives the data directory.
        files.retain(|_, file| self.is_own_stamp(&file.incarnation));
        for name in self.device_names() {
            let (mut stored, is_from_saved_key) = self.stored_state(&name);
            if let Some(safe) = self.safe_level_if_inherited(&name) {
                stored.version =
                    stored.version.max(files.get(&name).map_or(0, |file| file.version));
                self.restore_safe_level(&name, safe, &stored);
                continue;
            }

            let keys = self.keys.device(&name);
            let (set_revision, has_new_command) =
                (keys.revision(KeyPart::Set).0, keys.has_new_command());

            // Rule 1. A file of early 0.2.0 has no version to compare. It gets a version above that
            // of the keys, unless `set` holds a new command that the file has not seen.
            let mut file = files.remove(&name);
            let is_current_0_2_0 = |file: &SavedState| {
                file.version == 0 && (file.seen >= set_revision || !has_new_command)
            };
            if let Some(file) = file.as_mut().filter(|file| is_current_0_2_0(file)) {
                file.version = self.persistence.next_epoch(stored.version);
            }
            let newer_file = file.filter(|file| file.version > stored.version);
            let is_seen_recorded = is_from_saved_key || newer_file.is_some();
            let mut saved = newer_file.unwrap_or(stored);

            // Rule 2. A command on a lease does not count, because its client may have given up
            // long ago.
            let is_pending = has_new_command && !keys.is_leased() && set_revision > saved.seen;
            let valid_action =
                keys.action().filter(|action| self.devices[&name].interpret(*action).is_ok());
            match valid_action {
                _ if !is_pending => {}
                Some(Action::Level(level)) if self.resumes_level(&name) => {
                    (saved.millionths, saved.timed, saved.seen) =
                        (level.as_millionths(), false, set_revision);
                }
                // Nothing records whether early 0.2.0 or older has executed the command, so mark it
                // as done.
                _ if !is_seen_recorded => saved.seen = set_revision,
                // The command stays pending until the keys have been read from the cluster.
                _ => {}
            }
            self.restore(&name, saved);
            self.skip_startup_run(&name);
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

    /// The state of an output according to its keys, and whether that comes from the key `saved`.
    ///
    /// Without a usable `saved`, the level is inferred:
    ///
    /// - from the command in `set`, where a timed command or a pulse counts as "off";
    /// - from the last report, if that command is on a lease or invalid;
    /// - otherwise from the config's `initial`.
    fn stored_state(&self, name: &str) -> (SavedState, bool) {
        let (keys, list) =
            (self.keys.device(name), self.keys.list.as_deref().and_then(BoardList::parse));
        // `list` is the device list that this board published last. If it shows early 0.2.0 or
        // older, which neither claims commands nor updates `saved`, then `saved` may be stale.
        if let Some(saved) =
            keys.saved.clone().filter(|_| list.is_none_or(|list| list.claims_commands()))
        {
            return (SavedState { claimed: None, ..saved }, true);
        }
        let reported =
            || Level::parse(&Report::parse(&keys.rows.get(&KeyPart::Info)?.value)?.state);
        let level = match keys.action().filter(|_| !keys.is_leased()) {
            Some(Action::Level(level)) => Some(level),
            Some(_) => Some(Level::OFF),
            None => keys.rows.get(&KeyPart::Set).and_then(|_| reported()),
        };
        let level =
            level.or(self.output(name).map(|output| output.rules.initial)).unwrap_or_default();
        // If a wire switched the output last, this level is also what that wire wanted last.
        let mut wires = BTreeMap::new();
        if let Some(StoredCause::Wire(id)) = &keys.cause
            && !keys.has_new_command()
        {
            wires.insert(id.clone(), level.is_on());
        }

        let (millionths, version) = (level.as_millionths(), keys.saved_version());
        (SavedState { millionths, version, wires, ..SavedState::default() }, false)
    }

    /// Applies `saved` to an output, and marks all commands up to `saved.seen` as processed.
    pub(super) fn restore(&mut self, name: &str, saved: SavedState) {
        let keys = self.keys.device(name);
        // The keys show what switched the output only if `set` shows the restored level.
        let set_shows_level = keys.text(KeyPart::Set) == Some(saved.level().to_string());
        let by =
            if keys.has_new_command() { Some(keys.client()) } else { keys.text(KeyPart::Reason) };
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        output.restore(&saved, by.filter(|_| set_shows_level));
        (device.mailbox.received, device.mailbox.completed) =
            (Revision(saved.seen), Revision(saved.seen));
        device.saved = SavedState { incarnation: self.config.list.incarnation.clone(), ..saved };
    }

    /// Applies `run-at-startup = false`: the hardware is assumed to have its level still, so it is
    /// not driven. That does not hold if a deadline was running, or if the output must have another
    /// level than before the restart.
    pub(super) fn skip_startup_run(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        let level = output.wanted();
        if !output.rules.runs_at_startup && !device.saved.timed && device.saved.level() == level {
            (output.is_idle, output.driver.confirmed) = (true, Some(level));
            output.driver.on_since = level.is_on().then_some(Duration::ZERO);
            let by = output.cause().name();
            device.set_level(Duration::ZERO, level, &by);
        }
    }

    /// Recreates the devices that commands have created from free lines.
    fn restore_free_lines(&mut self, now: Duration) {
        let names = self.keys.devices.keys().filter(|name| !self.devices.contains_key(*name));
        for name in names.cloned().collect::<Vec<_>>() {
            let keys = self.keys.device(&name);
            // A command on a lease may never have run, so then only `saved` proves that the line
            // was an output.
            let was_output =
                if keys.is_leased() { keys.saved.is_some() } else { keys.action().is_some() };
            let mode = match keys.command {
                Some(Ok(StoredCommand::Input(bias))) => LineMode::Input(bias),
                _ if was_output => LineMode::Output,
                _ => continue,
            };

            // The config may no longer allow it.
            _ = self.use_free_line(now, &name, mode);
        }
    }

    /// Runs once the keys have been read from the cluster. An output takes the cluster's state if
    /// that is newer, unless something has switched the output since the restart or a command is
    /// running. A free line that only the cluster knew about always takes it.
    pub(super) fn finish_startup(&mut self, now: Duration) {
        let existing = self.device_names();
        self.restore_free_lines(now);
        self.restore_counters(&SavedOutputs::new());
        self.link.has_synced = true;
        for name in self.device_names() {
            let (device, (stored, is_from_saved_key)) =
                (&self.devices[&name], self.stored_state(&name));
            let Some(output) = &device.output else { continue };
            // An inferred state has no stored version. It counts as newer if the board has nothing
            // beyond the version in the keys, and if it was not inferred from a command that has
            // yet to run.
            let is_newer = match is_from_saved_key {
                true => stored.version > device.saved.version,
                false => {
                    stored.version == device.saved.version
                        && !self.keys.device(&name).has_new_command()
                }
            };
            let local_inputs = output.wires.keys().filter(|input| input.board == self.config.board);
            let local_inputs: Vec<_> = local_inputs.cloned().collect();
            let version = device.saved.version.max(stored.version);
            let is_untouched = !output.is_decided && !output.has_attempt();
            if let Some(safe) = self.safe_level_if_inherited(&name).filter(|_| is_untouched) {
                self.restore_safe_level(&name, safe, &stored);
            } else if !existing.contains(&name) || (is_newer && is_untouched) {
                self.restore(&name, stored);
            }
            // Let the wires act on the current state of this board's inputs.
            local_inputs.iter().for_each(|input| self.observe_local_input(now, input));
            let Some(device) = self.devices.get_mut(&name) else { continue };
            // The result outranks both the files and the cluster's state.
            device.saved.version = version.saturating_add(1);
            device.output.iter_mut().for_each(Output::end_startup);
        }
    }
}
