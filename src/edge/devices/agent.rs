//! The task that runs the controller. It executes the controller's effects, and feeds it events
//! from the hardware and the cluster.
//!
//! The agent makes no decisions, and never blocks on a single operation. Slow work runs as jobs,
//! concurrently with its loop.
//!
//! The *agent* is this task. The *controller* is the state machine, without I/O, that decides what
//! this board's devices do. A *free line* is a GPIO line that the config does not name. A command
//! can turn it into a device. pigpio is a GPIO daemon whose protocol Solder also serves.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending, poll_fn};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures_lite::future::{or, race, yield_now};
use smol::channel::Sender;
use solder_base::logging;
use solder_base::signal::{Job, finished, first_finished, sleep_until};
use solder_base::types::{Bugs, scaled_timeout};
use solder_control::device::controller::{Config, Controller, Dimming, Effect};
use solder_control::device::{BoardList, EffectError, Failure, Level};
use solder_node::member::{Cluster, WatchStream, into_events};

use super::clock::ClockMonitor;
use super::command_result::{CommandError, CommandReply, Rejection, ReplyState};
use super::handle::{AgentInbox, AgentRequest, CommandSender, LevelMask, LocalCommand};
use super::hardware::{EdgeChange, HardwareError, sensor_names};
use super::lines::OpenLines;
use super::pigpio_pwm::PulseConfig;
use super::settings::{DeviceConfig, DeviceSettings, HardwareKind};
use super::state_files::StateFiles;
use super::sync::{self, KeySnapshot};
use super::{history, key_migration};
use crate::programs::ProgramRunner;

/// The state keys of a device expire this long after its board goes offline.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// The maximum number of local commands that wait for their result.
const PENDING_COMMANDS_MAX: usize = 1024;

type ReplySender = Sender<Result<CommandReply, CommandError>>;

/// Runs until it is dropped. Outputs keep their levels until then.
pub async fn run(
    cluster: Cluster,
    settings: DeviceSettings,
    data_dir: PathBuf,
    requests: AgentInbox,
) {
    let mut agent = DeviceAgent::start(cluster, settings, data_dir).await;
    requests.has_started.set(true);
    loop {
        agent.run_controller();
        agent.notify(&requests);
        let (event, now) = (agent.next_event(&requests).await, agent.now());
        // The event may carry reports that an alarm has made stale.
        agent.read_alarm();
        event(&mut agent, now);
        // A line that changes constantly must not starve the other tasks.
        yield_now().await;
    }
}

pub(super) struct DeviceAgent {
    cluster: Cluster,
    started: Instant,
    pub(super) controller: Controller,
    pub(super) devices: BTreeMap<String, DeviceConfig>,
    /// The devices that the config names. All others are free lines.
    pub(super) configured: BTreeSet<String>,
    pub(super) lines: OpenLines,
    programs: ProgramRunner,
    /// The last number that each sensor returned, before scaling.
    last_readings: BTreeMap<String, f64>,
    files: StateFiles,
    clock: ClockMonitor,
    has_quorum: bool,
    keys: KeyFeed,
    /// At most one job of each kind runs for each device. Each returns the handler of its result.
    jobs: Vec<Job<AgentRequest>>,
    waiters: Waiters,
    pub(super) pins: PigpioState,
}

/// The source of the controller's keys: a snapshot, followed by a watch.
struct KeyFeed {
    migration: key_migration::KeyMigration,
    syncing: Option<Job<KeySnapshot>>,
    watch: Option<WatchStream>,
}

/// The parts of this process that wait for the agent.
#[derive(Default)]
struct Waiters {
    commands: BTreeMap<u64, ReplySender>,
    last_id: u64,
    subscribers: Vec<Sender<()>>,
    stopping: Option<Sender<()>>,
    has_stopped: bool,
}

/// The state that the agent keeps for pigpio clients.
#[derive(Default)]
pub(super) struct PigpioState {
    pub(super) listeners: Vec<Sender<LevelMask>>,
    pub(super) mask: LevelMask,
    /// By line number.
    pub(super) pulse_configs: BTreeMap<u32, PulseConfig>,
}

impl DeviceAgent {
    async fn start(cluster: Cluster, settings: DeviceSettings, data_dir: PathBuf) -> DeviceAgent {
        cluster.wait_replayed().await;
        let (plan, migration) = key_migration::begin(&cluster, &settings.devices).await;
        let files = StateFiles::new(&data_dir, &cluster.id().to_string());
        let (reader, names) = (files.clone(), plan.names);
        let ((local, durable), sensors) = smol::unblock(move || {
            // From now on, a crash can leave outputs on.
            reader.mark_running();
            history::rename(&data_dir, &names);
            (reader.read(&names), sensor_names())
        })
        .await;
        let lines = OpenLines::new(&settings.chips);
        let list = BoardList {
            lines: lines.list(settings.devices.values().any(DeviceConfig::has_line)),
            member: cluster.id().to_string(),
            incarnation: format!("{:x}", cluster.incarnation()),
            host: cluster.host_alias().unwrap_or_default(),
            located: settings.location.is_some(),
            sensors,
            ..BoardList::default()
        };
        let config = Config {
            board: cluster.name(),
            start_number: cluster.start_number(),
            has_always_stamped: cluster.has_always_stamped(),
            list,
            devices: settings
                .devices
                .iter()
                .map(|(name, device)| (name.clone(), device.spec()))
                .collect(),
            allows_free_lines: settings.allows_free_lines,
            report_bytes_per_day: settings.report_bytes_per_day,
            lease_ttl: scaled_timeout(LEASE_TTL),
            bugs: Bugs::default(),
        };
        DeviceAgent {
            started: Instant::now(),
            clock: ClockMonitor::new(&settings),
            controller: Controller::new(config, &plan.rows, local, &durable),
            configured: settings.devices.keys().cloned().collect(),
            devices: settings.devices,
            lines,
            programs: ProgramRunner(settings.command_socket),
            last_readings: BTreeMap::new(),
            files,
            has_quorum: false,
            keys: KeyFeed { migration, syncing: None, watch: None },
            jobs: Vec::new(),
            waiters: Waiters::default(),
            pins: PigpioState::default(),
            cluster,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Executes effects until the controller has no more.
    pub(super) fn run_controller(&mut self) {
        self.controller.set_clock(unix_time_of_zero(self.now()));
        self.read_clock();
        self.read_alarm();
        loop {
            let effects = self.controller.poll(self.now());
            if effects.is_empty() {
                return;
            }
            effects.into_iter().for_each(|effect| self.execute(effect));
        }
    }

    fn read_alarm(&mut self) {
        self.controller.set_alarm(self.now(), self.cluster.alarm().is_some());
    }

    /// Passes the time of day to the controller. A board without schedules does not check its
    /// clock.
    fn read_clock(&mut self) {
        if !self.controller.has_schedules() {
            self.clock.stop(&self.cluster);
        } else if let Some(check) = self.clock.start_check(self.now()) {
            self.spawn(check, |agent, now, result| {
                agent.clock.finish_check(now, result, &agent.cluster)
            });
        }
        self.controller.set_wall_clock(self.clock.read(self.now()));
    }

    fn execute(&mut self, effect: Effect) {
        let cluster = self.cluster.clone();
        match effect {
            Effect::Drive(name, level) => self.drive(name, level),
            Effect::OpenInput(name) => {
                let opened = self.lines.open_input(&name, &self.devices[&name]);
                self.controller.opened(self.now(), &name, opened.map_err(EffectError::new));
                self.refresh_line_list();
            }
            Effect::Measure(name) => self.measure(name),
            Effect::SimulatePress(name, level) => {
                let pressed = self.simulate_press(&name, level);
                self.controller.press_simulated(&name, pressed.map_err(EffectError::new));
            }
            Effect::Configure(name, mode) => {
                self.lines.release(&name);
                self.devices.insert(name.clone(), DeviceConfig::free_line(&name, mode));
            }
            Effect::Sync => {
                self.keys.watch = None;
                self.keys.syncing =
                    Some(Box::pin(sync::snapshot(cluster, self.keys.migration.clone())));
            }
            Effect::Lease(lease) => {
                let renewal =
                    async move { cluster.ensure_lease(lease, scaled_timeout(LEASE_TTL)).await };
                self.spawn(renewal, |agent, now, result| agent.controller.leased(now, result));
            }
            Effect::CheckLease(lease) => {
                let check = async move { cluster.is_lease_alive(lease).await };
                self.spawn(check, move |agent, now, result| match result {
                    Ok(is_alive) => agent.controller.lease_checked(now, lease, is_alive),
                    Err(error) => {
                        log::debug!("cannot check the lease of another board's reports: {error}")
                    }
                });
            }
            Effect::Write { request, devices, reserve } => {
                let written = async move {
                    match reserve {
                        Some(purpose) => cluster.txn_with_reserve(request, purpose).await.map(drop),
                        None => cluster.txn(request).await.map(drop),
                    }
                };
                self.spawn(written, move |agent, now, result| {
                    agent.controller.written(now, &devices, result)
                });
            }
            // The files are final once `solder fail-safe` may rely on them.
            Effect::Save { .. } if self.waiters.has_stopped => {}
            Effect::Save { all, durable } => {
                let files = self.files.clone();
                let saved = smol::unblock(move || files.write(all, durable));
                self.spawn(saved, |agent, now, result| {
                    agent.controller.saved(now, result.map_err(EffectError::new))
                });
            }
            Effect::Reply { id, outcome, state, is_replicated } => {
                if let Some(client) = self.waiters.commands.remove(&id) {
                    let reply = CommandReply { state: ReplyState::Reported(state), is_replicated };
                    _ = client.try_send(reply.with_outcome(outcome));
                }
            }
        }
    }

    fn spawn<T: 'static>(
        &mut self,
        work: impl Future<Output = T> + 'static,
        handler: impl Handler<T>,
    ) {
        self.jobs.push(Box::pin(handle_with(work, handler)));
    }

    fn drive(&mut self, name: String, level: Level) {
        let device = &self.devices[&name];
        if let HardwareKind::Program(program) = &device.kind {
            let running =
                self.programs.clone().run(name.clone(), program.clone(), Some(level.to_string()));
            return self.spawn(running, move |agent, now, output| {
                agent.controller.driven(now, &name, output.map(drop).map_err(EffectError::new))
            });
        }
        let was_open = self.lines.is_open(&name);
        let result = self.lines.drive(&name, device, level);
        if let Some(has_levels) = self.lines.is_dimmable(&name).filter(|_| !was_open) {
            let dimming = if has_levels { Dimming::Supported } else { Dimming::Unsupported };
            self.controller.set_dimming(&name, dimming);
            self.refresh_line_list();
        }
        self.controller.driven(self.now(), &name, result.map_err(EffectError::new));
    }

    fn measure(&mut self, name: String) {
        let HardwareKind::Sensor(sensor) = self.devices[&name].kind.clone() else { return };
        let last = self.last_readings.get(&name).copied();
        let reading = sensor.source.clone().read(self.programs.clone(), name.clone(), last);
        self.spawn(reading, move |agent, now, result| {
            if let Ok(measurement) = &result {
                agent.last_readings.insert(name.clone(), measurement.raw);
            }

            let value = result.and_then(|measurement| sensor.convert(measurement.scaled));
            agent.controller.measured(now, &name, value.map_err(EffectError::new));
        });
    }

    fn simulate_press(&mut self, name: &str, level: Level) -> Result<(), HardwareError> {
        let device = self.devices.get(name).ok_or(HardwareError::NoSuchDevice)?;
        self.lines.hardware.simulate_press(device, level)
    }

    pub(super) fn refresh_line_list(&mut self) {
        if let Ok(lines) = self.lines.hardware.lines() {
            self.controller.set_lines(lines);
        }
    }

    /// Waits for the next event, and returns its handler.
    async fn next_event(&mut self, requests: &AgentInbox) -> AgentRequest {
        // Completes when the quorum is gained or lost, that is, when it differs from `has_quorum`.
        let quorum = handle_with(self.cluster.wait_current(!self.has_quorum), |agent, now, ()| {
            agent.has_quorum = !agent.has_quorum;
            agent.controller.set_quorum(now, agent.has_quorum);
        });
        let alarm = handle_with(self.cluster.alarm_changed(self.cluster.alarm()), |_, _, ()| ());
        let synced = handle_with(finished(&mut self.keys.syncing), |agent, now, (rows, watch)| {
            agent.keys.watch = Some(watch);
            agent.controller.synced(now, &rows);
        });
        let changed = async {
            let Some(watch) = &mut self.keys.watch else { return pending().await };
            let events = into_events(watch.next().await.ok()?.payload)?;
            Some(Vec::from_iter(events.iter().map(|event| sync::key_row(event.record.clone()))))
        };
        let changed = handle_with(changed, |agent, now, rows| match rows {
            Some(rows) => agent.controller.keys_changed(now, &rows),
            None => {
                agent.keys.watch = None;
                agent.controller.watch_lost();
            }
        });
        let job = first_finished(&mut self.jobs);
        let request = async {
            if let Ok(next) = requests.receiver.recv().await { next } else { pending().await }
        };
        let edge = poll_fn(|context| self.lines.poll(context));
        let line =
            handle_with(edge, |agent, now, (name, change)| agent.line_changed(now, &name, change));
        let clock_check = self.clock.check_at.filter(|_| self.controller.has_schedules());
        let wakeup = self.controller.next_wakeup().into_iter().chain(clock_check).min();
        let wakeup = wakeup.and_then(|at| self.started.checked_add(at));
        let timer = handle_with(sleep_until(wakeup), |_, _, ()| ());
        // The quorum is checked first, because it determines whether key changes count as late.
        // Timers are checked after every event.
        let from_cluster = or(or(quorum, alarm), or(synced, changed));
        // Neither a busy line nor a busy cluster may starve the other.
        or(job, or(race(from_cluster, race(request, line)), timer)).await
    }

    pub(super) fn line_changed(
        &mut self,
        now: Duration,
        name: &str,
        change: std::io::Result<EdgeChange>,
    ) {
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

    /// Starts a command that was given on this board.
    pub(super) fn start_command(
        &mut self,
        now: Duration,
        name: &str,
        command: LocalCommand,
        by: &CommandSender,
        reply: ReplySender,
    ) {
        let id = self.waiters.last_id + 1;
        let is_busy = self.waiters.commands.len() >= PENDING_COMMANDS_MAX;
        let action = match command {
            _ if !by.is_local && self.controller.is_wires_only(name) => Err(Rejection::WiresOnly),
            _ if is_busy => Err(Rejection::Busy),
            LocalCommand::Press(is_on) => {
                _ = reply.try_send(self.press(name, is_on.into()).map_err(CommandError::Rejected));
                return;
            }
            LocalCommand::Action(action) => Ok(action),
            LocalCommand::Toggle => Ok(self.controller.toggle_action(name)),
        };

        let started = action.and_then(|action| {
            self.controller.command(now, name, action, &by.name, id).map_err(Rejection::Device)
        });
        match started {
            Ok(()) => {
                self.waiters.last_id = id;
                self.waiters.commands.insert(id, reply);
            }
            Err(error) => drop(reply.try_send(Err(CommandError::Rejected(error)))),
        }
    }

    /// Presses or releases a simulated input for a client of this board.
    fn press(&mut self, name: &str, level: Level) -> Result<CommandReply, Rejection> {
        self.controller.check_press(name).map_err(Failure::Invalid)?;
        self.simulate_press(name, level)
            .map_err(|error| Failure::Driver(EffectError::new(error)))?;

        let state = self.controller.level(name).map(|level| level.to_string()).unwrap_or_default();
        Ok(CommandReply { state: ReplyState::Reported(state), is_replicated: self.has_quorum })
    }

    pub(super) fn subscribe(&mut self, subscriber: Sender<()>) {
        self.waiters.subscribers.push(subscriber);
    }

    /// `stopped` is closed once the outputs are safe.
    pub(super) fn stop(&mut self, stopped: Sender<()>) {
        self.controller.stop();
        self.waiters.stopping = Some(stopped);
    }

    /// Notifies the other parts of this process of changes. Once the controller has stopped, this
    /// also records for `solder fail-safe` whether all outputs are free of errors, and then
    /// releases the caller of `stop`.
    fn notify(&mut self, requests: &AgentInbox) {
        requests
            .reported
            .update(|old| super::ReportStats { bytes: self.controller.written_bytes(), ..old });
        self.notify_listeners();
        if self.controller.take_changed() {
            self.waiters.subscribers.retain(|subscriber| subscriber.force_send(()).is_ok());
        }
        if let Some(stopped) = self.waiters.stopping.take_if(|_| self.controller.has_stopped()) {
            self.waiters.has_stopped = true;
            let mut reports = self.controller.reports(self.now());
            reports.retain(|_, report| report.device.is_output() && !report.error.is_empty());
            let failed = reports.into_keys().collect();
            let files = self.files.clone();
            self.spawn(smol::unblock(move || files.mark_stopped(failed)), move |_, _, ()| {
                drop(stopped)
            });
        }
    }
}

trait Handler<T>: FnOnce(&mut DeviceAgent, Duration, T) + 'static {}

impl<T, F: FnOnce(&mut DeviceAgent, Duration, T) + 'static> Handler<T> for F {}

/// Waits for an event, and returns the request that handles it.
async fn handle_with<T: 'static>(
    event: impl Future<Output = T>,
    handler: impl Handler<T>,
) -> AgentRequest {
    let value = event.await;
    Box::new(move |agent, now| handler(agent, now, value))
}

/// The Unix time at which a clock that now shows `elapsed` showed zero. `None`: the system clock
/// has not been set.
pub(super) fn unix_time_of_zero(elapsed: Duration) -> Option<i64> {
    logging::now_s().map(|unix_s| unix_s as i64 - elapsed.as_secs() as i64)
}
