//! Two boards with real controllers, a shared store and a virtual clock.
//!
//! Unlike in the fault simulator, nothing is random, and drivers, disks and the network respond
//! instantly. Each method runs the controllers until they are idle, so a test can check the result
//! on the next line. Waiting jumps from one timer to the next, so hours pass in no time.
//!
//! A *controller* is the logic that switches a board's outputs. It does no I/O, but returns
//! *effects*, such as a driver call or a write to the store, which this fixture executes. A board
//! publishes the state of each device as a *report*, a key that is attached to the board's lease.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::LeaseId;
use solder_device_logic::controller::{
    CheckResult, Config, Controller, DeviceSpec, Dimming, Effect, GracePeriods, Guards, Kept,
    ReportCheck, Restarts, Role, SavedOutputs, WallClock,
};
use solder_device_logic::{
    Action, BoardList, Calendar, Control, DeviceBugs, Failure, KeyRow, Level, Outcome, Report,
};

use super::hardware::Hardware;
use crate::record::Record;
use crate::store::{SimStore, delete_op, put_op};
use crate::time::{GRACE, calendar, secs, unix_s};

/// Indexes into [`BoardPair::boards`].
pub(crate) const HALL: usize = 0;
pub(crate) const SHED: usize = 1;

/// Controllers that still have effects after this many polls at one instant are in a loop.
const POLLS_MAX: usize = 1000;

pub(crate) struct BoardPair {
    pub(crate) store: SimStore,
    pub(crate) boards: [PairMember; 2],
    pub(crate) hardware: Hardware,
    /// The virtual time since the start of the test.
    pub(crate) now: Duration,
    /// The time zone and the location in which both boards evaluate schedules.
    pub(crate) calendar: Calendar,
    /// The Unix time that the wall clocks showed at time zero, or `None` if they are not trusted.
    pub(crate) wall_clock_start_s: Option<i64>,
    /// How often a controller's timer has fired.
    pub(crate) wakeup_count: u64,
    grace: GracePeriods,
    lease_ttl: Duration,
    /// The last reply to a command, which `failing_command` reads.
    last_outcome: Option<Outcome>,
}

#[derive(Default)]
pub(crate) struct PairMember {
    /// The config with which the board starts.
    pub(crate) devices: BTreeMap<String, DeviceSpec>,
    /// The board receives watch events.
    pub(crate) is_connected: bool,
    /// The board gets no response when it requests a snapshot of its keys.
    pub(crate) gets_no_snapshot: bool,

    /// `None` while Solder is not running.
    controller: Option<Controller>,
    /// The virtual time of the last start. A controller's own time is its uptime since then.
    started_at: Duration,
    /// Gives each start a higher `start_number`, as the controller requires.
    start_count: u64,
    /// The last revision of the store that the controller has received.
    watched_revision: usize,
    /// The lease of the board's reports, which `expire_lease` revokes.
    lease: LeaseId,
    last_check: Option<ReportCheck>,

    /// The saved state of the outputs. This file survives a crash, but not a power cut.
    volatile_file: SavedOutputs,
    /// The part of that state that has been synced to the disk.
    pub(crate) durable_file: SavedOutputs,
    /// The conditions and commands that keep outputs off. This file is always synced.
    guard_file: Guards,
    pub(crate) record: Record,
    /// How often the board has synced a file to its disk.
    pub(crate) durable_writes: u64,
}

/// Setup, and the life cycle of a board.
impl BoardPair {
    /// Renewals would dominate a simulated year, so tests end a lease with `expire_lease`.
    pub(crate) const LEASE_TTL: Duration = secs(400 * 86_400);

    /// Checks would dominate too, so the fixture repeats a board's last check only when keys
    /// change.
    const LONG_GRACE: GracePeriods = GracePeriods {
        check_interval: secs(100 * 86_400),
        overdue_after: secs(200 * 86_400),
        stale_after: secs(300 * 86_400),
    };

    /// Returns two boards without devices, which are not running yet. It is noon on a Monday (UTC).
    pub(crate) fn new() -> BoardPair {
        BoardPair {
            store: SimStore::default(),
            boards: Default::default(),
            hardware: Hardware::default(),
            now: Duration::ZERO,
            calendar: calendar("UTC0", ""),
            wall_clock_start_s: Some(unix_s("2026-01-05T12:00Z")),
            wakeup_count: 0,
            grace: BoardPair::LONG_GRACE,
            lease_ttl: BoardPair::LEASE_TTL,
            last_outcome: None,
        }
    }

    /// Like `new`, but the other board's values age as in a real cluster.
    pub(crate) fn with_real_timeouts() -> BoardPair {
        BoardPair { grace: GRACE, lease_ttl: secs(60), ..BoardPair::new() }
    }

    pub(crate) fn add_virtual_switch(&mut self, board: usize, name: &str) {
        let spec = DeviceSpec::new("virtual", super::plain_output(), Dimming::Unsupported);
        self.boards[board].devices.insert(name.to_owned(), spec);
    }

    /// Adds a device to a board's config, or replaces it. Names must be unique across both boards.
    pub(crate) fn add(&mut self, board: usize, name: &str, role: Role) {
        let spec = DeviceSpec::new(name, role, Dimming::Unsupported);
        self.boards[board].devices.insert(name.to_owned(), spec);
    }

    pub(crate) fn start_both(&mut self) {
        self.start(HALL);
        self.start(SHED);
    }

    pub(crate) fn start(&mut self, board: usize) {
        self.start_offline(board, &self.store.snapshot());
        self.connect(board);
    }

    /// Starts a board without a quorum. `rows` are the keys in its local store.
    pub(crate) fn start_offline(&mut self, board: usize, rows: &[KeyRow]) {
        let member = &mut self.boards[board];
        member.start_count += 1;
        member.started_at = self.now;
        member.is_connected = false;
        member.watched_revision = self.store.history.len();

        let config = Config {
            board: ["hall", "shed"][board].to_owned(),
            // The first data directory is one that an older version may have used.
            has_always_stamped: !member.record.directory.is_empty(),
            rewinds: member.record.rewinds,
            known: member.record.known.clone(),
            start_number: member.start_count,
            // The list of lines and devices that the board publishes in `devices/BOARD`.
            list: BoardList {
                incarnation: member.record.directory.clone(),
                ..BoardList::default()
            },
            devices: member.devices.clone(),
            allows_free_lines: false,
            report_bytes_per_day: 20_000_000,
            lease_ttl: self.lease_ttl,
            grace: self.grace,
            guards: Some(member.guard_file.clone()),
            left_on: [].into(),
            is_durable_file_lost: false,
            // `single_board::restart_loops` tests the counts of restarts.
            restarts: Restarts::default(),
            bugs: DeviceBugs::default(),
        };
        // The volatile file is newer, so its entries replace those of the durable file.
        let mut saved = member.durable_file.clone();
        saved.extend(member.volatile_file.clone());
        member.controller = Some(Controller::new(config, rows, saved, &member.durable_file));
        self.run_until_idle();
    }

    /// Stops Solder cleanly.
    pub(crate) fn stop(&mut self, board: usize) {
        self.with_controller(board, |controller, _| controller.stop());
        let controller = self.boards[board].controller.take().unwrap();
        assert!(controller.has_stopped());
    }

    /// Kills the process. As `solder fail-safe` would, this switches off the outputs that are saved
    /// as `timed`: those with a deadline, and those that an automation keeps on.
    pub(crate) fn crash(&mut self, board: usize) {
        self.boards[board].controller = None;
        for (name, saved) in &self.boards[board].volatile_file {
            if saved.timed {
                self.hardware.levels.insert(name.clone(), false);
            }
        }
    }

    /// Kills the process, and switches off the board's GPIO outputs.
    pub(crate) fn cut_power(&mut self, board: usize) {
        let member = &mut self.boards[board];
        member.controller = None;
        member.volatile_file.clear();
        for (name, spec) in &member.devices {
            if matches!(spec.role, Role::Output(_)) {
                self.hardware.levels.insert(name.clone(), false);
            }
        }
    }

    pub(crate) fn power_cycle(&mut self, board: usize) {
        self.cut_power(board);
        self.start(board);
    }

    /// Gives a board a quorum. The board then receives the changes that it has missed.
    pub(crate) fn connect(&mut self, board: usize) {
        self.boards[board].is_connected = true;
        self.with_controller(board, |controller, now| controller.set_current(now, true));
    }

    /// Cuts a board off, so that it has no quorum.
    pub(crate) fn disconnect(&mut self, board: usize) {
        self.boards[board].is_connected = false;
        self.with_controller(board, |controller, now| controller.set_current(now, false));
    }

    /// Makes the other board's values unknown to a board that was just cut off. With real timeouts,
    /// their age does that.
    pub(crate) fn expire_remote_values(&mut self, board: usize) {
        let lease = self.boards[if board == HALL { SHED } else { HALL }].lease;
        let reports = self.store.snapshot().into_iter().filter(|row| row.lease == lease);
        let deletions: Vec<_> = reports.map(|row| KeyRow { tombstone: true, ..row }).collect();
        self.with_controller(board, |controller, now| controller.keys_changed(now, &deletions));
    }

    /// Deletes a board's reports, as the cluster does when the board has been offline for a while.
    pub(crate) fn expire_lease(&mut self, board: usize) {
        self.store.revoke_lease(self.boards[board].lease);
        self.run_until_idle();
    }
}

/// What users and the environment do. Keys are relative to `devices/`.
impl BoardPair {
    pub(crate) fn put(&mut self, key: &str, value: &str) {
        self.store.write(vec![put_op(&format!("devices/{key}"), value)]);
        self.run_until_idle();
    }

    pub(crate) fn delete(&mut self, key: &str) {
        self.store.write(vec![delete_op(&format!("devices/{key}"))]);
        self.run_until_idle();
    }

    /// Sends a command such as `on for 5m` from a client on the output's own board.
    pub(crate) fn command(&mut self, board: usize, output: &str, command: &str) {
        self.try_command(board, output, command).unwrap();
    }

    /// Sends a command that must fail, and returns the reason.
    pub(crate) fn failing_command(&mut self, board: usize, output: &str, command: &str) -> Failure {
        self.last_outcome = None;
        if let Err(failure) = self.try_command(board, output, command) {
            return failure;
        }
        match self.last_outcome.take() {
            Some(Outcome::Failed(failure)) => failure,
            outcome => panic!("{command:?} has not failed: {outcome:?}"),
        }
    }

    fn try_command(&mut self, board: usize, output: &str, command: &str) -> Result<(), Failure> {
        let action = Action::parse(command).unwrap();
        self.with_controller(board, |controller, now| {
            let client_name = "a test";
            let reply_id = 1;
            controller.command(now, output, action, client_name, reply_id)
        })
    }

    pub(crate) fn set_input(&mut self, board: usize, name: &str, level: Level) {
        self.hardware.levels.insert(name.to_owned(), level.is_on());
        self.with_controller(board, |controller, now| {
            let edge_count = 1;
            controller.input_changed(now, name, level.is_on(), edge_count);
        });
    }

    /// Switches an input on for a second, and then waits for another second.
    pub(crate) fn press(&mut self, board: usize, name: &str) {
        self.set_input(board, name, Level::ON);
        self.wait(secs(1));
        self.set_input(board, name, Level::OFF);
        self.wait(secs(1));
    }

    /// Sets the value that a sensor returns from its next read on.
    pub(crate) fn set_reading(&mut self, sensor: &str, value: f64) {
        self.hardware.readings.insert(sensor.to_owned(), value);
    }

    /// Makes a sensor's reads fail until the next `set_reading`.
    pub(crate) fn break_sensor(&mut self, sensor: &str) {
        self.hardware.readings.remove(sensor);
    }

    /// Moves the wall clocks without letting time pass.
    pub(crate) fn move_wall_clock_s(&mut self, seconds: i64) {
        self.wall_clock_start_s =
            self.wall_clock_start_s.map(|wall_clock_start_s| wall_clock_start_s + seconds);
        self.run_until_idle();
    }

    pub(crate) fn wait(&mut self, duration: Duration) {
        self.run_until(self.now + duration);
    }
}

/// What tests check.
impl BoardPair {
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.hardware.is_on(name)
    }

    /// Waits, and then returns whether the output is on.
    pub(crate) fn is_on_after(&mut self, name: &str, duration: Duration) -> bool {
        self.wait(duration);
        self.is_on(name)
    }

    /// Returns how often the output has gone from off to on.
    pub(crate) fn on_count(&self, output: &str) -> u64 {
        self.hardware.on_counts[output]
    }

    /// Returns the published report of a device such as `shed/heater`.
    pub(crate) fn report(&self, device: &str) -> Report {
        serde_json::from_str(&self.store.text(&format!("devices/{device}/info"))).unwrap()
    }

    /// Returns what `solder status` says about the start of a device.
    pub(crate) fn kept(&mut self, board: usize, name: &str) -> Kept {
        let kept = self.with_controller(board, |it, _| it.kept_at_start().get(name).cloned());
        kept.unwrap_or_default()
    }

    /// Returns the part of an output's report that explains its level.
    pub(crate) fn level_explanation(&self, output: &str) -> Control {
        self.report(output).control.unwrap()
    }
}

/// The event loop.
impl BoardPair {
    /// Calls a running board's controller with its uptime, and then runs until both are idle.
    pub(crate) fn with_controller<T>(
        &mut self,
        board: usize,
        event: impl FnOnce(&mut Controller, Duration) -> T,
    ) -> T {
        let member = &mut self.boards[board];
        let controller = member.controller.as_mut().expect("the board is running");
        let result = event(controller, self.now - member.started_at);
        self.run_until_idle();
        result
    }

    pub(crate) fn run_until(&mut self, end: Duration) {
        while let Some(wakeup) = self.boards.iter().filter_map(PairMember::next_wakeup).min()
            && wakeup <= end
        {
            self.now = wakeup;
            self.wakeup_count += 1;
            self.run_until_idle();
        }
        self.now = end;
    }

    pub(crate) fn run_until_idle(&mut self) {
        for _ in 0..POLLS_MAX {
            let is_hall_busy = self.poll(HALL);
            let is_shed_busy = self.poll(SHED);
            if !is_hall_busy && !is_shed_busy {
                return;
            }
        }
        panic!("the controllers are in a loop");
    }

    /// Passes new revisions to a running board that has a quorum, without executing its effects.
    pub(crate) fn deliver_changes(&mut self, board: usize) {
        let member = &mut self.boards[board];
        if member.is_connected {
            let watched = mem::replace(&mut member.watched_revision, self.store.history.len());
            let changes = self.store.history[watched..].concat();
            member
                .controller
                .as_mut()
                .unwrap()
                .keys_changed(self.now - member.started_at, &changes);
        }
    }

    /// Returns whether the controller had any effects.
    fn poll(&mut self, board: usize) -> bool {
        self.repeat_check_before_changes(board);

        let wall_clock = self.wall_clock(board);
        let Some(controller) = &mut self.boards[board].controller else { return false };
        controller.set_wall_clock(wall_clock);
        self.deliver_changes(board);

        let member = &mut self.boards[board];
        let uptime = self.now - member.started_at;
        let controller = member.controller.as_mut().unwrap();
        let effects = controller.poll(uptime);
        let is_busy = !effects.is_empty();
        if !is_busy && let Err(difference) = controller.audit(uptime) {
            panic!("{difference}");
        }
        if !is_busy {
            member.record.update(controller);
        }
        for effect in effects {
            self.execute(board, uptime, effect);
        }
        is_busy
    }

    fn wall_clock(&self, board: usize) -> WallClock {
        let Some(wall_clock_start_s) = self.wall_clock_start_s else { return WallClock::Untrusted };
        let start_ms = wall_clock_start_s * 1000 + self.boards[board].started_at.as_millis() as i64;
        WallClock::Trusted(start_ms, self.calendar.clone())
    }

    fn check_reports(&mut self, board: usize, mut check: ReportCheck) {
        let other = &self.boards[if board == HALL { SHED } else { HALL }];
        let result = match &other.controller {
            Some(controller) if other.is_connected => CheckResult::Confirmed(
                controller.confirm_reports(self.now - other.started_at, &check.devices),
            ),
            _ => CheckResult::NoResponse,
        };

        let member = &mut self.boards[board];
        let Some(controller) = &mut member.controller else { return };
        check.sent_at = self.now - member.started_at;
        controller.reports_checked(check.sent_at, &check, &result);
        member.last_check = Some(check);
    }

    fn repeat_check_before_changes(&mut self, board: usize) {
        let member = &mut self.boards[board];
        let has_changes = member.is_connected && member.watched_revision < self.store.history.len();
        if let Some(check) = member.last_check.take_if(|_| has_changes) {
            self.check_reports(board, check);
        }
    }

    fn execute(&mut self, board: usize, uptime: Duration, effect: Effect) {
        let BoardPair { store, hardware, .. } = self;
        let member = &mut self.boards[board];
        let controller = member.controller.as_mut().unwrap();

        match effect {
            Effect::Drive(name, level) => {
                controller.driven(uptime, &name, hardware.drive(&name, level))
            }
            Effect::OpenInput(name) => controller.opened(uptime, &name, hardware.open_input(&name)),
            Effect::Measure(name) => controller.measured(uptime, &name, hardware.measure(&name)),
            // A sync requests a snapshot of the keys. The watch continues from that snapshot.
            Effect::Sync if member.gets_no_snapshot => {}
            Effect::Sync => {
                member.watched_revision = store.history.len();
                controller.synced(uptime, &store.snapshot());
            }
            Effect::Lease(lease) => {
                let result = store.grant_or_renew_lease(self.now, lease, BoardPair::LEASE_TTL);
                if let Ok(lease) = result {
                    member.lease = lease;
                }
                controller.leased(uptime, result);
            }
            Effect::Write { request, devices, .. } => {
                controller.written(uptime, &devices, store.txn(&request).map(drop));
            }
            Effect::Save { changes, .. } => {
                changes.apply_to(&mut member.volatile_file);
                controller.saved();
            }
            Effect::SaveDurable(durable) => {
                if let Some(durable) = durable {
                    member.durable_file = durable;
                    member.durable_writes += 1;
                }
                controller.durable_saved(uptime, Ok(()));
            }
            Effect::SaveRestarts(_) => controller.restarts_saved(Ok(())),
            Effect::SaveGuards(guards) => {
                member.guard_file = guards;
                member.durable_writes += 1;
                controller.guards_saved(uptime, Ok(()));
            }
            Effect::Reply { outcome, .. } => self.last_outcome = Some(outcome),
            Effect::CheckReports(check) => self.check_reports(board, check),
            Effect::SimulatePress(..) | Effect::Configure(..) => panic!("unexpected {effect:?}"),
        }
    }
}

impl PairMember {
    /// A new data directory gets only the record and the guards of the old one.
    pub(crate) fn replace_directory(&mut self) {
        self.record.replace_directory();
        self.durable_file.clear();
    }

    pub(crate) fn replace_card(&mut self) {
        self.replace_directory();
        self.record.known = Default::default();
        self.guard_file.clear();
    }

    fn next_wakeup(&self) -> Option<Duration> {
        Some(self.started_at + self.controller.as_ref()?.next_wakeup()?)
    }
}
