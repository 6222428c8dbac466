//! Restores outputs after a restart: first from this board's own store and files, and then from the cluster.

use std::time::Duration;

use solder_base::types::Revision;
use solder_core::store::RevRecord;

use super::saved::{SavedOutputs, SavedState};
use super::{Controller, output::Output};
use crate::device::{Action, Bias, BoardList, KeyPart, Level, Report};

impl Controller {
    /// Gives each output the level that it had before the restart, according to this board's own files and store.
    pub(super) fn restore_at_startup(&mut self, rows: &[RevRecord], mut local: SavedOutputs) {
        self.load_keys(Duration::ZERO, rows);
        self.restore_free_lines(Duration::ZERO);
        self.delete_removed_devices();
        self.restore_counters(&local);
        for name in self.device_names() {
            let (keys, (stored, is_known)) = (self.keys.device(&name), self.stored_state(&name));
            let (set, is_new) = (keys.revision(KeyPart::Set).0, keys.has_new_command());
            let mut local = local.remove(&name);
            // A file written by version 0.2.0 counts as newer than the store, unless a later command has arrived.
            let is_newer_0_2_0 = |file: &SavedState| file.version == 0 && (file.seen >= set || !is_new);
            if let Some(local) = local.as_mut().filter(|file| is_newer_0_2_0(file)) {
                local.version = self.persistence.next_epoch(stored.version);
            }
            let local = local.filter(|local| local.version > stored.version);
            let is_known = is_known || local.is_some();
            let mut saved = local.unwrap_or(stored);
            // A plain level in `set` applies from the first moment. All other commands must be claimed first.
            match keys.action().filter(|action| self.devices[&name].interpret(*action).is_ok()) {
                _ if keys.is_leased() || !is_new || set <= saved.seen => {}
                Some(Action::Level(level)) if self.resumes_level(&name) => {
                    (saved.millionths, saved.timed, saved.seen) = (level.as_millionths(), false, set);
                }
                // Version 0.2.0 or older may have executed it.
                _ if !is_known => saved.seen = set,
                _ => {}
            }
            self.restore(&name, saved);
            self.skip_startup_run(&name);
        }
    }

    fn restore_counters(&mut self, local: &SavedOutputs) {
        for (name, device) in &mut self.devices {
            let Some(counter) = &mut device.counter else { continue };
            counter.restore(local.get(name));
            counter.restore(self.keys.device(name).saved.as_ref());
        }
    }

    /// The state of an output according to its keys, and whether that comes from the key `saved`.
    fn stored_state(&self, name: &str) -> (SavedState, bool) {
        let (keys, list) = (self.keys.device(name), self.keys.list.as_deref().and_then(BoardList::parse));
        // Version 0.2.0 and older do not update `saved`.
        if let Some(saved) = keys.saved.clone().filter(|_| list.is_none_or(|list| list.claims_commands())) {
            return (SavedState { claimed: None, ..saved }, true);
        }
        let reported = || Level::parse(&Report::parse(&keys.rows.get(&KeyPart::Info)?.value)?.state);
        let level = match keys.action().filter(|_| !keys.is_leased()) {
            Some(Action::Level(level)) => Some(level),
            Some(_) => Some(Level::OFF),
            None => keys.rows.get(&KeyPart::Set).and_then(|_| reported()),
        };
        let level = level.or(self.output(name).map(|output| output.rules.initial)).unwrap_or_default();
        let reason = keys.text(KeyPart::Reason).filter(|_| !keys.has_new_command());
        let wire = reason.as_deref().and_then(|reason| reason.strip_prefix("wire from "));
        let wires = wire.map(|input| (input.to_owned(), level.is_on())).into_iter().collect();
        let (millionths, version) = (level.as_millionths(), keys.saved_version());
        (SavedState { millionths, version, wires, ..SavedState::default() }, false)
    }

    fn restore(&mut self, name: &str, saved: SavedState) {
        let keys = self.keys.device(name);
        let is_current = keys.text(KeyPart::Set) == Some(saved.level().to_string());
        let by = if keys.has_new_command() { Some(keys.client()) } else { keys.text(KeyPart::Reason) };
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        output.restore(&saved, by.filter(|_| is_current));
        (device.mailbox.received, device.mailbox.completed) = (Revision(saved.seen), Revision(saved.seen));
        device.saved = saved;
    }

    /// Applies `run-at-startup = false`, unless the output must have another level than before the restart.
    fn skip_startup_run(&mut self, name: &str) {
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
            let bias = Bias::from_command(&keys.text(KeyPart::Set).unwrap_or_default());
            if bias.is_some() || if keys.is_leased() { keys.saved.is_some() } else { keys.action().is_some() }
            {
                // The config may no longer allow it.
                _ = self.use_free_line(now, &name, bias);
            }
        }
    }

    /// Applies the cluster's state if it is newer than this board's own store was. Outputs that have changed since the
    /// start keep their level.
    pub(super) fn finish_startup(&mut self, now: Duration) {
        let existing = self.device_names();
        self.restore_free_lines(now);
        self.restore_counters(&SavedOutputs::new());
        self.link.has_synced = true;
        for name in self.device_names() {
            let (device, (stored, is_saved)) = (&self.devices[&name], self.stored_state(&name));
            let Some(output) = &device.output else { continue };
            let is_newer = match is_saved {
                true => stored.version > device.saved.version,
                false => stored.version == device.saved.version && !self.keys.device(&name).has_new_command(),
            };
            let local_inputs = output.wires.keys().filter(|input| input.board == self.config.board);
            let local_inputs: Vec<_> = local_inputs.cloned().collect();
            let version = device.saved.version.max(stored.version);
            if !existing.contains(&name) || is_newer && !output.is_decided && !output.has_attempt() {
                self.restore(&name, stored);
            }
            local_inputs.iter().for_each(|input| self.observe_local_input(now, input));
            let Some(device) = self.devices.get_mut(&name) else { continue };
            device.saved.version = version.saturating_add(1);
            device.output.iter_mut().for_each(Output::end_startup);
        }
    }
}
