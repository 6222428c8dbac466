//! Passes the state of devices on: to clients, to the files and to the cluster. The queries here
//! use only memory, for requests that must not depend on the store.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::{Bytes, Error, LeaseId};

use super::Controller;
use super::cluster::ConfirmedReports;
use super::common::{Changes, Cursor, Deadlines, Urgency};
use super::interface::BoardView;
use super::output::Waiter;
use super::publishing::board_list;
use super::storage::unsaved_reply;
use crate::{DeviceRegistry, EffectError, KeyPart, KeyRow, Report};

impl Controller {
    /// The second half of a poll, once all levels are decided.
    pub(super) fn save_and_publish(&mut self, timer: &mut Deadlines) {
        if self.link.has_synced() {
            self.guards.prune(&self.devices, &self.keys);
        }
        self.state_files.poll_left_on(&mut self.devices);
        self.collect_results(timer.now());

        let Controller {
            config, keys, link, devices, state_files, guards, publisher, effects, ..
        } = self;
        let board = BoardView { config, keys, link, is_stopping: self.is_stopping };
        effects.extend(self.replies.poll(devices, state_files, board, timer));
        self.retired.poll(devices, state_files, guards, timer);

        effects.extend(guards.poll(devices, timer));
        let saves =
            state_files.poll(devices, board, timer, |timer| publisher.may_write_file(timer));
        self.rewind.may_have_changed |= !saves.is_empty();
        effects.extend(saves);
        effects.extend(publisher.poll_lease(devices, board, timer));
        effects.extend(publisher.poll_write(devices, guards, board, timer));
    }

    /// Takes the results of all outputs. A local command that has not succeeded gets its response
    /// immediately.
    fn collect_results(&mut self, now: Duration) {
        for (name, device, timer) in self.devices.visit() {
            device.update_output_status(now);
            device.update_control(self.readings.clock(), self.guards.durable_limit(name));
            self.state_files.update(now, device, self.link.has_synced());
            if self.link.has_synced() {
                device.publish_local_command();
            }
            self.guards.record_off(device, timer);

            let cannot_save = self.guards.has_failed() || self.state_files.is_disk_hung;
            let results = device.take_results(cannot_save, timer);
            if results.is_empty() {
                continue;
            }

            // The saved state includes the remote results, and the local results need its version.
            let mut local_results = Vec::new();
            for (waiter, outcome) in results {
                match waiter {
                    Waiter::Local(id) => local_results.push((id, outcome)),
                    Waiter::Pin(id) => self.effects.push(unsaved_reply(device, id, outcome)),
                    Waiter::Remote(revision) => device.record_outcome(revision, outcome),
                }
            }
            self.state_files.update(now, device, self.link.has_synced());

            for (id, outcome) in local_results {
                device.set_error(&outcome);
                device.mark_changed(Urgency::Immediate);

                self.effects.extend(self.replies.respond(now, id, device, outcome));
            }
        }
    }

    /// [`Effect::Save`](super::Effect::Save) has finished.
    pub fn saved(&mut self) {
        self.state_files.saved();
    }

    /// The result of [`Effect::SaveDurable`](super::Effect::SaveDurable). An error refers to the
    /// durable file.
    pub fn durable_saved(&mut self, now: Duration, result: Result<(), EffectError>) {
        self.state_files.durable_saved(now, result);

        // See `must_stay` in `StateFiles`.
        if !self.link.has_synced() {
            for name in self.state_files.durable_names() {
                self.devices.wake(name);
            }
        }
    }

    /// While the disk is hung, replies do not wait for this board's files.
    pub fn set_disk_hung(&mut self, is_hung: bool) {
        self.state_files.is_disk_hung = is_hung;
    }

    /// The result of [`Effect::SaveGuards`](super::Effect::SaveGuards).
    pub fn guards_saved(&mut self, now: Duration, result: Result<(), EffectError>) {
        self.guards.saved(now, result, &mut self.devices);
    }

    /// The result of [`Effect::SaveRestarts`](super::Effect::SaveRestarts).
    pub fn restarts_saved(&mut self, result: Result<(), EffectError>) {
        self.restart_record.saved(result, &mut self.devices, &self.config.restarts);
    }

    /// The result of [`Effect::Write`](super::Effect::Write).
    pub fn written(&mut self, now: Duration, names: &[String], result: Result<(), Error>) {
        self.publisher.written(now, names, result, &mut self.devices);
    }

    /// The result of [`Effect::Lease`](super::Effect::Lease).
    pub fn leased(&mut self, now: Duration, result: Result<LeaseId, Error>) {
        self.publisher.leased(now, result, &mut self.devices);
    }

    /// Sets the Unix time of the controller's time zero. If it has jumped, the times in all reports
    /// are wrong.
    pub fn set_clock(&mut self, zero: Option<Duration>) {
        self.publisher.set_clock(zero, &mut self.devices);
    }

    /// Responds to another board's check of these devices.
    pub fn confirm_reports(&self, now: Duration, names: &[String]) -> ConfirmedReports {
        let is_cut_off = self.freshness.is_cut_off(now, &self.link);

        let mut revisions = BTreeMap::new();
        let mut expires_in_ms = BTreeMap::new();
        for name in names {
            if !is_cut_off
                && let Some(device) = self.devices.get(name)
                && let Some(revision) =
                    device.revision_if_true(&self.keys, &self.link, self.config.bugs)
            {
                revisions.insert(name.clone(), revision);
                expires_in_ms.extend(device.expires_in_ms(now).map(|ms| (name.clone(), ms)));
            }
        }

        ConfirmedReports {
            start: self.config.start_number,
            now_ms: now.as_millis() as u64,
            revisions,
            expires_in_ms,
        }
    }

    /// The current state of all devices, whether the cluster has it or not.
    pub fn reports(&self, now: Duration) -> BTreeMap<String, Report> {
        self.changed_reports(now, &mut Cursor::default()).entries
    }

    pub fn report(&self, now: Duration, name: &str) -> Option<Report> {
        Some(self.devices.get(name)?.report(now, self.publisher.clock()))
    }

    /// Those of `reports` that may have changed since the last call with this cursor.
    pub fn changed_reports(&self, now: Duration, cursor: &mut Cursor) -> Changes<Report> {
        self.devices.changes(cursor, |device| Some(device.report(now, self.publisher.clock())))
    }

    /// Tells whether `reports` has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        let has_changed_device = self.devices.take_changed();
        mem::take(&mut self.is_changed) || has_changed_device
    }

    /// The key and the mod revision of each limit that the guard file has from this store.
    pub fn limit_revisions(&self) -> impl Iterator<Item = (Bytes, i64)> {
        self.guards.limit_revisions()
    }

    /// The keys that hold the automations of this board's outputs, and how they combine.
    pub fn rule_rows(&self) -> impl Iterator<Item = &KeyRow> {
        let rows = self.devices.iter().flat_map(|(name, _)| self.keys.device(name).rows());
        rows.filter(|(part, _)| part.is_automation() || **part == KeyPart::Combine)
            .map(|(_, row)| row)
    }

    /// The number of rules, wires and schedules of this board's devices.
    pub fn rule_count(&self) -> usize {
        let parts = self.devices.iter().flat_map(|(name, _)| self.keys.device(name).rows().keys());
        parts.filter(|part| part.is_automation()).count()
    }

    /// Returns a registry of only this board. It has the rules and limits that the controller has
    /// read, but no labels.
    pub fn own_registry(&self, now: Duration) -> DeviceRegistry {
        let board = &self.config.board;
        let mut registry = DeviceRegistry::new(Some(board));
        registry.apply_list(board, Some(board_list(&self.config, &self.devices)));

        for row in self.keys.iter().flat_map(|(_, keys)| keys.rows().values()) {
            registry.apply(row);
        }
        registry.set_local_reports(Changes::complete(self.reports(now)));
        registry
    }

    /// Like `own_registry`, with only one device and the other ends of its wires. `None`: no
    /// device has exactly this name.
    pub fn registry_around(&self, now: Duration, name: &str) -> Option<DeviceRegistry> {
        let board = &self.config.board;
        let device = self.devices.get(name).filter(|device| device.exists())?;

        let inputs = self.keys.device(name).rows().keys().filter_map(KeyPart::input);
        let ends = inputs.chain(self.keys.consumers().wired_outputs(device.name()));
        let own_ends = ends.filter(|end| end.board == *board).map(|end| end.name.as_str());

        let mut registry = DeviceRegistry::new(Some(board));
        registry.apply_list(board, Some(self.config.list.clone()));

        let mut reports = BTreeMap::new();
        for name in own_ends.chain([name]) {
            for row in self.keys.device(name).rows().values() {
                registry.apply(row);
            }
            reports.extend(self.report(now, name).map(|report| (name.to_owned(), report)));
        }
        registry.set_local_reports(Changes::complete(reports));
        Some(registry)
    }

    /// The bytes that reports have written to the WAL since the start.
    pub fn written_bytes(&self) -> u64 {
        self.publisher.written_bytes()
    }
}
