//! The controller makes every decision about the devices of one board. It has no I/O, clock or
//! randomness.
//!
//! ```text
//!   commands ---.
//!   wires ------+--> latest change wins --> safety limits --> target --> driver --> confirmed level --> report
//!   thresholds -+                                 ^----------------------------------------'
//!   schedules --'
//! ```
//!
//! The caller reports what has happened through the methods of [`Controller`]. Then it calls
//! [`Controller::poll`] and executes the effects, until `poll` returns none. It calls `poll` again
//! at [`Controller::next_wakeup`]. No effect is waited for: each reports back later, so a slow
//! disk, program or cluster never delays a deadline.
//!
//! | module | decides |
//! |---|---|
//! | `wire` | what a wire wants |
//! | `automation` | what a threshold or a schedule wants, and when an override ends |
//! | `input` | long and double presses, and counters |
//! | `output`, `driver` | the level of one output, and when to retry |
//! | `attempt` | whether a command succeeds |
//! | `cause`, `status` | how reports explain a level or a problem |
//! | `switching` | interlocks, and the results of commands |
//! | `keys`, `mailbox` | what changed keys mean, and when a remote command starts |
//! | `publish`, `outbox`, `budget` | what is written to the cluster, and when |
//! | `freshness` | when the reports of other boards cannot be trusted |
//! | `saved`, `startup` | what survives a restart |
//! | `inherited` | what does not survive a restore |
//! | `sensor` | when sensors are read, and when their values expire |
//!
//! Terms:
//!
//! - A *wire* is a rule that lets an input switch an output. The input may be on another board.
//! - A *free line* is a GPIO line that the config does not name. A command can turn it into a
//!   device.
//! - A *report* is the state of a device, as its board publishes it in the key `info`.
//! - A change of an input is *live* if it has just happened. It is *late* if it is only discovered
//!   afterwards, such as after an outage. Wires follow the level of a late change, but do not count
//!   it as a press.

mod attempt;
mod automation;
mod budget;
mod cause;
mod device;
mod driver;
mod freshness;
mod inherited;
mod input;
mod keys;
mod mailbox;
mod outbox;
mod output;
mod publish;
mod saved;
mod sensor;
mod startup;
mod status;
mod switching;
mod timer;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{Bugs, LeaseId, ReservePurpose, TxnRequest};

pub use self::automation::WallClock;
use self::automation::{AutomationInputs, Reading};
pub use self::cause::{ANONYMOUS_CLIENT, STARTUP_CAUSE};
use self::device::{Device, Urgency};
pub use self::device::{DeviceSpec, Dimming, Role};
use self::freshness::Freshness;
pub use self::input::CounterSpec;
use self::keys::KeyCache;
pub use self::keys::{is_relevant, remote_inputs_of};
use self::output::Output;
use self::publish::ReportPublisher;
use self::saved::Persistence;
pub use self::saved::{SavedOutputs, SavedState};
pub use self::sensor::SensorSpec;
use self::status::Fault;
use self::switching::PendingReply;
use self::timer::Deadlines;
use self::wire::Observation;
use super::{
    BoardList, DeviceName, EffectError, KeyPart, KeyRow, Level, LineMode, ListedLine, Outcome,
    Report,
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
    /// Ask the leader whether another board's lease has time left: `lease_checked`.
    CheckLease(LeaseId),
    /// Propose a transaction that reports these devices: `written`. If the store is full, it may
    /// use the given reserve.
    Write { request: TxnRequest, devices: Vec<String>, reserve: Option<ReservePurpose> },
    /// Write `all` where it survives a crash. Then write `durable`, if given, where it survives a
    /// power cut: `saved`.
    Save { all: SavedOutputs, durable: Option<SavedOutputs> },
    /// Answer the local command with this ID.
    Reply { id: u64, outcome: Outcome, state: String, is_replicated: bool },
}

/// The state machine of all devices of one board. Its times count from its creation.
pub struct Controller {
    config: Config,
    devices: BTreeMap<String, Device>,
    keys: KeyCache,
    link: ClusterLink,
    inputs: AutomationInputs,
    freshness: Freshness,
    publisher: ReportPublisher,
    persistence: Persistence,
    /// Local commands that have succeeded, but would not survive a power cut yet.
    pending_replies: Vec<PendingReply>,
    is_stopping: bool,
    /// `reports` has changed since `take_changed`.
    is_changed: bool,
    wakeup: Option<Duration>,
    effects: Vec<Effect>,
}

/// The state of the connection to the cluster.
#[derive(Default)]
struct ClusterLink {
    has_quorum: bool,
    /// When `has_quorum` last changed.
    since: Duration,
    /// The cluster rejects ordinary writes, because of a NOSPACE or CORRUPT alarm.
    has_alarm: bool,
    sync: SyncState,
    /// The next snapshot may contain changes that are older than [`MAX_EVENT_AGE`].
    is_late: bool,
    has_synced: bool,
    /// Since when the keys have been out of date.
    unsynced_since: Option<Duration>,
}

/// The progress of reading the keys from the cluster. See [`Effect::Sync`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum SyncState {
    #[default]
    Needed,
    Running,
    Done,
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
            inputs: AutomationInputs::default(),
            freshness: Freshness::default(),
            publisher: ReportPublisher::new(config.report_bytes_per_day),
            persistence: Persistence::new(&config, durable),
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
        for (name, device) in &mut self.devices {
            let is_due = device.input.open_at.take_if(|at| timer.is_due(*at)).is_some();
            self.effects.extend(is_due.then(|| Effect::OpenInput(name.clone())));
        }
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
            self.poll_replies(&mut timer);
            self.poll_persistence(&mut timer);
            self.poll_publisher(&mut timer);
        }
        self.wakeup = timer.next;
        std::mem::take(&mut self.effects)
    }

    pub fn next_wakeup(&self) -> Option<Duration> {
        self.wakeup
    }

    pub fn set_quorum(&mut self, now: Duration, has_quorum: bool) {
        if self.link.has_quorum != has_quorum {
            (self.link.has_quorum, self.link.since) = (has_quorum, now);
            self.retry_writes();
        }
    }

    /// The watch has ended, so an unknown number of changes is missing.
    pub fn watch_lost(&mut self) {
        (self.link.sync, self.link.is_late) = (SyncState::Needed, true);
    }

    /// If the process was suspended, the watch delivers old changes as if they were new.
    fn detect_stall(&mut self, now: Duration) {
        if self.wakeup.take().is_some_and(|wakeup| now > wakeup + MAX_EVENT_AGE) {
            self.watch_lost();
        }
    }

    /// Requests the keys when they are needed and there is a quorum. If this board has been without
    /// a quorum or without current keys for too long, the inputs of other boards become unknown.
    fn poll_link(&mut self, timer: &mut Deadlines) {
        let link = &mut self.link;
        link.unsynced_since =
            (link.sync != SyncState::Done).then(|| link.unsynced_since.unwrap_or(timer.now));
        // A board that cannot read the keys does not see other boards fail either.
        let is_stale =
            link.unsynced_since.is_some_and(|since| timer.is_due(since + self.config.lease_ttl));
        let is_cut_off = !link.has_quorum && timer.is_due(link.since + MAX_EVENT_AGE);
        if is_cut_off {
            self.watch_lost();
        }
        if is_cut_off || is_stale {
            self.remote_inputs()
                .iter()
                .for_each(|input| self.observe_remote(timer.now, input, None, false));
        }
        if self.link.has_quorum && self.link.sync == SyncState::Needed {
            self.link.sync = SyncState::Running;
            self.effects.push(Effect::Sync);
        }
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
        self.is_changed = true;
        self.publisher.list_changed();
        self.load_automations(now, name);
    }

    /// Removes a device whose free line could not be opened, or the error about an unknown name.
    pub fn remove(&mut self, name: &str) {
        if self.devices.remove(name).is_some() {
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
        if let Some(device) =
            self.devices.get_mut(name).filter(|device| device.spec.dimming != dimming)
        {
            device.spec.dimming = dimming;
            device.mark_changed(Urgency::Control);
            self.publisher.list_changed();
        }
    }

    /// The line of an input was opened and has this level, or it could not be opened.
    pub fn opened(&mut self, now: Duration, name: &str, result: Result<bool, EffectError>) {
        let is_on = match result {
            Ok(is_on) => is_on,
            Err(error) => return self.line_lost(now, name, error),
        };
        let Some(device) = self.devices.get_mut(name) else { return };
        device.backoff.reset();
        // An input that starts as "on" has come on once. Wires derive the number of releases from
        // this count.
        device.status.presses += u64::from(is_on && device.status.presses == 0);
        device.set_level(now, is_on.into(), "");
        device.mark_changed(Urgency::Control);
        self.observe_local(now, name, false);
    }

    /// An input has changed `edges` times, and now has this level.
    pub fn input_changed(&mut self, now: Duration, name: &str, is_on: bool, edges: u32) {
        let (urgency, needs_gestures) =
            (self.keys.urgency_of(name), self.keys.needs_gestures(name));
        let Some(device) = self.devices.get_mut(name) else { return };
        // Edges alternate, so every second edge is a press. With an odd number, the last edge
        // decides.
        let presses = u64::from(if is_on { edges.div_ceil(2) } else { edges / 2 });
        if let Some(counter) = &mut device.counter {
            counter.pulses += presses;
            self.persistence.is_dirty |= presses > 0;
            return;
        }
        // Of edges that arrive together, only the last ones can still make a gesture.
        for age in (0..edges.min(4)).rev().filter(|_| needs_gestures) {
            device.input.gestures.record_edge(now, is_on == (age % 2 == 0));
        }
        let status = &mut device.status;
        (status.level, status.since) = (Some(is_on.into()), now);
        status.presses += presses;
        status.changes += u64::from(edges);
        device.input.unpublished_since.get_or_insert(now);
        device.outbox.quiet_until = now;
        device.mark_changed(urgency);
        self.observe_local(now, name, true);
    }

    /// Records that a device has lost its line, for example because a USB adapter was unplugged.
    /// The controller tries to reopen it.
    pub fn line_lost(&mut self, now: Duration, name: &str, error: EffectError) {
        let Some(device) = self.devices.get_mut(name) else { return };
        device.fail(Fault::Driver(error));
        device.input.gestures = Default::default();
        match &mut device.output {
            Some(output) => output.driver.line_lost(now),
            None => device.input.open_at = Some(now + device.backoff.next_pause()),
        }
        self.observe_local(now, name, false);
    }

    /// Passes the state of an input of this board to its wires. Its counts never pass through a
    /// report, so the epoch is constant.
    fn observe_local(&mut self, now: Duration, name: &str, is_live: bool) {
        let Some(device) = self.devices.get(name).filter(|device| device.is_input()) else {
            return;
        };
        let (name, status) = (device.name.clone(), &device.status);
        let (presses, gestures, epoch) = (status.presses, status.gestures, (0, 0));
        let state = status.level.map(|level| Observation {
            is_on: level.is_on(),
            presses,
            gestures,
            epoch,
        });
        self.observe(now, &name, state, is_live);
    }

    /// Passes the report of another board's device to the automations that read it. Without `row`,
    /// the state is unknown.
    fn observe_remote(
        &mut self,
        now: Duration,
        input: &DeviceName,
        row: Option<&KeyRow>,
        is_live: bool,
    ) {
        let row = row.filter(|row| self.admit_report(input, row.lease) && !row.tombstone);
        let report = row.and_then(|row| Some((Report::parse(&row.value)?, row.lease)));
        let reading =
            report.as_ref().map_or(Reading::Unknown, |(report, _)| Reading::parse(&report.state));
        self.inputs.is_late |=
            self.inputs.readings.insert(input.clone(), reading) != Some(reading) && !is_live;
        let observation = report.and_then(|(Report { presses, gestures, late, .. }, lease)| {
            let Reading::Level(is_on) = reading else { return None };
            Some(Observation { is_on, presses, gestures, epoch: (lease.0, late) })
        });
        self.observe(now, input, observation, is_live);
    }

    /// Passes the state of an input to its wires. `None`: the state is unknown.
    fn observe(
        &mut self,
        now: Duration,
        input: &DeviceName,
        state: Option<Observation>,
        is_live: bool,
    ) {
        for output in self.devices.values_mut().filter_map(|device| device.output.as_mut()) {
            let change =
                output.wires.get_mut(input).and_then(|runner| runner.observe(now, state, is_live));
            change.into_iter().for_each(|change| output.apply_wire_change(now, input, change));
        }
    }

    fn device_names(&self) -> Vec<String> {
        self.devices.keys().cloned().collect()
    }

    fn outputs(&self) -> impl Iterator<Item = &Output> {
        self.devices.values().filter_map(|device| device.output.as_ref())
    }

    fn remote_inputs(&self) -> BTreeSet<DeviceName> {
        let inputs = self.outputs().flat_map(Output::inputs);
        inputs.filter(|input| input.board != self.config.board).cloned().collect()
    }

    /// The confirmed level of an input or output.
    pub fn level(&self, name: &str) -> Option<Level> {
        self.devices.get(name)?.status.level
    }

    /// The current state of all devices, whether the cluster has it or not.
    pub fn reports(&self, now: Duration) -> BTreeMap<String, Report> {
        let report = |device: &Device| device.report(now, self.publisher.clock);
        self.devices.iter().map(|(name, device)| (name.clone(), report(device))).collect()
    }

    /// Tells whether `reports` has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        let devices =
            self.devices.values_mut().map(|device| std::mem::take(&mut device.is_changed));
        devices.fold(std::mem::take(&mut self.is_changed), |any, changed| any | changed)
    }
}
