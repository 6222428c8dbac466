//! Executes the effects that a controller returns, as the real server does: it reads and writes the
//! store, keeps a lease, and saves files. Most results reach the controller in a later event.
//!
//! The fault simulator (`World`) runs the real device controller of each board (`b0`, `b1`, ...) in
//! virtual time. A controller does no I/O. Each *effect* is a request for I/O. A board publishes
//! its devices' states as *reports*, keys that are attached to its lease. `send_request` takes one
//! closure that runs in the cluster, and one that receives the response.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::{Error, LeaseId, ReservePurpose, TxnRequest};
use solder_device_logic::controller::{
    Changes, CheckResult, Effect, Guards, ReportCheck, SavedOutputs, SavedState, is_relevant,
    remote_inputs_of,
};
use solder_device_logic::{BoardList, EffectError, KeyPart, KeyRow};

use super::cluster::{NO_RESERVE, REQUEST_TIMEOUT};
use super::process::LEASE_TTL;
use super::{BoardId, World, one_in};
use crate::priorities::{FIRST_NUMBER_COMMAND_ID, Observation};
use crate::time::{millis, secs};

const DISK_LATENCY_MAX: Duration = millis(10);
const SLOW_DISK_LATENCY_MAX: Duration = secs(6);

/// The keys that a board needs, as of one revision.
struct Snapshot {
    rows: Vec<KeyRow>,
    revision: usize,
}

impl World {
    pub(crate) fn execute(&mut self, board_id: BoardId, uptime: Duration, effect: Effect) {
        self.check_reload_effect(board_id, &effect);
        match effect {
            Effect::Drive(name, level) => self.drive_output(board_id, uptime, &name, level),
            Effect::OpenInput(name) => self.open_input(board_id, uptime, &name),
            Effect::Measure(name) => self.read_sensor(board_id, name),
            Effect::Sync => self.start_sync(board_id),
            Effect::Lease(lease) => self.grant_or_renew_lease(board_id, lease),
            Effect::CheckReports(check) => self.check_reports(board_id, check),
            Effect::Write { request, devices, reserve } => {
                self.write_keys(board_id, request, devices, reserve);
            }
            Effect::Save { changes, .. } => self.save_volatile_file(board_id, changes),
            Effect::SaveDurable(Some(outputs)) => self.save_durable_file(board_id, outputs),
            Effect::SaveDurable(None) => self.controller(board_id).durable_saved(uptime, Ok(())),
            Effect::SaveRestarts(_) => self.controller(board_id).restarts_saved(Ok(())),
            Effect::SaveGuards(guards) => self.save_guards(board_id, guards),
            Effect::Reply { id, outcome, .. } if id >= FIRST_NUMBER_COMMAND_ID => {
                if let Some(observer) = self.observers.get_mut(board_id) {
                    observer.number_command_finished(id, &outcome);
                }
            }
            Effect::Reply { id, outcome, is_replicated, .. } => {
                self.finish_local_command(id as usize, outcome, is_replicated);
            }
            Effect::SimulatePress(..) | Effect::Configure(..) => panic!("unexpected {effect:?}"),
        }
    }

    /// A *sync* reads a snapshot of the board's keys, and then watches them from that revision.
    fn start_sync(&mut self, board_id: BoardId) {
        let process = self.process_mut(board_id);
        // Stop the old watch. `finish_sync` starts the new watch.
        process.watched_revision = None;
        process.sync_count += 1;
        let sync_number = process.sync_count;

        self.request_snapshot(board_id, sync_number);
    }

    /// Retries until a snapshot arrives, or until a newer sync replaces this one.
    fn request_snapshot(&mut self, board_id: BoardId, sync_number: u64) {
        let read = move |world: &mut World| world.read_snapshot(board_id);
        self.send_request(board_id, read, move |world, result| {
            if world.process_mut(board_id).sync_count != sync_number {
                return;
            }
            match result {
                Ok(snapshot) => world.finish_sync(board_id, &snapshot),
                Err(_) => world.request_snapshot(board_id, sync_number),
            }
        });
    }

    /// Reads the board's own keys, and those of the other boards' devices that they mention.
    fn read_snapshot(&mut self, board_id: BoardId) -> Result<Snapshot, Error> {
        if self.misses_entries(board_id) {
            return Err(Error::Timeout);
        }

        // After a rename, some keys may still have the old name. Move them to the new name first.
        self.move_renamed_keys(board_id)?;

        let board_name = format!("b{board_id}");
        let own_rows = self.store.rows.values().filter(|row| is_relevant(&board_name, &row.key));
        let mut rows: Vec<KeyRow> = own_rows.cloned().collect();
        let mut input_keys = BTreeSet::new();
        for input in remote_inputs_of(&board_name, &rows) {
            input_keys.insert(BoardList::key(&input.board));
            input_keys.extend([input.key(&KeyPart::Info), input.key(&KeyPart::Saved)]);
        }
        rows.extend(input_keys.iter().filter_map(|key| self.store.rows.get(key)).cloned());
        Ok(Snapshot { rows, revision: self.store.history.len() })
    }

    fn finish_sync(&mut self, board_id: BoardId, snapshot: &Snapshot) {
        self.process_mut(board_id).watched_revision = Some(snapshot.revision);
        self.boards[board_id].is_recovering = false;
        self.boards[board_id].has_lost_record = false;
        self.trace(|| format!("b{board_id} has synced at revision {}", snapshot.revision));
        self.notify_model(board_id, Observation::SnapshotReceived(&snapshot.rows));
        self.with_controller(board_id, |controller, now| controller.synced(now, &snapshot.rows));
        // Deliver the changes that were committed while the snapshot was on its way.
        self.catch_up(board_id);
    }

    fn grant_or_renew_lease(&mut self, board_id: BoardId, lease: Option<LeaseId>) {
        let handle = move |world: &mut World| {
            // Only a new lease needs space.
            if lease.is_none() {
                world.check_space(NO_RESERVE)?;
            }
            world.store.grant_or_renew_lease(world.now, lease, LEASE_TTL)
        };
        self.send_request(board_id, handle, move |world, result| {
            world.with_controller(board_id, |controller, now| controller.leased(now, result));
        });
    }

    /// Asks another board to confirm its reports. That needs the network, but not the store.
    fn check_reports(&mut self, board_id: BoardId, check: ReportCheck) {
        let target: BoardId = check.board[1..].parse().expect("a name such as b0");
        let names = check.devices.clone();
        let ask = move |world: &mut World| match &world.boards[target].process {
            Some(process) if world.is_connected(target) => {
                Ok(process.controller.confirm_reports(world.now - process.started_at, &names))
            }
            _ => Err(Error::Timeout),
        };

        let sent_at = self.now;
        self.send_request(board_id, ask, move |world, response| {
            if let Ok(reports) = &response {
                world.notify_model(board_id, Observation::ReportsConfirmed { sent_at, reports });
            }
            let result = response.map_or(CheckResult::NoResponse, CheckResult::Confirmed);
            world.with_controller(board_id, |controller, now| {
                controller.reports_checked(now, &check, &result);
            });
        });
    }

    /// `devices` are those whose keys the request writes. With `reserve`, the write may use the
    /// space that a store over its quota keeps for that purpose.
    fn write_keys(
        &mut self,
        board_id: BoardId,
        request: TxnRequest,
        devices: Vec<String>,
        reserve: Option<ReservePurpose>,
    ) {
        let stall = self.boards[board_id].faults.delayed_writes_until.saturating_sub(self.now);
        if !stall.is_zero() {
            return self.write_keys_after(stall, board_id, request, devices, reserve);
        }

        let handle = move |world: &mut World| world.commit(&request, reserve).map(drop);
        self.send_request(board_id, handle, move |world, result| {
            world.with_controller(board_id, |controller, now| {
                controller.written(now, &devices, result);
            });
        });
    }

    /// The write is committed even if its board has given up on it, or has restarted since.
    fn write_keys_after(
        &mut self,
        stall: Duration,
        board_id: BoardId,
        request: TxnRequest,
        devices: Vec<String>,
        reserve: Option<ReservePurpose>,
    ) {
        self.schedule(stall, move |world| {
            if world.has_quorum() {
                _ = world.commit(&request, reserve);
                world.replicate();
            }
        });
        self.schedule_unless_process_exits(board_id, REQUEST_TIMEOUT, move |world| {
            world.with_controller(board_id, |controller, now| {
                controller.written(now, &devices, Err(Error::Timeout));
            });
        });
    }

    /// The volatile file survives a crash, but not a power cut.
    fn save_volatile_file(&mut self, board_id: BoardId, changes: Changes<SavedState>) {
        changes.apply_to(&mut self.boards[board_id].volatile_file);

        // Runs with a model finish most unsynced writes immediately.
        if self.has_model() && !one_in(&mut self.rng, 8) {
            return self.controller(board_id).saved();
        }
        let delay = self.random_duration(DISK_LATENCY_MAX);
        self.schedule_unless_process_exits(board_id, delay, move |world| {
            world.with_controller(board_id, |controller, _| controller.saved());
        });
    }

    fn save_durable_file(&mut self, board_id: BoardId, durable: SavedOutputs) {
        let delay = self.random_disk_latency(board_id);
        self.schedule_unless_process_exits(board_id, delay, move |world| {
            let result = world.check_disk_space(board_id);
            if result.is_ok() {
                world.trace(|| format!("b{board_id} has saved {durable:?}"));
                world.boards[board_id].durable_file = durable;
            }
            world
                .with_controller(board_id, |controller, now| controller.durable_saved(now, result));
        });
    }

    /// *Guards* are the conditions and commands that keep outputs off. They have their own file.
    fn save_guards(&mut self, board_id: BoardId, guards: Guards) {
        let delay = self.random_disk_latency(board_id);
        self.schedule_unless_process_exits(board_id, delay, move |world| {
            let result = world.check_disk_space(board_id);
            if result.is_ok() {
                world.trace(|| format!("b{board_id} has saved {guards:?}"));
                world.boards[board_id].guard_file = guards;
            }
            world.with_controller(board_id, |controller, now| controller.guards_saved(now, result));
        });
    }

    fn random_disk_latency(&mut self, board_id: BoardId) -> Duration {
        let is_slow = self.now < self.boards[board_id].faults.slow_disk_until;
        self.random_duration(if is_slow { SLOW_DISK_LATENCY_MAX } else { DISK_LATENCY_MAX })
    }

    fn check_disk_space(&mut self, board_id: BoardId) -> Result<(), EffectError> {
        if self.now < self.boards[board_id].faults.full_disk_until {
            self.record_coverage("failed saves");
            return Err(EffectError::new("the disk is full"));
        }
        Ok(())
    }
}
