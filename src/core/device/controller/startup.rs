//! Restores outputs after a restart: first from this board's own store and files, and then from the cluster.

use std::{collections::BTreeSet, time::Duration};

use super::{
    Controller,
    saved::{Saved, SavedOutputs},
};
use crate::{
    device::{Action, Bias, BoardList, Level, Part, Report, parse_level},
    store::RevRecord,
    types::Revision,
};

impl Controller {
    /// Gives each output the level that it had before the restart, as far as this board's own files and store tell.
    pub(super) fn start_from(&mut self, rows: &[RevRecord], mut local: SavedOutputs) {
        self.load(Duration::ZERO, rows);
        self.restore_free_lines(Duration::ZERO);
        self.delete_removed_devices();
        for name in self.devices.keys().cloned().collect::<Vec<_>>() {
            let set = self.keys.revision(&name, &Part::Set);
            let (stored, is_known) = self.stored_state(&name);
            let local = local.remove(&name).map(|local| match local.version {
                // A file of an older version is newer than the store, unless a later command has arrived.
                0 if local.seen >= set.0 || !self.keys.has_new_command(&name) => {
                    Saved { version: self.persistence.next_epoch(stored.version), ..local }
                }
                _ => local,
            });
            let local = local.filter(|local| local.version > stored.version);
            let is_known = is_known || local.is_some();
            let mut saved = local.unwrap_or(stored);
            // A plain level in `set` applies from the first moment. All other commands must be claimed first.
            let level = self.keys.text(&name, &Part::Set).and_then(|text| parse_level(&text).ok());
            let is_plain = !self.keys.is_leased(&name, &Part::Set);
            let restores = self.output(&name).is_some_and(|output| output.rules.restores());
            if is_plain && self.keys.has_new_command(&name) && set.0 > saved.seen {
                if let Some(level) = level
                    .filter(|level| restores && self.devices[&name].interpret(Action::Level(*level)).is_ok())
                {
                    saved = Saved { millionths: level.as_millionths(), timed: false, seen: set.0, ..saved };
                } else if !is_known && self.output(&name).is_some() {
                    // An older version may have executed it.
                    saved.seen = set.0;
                }
            }
            self.restore(&name, saved);
            self.skip_startup_run(&name);
        }
    }

    /// The state of an output according to its keys, and whether that comes from the key `saved`.
    fn stored_state(&self, name: &str) -> (Saved, bool) {
        let list = self.keys.list.as_ref().and_then(|list| serde_json::from_slice::<BoardList>(list).ok());
        // An older version does not update `saved`.
        if let Some(saved) =
            self.keys.saved.get(name).filter(|_| list.is_none_or(|list| list.claims_commands()))
        {
            return (Saved { claimed: None, ..saved.clone() }, true);
        }
        let set = self.keys.text(name, &Part::Set).filter(|_| !self.keys.is_leased(name, &Part::Set));
        let report = || {
            let report: Report = serde_json::from_slice(&self.keys.get(name, &Part::Info)?.value).ok()?;
            Level::parse(&report.state).filter(|_| self.keys.get(name, &Part::Set).is_some())
        };
        let level = match set.map(|text| Action::parse(&text)) {
            Some(Ok(Action::Level(level))) => Some(level),
            Some(Ok(_)) => Some(Level::OFF),
            _ => report(),
        };
        let level = level.or(self.output(name).map(|output| output.rules.initial)).unwrap_or_default();
        let reason = self.keys.text(name, &Part::Reason).filter(|_| !self.keys.has_new_command(name));
        let wire = reason.as_deref().and_then(|reason| reason.strip_prefix("wire from "));
        let wires = wire.map(|input| (input.to_owned(), level.is_on())).into_iter().collect();
        (
            Saved {
                millionths: level.as_millionths(),
                version: self.keys.saved_version(name),
                wires,
                ..Saved::default()
            },
            false,
        )
    }

    fn restore(&mut self, name: &str, saved: Saved) {
        let is_current = self.keys.text(name, &Part::Set) == Some(saved.level().to_string());
        let by = match self.keys.has_new_command(name) {
            true => Some(self.keys.client(name)),
            false => self.keys.text(name, &Part::Reason),
        };
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        output.restore(&saved, by.filter(|_| is_current));
        (device.mailbox.received, device.mailbox.answered) = (Revision(saved.seen), Revision(saved.seen));
        device.saved = saved;
    }

    /// Applies `run-at-startup = false`, unless the output must have another level than before the restart.
    fn skip_startup_run(&mut self, name: &str) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = device.output.as_mut().filter(|output| !output.rules.runs_at_startup) else {
            return;
        };
        let level = output.wanted();
        if !device.saved.timed && device.saved.level() == level {
            (output.is_idle, output.driver.confirmed) = (true, Some(level));
            output.driver.on_since = level.is_on().then_some(Duration::ZERO);
            let by = output.cause().name();
            device.set_level(Duration::ZERO, level, &by);
        }
    }

    /// A device that is added later continues the versions that the cluster has for its name.
    pub(super) fn continue_versions(&mut self, name: &str) {
        if let Some(device) = self.devices.get_mut(name) {
            device.saved.version = device.saved.version.max(self.keys.saved_version(name));
        }
    }

    /// Recreates the devices that commands have made of free lines.
    fn restore_free_lines(&mut self, now: Duration) {
        let names: Vec<String> =
            self.keys.rows.keys().filter(|name| !self.devices.contains_key(*name)).cloned().collect();
        for name in names {
            let text = self.keys.text(&name, &Part::Set).unwrap_or_default();
            let bias = Bias::of_command(&text);
            let is_output = Action::parse(&text).is_ok() && !self.keys.is_leased(&name, &Part::Set);
            let was_output = self.keys.is_leased(&name, &Part::Set) && self.keys.saved.contains_key(&name);
            if bias.is_some() || is_output || was_output {
                // The config may no longer allow it.
                _ = self.use_free_line(now, &name, bias);
            }
        }
    }

    /// The cluster may have a newer state than this board's own store had. It applies unless the board has decided since.
    pub(super) fn finish_startup(&mut self, now: Duration) {
        let known: BTreeSet<String> = self.devices.keys().cloned().collect();
        self.restore_free_lines(now);
        self.link.has_synced = true;
        for name in self.devices.keys().cloned().collect::<Vec<_>>() {
            let (device, (stored, is_saved)) = (&self.devices[&name], self.stored_state(&name));
            let Some(output) = &device.output else { continue };
            let is_newer = match is_saved {
                true => stored.version > device.saved.version,
                false => stored.version == device.saved.version && !self.keys.has_new_command(&name),
            };
            let (inputs, version) = (
                output.sources.keys().cloned().collect::<Vec<_>>(),
                device.saved.version.max(stored.version),
            );
            if !known.contains(&name) || is_newer && !output.is_decided && !output.has_attempt() {
                self.restore(&name, stored);
            }
            for input in
                inputs.iter().filter(|input| input.board == self.config.board).cloned().collect::<Vec<_>>()
            {
                self.observe_own(now, &input);
            }
            let Some(device) = self.devices.get_mut(&name) else { continue };
            device.saved.version = version.saturating_add(1);
            if let Some(output) = &mut device.output {
                output.end_startup();
                output.is_idle &= output.driver.confirmed == Some(output.wanted());
            }
        }
    }
}
