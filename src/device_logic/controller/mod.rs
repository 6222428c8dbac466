//! The controller makes every decision about the devices of one board. It has no I/O, clock or
//! randomness.
//!
//! ```text
//!   1 safety settings -.
//!   2 limit -----------+
//!   3 override --------+--> the first opinion --> driver --> confirmed level --> report
//!   4 rules -----------+
//!   5 last command ----'
//! ```
//!
//! The caller reports what has happened through the methods of [`Controller`]. Then it calls
//! [`Controller::poll`] and executes the effects, until `poll` returns none. It calls `poll` again
//! at [`Controller::next_wakeup`]. No effect is waited for: each reports back later, so a slow
//! disk, program or cluster never delays a deadline.
//!
//! | module | decides |
//! |---|---|
//! | `decision` | which of these five sources sets the level |
//! | `safety`, `limit`, `manual` | what safety settings, a limit and commands ask for |
//! | `rule`, `wire`, `runner` | what one wire, threshold or schedule wants |
//! | `rule_set`, `latest`, `takeover` | what the rules want together |
//! | `wire_requests`, `rule_changes` | what presses and changes of rules start and end |
//! | `gates` | whether the conditions of a rule or a limit hold |
//! | `loading` | which wires, thresholds and schedules run |
//! | `observe`, `observation`, `readings` | what they see of their inputs |
//! | `input` | long and double presses, and counters |
//! | `output`, `driver` | when one output is driven, and when to retry |
//! | `attempt` | whether a command succeeds |
//! | `cause`, `status`, `explain` | how reports explain a level or a problem |
//! | `switching`, `interlock` | which outputs are driven |
//! | `replies` | when a command is answered |
//! | `link` | when the keys are read from the cluster |
//! | `keys`, `sync`, `mailbox` | what changed keys mean, and when a remote command starts |
//! | `free_line`, `simulated_press` | what the commands `input` and `press` do |
//! | `publish`, `outbox`, `report_txn` | what is written to the cluster, and when |
//! | `stale_keys` | when the keys of removed devices are deleted |
//! | `throttle`, `budget` | which reports must wait, to spare the SD card |
//! | `freshness`, `remote_input`, `report_check` | whether another board's value is current |
//! | `virtual_switch` | whether a virtual switch is known |
//! | `saved`, `persistence`, `guard_file` | what is saved, and when |
//! | `startup`, `candidate`, `resume`, `guards` | what is restored after a restart |
//! | `retirement`, `retired_output` | when a reload may drop an old definition |
//! | `reconfigure`, `renaming` | what a new definition takes over |
//! | `start_level`, `left_on` | the level at a start, and which hardware may still be on |
//! | `restart_loop` | when repeated restarts hold an output at its safe level |
//! | `inherited`, `carried_limits` | what survives a restore |
//! | `newer_rules` | which rules forbid a downgrade |
//! | `sensor` | when sensors are read, and when their values expire |
//!
//! The [crate's documentation](crate#terms) defines the terms.

#[path = "output/attempt.rs"]
mod attempt;
#[path = "publishing/budget.rs"]
mod budget;
#[path = "device/saving/candidate.rs"]
mod candidate;
#[path = "storage/guard_file/carried_limits.rs"]
mod carried_limits;
#[path = "common/cause.rs"]
mod cause;
#[path = "cluster/consumers.rs"]
mod consumers;
#[path = "output/decision.rs"]
mod decision;
#[path = "device/mod.rs"]
mod device;
#[path = "driver/mod.rs"]
mod driver;
#[path = "output/explain.rs"]
mod explain;
mod free_line;
#[path = "cluster/freshness.rs"]
mod freshness;
#[path = "conditions/gate_timer.rs"]
mod gate_timer;
#[path = "conditions/gates.rs"]
mod gates;
#[path = "storage/guard_file/mod.rs"]
mod guard_file;
#[path = "storage/guard_file/reconcile.rs"]
mod guards;
#[path = "device/saving/inherited.rs"]
mod inherited;
#[path = "device/gesture.rs"]
mod input;
#[path = "output/interlock.rs"]
mod interlock;
#[path = "cluster/keys.rs"]
mod keys;
#[path = "rules/legacy/latest.rs"]
mod latest;
#[path = "driver/left_on.rs"]
mod left_on;
#[path = "output/limit.rs"]
mod limit;
#[path = "cluster/link.rs"]
mod link;
#[path = "output/loading.rs"]
mod loading;
#[path = "remote_commands.rs"]
mod mailbox;
#[path = "output/manual.rs"]
mod manual;
#[path = "storage/guard_file/newer_rules.rs"]
mod newer_rules;
#[path = "device/number.rs"]
mod number;
#[path = "common/observation.rs"]
mod observation;
#[path = "inputs.rs"]
mod observe;
#[path = "device/outbox.rs"]
mod outbox;
#[path = "output/mod.rs"]
mod output;
mod own_registry;
#[path = "storage/state_files.rs"]
mod persistence;
#[path = "publishing/mod.rs"]
mod publish;
#[path = "conditions/readers.rs"]
mod readers;
#[path = "conditions/readings.rs"]
mod readings;
#[path = "reload/mod.rs"]
mod reconfigure;
#[path = "cluster/remote_input.rs"]
mod remote_input;
#[path = "reload/renaming.rs"]
mod renaming;
#[path = "storage/replies.rs"]
mod replies;
#[path = "cluster/report_check.rs"]
mod report_check;
#[path = "device/report_txn.rs"]
mod report_txn;
#[path = "output/restart_loop.rs"]
mod restart_loop;
#[path = "output/resume.rs"]
mod resume;
#[path = "output/retired.rs"]
mod retired_output;
#[path = "reload/retirement.rs"]
mod retirement;
#[path = "rules/automation.rs"]
mod rule;
#[path = "output/rule_changes.rs"]
mod rule_changes;
#[path = "rules/mod.rs"]
mod rule_set;
#[path = "rules/rule_runner.rs"]
mod runner;
#[path = "output/safety.rs"]
mod safety;
#[path = "saved/mod.rs"]
mod saved;
#[path = "device/sensor.rs"]
mod sensor;
mod simulated_press;
#[path = "publishing/stale_keys.rs"]
mod stale_keys;
#[path = "output/start_level.rs"]
mod start_level;
mod startup;
#[path = "device/status.rs"]
mod status;
mod switching;
mod sync;
#[path = "rules/legacy/takeover.rs"]
mod takeover;
#[path = "publishing/throttle.rs"]
mod throttle;
#[path = "common/timer.rs"]
mod timer;
#[path = "device/virtual_switch.rs"]
mod virtual_switch;
#[path = "rules/legacy/wire_runner.rs"]
mod wire;
#[path = "output/wire_requests.rs"]
mod wire_requests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_base::types::{Bugs, LeaseId, ReservePurpose, TxnRequest};

pub use self::cause::{ANONYMOUS_CLIENT, STARTUP_CAUSE};
use self::device::{Device, Urgency};
pub use self::device::{DeviceSpec, Dimming, Role};
use self::freshness::Freshness;
pub use self::freshness::GracePeriods;
use self::guard_file::GuardFile;
pub use self::guard_file::{Guard, Guards, OffOverride};
pub use self::input::CounterSpec;
use self::keys::KeyCache;
pub use self::keys::{is_relevant, remote_inputs_of};
pub use self::left_on::LeftOnOutputs;
use self::link::ClusterLink;
pub use self::newer_rules::{NewerRules, newer_rules, outputs_in, v0_4_rules};
pub use self::number::NumberSpec;
use self::output::Output;
use self::persistence::Persistence;
use self::publish::ReportPublisher;
use self::readers::Readers;
use self::readings::AutomationInputs;
pub use self::readings::WallClock;
pub use self::reconfigure::Reconfiguration;
use self::replies::PendingReply;
pub use self::report_check::{CheckResult, ConfirmedReports, ReportCheck};
use self::restart_loop::RestartRecord;
pub use self::restart_loop::{FIRST_HOLD, RestartCounts, Restarts};
use self::retirement::RetiredDevices;
pub use self::retirement::Retirement;
pub use self::saved::{SavedOutputs, SavedRules, SavedState};
pub use self::sensor::SensorSpec;
pub use self::start_level::{OutputMemory, StartLevel, start_level};
use self::timer::Deadlines;
use super::{
    BoardList, Control, DeviceName, KeyPart, KeyRow, Level, LineMode, ListedLine, Outcome, Report,
};

/// A press or a command that is older than this is dropped, because acting on it would surprise
/// people.
const MAX_EVENT_AGE: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Config {
    pub board: String,
    /// Grows with each start of the board.
    pub start_number: u64,
    /// No older version has used this data directory, so state without a stamp is inherited.
    pub has_always_stamped: bool,
    /// The parts of `devices/<board>` that the controller does not derive from its devices.
    pub list: BoardList,
    pub devices: BTreeMap<String, DeviceSpec>,
    /// A command may turn any unused line into a device.
    pub allows_free_lines: bool,
    pub report_bytes_per_day: u64,
    pub lease_ttl: Duration,
    pub grace: GracePeriods,
    /// The content of the guard file. `None`: the file is damaged.
    pub guards: Option<Guards>,
    /// The outputs whose programs had not confirmed "off" when the previous process ended.
    pub left_on: BTreeSet<String>,
    pub restarts: Restarts,
    pub bugs: Bugs,
}

/// Work for the caller. Each variant names the method of [`Controller`] that takes its result.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Set an output, after opening its line if necessary: `driven`.
    Drive(String, Level),
    /// Open the line of an input: `opened`.
    OpenInput(String),
    /// Read a sensor: `measured`.
    Measure(String),
    /// Press or release a simulated input: `press_simulated`.
    SimulatePress(String, Level),
    /// A free line is now an input or an output.
    Configure(String, LineMode),
    /// Read the relevant keys linearizably, and watch them from that revision on: `synced`, then
    /// `keys_changed`.
    Sync,
    /// Renew this lease, or grant one: `leased`.
    Lease(Option<LeaseId>),
    /// Let another board's controller run `confirm_reports`: `reports_checked`.
    CheckReports(ReportCheck),
    /// Propose a transaction that reports these devices: `written`. If the store is full, it may
    /// use the given reserve.
    Write { request: TxnRequest, devices: Vec<String>, reserve: Option<ReservePurpose> },
    /// Write `all` where it survives a crash. Then write `durable`, if given, where it survives a
    /// power cut, as `left_on` must: `saved`.
    Save { all: SavedOutputs, durable: Option<SavedOutputs>, left_on: LeftOnOutputs },
    /// Replace the guard file, so that it survives a power cut: `guards_saved`.
    SaveGuards(Guards),
    /// Replace the counts of restarts, so that they survive a power cut: `restarts_saved`.
    SaveRestarts(RestartCounts),
    /// Answer the local command with this ID.
    Reply {
        id: u64,
        outcome: Outcome,
        state: String,
        control: Option<Control>,
        is_replicated: bool,
    },
}

/// The state machine of all devices of one board. Its times count from its creation.
pub struct Controller {
    config: Config,
    devices: BTreeMap<String, Device>,
    keys: KeyCache,
    link: ClusterLink,
    readers: Readers,
    inputs: AutomationInputs,
    freshness: Freshness,
    publisher: ReportPublisher,
    persistence: Persistence,
    guards: GuardFile,
    restart_record: RestartRecord,
    retired: RetiredDevices,
    /// Local commands that have succeeded, but would not survive a power cut yet.
    pending_replies: Vec<PendingReply>,
    is_stopping: bool,
    /// `reports` has changed since `take_changed`.
    is_changed: bool,
    wakeup: Option<Duration>,
    effects: Vec<Effect>,
}

impl Controller {
    /// Starts at time zero, without a quorum. `rows` come from this board's own store, which may be
    /// out of date. `local` is the newest state in its state files, and `durable` is the content of
    /// the file that survives a power cut.
    pub fn new(
        config: Config,
        rows: &[KeyRow],
        local: SavedOutputs,
        durable: &SavedOutputs,
    ) -> Self {
        let mut controller = Controller {
            devices: BTreeMap::new(),
            keys: KeyCache::default(),
            link: ClusterLink { is_late: true, ..ClusterLink::default() },
            readers: Readers::default(),
            inputs: AutomationInputs::default(),
            freshness: Freshness::new(config.grace),
            publisher: ReportPublisher::new(config.report_bytes_per_day),
            persistence: Persistence::new(&config, durable),
            guards: GuardFile::new(&config),
            restart_record: RestartRecord::new(&config.restarts),
            retired: RetiredDevices::default(),
            pending_replies: Vec::new(),
            is_stopping: false,
            is_changed: true,
            wakeup: None,
            effects: Vec::new(),
            config,
        };

        for (name, spec) in controller.config.devices.clone() {
            controller.add(Duration::ZERO, &name, spec);
        }
        controller.restore_at_startup(rows, local);
        controller
    }

    /// Applies all rules and timers, and returns what the caller must do.
    pub fn poll(&mut self, now: Duration) -> Vec<Effect> {
        self.detect_stall(now);
        let mut timer = Deadlines::new(now);

        self.poll_freshness(&mut timer);
        self.poll_link(&mut timer);
        self.open_due_inputs(&mut timer);
        self.poll_gestures(&mut timer);
        self.poll_counters(&mut timer);
        self.expire_sensors(&mut timer);

        // Most drivers respond immediately. Their results belong in the same report as the change
        // that caused them.
        if self.effects.is_empty() {
            self.poll_outputs(&mut timer);
        }
        if self.effects.is_empty() {
            self.poll_sensors(&mut timer);
            self.prune_guards();
            self.poll_left_on(&mut timer);
            self.poll_replies(&mut timer);
            self.poll_retirement(&mut timer);
            self.poll_guards(&mut timer);
            self.poll_persistence(&mut timer);
            self.poll_publisher(&mut timer);
        }

        self.wakeup = timer.next;
        mem::take(&mut self.effects)
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        self.wakeup
    }

    /// Adds a device, or replaces the device of this name.
    pub fn add(&mut self, now: Duration, name: &str, spec: DeviceSpec) {
        let full_name = DeviceName::new(&self.config.board, name);
        let mut device = Device::new(now, full_name, spec, self.link.has_synced, self.config.bugs);
        if let Some(previous) = self.devices.remove(name) {
            device.inherit(previous);
        }

        // A device that is added later continues the versions that the cluster has for its name.
        device.saved.version = device.saved.version.max(self.keys.device(name).saved_version());
        self.devices.insert(name.to_owned(), device);
        if !self.link.has_synced {
            self.restore_restart_count(name);
        }

        self.is_changed = true;
        self.publisher.list_changed();
        self.load_automations(now, name);
    }

    /// Removes a device whose free line could not be opened, or the error about an unknown name.
    pub fn remove(&mut self, name: &str) {
        if self.devices.remove(name).is_some() {
            self.readers.remove(name);
            self.is_changed = true;
            self.publisher.list_changed();
            self.delete_keys(name, &[KeyPart::State, KeyPart::Info]);
        }
    }

    pub fn set_lines(&mut self, lines: Vec<ListedLine>) {
        if self.config.list.lines != lines {
            self.config.list.lines = lines;
            self.publisher.list_changed();
        }
    }

    pub fn set_dimming(&mut self, name: &str, dimming: Dimming) {
        let Some(device) = self.devices.get_mut(name) else { return };
        if device.spec.dimming != dimming {
            device.spec.dimming = dimming;
            device.mark_changed(Urgency::Control);
            self.publisher.list_changed();
        }
    }

    fn device_names(&self) -> Vec<String> {
        self.devices.keys().cloned().collect()
    }

    fn output(&self, name: &str) -> Option<&Output> {
        self.devices.get(name)?.output.as_ref()
    }

    fn output_mut(&mut self, name: &str) -> Option<&mut Output> {
        self.devices.get_mut(name)?.output.as_mut()
    }

    fn outputs(&self) -> impl Iterator<Item = &Output> {
        self.devices.values().filter_map(|device| device.output.as_ref())
    }

    /// Tells whether this is an output that resumes its level after a restart.
    fn resumes_level(&self, name: &str) -> bool {
        self.output(name).is_some_and(|output| output.rules.resumes_level())
    }

    /// The devices of other boards that this board's automations read.
    fn remote_inputs(&self) -> BTreeSet<DeviceName> {
        self.readers.inputs().filter(|input| input.board != self.config.board).cloned().collect()
    }

    /// The confirmed level of an input or output.
    pub fn level(&self, name: &str) -> Option<Level> {
        self.devices.get(name)?.status.level
    }

    /// The current state of all devices, whether the cluster has it or not.
    pub fn reports(&self, now: Duration) -> BTreeMap<String, Report> {
        let clock = self.publisher.clock;
        self.devices
            .iter()
            .map(|(name, device)| (name.clone(), device.report(now, clock)))
            .collect()
    }

    /// Tells whether `reports` has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        let is_changed = self.is_changed || self.devices.values().any(|device| device.is_changed);

        self.is_changed = false;
        for device in self.devices.values_mut() {
            device.is_changed = false;
        }
        is_changed
    }
}
