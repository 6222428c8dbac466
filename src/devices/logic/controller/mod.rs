//! The controller makes every decision about the devices of one board. It has no I/O, clock or
//! randomness.
//!
//! ```text
//!   1 safety settings -.
//!   2 limit -----------+
//!   3 override --------+--> first wanted level --> driver --> confirmed level --> report
//!   4 rules -----------+
//!   5 last command ----'
//! ```
//!
//! The caller reports what has happened through the methods of [`Controller`]. Then it calls
//! [`Controller::poll`] and executes the effects, until `poll` returns none. It calls `poll` again
//! at [`Controller::next_wakeup`]. No effect is waited for: each reports back later, so a slow
//! disk, program or cluster never delays a deadline.
//!
//! A poll visits only the devices that an event has affected, or whose timer is due. `agenda`
//! decides which those are.
//!
//! Each folder has one job and owns its state. It imports only the folders that precede it here:
//!
//! | folder | job |
//! |---|---|
//! | `common` | deadlines, the agenda, causes and other terms that all folders share |
//! | `saved` | the formats of what survives a restart |
//! | `conditions` | whether the conditions of a rule or a limit hold |
//! | `driver` | what is known about an output's hardware |
//! | `cluster` | the cluster's keys, and whether they are current |
//! | `rules` | what the rules of an output want |
//! | `output` | which level an output gets, and when |
//! | `device` | one device of any kind, and its report |
//! | `storage` | when this board's files are written |
//! | `publishing` | when the cluster's keys are written |
//! | `reload` | how a new config replaces devices |
//!
//! [`Controller`] passes events between them. Its methods are grouped by event, in `startup`,
//! `rewind`, `sync`, `inputs`, `topics`, `commands`, `remote_commands`, `tokens`, `switching`,
//! `reporting` and `reload`.
//!
//! The [crate's documentation](crate#terms) defines the terms.

mod agenda;
mod cluster;
mod commands;
mod common;
mod conditions;
mod device;
mod driver;
mod inputs;
mod interface;
mod output;
mod publishing;
mod reload;
mod remote_commands;
mod reporting;
mod rewind;
mod rules;
mod saved;
mod startup;
mod storage;
mod switching;
mod sync;
mod tokens;
mod topics;

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use self::agenda::{BoardFacts, QUIET_PASSES};
pub use self::cluster::{
    CheckResult, ConfirmedReports, GracePeriods, ReportCheck, is_relevant, remote_inputs_of,
};
use self::cluster::{ClusterLink, Freshness, KeyCache, SetPoints};
use self::common::Deadlines;
pub use self::common::{
    ANONYMOUS_CLIENT, Changes, Cursor, STARTUP_CAUSE, ShownCause, is_automatic_cause,
    is_failure_note, is_override_note,
};
pub use self::conditions::WallClock;
use self::conditions::{Readers, Readings};
pub use self::device::{
    CounterSpec, DeviceSpec, Dimming, Given, NoValue, NumberSpec, Role, SensorSpec, TopicSpec,
    TopicValue,
};
use self::device::{Device, Devices, ReadQueue};
pub use self::driver::LeftOnOutputs;
pub use self::interface::{Config, Effect};
pub use self::output::{
    FIRST_HOLD, MissReason, MissedRule, OutputMemory, RestartCounts, Restarts, StartLevel,
    start_level,
};
use self::publishing::ReportPublisher;
use self::reload::RetiredDevices;
pub use self::reload::{Reconfiguration, Retirement};
use self::rewind::RewindState;
pub use self::rewind::{Kept, KnownOutput};
use self::saved::Stamp;
pub use self::saved::{
    Guard, Guards, KnownOutputs, KnownState, OffOverride, SavedOutputs, SavedRules, SavedState,
};
use self::storage::{GuardFile, PendingReplies, RestartRecord, StateFiles};
use crate::{DeviceName, KeyRow, Level, ListedLine};

/// The state machine of all devices of one board. Its times count from its creation.
pub struct Controller {
    config: Config,
    stamp: Stamp,
    devices: Devices,
    /// What the sleeping devices have last seen.
    facts: BoardFacts,
    reads: ReadQueue,
    keys: KeyCache,
    link: ClusterLink,
    readers: Readers,
    readings: Readings,
    freshness: Freshness,
    set_points: SetPoints,
    publisher: ReportPublisher,
    state_files: StateFiles,
    guards: GuardFile,
    restart_record: RestartRecord,
    rewind: RewindState,
    retired: RetiredDevices,
    replies: PendingReplies,
    is_stopping: bool,
    /// `reports` has changed since `take_changed`.
    is_changed: bool,
    wakeup: Option<Duration>,
    effects: Vec<Effect>,
}

impl Controller {
    /// Starts at time zero, cut off. `rows` come from this board's own store, which may be
    /// out of date. `local` is the newest state in its state files, and `durable` is the content of
    /// the file that survives a power cut.
    pub fn new(
        config: Config,
        rows: &[KeyRow],
        local: SavedOutputs,
        durable: &SavedOutputs,
    ) -> Self {
        let stamp = Stamp::new(
            config.start_number,
            &config.list.incarnation,
            config.rewinds,
            config.has_always_stamped,
        );
        let mut controller = Controller {
            devices: Devices::default(),
            facts: BoardFacts::default(),
            reads: ReadQueue::default(),
            keys: KeyCache::default(),
            link: ClusterLink::new(),
            readers: Readers::default(),
            readings: Readings::new(config.bugs),
            freshness: Freshness::new(config.grace, config.lease_ttl, config.bugs),
            set_points: SetPoints::default(),
            publisher: ReportPublisher::new(&config),
            state_files: StateFiles::new(stamp.clone(), durable, config.is_durable_file_lost),
            guards: GuardFile::new(&config, stamp.clone()),
            restart_record: RestartRecord::new(&config.restarts),
            rewind: RewindState::default(),
            retired: RetiredDevices::default(),
            replies: PendingReplies::default(),
            is_stopping: false,
            is_changed: true,
            wakeup: None,
            effects: Vec::new(),
            stamp,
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
        self.run_passes(now, QUIET_PASSES)
    }

    /// Runs passes until one has effects, or until `quiet_passes_max` in a row have had none.
    fn run_passes(&mut self, now: Duration, quiet_passes_max: u32) -> Vec<Effect> {
        let mut quiet_passes = 0;
        let timer = loop {
            let mut timer = Deadlines::new(now);
            self.begin_pass(&mut timer);
            self.run_pass(&mut timer);
            if !self.effects.is_empty() {
                break timer;
            }

            quiet_passes = if self.devices.has_latecomer() { 0 } else { quiet_passes + 1 };
            if quiet_passes == quiet_passes_max {
                self.devices.sleep();
                self.freshness.sleep();
                break timer;
            }
        };

        let wakeups =
            [timer.next_wakeup(), self.devices.next_wakeup(), self.freshness.next_wakeup()];
        self.wakeup = wakeups.into_iter().flatten().min();
        mem::take(&mut self.effects)
    }

    /// Visits the devices that are awake. `timer` is for the deadlines of the whole board.
    fn run_pass(&mut self, timer: &mut Deadlines) {
        let now = timer.now();
        self.poll_freshness(timer);
        self.poll_link(timer);
        self.open_due_inputs();
        self.poll_gestures(now);
        self.poll_counters();
        self.expire_topic_values(now);
        self.devices.expire_values(self.config.bugs);

        // Most drivers respond immediately. Their results belong in the same report as the change
        // that caused them.
        if self.effects.is_empty() {
            self.poll_outputs(timer);
        }
        if self.effects.is_empty() {
            self.poll_sensors(timer);
            self.save_and_publish(timer);
        }
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        self.wakeup
    }

    /// Adds a device, or replaces the device of this name.
    pub fn add(&mut self, now: Duration, name: &str, spec: DeviceSpec) {
        let full_name = DeviceName::new(&self.config.board, name);
        let mut device =
            Device::new(now, full_name, spec, self.link.has_synced(), self.config.bugs);
        if let Some(previous) = self.devices.remove(name) {
            device.inherit(previous);
            // Making a free line an input is how a program switches it off.
            device.record_command(now);
        }

        // A device that is added later continues the versions that the cluster has for its name.
        device.raise_version(self.keys.device(name).saved_version());
        let is_virtual = device.spec().is_virtual();
        if !self.link.has_synced()
            && let Some(output) = device.output_mut()
        {
            output.restore_restart_count(name, is_virtual, &self.config.restarts);
        }
        self.devices.insert(device);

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
            self.publisher.delete_report(self.keys.device(name));
        }
    }

    pub fn set_lines(&mut self, lines: Vec<ListedLine>) {
        if self.config.list.lines != lines {
            self.config.list.lines = lines;
            self.publisher.list_changed();
        }
    }

    pub fn set_dimming(&mut self, name: &str, dimming: Dimming) {
        if self.devices.get_mut(name).is_some_and(|device| device.update_dimming(dimming)) {
            self.publisher.list_changed();
        }
    }

    /// The devices of other boards that this board's automations read.
    fn remote_inputs(&self) -> BTreeSet<DeviceName> {
        self.readers.inputs().filter(|input| input.board != self.config.board).cloned().collect()
    }

    /// The confirmed level of an input or output.
    pub fn level(&self, name: &str) -> Option<Level> {
        self.devices.get(name)?.level()
    }
}
