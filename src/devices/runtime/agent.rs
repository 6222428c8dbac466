//! The task that runs the controller. It executes the controller's effects, and feeds it events
//! from the hardware and the cluster.
//!
//! The agent makes no decisions, and never blocks on a single operation. Slow work runs as jobs,
//! concurrently with its loop.
//!
//! [`solder_device_logic`] defines free lines, reports and the other terms of the [`Controller`].

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending, poll_fn};
use std::io;
use std::mem;
use std::path::PathBuf;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_lite::future::{or, poll_once, race, yield_now};
use smol::channel::Sender;
use solder_base::blocking::unblock;
use solder_base::signal::{Job, finished, first_finished, sleep_until, within};
use solder_base::types::{LeaseId, ReservePurpose, Revision, TxnRequest, scaled_timeout};
use solder_datadir::board::record;
use solder_device_logic::controller::{
    Changes, Config, Controller, Dimming, Effect, Guards, KnownOutputs, LeftOnOutputs, ReportCheck,
    RestartCounts, Restarts, SavedOutputs, SavedState,
};
use solder_device_logic::{BoardList, DeviceBugs, EffectError, Failure, KeyRow, Level};
use solder_member::Cluster;
use solder_program_runner::{Program, ProgramRunner};

use super::capacity::{CapacityMonitor, DeviceCounts};
use super::clock::{ClockMonitor, unix_time_of_zero};
use super::command_result::{CommandError, CommandReply, Rejection, ReplyState, Uncertainty};
use super::deleted_outputs::DeletedOutputs;
use super::encoded_map::EncodedMap;
use super::ended_tokens::TokenMonitor;
use super::gateway::CommandSender;
use super::guard_file::GuardFile;
use super::handle::{AgentInbox, AgentRequest, LevelMask, LocalCommand, ReportStats};
use super::hardware::{EdgeChange, HardwareError, SensorMemory, sensor_names};
use super::history::HistoryRecorder;
use super::key_migration::{self, KeyMigration};
use super::known_outputs::KnownOutputsFile;
use super::lines::OpenLines;
use super::markers::Marker;
use super::paced_watch::PacedWatch;
use super::pigpio::LineNumbers;
use super::pigpio_pwm::PulseConfig;
use super::reload::Retiring;
use super::restore::{self, Restored};
use super::rule_copy::{RuleCopy, edits_rules};
use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};
use super::state_files::{RestoredOutputs, StateFiles};
use super::sync::{self, KeySnapshot};
use super::{chip_file, ended_tokens, report_checks, restart_counts};

/// The state keys of a device expire this long after its board goes offline.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// How long the devices of a new member wait for its copy of the store.
const FIRST_COPY_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of local commands that wait for their result.
const PENDING_COMMANDS_MAX: usize = 1024;

/// The maximum number of edges that `drain_edges` processes. A line may change faster than its
/// edges are processed.
const EDGES_MAX: usize = 64;

pub(super) type ReplySender = Sender<Result<CommandReply, CommandError>>;

/// Runs until it is dropped. Outputs keep their levels until then.
pub async fn run(
    cluster: Cluster,
    settings: DeviceSettings,
    data_dir: PathBuf,
    history: HistoryRecorder,
    inbox: AgentInbox,
) {
    let mut agent = DeviceAgent::start(cluster, settings, data_dir, history).await;
    agent.check_capacity();
    inbox.has_started.set(true);

    loop {
        agent.run_controller();
        agent.update_safe_levels();
        agent.record_chips();
        agent.record_known_outputs();
        agent.report_kept_outputs();
        agent.finish_retiring();
        agent.notify(&inbox);
        agent.finish_stopping();

        let handle_event = agent.next_event(&inbox).await;
        let now = agent.now();
        // The event may carry other boards' reports, which count as unknown during a NOSPACE or
        // CORRUPT alarm. So the controller must learn of an alarm first.
        agent.read_alarm();
        handle_event(&mut agent, now);
        agent.finish_ready_jobs().await;

        // A line that changes constantly must not starve the other tasks.
        yield_now().await;
    }
}

pub(super) struct DeviceAgent {
    pub(super) cluster: Cluster,
    started: Instant,
    pub(super) controller: Controller,
    pub(super) devices: BTreeMap<String, DeviceConfig>,
    /// The names in `devices` that come from the config. The others were made from free lines.
    pub(super) configured: BTreeSet<String>,
    pub(super) lines: OpenLines,
    pub(super) is_recording_chips: bool,
    programs: ProgramRunner,
    /// Removing an entry discards the result of that sensor's running read.
    pub(super) sensor_memories: BTreeMap<String, Rc<Cell<SensorMemory>>>,
    pub(super) files: StateFiles,
    /// The outputs in the file that survives a crash.
    live_outputs: EncodedMap,
    pub(super) guard_file: GuardFile,
    pub(super) known: KnownOutputsFile,
    pub(super) history: HistoryRecorder,
    /// An output has switched since the history last saw the outputs.
    pub(super) has_switched: bool,
    pub(super) clock: ClockMonitor,
    capacity: CapacityMonitor,
    pub(super) retiring: Retiring,
    tokens: TokenMonitor,
    /// The last seen value of `Cluster::is_current`: this board receives and applies the cluster's
    /// changes.
    is_current: bool,
    pub(super) keys: KeyFeed,
    /// At most one job of each kind runs for each device, and a few checks for each other board.
    /// Each returns the handler of its result.
    jobs: Vec<Job<AgentRequest>>,
    waiters: Waiters,
    pub(super) pins: PigpioState,
}

/// The source of the controller's keys: a snapshot, followed by a watch.
pub(super) struct KeyFeed {
    /// Moves the keys of renamed devices before the next snapshot.
    pub(super) migration: KeyMigration,
    pub(super) deleted: DeletedOutputs,
    syncing: Option<Job<KeySnapshot>>,
    watch: Option<PacedWatch>,
    /// A snapshot has been read since the start.
    has_synced: bool,
    /// The rules that were last read from their file, or written to it.
    pub(super) copy: RuleCopy,
    pub(super) is_copying: bool,
}

impl KeyFeed {
    /// The revision up to which the controller has received all keys, if that is known.
    pub(super) fn delivered_revision(&self) -> Option<Revision> {
        self.watch.as_ref()?.delivered_revision()
    }
}

/// The parts of this process that wait for the agent.
#[derive(Default)]
struct Waiters {
    /// The clients of unfinished commands, by command ID.
    commands: BTreeMap<u64, ReplySender>,
    last_id: u64,
    /// Signalled whenever the report of a device changes.
    subscribers: Vec<Sender<()>>,
    /// The caller of `stop`, which waits for this channel to close.
    stopping: Option<Sender<()>>,
    has_stopped: bool,
}

/// The state that the agent keeps for pigpio clients.
#[derive(Default)]
pub(super) struct PigpioState {
    pub(super) listeners: Vec<Sender<LevelMask>>,
    /// The levels that were last sent to the listeners.
    pub(super) mask: LevelMask,
    pub(super) numbers: LineNumbers,
    /// By line number.
    pub(super) pulse_configs: BTreeMap<u32, PulseConfig>,
}

impl DeviceAgent {
    /// Restores the state of the devices from this board's store and files. This needs no quorum.
    async fn start(
        cluster: Cluster,
        settings: DeviceSettings,
        data_dir: PathBuf,
        history: HistoryRecorder,
    ) -> DeviceAgent {
        cluster.wait_replayed().await;
        // The store of a board that has just joined is empty. Its virtual switches would start
        // wrong, and its rules would act on that.
        if cluster.has_just_joined() {
            within(scaled_timeout(FIRST_COPY_TIMEOUT), cluster.wait_current(true)).await;
        }

        // `plan` has the detected renames, and the keys as if they had already been moved.
        let (plan, migration) = key_migration::begin(&cluster, &settings.devices, &data_dir).await;
        let deleted = DeletedOutputs::load(&cluster, &data_dir).await;
        deleted.update(&settings.devices, &plan.all_names).await;
        history.rename(&plan.names).await;
        let (known, known_outputs) = KnownOutputsFile::open(&cluster, &data_dir, &plan.names).await;

        let mut files = StateFiles::new(&data_dir, &cluster.id().to_string());
        files.lacks_store = cluster.has_storage_failed();
        let guard_file = GuardFile::new(&data_dir, &settings);
        let read_files = {
            let files = files.clone();
            let guard_file = guard_file.clone();
            let board = cluster.name();
            let has_outputs = settings.devices.values().any(DeviceConfig::is_output);
            move || {
                // From now on, a crash can leave outputs on.
                files.mark_running();
                if has_outputs {
                    // A full disk would not allow this later. The first write reports any error.
                    let _ = record::create_dir(files.data_dir());
                }
                (restore::read(&files, &guard_file, &board, &plan), plan.rows, sensor_names())
            }
        };
        let (Restored { mut outputs, mut guards, restarts, rules }, mut rows, sensors) =
            unblock(read_files).await;
        if !migration.has_read_store() {
            rows = rules.rows(cluster.incarnation(), guard_file.lines());
            restore::assume_earlier_runs(&mut outputs.newest, &settings, cluster.incarnation());
        }
        deleted.pause_in(&mut rows);
        if outputs.lacked_store {
            let board = cluster.name();
            restore::outrank_disk(&mut outputs.newest, &settings, &board, &rows, guards.as_mut());
        }

        let bindings = unblock(move || chip_file::read(&data_dir)).await;
        let lines = OpenLines::new(&settings.chips, bindings);
        let list = board_list(&cluster, &settings, &lines, sensors);
        let pins = PigpioState { numbers: LineNumbers::new(&list.lines), ..PigpioState::default() };
        let config = Config {
            rewinds: known.rewinds(),
            known: known_outputs,
            ..controller_config(&cluster, &settings, list, guards, &outputs, restarts)
        };

        DeviceAgent {
            started: Instant::now(),
            clock: ClockMonitor::new(&settings),
            capacity: CapacityMonitor::new(settings.capacity),
            controller: Controller::new(config, &rows, outputs.newest, &outputs.durable),
            configured: settings.devices.keys().cloned().collect(),
            devices: settings.devices,
            lines,
            is_recording_chips: false,
            programs: ProgramRunner(settings.command_socket),
            sensor_memories: BTreeMap::new(),
            files,
            live_outputs: EncodedMap::default(),
            guard_file,
            known,
            history,
            has_switched: false,
            retiring: Retiring::default(),
            tokens: TokenMonitor::default(),
            is_current: false,
            keys: KeyFeed {
                migration,
                deleted,
                syncing: None,
                watch: None,
                has_synced: false,
                copy: rules,
                is_copying: false,
            },
            jobs: Vec::new(),
            waiters: Waiters::default(),
            pins,
            cluster,
        }
    }

    /// Returns the controller's time, which counts from the start of the agent.
    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Executes effects until the controller has no more.
    pub(super) fn run_controller(&mut self) {
        self.controller.set_clock(unix_time_of_zero(self.now()));
        self.read_clock();
        self.read_alarm();
        self.controller.set_disk_hung(self.cluster.is_disk_hung());
        self.controller.set_history_conflict(self.now(), self.cluster.has_history_conflict());
        self.controller.set_grace_periods(report_checks::grace_periods(&self.cluster));
        self.cluster.set_prompt_checks(self.controller.has_timed_failsafe());
        self.tokens.enforce(self.now(), &self.cluster, &mut self.controller);

        loop {
            let effects = self.controller.poll(self.now());
            if effects.is_empty() {
                return;
            }
            for effect in effects {
                self.execute(effect);
            }
        }
    }

    fn read_alarm(&mut self) {
        self.controller.set_alarm(self.now(), self.cluster.alarm().is_some());
    }

    /// Passes the time of day to the controller. A board that has no use for it does not check
    /// its clock.
    fn read_clock(&mut self) {
        if !self.controller.has_schedules() {
            self.clock.stop();
        } else if let Some(check) = self.clock.start_check(self.now()) {
            self.spawn(check, |agent, now, result| agent.clock.finish_check(now, result));
        }

        self.clock.update_warning(self.controller.has_windows(), &self.cluster);
        self.controller.set_wall_clock(self.clock.read(self.now()));
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Drive(name, level) => self.drive(name, level),
            Effect::OpenInput(name) => self.open_input(&name),
            Effect::Measure(name) => self.measure(name),
            Effect::SimulatePress(name, level) => {
                let result = self.simulate_press(&name, level);
                self.controller.press_simulated(&name, result.map_err(EffectError::new));
            }
            Effect::Configure(name, mode) => {
                self.lines.release(&name);
                self.devices.insert(name.clone(), DeviceConfig::free_line(&name, mode));
            }
            Effect::Sync => self.start_sync(),
            Effect::Lease(lease) => self.renew_lease(lease),
            Effect::CheckReports(check) => self.check_reports(check),
            Effect::Write { request, devices, reserve } => self.publish(request, devices, reserve),
            // After the stop, `solder fail-safe` relies on the files. Another write would erase
            // what `mark_stopped` has recorded.
            Effect::Save { .. } | Effect::SaveDurable(_) if self.waiters.has_stopped => {}
            Effect::Save { changes, left_on } => self.save(&changes, left_on),
            Effect::SaveDurable(outputs) => self.save_durable(outputs),
            Effect::SaveGuards(guards) => self.save_guards(guards),
            Effect::SaveRestarts(counts) => self.save_restarts(counts),
            Effect::Reply { id, outcome, state, is_replicated, control } => {
                if let Some(client) = self.waiters.commands.remove(&id) {
                    let reply =
                        CommandReply { state: ReplyState::Reported(state), is_replicated, control };
                    let _ = client.try_send(reply.with_outcome(outcome));
                }
            }
        }
    }

    fn start_sync(&mut self) {
        self.keys.watch = None;
        let known = self.controller.limit_revisions().chain(self.keys.copy.revisions()).collect();
        let migration = self.keys.migration.clone();
        let deleted = self.keys.deleted.clone();
        let snapshot =
            sync::snapshot(self.cluster.clone(), migration, deleted, known, !self.keys.has_synced);
        self.keys.syncing = Some(Box::pin(snapshot));
    }

    fn renew_lease(&mut self, lease: Option<LeaseId>) {
        let cluster = self.cluster.clone();
        let renewal = async move { cluster.ensure_lease(lease, scaled_timeout(LEASE_TTL)).await };
        self.spawn(renewal, |agent, now, result| agent.controller.leased(now, result));
    }

    fn check_reports(&mut self, check: ReportCheck) {
        let cluster = self.cluster.clone();
        let checking = async move { (report_checks::run(&cluster, &check).await, check) };
        self.spawn(checking, |agent, now, (result, check)| {
            agent.controller.reports_checked(now, &check, &result);
        });
    }

    /// Proposes a transaction that reports `devices`. If the store has reached its quota, the
    /// transaction may use the extra space that is kept for the purpose `reserve`.
    fn publish(
        &mut self,
        request: TxnRequest,
        devices: Vec<String>,
        reserve: Option<ReservePurpose>,
    ) {
        let cluster = self.cluster.clone();
        let is_claim = devices.iter().any(|name| self.controller.is_claiming(name));
        let write = async move {
            // If this board's revisions were wrong, the claim would succeed only here, and the
            // client could still withdraw the command.
            if is_claim {
                cluster.confirm_results().await?;
            }
            match reserve {
                Some(purpose) => cluster.txn_with_reserve(request, purpose).await?,
                None => cluster.txn(request).await?,
            };
            Ok(())
        };

        self.spawn(write, move |agent, now, result| {
            agent.controller.written(now, &devices, result)
        });
    }

    fn save(&mut self, changes: &Changes<SavedState>, left_on: LeftOnOutputs) {
        let write = self.files.save(&mut self.live_outputs, changes, left_on);
        self.spawn(write, |agent, _, ()| agent.controller.saved());
    }

    fn save_durable(&mut self, outputs: Option<SavedOutputs>) {
        let files = self.files.clone();
        self.spawn(unblock(move || files.save_durable(outputs)), |agent, now, result| {
            agent.controller.durable_saved(now, result.map_err(EffectError::new));
        });
    }

    fn save_guards(&mut self, guards: Guards) {
        let file = self.guard_file.clone();
        let write = unblock(move || file.write(guards));
        self.spawn(write, |agent, now, result| {
            agent.controller.guards_saved(now, result.map_err(EffectError::new));
        });
    }

    fn save_restarts(&mut self, counts: RestartCounts) {
        let data_dir = self.files.data_dir().to_owned();
        let write = unblock(move || restart_counts::write(&data_dir, &counts));
        self.spawn(write, |agent, _, result| {
            agent.controller.restarts_saved(result.map_err(EffectError::new));
        });
    }

    /// Runs `work` as a job. The loop calls `handler` with its result.
    pub(super) fn spawn<T: 'static>(
        &mut self,
        work: impl Future<Output = T> + 'static,
        handler: impl Handler<T>,
    ) {
        self.jobs.push(Box::pin(handle_with(work, handler)));
    }

    fn drive(&mut self, name: String, level: Level) {
        match &self.devices[&name].kind {
            HardwareKind::Program(_)
                if self.cluster.is_disk_hung()
                    && self.controller.needs_left_on_record(&name, level) =>
            {
                self.reject_unrecorded_level(&name, "the disk is hung");
            }
            HardwareKind::Program(program)
                if self.cluster.has_storage_failed()
                    && self.controller.needs_left_on_record(&name, level) =>
            {
                self.record_and_drive_program(name, program.clone(), level);
            }
            HardwareKind::Program(program) => self.drive_program(name, program.clone(), level),
            _ => self.drive_line(&name, level),
        }
    }

    /// The record is normally written while the program runs, but a failed disk may reject it.
    fn record_and_drive_program(&mut self, name: String, program: Program, level: Level) {
        let marker = Marker::left_on(self.files.data_dir(), &name);
        self.spawn(unblock(move || marker.set(true)), move |agent, _, result| match result {
            Ok(()) => agent.drive_program(name, program, level),
            Err(error) => agent.reject_unrecorded_level(&name, &error.to_string()),
        });
    }

    fn reject_unrecorded_level(&mut self, name: &str, cause: &str) {
        let reason = format!(
            "cannot record that the output is on: {cause}. With `run-at-startup = false`, it would \
             stay on after a power cut"
        );
        self.controller.driven(self.now(), name, Err(EffectError::not_started(reason)));
    }

    fn drive_program(&mut self, name: String, program: Program, level: Level) {
        let running = self.programs.clone().run(name.clone(), program, Some(level.to_string()));

        self.spawn(running, move |agent, now, result| {
            let result = match result {
                Ok(_output) => Ok(()),
                Err(error) if error.is_start_failure() => Err(EffectError::not_started(error)),
                Err(error) => Err(EffectError::new(error)),
            };
            agent.controller.driven(now, &name, result);
            agent.has_switched = true;
        });
    }

    fn drive_line(&mut self, name: &str, level: Level) {
        let was_open = self.lines.is_open(name);
        let safe = self.controller.stopped_level(name);
        let result = self.lines.drive(name, &self.devices[name], level, safe);

        // Whether an output can be dimmed is known only once it is open.
        if !was_open && let Some(is_dimmable) = self.lines.is_dimmable(name) {
            let dimming = if is_dimmable { Dimming::Supported } else { Dimming::Unsupported };
            self.controller.set_dimming(name, dimming);
            self.refresh_line_list();
        }

        self.controller.driven(self.now(), name, result.map_err(EffectError::new));
        self.has_switched = true;
    }

    /// A limit or `off --keep` changes the safe level of an output that otherwise fails to "on".
    fn update_safe_levels(&mut self) {
        for (name, device) in &self.devices {
            if device.rules.safe_level().is_on() {
                self.lines.set_safe_level(name, self.controller.stopped_level(name));
            }
        }
    }

    fn open_input(&mut self, name: &str) {
        let result = self.lines.open_input(name, &self.devices[name]);
        self.controller.opened(self.now(), name, result.map_err(EffectError::new));
        self.refresh_line_list();
    }

    fn measure(&mut self, name: String) {
        let HardwareKind::Sensor(sensor) = self.devices[&name].kind.clone() else { return };
        let slot = self.sensor_memories.entry(name.clone()).or_default();
        let mut memory = slot.get();
        let slot = Rc::downgrade(slot);

        let programs = self.programs.clone();
        let reading = async move {
            let value = sensor.measure(programs, name.clone(), &mut memory).await;
            (name, value, memory)
        };

        self.spawn(
            reading,
            move |agent, now, (name, value, memory): (String, Result<f64, _>, _)| {
                let Some(slot) = slot.upgrade() else { return };
                slot.set(memory);
                agent.controller.measured(now, &name, value.map_err(EffectError::new));
            },
        );
    }

    fn simulate_press(&mut self, name: &str, level: Level) -> Result<(), HardwareError> {
        let device = self.devices.get(name).ok_or(HardwareError::NoSuchDevice)?;
        self.lines.hardware.simulate_press(device, level)
    }

    pub(super) fn refresh_line_list(&mut self) {
        if let Ok(lines) = self.lines.hardware.lines() {
            self.pins.numbers = LineNumbers::new(&lines);
            self.controller.set_lines(lines);
        }
    }

    /// Waits for the next event, and returns its handler.
    async fn next_event(&mut self, inbox: &AgentInbox) -> AgentRequest {
        // Timers, alarms, conflicts and tokens only wake the loop, which checks them after every
        // event.
        let timer = handle_with(sleep_until(self.next_wakeup()), |_, _, ()| ());
        let alarm = handle_with(self.cluster.alarm_changed(self.cluster.alarm()), |_, _, ()| ());
        let conflict = self.cluster.history_conflict_changed(self.cluster.has_history_conflict());
        let conflict = handle_with(conflict, |_, _, ()| ());
        let token = handle_with(self.tokens.changed(&self.cluster), |_, _, ()| ());

        // Completes when the board is cut off, or becomes current again.
        let cut_off = handle_with(self.cluster.wait_current(!self.is_current), |agent, now, ()| {
            agent.cut_off_changed(now);
        });
        let synced = handle_with(finished(&mut self.keys.syncing), Self::keys_synced);
        let changed = handle_with(next_key_changes(&mut self.keys.watch), Self::keys_changed);
        // `cut_off` is checked first, because it determines whether key changes count as late:
        // commands and presses that arrive after an outage may be too old to act on.
        let from_cluster = or(or(cut_off, or(alarm, conflict)), or(synced, changed));

        let job = first_finished(&mut self.jobs);
        let request = inbox.next_request();
        let edge = poll_fn(|context| self.lines.poll(context));
        let line =
            handle_with(edge, |agent, now, (name, change)| agent.line_changed(now, &name, change));

        // `or` prefers its first future, while `race` chooses at random. Neither a busy line nor a
        // busy cluster may starve the other.
        let external = race(from_cluster, race(request, line));
        or(job, or(external, or(token, timer))).await
    }

    /// Handles the jobs that have finished already. They then share one poll of the controller.
    async fn finish_ready_jobs(&mut self) {
        for _ in 0..self.jobs.len() {
            let Some(handle_result) = poll_once(first_finished(&mut self.jobs)).await else {
                break;
            };
            handle_result(self, self.now());
        }
    }

    /// Returns when the controller's next timer or the next check of the clock is due.
    fn next_wakeup(&self) -> Option<Instant> {
        let clock_check = if self.controller.has_schedules() { self.clock.check_at } else { None };
        let earliest = [self.controller.next_wakeup(), clock_check].into_iter().flatten().min()?;
        self.started.checked_add(earliest)
    }

    /// An outage counts from when Raft would have noticed a broken cable, however many short
    /// contacts with the leader there have been since.
    fn cut_off_changed(&mut self, now: Duration) {
        self.is_current = !self.is_current;

        let noticeable_at = self.cluster.current_at() + self.cluster.liveness_times().detection;
        let lost_at = noticeable_at.saturating_duration_since(self.started).min(now);
        self.controller.set_current(if self.is_current { now } else { lost_at }, self.is_current);
    }

    fn keys_synced(&mut self, now: Duration, mut snapshot: KeySnapshot) {
        self.keys.watch = Some(PacedWatch::new(snapshot.watch));
        self.keys.has_synced = true;

        // A token may have ended since the read.
        snapshot.rows.retain(|row| !ended_tokens::has_ended(&self.cluster, row.lease));
        self.controller.synced(now, &snapshot.rows);
        self.rules_changed();
    }

    fn keys_changed(&mut self, now: Duration, rows: Option<Vec<KeyRow>>) {
        // A command or a rule can arrive after its token has ended. The next snapshot withdraws it.
        match rows.filter(|rows| !ended_tokens::has_any_ended(&self.cluster, rows)) {
            Some(rows) => {
                self.controller.keys_changed(now, &rows);
                if edits_rules(&rows, &self.cluster.name()) {
                    self.rules_changed();
                }
            }
            None => {
                self.keys.watch = None;
                self.controller.watch_lost();
            }
        }
    }

    pub(super) fn check_capacity(&mut self) {
        let used =
            DeviceCounts { devices: self.configured.len(), rules: self.controller.rule_count() };
        self.capacity.update(&self.cluster, used);
    }

    fn rules_changed(&mut self) {
        self.check_capacity();
        self.copy_rules();
        if let Some(watch) = &mut self.keys.watch {
            watch.pause(self.controller.rule_count());
        }
    }

    /// Handles the edges that have already happened.
    pub(super) fn drain_edges(&mut self) {
        for _ in 0..EDGES_MAX {
            let edge = self.lines.poll(&mut Context::from_waker(Waker::noop()));
            let Poll::Ready((name, change)) = edge else { break };

            self.line_changed(self.now(), &name, change);
            self.run_controller();
            self.notify_listeners();
        }
    }

    /// Handles an edge of an input, or the loss of a device's line.
    fn line_changed(&mut self, now: Duration, name: &str, change: io::Result<EdgeChange>) {
        match change {
            Ok(change) => self.controller.input_changed(now, name, change.is_on, change.edges),
            Err(error) => {
                let error = EffectError::new(HardwareError::LineLost(error));
                self.lines.release(name);
                self.controller.line_lost(now, name, error);
                self.refresh_line_list();
            }
        }
    }

    /// Starts a command that has bypassed the key `set`.
    pub(super) fn start_command(
        &mut self,
        now: Duration,
        name: &str,
        command: LocalCommand,
        by: &CommandSender,
        reply: &ReplySender,
    ) -> Result<(), Rejection> {
        self.admit(name, command, by)?;

        let id = self.waiters.last_id + 1;
        match command {
            LocalCommand::Action(action) => {
                self.controller.command(now, name, action, &by.name, id)?
            }
            LocalCommand::Toggle => {
                let action = self.controller.toggle_action(name);
                self.controller.command(now, name, action, &by.name, id)?;
            }
            LocalCommand::PinLevel(level) => {
                self.controller.write_pin(now, name, level, &by.name, id)?
            }
            LocalCommand::Number(value) => {
                self.controller.set_number(now, name, value, &by.name, id)?
            }
            LocalCommand::SharedNumber(value) => {
                self.controller.set_shared_number(now, name, value, &by.name, id)?
            }
            LocalCommand::Press(is_on) => {
                let _ = reply.try_send(Ok(self.press(name, is_on.into())?));
                return Ok(());
            }
        }

        // The controller responds later, with `Effect::Reply`.
        self.waiters.last_id = id;
        self.waiters.commands.insert(id, reply.clone());
        Ok(())
    }

    /// Checks that the device can accept a command from this sender now. If too many clients wait,
    /// "off" takes the place of the client that has waited longest.
    fn admit(
        &mut self,
        name: &str,
        command: LocalCommand,
        by: &CommandSender,
    ) -> Result<(), Rejection> {
        if !by.is_local && self.controller.is_wires_only(name) {
            return Err(Rejection::WiresOnly);
        }
        if self.waiters.commands.len() < PENDING_COMMANDS_MAX {
            return Ok(());
        }

        if !command.makes_safe(&self.controller, name) {
            return Err(Rejection::Busy);
        }
        if let Some((_, oldest)) = self.waiters.commands.pop_first() {
            let _ = oldest.try_send(Err(Uncertainty::Device(Failure::StillWaiting).into()));
        }
        Ok(())
    }

    /// Presses or releases a simulated input for a client of this board.
    fn press(&mut self, name: &str, level: Level) -> Result<CommandReply, Rejection> {
        self.controller.check_press(name).map_err(Failure::Invalid)?;
        self.simulate_press(name, level)
            .map_err(|error| Failure::Driver(EffectError::new(error)))?;

        let state = self.controller.level(name).map(|level| level.to_string()).unwrap_or_default();
        Ok(CommandReply {
            state: ReplyState::Reported(state),
            is_replicated: self.is_current,
            control: None,
        })
    }

    pub(super) fn subscribe(&mut self, subscriber: Sender<()>) {
        self.waiters.subscribers.retain(|earlier| !earlier.is_closed());
        self.waiters.subscribers.push(subscriber);
    }

    /// `stopped` is closed once the outputs are safe.
    pub(super) fn stop(&mut self, stopped: Sender<()>) {
        self.controller.stop();
        self.waiters.stopping = Some(stopped);
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.waiters.stopping.is_some() || self.waiters.has_stopped
    }

    /// Once the controller has stopped, records the failed outputs for `solder fail-safe`, and then
    /// releases the caller of `stop`.
    fn finish_stopping(&mut self) {
        let is_ready = self.controller.has_stopped() && !self.known.is_writing();
        if self.waiters.stopping.is_none() || !is_ready {
            return;
        }
        let caller = self.waiters.stopping.take();
        self.waiters.has_stopped = true;

        let mut reports = self.controller.reports(self.now());
        reports.retain(|_, report| report.device.is_output() && !report.error.is_empty());
        let failed_outputs = reports.into_keys().collect();

        let files = self.files.clone();
        let write = unblock(move || files.mark_stopped(failed_outputs));
        self.spawn(write, move |_, _, ()| drop(caller));
    }

    /// Notifies the other parts of this process of changes.
    fn notify(&mut self, inbox: &AgentInbox) {
        let bytes = self.controller.written_bytes();
        inbox.report_stats.update(|stats| ReportStats { bytes, ..stats });

        self.notify_listeners();

        // The history's own batches would miss a short run.
        if mem::take(&mut self.has_switched) {
            self.history.observe_changes(self, self.now());
        }

        let has_changed = self.controller.take_changed();
        if has_changed {
            // Sending fails only if the subscriber has been dropped.
            self.waiters.subscribers.retain(|subscriber| subscriber.force_send(()).is_ok());
        }
    }
}

fn board_list(
    cluster: &Cluster,
    settings: &DeviceSettings,
    lines: &OpenLines,
    sensors: Vec<String>,
) -> BoardList {
    let needs_lines = settings.devices.values().any(DeviceConfig::has_line);
    BoardList {
        lines: lines.list(needs_lines),
        member: cluster.id().to_string(),
        incarnation: format!("{:x}", cluster.incarnation()),
        host: cluster.host_alias().unwrap_or_default(),
        located: settings.location.is_some(),
        sensors,
        ..BoardList::default()
    }
}

fn controller_config(
    cluster: &Cluster,
    settings: &DeviceSettings,
    list: BoardList,
    guards: Option<Guards>,
    outputs: &RestoredOutputs,
    restarts: Restarts,
) -> Config {
    let devices = settings.devices.iter().map(|(name, device)| (name.clone(), device.spec()));

    Config {
        board: cluster.name(),
        start_number: cluster.start_number(),
        has_always_stamped: cluster.has_always_stamped(),
        rewinds: 0,
        known: KnownOutputs::default(),
        list,
        devices: devices.collect(),
        allows_free_lines: settings.allows_free_lines,
        report_bytes_per_day: settings.report_bytes_per_day,
        lease_ttl: scaled_timeout(LEASE_TTL),
        grace: report_checks::grace_periods(cluster),
        guards,
        left_on: outputs.left_on.clone(),
        is_durable_file_lost: outputs.is_durable_lost,
        restarts,
        bugs: DeviceBugs::default(),
    }
}

/// Waits for changed keys, or forever if there is no watch. Returns `None` if the watch is lost.
async fn next_key_changes(watch: &mut Option<PacedWatch>) -> Option<Vec<KeyRow>> {
    let Some(watch) = watch else { return pending().await };
    watch.next().await
}

/// A closure that receives the agent, its current time and the result of an event.
pub(super) trait Handler<T>: FnOnce(&mut DeviceAgent, Duration, T) + 'static {}

impl<T, F: FnOnce(&mut DeviceAgent, Duration, T) + 'static> Handler<T> for F {}

/// Waits for an event, and returns the request that handles it.
async fn handle_with<T: 'static>(
    event: impl Future<Output = T>,
    handler: impl Handler<T>,
) -> AgentRequest {
    let value = event.await;
    Box::new(move |agent, now| handler(agent, now, value))
}
