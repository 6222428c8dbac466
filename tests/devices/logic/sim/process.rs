//! The Solder process on a simulated board: how it starts, passes events to its controller, and
//! exits. A process that has exited always starts again after some downtime.
//!
//! The fault simulator (`World`) runs the real device controller of each board (`b0`, `b1`, ...) in
//! virtual time. A controller does no I/O, but returns *effects* when it is polled. The calls to a
//! `model` serve the `priorities` tests, and do nothing in other runs.

use std::time::Duration;

use jiff::tz::TimeZone;
use solder_device_logic::call::CallLog;
use solder_device_logic::controller::{
    Config, Controller, Effect, GracePeriods, Restarts, WallClock,
};
use solder_device_logic::{BoardList, Calendar, DeviceBug, DeviceBugs, KeyRow, Level};

use super::board::SimBoard;
use super::clients::CallResult;
use super::invariants::Invariant;
use super::{BoardId, World};
use crate::priorities::Observation;
use crate::time::{GRACE, millis, secs};

/// The TTL of the lease to which a board attaches the reports of its devices.
pub(crate) const LEASE_TTL: Duration = secs(15);
/// The budget for writing device reports. It is so small that a meter uses it up within a second.
pub(crate) const REPORT_BYTES_PER_DAY: u64 = 600_000;
/// How long a board stays down when a test kills it at a chosen moment.
pub(crate) const SHORT_DOWNTIME: Duration = secs(1);
/// Noon on 5 January 2026, in Unix seconds.
const NOON_S: i64 = 1_767_614_400;
/// A controller that still has effects after this many polls at one instant is in a loop.
const POLLS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    PowerCut,
    Crash,
    Stop,
}

pub(crate) struct SimProcess {
    pub(crate) controller: Controller,
    pub(crate) calls: CallLog<CallResult>,
    pub(crate) started_at: Duration,
    /// When the controller learned that it has no quorum, or `None` if it has a quorum.
    pub(crate) no_quorum_since: Option<Duration>,
    /// Whether this process has ever had a quorum. Until then, the failsafe from its start applies.
    pub(crate) has_had_quorum: bool,
    /// Whether the controller knows of a NOSPACE or CORRUPT alarm.
    pub(crate) has_alarm: bool,
    /// The last revision that the watch has delivered. `None` until a snapshot has been read.
    pub(crate) watched_revision: Option<usize>,
    /// How many snapshots the controller has requested. Responses to all but the last are dropped.
    pub(crate) sync_count: u64,
    /// The uptime for which a poll is scheduled.
    wakeup: Option<Duration>,
    /// Set during a clean stop: how long the process stays down afterwards.
    stop_downtime: Option<Duration>,
}

impl SimProcess {
    fn new(controller: Controller, now: Duration) -> SimProcess {
        SimProcess {
            controller,
            calls: CallLog::default(),
            started_at: now,
            no_quorum_since: Some(now),
            has_had_quorum: false,
            has_alarm: false,
            watched_revision: None,
            sync_count: 0,
            wakeup: None,
            stop_downtime: None,
        }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop_downtime.is_some()
    }

    /// `offset_s` is how far past noon the clock was at time zero, or `None` if it is not trusted.
    fn wall_clock(&self, offset_s: Option<i64>) -> WallClock {
        let Some(offset_s) = offset_s else { return WallClock::Untrusted };
        // The controller is given the wall time at which its process started, and adds its uptime.
        let start_ms = (NOON_S + offset_s) * 1000 + self.started_at.as_millis() as i64;
        WallClock::Trusted(start_ms, Calendar { zone: TimeZone::UTC, location: None })
    }
}

impl World {
    pub(crate) fn start_process(&mut self, board_id: BoardId) {
        self.trace(|| format!("b{board_id} starts"));
        // In the `reloads` tests, a device may have been renamed since the board's files and keys
        // were written. These two calls apply the new names.
        self.recover_from_reloads(board_id);
        let rows = self.local_rows(board_id);
        let controller = self.new_controller(board_id, &rows);

        let board = &mut self.boards[board_id];
        board.process = Some(SimProcess::new(controller, self.now));
        board.epoch += 1;
        // The invariants track driver calls per process. The hardware keeps its level.
        for output in board.outputs.values_mut() {
            output.on_since = None;
            output.last_driver_call = None;
            output.has_driver_succeeded = false;
        }
        self.notify_model(board_id, Observation::Started(&rows));
        self.poll_controller(board_id);

        // A controller starts without a quorum, and learns the cluster's state a little later.
        let connect_time = self.random_duration(millis(1500));
        self.schedule(connect_time, World::notify_cluster_health);
        self.replicate();
    }

    fn new_controller(&self, board_id: BoardId, rows: &[KeyRow]) -> Controller {
        let board = &self.boards[board_id];

        // Checks would take most of the run time. The invariants do not depend on their interval.
        let check_interval = if self.has_model() { GRACE.check_interval } else { secs(4) };
        let config = Config {
            board: format!("b{board_id}"),
            // A stamp identifies the data directory from which state was saved. Older versions
            // wrote no stamp. With `false`, the controller accepts unstamped state as its own.
            has_always_stamped: !board.record.directory.is_empty(),
            rewinds: board.record.rewinds,
            known: board.record.known.clone(),
            start_number: board.epoch,
            list: BoardList { incarnation: board.record.directory.clone(), ..BoardList::default() },
            devices: board.device_specs(),
            allows_free_lines: false,
            report_bytes_per_day: REPORT_BYTES_PER_DAY,
            lease_ttl: LEASE_TTL,
            grace: GracePeriods { check_interval, ..GRACE },
            guards: Some(board.guard_file.clone()),
            left_on: [].into(),
            is_durable_file_lost: false,
            // `single_board::restart_loops` tests the counts of restarts.
            restarts: Restarts::default(),
            bugs: self.bugs,
        };
        // The volatile file is newer, so its entries replace those of the durable file.
        let mut saved = board.durable_file.clone();
        saved.extend(board.volatile_file.clone());
        // The last argument tells the controller which part of that state is already on the disk.
        Controller::new(config, rows, saved, &board.durable_file)
    }

    pub(crate) fn is_down_or_stopping(&self, board_id: BoardId) -> bool {
        self.boards[board_id].process.as_ref().is_none_or(SimProcess::is_stopping)
    }

    /// Begins a clean stop. The process exits when its controller has finished.
    pub(crate) fn request_stop(&mut self, board_id: BoardId, downtime: Duration) {
        if self.is_down_or_stopping(board_id) {
            return;
        }
        self.process_mut(board_id).stop_downtime = Some(downtime);
        self.trace(|| format!("b{board_id} is stopping"));
        self.with_controller(board_id, |controller, _| controller.stop());
    }

    pub(crate) fn exit_process(&mut self, board_id: BoardId, exit: Exit, downtime: Duration) {
        if self.boards[board_id].process.is_none() {
            return;
        }
        self.trace(|| format!("b{board_id} ends: {exit:?}"));
        self.record_coverage(match exit {
            Exit::PowerCut => "power cuts",
            Exit::Crash => "crashes",
            Exit::Stop => "clean stops",
        });
        // The downtime counts as a fault. The model of the `priorities` tests assumes that a
        // command may be delayed until some time after the last fault has ended.
        self.faults.record_fault_until(self.now + downtime);

        if exit == Exit::Stop {
            self.check_clean_stop(board_id);
        }
        self.apply_exit_to_board(board_id, exit);
        self.schedule(downtime, move |world| world.start_process(board_id));
    }

    fn apply_exit_to_board(&mut self, board_id: BoardId, exit: Exit) {
        let board = &mut self.boards[board_id];
        board.process = None;
        board.last_exit = Some(exit);
        board.is_recovering |= exit != Exit::Stop;
        board.epoch += 1;

        // The WAL records that an entry is committed only together with a later entry. After an
        // unclean exit, a board therefore cannot apply its last entries until it hears from the
        // cluster. To model that, the local store goes back by up to two revisions.
        if exit != Exit::Stop {
            let lost_revisions = self.rng.usize(..3);
            board.applied_revision = board.applied_revision.saturating_sub(lost_revisions);
        }
        // The volatile file survives a crash, but only the durable file survives a power cut.
        if exit == Exit::PowerCut {
            board.volatile_file.clear();
            // Linux may or may not have written the record in time.
            if board.exit_count().is_multiple_of(2) {
                board.write_back_record();
            }
            board.lose_unsynced_record();
        }

        // GPIO lines go off without power. An interrupted program may or may not have switched.
        for output in board.outputs.values_mut() {
            if exit == Exit::PowerCut && !output.is_program {
                output.level = Level::OFF;
            } else if let Some(call) = output.last_driver_call
                && call.is_running
                && self.rng.bool()
            {
                output.level = call.level;
            }
        }
    }

    /// Passes an event and the process's uptime to the controller, and executes the resulting
    /// effects. Returns `None` if the process is not running.
    pub(crate) fn with_controller<T>(
        &mut self,
        board_id: BoardId,
        event: impl FnOnce(&mut Controller, Duration) -> T,
    ) -> Option<T> {
        let process = self.boards[board_id].process.as_mut()?;
        let uptime = self.now - process.started_at;
        process.controller.set_wall_clock(process.wall_clock(self.clock_offset_s));
        let result = event(&mut process.controller, uptime);

        self.update_model(board_id);
        self.execute_all_effects(board_id, uptime);
        self.compare_level_with_model(board_id);

        let process = self.boards[board_id].process.as_mut()?;
        if let Some(downtime) = process.stop_downtime
            && process.controller.has_stopped()
        {
            self.exit_process(board_id, Exit::Stop, downtime);
        } else {
            self.schedule_wakeup(board_id, uptime);
        }
        Some(result)
    }

    /// Lets the controller act on the passing of time.
    pub(crate) fn poll_controller(&mut self, board_id: BoardId) {
        self.with_controller(board_id, |_, _| ());
    }

    /// Polls until the controller has nothing left to do. One poll is not enough, because some
    /// effects, such as driving a GPIO line, return their result immediately and cause more.
    fn execute_all_effects(&mut self, board_id: BoardId, uptime: Duration) {
        for poll_count in 0.. {
            let effects = self.controller(board_id).poll(uptime);
            if effects.is_empty() {
                self.update_record(board_id);
                return self.audit_controller(board_id, uptime);
            }
            assert!(poll_count < POLLS_MAX, "the controller is in a loop: {effects:?}");

            let has_drive = effects.iter().any(|effect| matches!(effect, Effect::Drive(..)));
            for effect in effects {
                self.execute(board_id, uptime, effect);
            }
            // A driver's result is an input of the model.
            if has_drive {
                self.update_model(board_id);
            }
        }
    }

    fn update_record(&mut self, board_id: BoardId) {
        // The other runs assume the worst case, in which a board has lost its record.
        if !self.has_random_boards {
            return;
        }
        let SimBoard { process, record, .. } = &mut self.boards[board_id];
        record.update(&mut process.as_mut().expect("the process is running").controller);
    }

    fn audit_controller(&mut self, board_id: BoardId, uptime: Duration) {
        // Another bug would often be found here, and not by the invariant that it is meant to test.
        let is_audited =
            self.bugs == DeviceBugs::default() || self.bugs.has(DeviceBug::ReaderStaysAsleep);
        if is_audited && let Err(difference) = self.controller(board_id).audit(uptime) {
            self.report_violation(Invariant::VisitsSuffice, format!("b{board_id}: {difference}"));
        }
    }

    /// Schedules a poll for the uptime at which the controller's next timer expires. The queue
    /// cannot cancel events, so a poll that the controller no longer wants stays queued, and does
    /// nothing.
    fn schedule_wakeup(&mut self, board_id: BoardId, uptime: Duration) {
        let process = self.process_mut(board_id);
        let Some(wakeup) = process.controller.next_wakeup() else { return };
        if process.wakeup == Some(wakeup) {
            return;
        }

        process.wakeup = Some(wakeup);
        self.schedule_unless_process_exits(board_id, wakeup - uptime, move |world| {
            // An extra poll could hide a timer that the controller has forgotten to set.
            if world.controller(board_id).next_wakeup() == Some(wakeup) {
                world.poll_controller(board_id);
            }
        });
    }

    pub(crate) fn process_mut(&mut self, board_id: BoardId) -> &mut SimProcess {
        self.boards[board_id].process.as_mut().expect("the process is running")
    }

    /// Gives direct access to the controller. This does not execute its effects.
    pub(crate) fn controller(&mut self, board_id: BoardId) -> &mut Controller {
        &mut self.process_mut(board_id).controller
    }

    /// An exit changes the board's epoch, which drops the event.
    pub(crate) fn schedule_unless_process_exits(
        &mut self,
        board_id: BoardId,
        delay: Duration,
        event: impl FnOnce(&mut World) + 'static,
    ) {
        let epoch = self.boards[board_id].epoch;
        self.schedule(delay, move |world| {
            if world.boards[board_id].epoch == epoch {
                event(world);
            }
        });
    }
}
