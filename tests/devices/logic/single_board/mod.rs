//! Step-by-step scenarios on one board, `hall`, in a healthy cluster. They cover what the random
//! simulations do not generate. All of them use the fixture [`SingleBoard`].
//!
//! Drivers, the disk and the store respond instantly, and time is virtual. Each method runs the
//! controller until it is idle, so a test can check the result on the next line.
//!
//! The *controller* is the logic that switches a board's outputs. It does no I/O, but returns
//! *effects*, such as a driver call or a write to the store, which the fixture executes. A *free
//! line* is a GPIO pin that is not in the config. A *program* is an output whose driver runs an
//! external command.

mod commands;
mod polarity;
mod repairs;
mod reports;
mod restart_loops;
mod safety;
mod startup;
mod topics;
mod wires;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::TxnOp;
use solder_device_logic::controller::{
    CheckResult, Config, Controller, DeviceSpec, Dimming, Effect, FIRST_HOLD, Guards,
    RestartCounts, Restarts, Role, SavedOutputs,
};
use solder_device_logic::{
    Action, Bias, BoardList, DeviceBugs, EffectError, Level, ListedLine, Outcome, OutputRules,
    Report,
};

use crate::store::{SimStore, delete_op, put_op};
use crate::time::{GRACE, secs};

const LEASE_TTL: Duration = secs(60);

/// A board that records its driver calls. The keys in its methods are relative to `devices/`.
#[derive(Default)]
struct SingleBoard {
    store: SimStore,
    /// The config with which the board starts.
    devices: BTreeMap<String, DeviceSpec>,
    /// `None` before the first start.
    controller: Option<Controller>,
    uptime: Duration,
    /// The last revision of the store that the controller has received.
    watched_revision: usize,
    /// The driver calls that no test has taken yet, such as "lamp on".
    calls: Vec<String>,
    /// The outcomes of all calls to `command`.
    outcomes: Vec<Outcome>,
    /// Makes every driver call fail.
    is_driver_broken: bool,
    /// Each start follows a boot of the machine.
    reboots: bool,
    restart_counts: RestartCounts,
    /// Makes each write of `restart_counts` fail.
    is_disk_broken: bool,
    /// Leaves it to the test to finish each write of `restart_counts` or of the durable state file.
    is_disk_stalled: bool,
    /// The state file that survives a crash. A test can pass it to `start_with_file`.
    volatile_file: SavedOutputs,
}

impl SingleBoard {
    /// Returns a board with an input `button`, an output `lamp` with these settings, and the free
    /// line `GPIO5`. The board is not running yet.
    fn new(lamp_rules: OutputRules) -> SingleBoard {
        let mut hall = SingleBoard::default();
        // Only a program can opt out of running at startup.
        if lamp_rules.runs_at_startup {
            hall.add("lamp", Role::Output(lamp_rules));
        } else {
            hall.add("lamp", Role::Program(lamp_rules));
        }
        hall.add("button", Role::Input(Bias::AsIs));
        hall
    }

    /// Like `new`, but the board is running, and the driver calls of its start are forgotten.
    fn started(lamp_rules: OutputRules) -> SingleBoard {
        let mut hall = SingleBoard::new(lamp_rules);
        hall.start();
        hall.calls.clear();
        hall
    }

    fn add(&mut self, name: &str, role: Role) {
        let spec = DeviceSpec::new(&name.to_uppercase(), role, Dimming::Unsupported);
        self.devices.insert(name.to_owned(), spec);
    }

    /// Starts or restarts the board without a state file, so that it has only the store.
    fn start(&mut self) {
        self.start_with_file(SavedOutputs::new());
    }

    /// Like `start`, but with a state file, in which a board saves the levels of its outputs.
    fn start_with_file(&mut self, file: SavedOutputs) {
        let free_line = ListedLine { name: "GPIO5".into(), ..ListedLine::default() };
        let config = Config {
            board: "hall".to_owned(),
            // As on a board whose data directory an older version may have used.
            has_always_stamped: false,
            rewinds: 0,
            known: Default::default(),
            start_number: 1,
            list: BoardList { lines: vec![free_line], ..BoardList::default() },
            devices: self.devices.clone(),
            allows_free_lines: true,
            report_bytes_per_day: 20_000_000,
            lease_ttl: LEASE_TTL,
            grace: GRACE,
            // The guard file, which holds what keeps outputs off, is empty. `None` means damaged.
            guards: Some(Guards::new()),
            left_on: [].into(),
            is_durable_file_lost: false,
            restarts: Restarts {
                counts: self.restart_counts.clone(),
                has_rebooted: self.reboots,
                first_hold: FIRST_HOLD,
            },
            bugs: DeviceBugs::default(),
        };
        // The file serves both as the newest local state and as the state on the disk.
        self.controller =
            Some(Controller::new(config, &self.store.snapshot(), file.clone(), &file));
        self.uptime = Duration::ZERO;
        self.run_until_idle();
        self.connect();
    }

    fn stop(&mut self) {
        self.with_controller(|controller, _| controller.stop());
    }

    fn connect(&mut self) {
        self.with_controller(|controller, now| controller.set_current(now, true));
    }

    /// Tells the controller that it has no quorum.
    fn disconnect(&mut self) {
        self.with_controller(|controller, now| controller.set_current(now, false));
    }

    fn put(&mut self, key: &str, value: &str) {
        self.write(put_op(&format!("devices/{key}"), value));
    }

    fn delete(&mut self, key: &str) {
        self.write(delete_op(&format!("devices/{key}")));
    }

    fn write(&mut self, op: TxnOp) {
        self.store.write(vec![op]);
        if self.controller.is_some() {
            self.run_until_idle();
        }
    }

    /// Sends a command such as `on for 5m` to the lamp, from a client on this board.
    fn command(&mut self, command: &str) {
        let action = Action::parse(command).unwrap();
        self.with_controller(|controller, now| {
            let client_name = "a test";
            let reply_id = 1;
            controller.command(now, "lamp", action, client_name, reply_id).unwrap();
        });
    }

    fn set_button(&mut self, level: Level) {
        self.with_controller(|controller, now| {
            let edge_count = 1;
            controller.input_changed(now, "button", level.is_on(), edge_count);
        });
    }

    fn wait(&mut self, duration: Duration) {
        let end = self.uptime + duration;
        while self.uptime < end {
            let wakeup = self.controller.as_ref().and_then(Controller::next_wakeup);
            self.uptime = wakeup.unwrap_or(end).min(end);
            self.run_until_idle();
        }
    }

    /// Returns the value of a key, or an empty string if the key does not exist.
    fn get(&self, key: &str) -> String {
        self.store.text(&format!("devices/{key}"))
    }

    fn count_keys(&self, prefix: &str) -> usize {
        let prefix = format!("devices/{prefix}");
        self.store.rows.keys().filter(|key| key.starts_with(prefix.as_bytes())).count()
    }

    fn report(&self, device: &str) -> Report {
        serde_json::from_str(&self.get(&format!("hall/{device}/info"))).unwrap()
    }

    /// Returns the driver calls since the last time, such as "lamp on, lamp off".
    fn take_calls(&mut self) -> String {
        mem::take(&mut self.calls).join(", ")
    }

    /// Calls the controller with its uptime, and then runs it until it is idle.
    fn with_controller(&mut self, event: impl FnOnce(&mut Controller, Duration)) {
        event(self.controller.as_mut().unwrap(), self.uptime);
        self.run_until_idle();
    }

    fn run_until_idle(&mut self) {
        loop {
            let controller = self.controller.as_mut().unwrap();
            let watched = mem::replace(&mut self.watched_revision, self.store.history.len());
            controller.keys_changed(self.uptime, &self.store.history[watched..].concat());

            let effects = controller.poll(self.uptime);
            if effects.is_empty() {
                return controller.audit(self.uptime).unwrap_or_else(|error| panic!("{error}"));
            }
            for effect in effects {
                self.execute(effect);
            }
        }
    }

    fn execute(&mut self, effect: Effect) {
        let controller = self.controller.as_mut().unwrap();
        let now = self.uptime;
        match effect {
            Effect::Drive(name, level) => {
                self.calls.push(format!("{name} {level}"));
                let result = if self.is_driver_broken {
                    Err(EffectError::new("it is stuck"))
                } else {
                    Ok(())
                };
                controller.driven(now, &name, result);
            }
            // Every input is off when it is opened.
            Effect::OpenInput(name) => controller.opened(now, &name, Ok(false)),
            Effect::SimulatePress(name, level) => {
                controller.input_changed(now, &name, level.is_on(), 1);
            }
            Effect::Sync => controller.synced(now, &self.store.snapshot()),
            Effect::Lease(lease) => {
                controller.leased(now, self.store.grant_or_renew_lease(now, lease, LEASE_TTL));
            }
            Effect::Write { request, devices, .. } => {
                controller.written(now, &devices, self.store.txn(&request).map(drop));
            }
            Effect::Save { changes, .. } => {
                changes.apply_to(&mut self.volatile_file);
                controller.saved();
            }
            Effect::SaveDurable(_) if self.is_disk_stalled => {}
            Effect::SaveDurable(_) => controller.durable_saved(now, Ok(())),
            Effect::SaveGuards(_) => controller.guards_saved(now, Ok(())),
            Effect::SaveRestarts(_) if self.is_disk_broken => {
                controller.restarts_saved(Err(EffectError::new("the disk is read-only")));
            }
            Effect::SaveRestarts(counts) => {
                self.restart_counts = counts;
                if !self.is_disk_stalled {
                    controller.restarts_saved(Ok(()));
                }
            }
            Effect::Reply { outcome, .. } => self.outcomes.push(outcome),
            // The tests write the other board's reports by hand.
            Effect::CheckReports(check) => {
                controller.reports_checked(now, &check, &CheckResult::Alive)
            }
            // These get no response. A test supplies a sensor's value by calling `measured`.
            Effect::Measure(_) | Effect::Configure(..) => {}
        }
    }
}
