//! The task that runs the controller. It executes the controller's effects, and feeds it events from the hardware and
//! the cluster.
//!
//! The agent makes no decisions, and never blocks on a single operation. Slow work runs as jobs, concurrently with its
//! loop.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{Future, pending, poll_fn},
    path::PathBuf,
    task::Poll,
    time::{Duration, Instant},
};

use futures_lite::future::{or, race, yield_now};
use smol::channel::Sender;
use solder_base::{
    logging,
    signal::{Job, finished, moment},
    types::{Bugs, scaled},
};
use solder_control::device::{
    BoardList, Level,
    controller::{self, Config, Controller, Effect},
};
use solder_node::member::{Cluster, WatchStream, changes_in};

use super::{
    clock::Clock,
    handle::{Client, Done, Failure, Levels, Order, Request, Requests},
    hardware::{Change, sensor_names},
    lines::Lines,
    moving, past,
    pulses::Usage,
    settings::{Device, Kind, Settings},
    state_files::StateFiles,
    sync::{self, Snapshot},
};
use crate::programs::Place;

/// The state keys of a device expire this long after its board goes offline.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// The maximum number of local commands that wait for their result.
const WAITING_MAX: usize = 1024;

const WIRES_ONLY: &str = "its board is cut off from the cluster, and `when-cut-off` lets it obey only wires";

type Reply = Sender<Result<Done, Failure>>;

/// Runs until it is dropped. Outputs keep their levels until then.
pub async fn run(cluster: Cluster, settings: Settings, data_dir: PathBuf, requests: Requests) {
    let mut agent = Agent::start(cluster, settings, data_dir).await;
    loop {
        agent.run_controller();
        agent.notify(&requests);
        let (event, now) = (agent.next(&requests).await, agent.now());
        event(&mut agent, now);
        // A line that changes constantly must not starve the other tasks.
        yield_now().await;
    }
}

pub(super) struct Agent {
    cluster: Cluster,
    started: Instant,
    pub(super) controller: Controller,
    pub(super) devices: BTreeMap<String, Device>,
    /// The devices that the config names. All others are free lines.
    pub(super) configured: BTreeSet<String>,
    pub(super) lines: Lines,
    programs: Place,
    /// The last number that each sensor returned, before scaling.
    last_readings: BTreeMap<String, f64>,
    files: StateFiles,
    clock: Clock,
    has_quorum: bool,
    mover: moving::Mover,
    syncing: Option<Job<Snapshot>>,
    watch: Option<WatchStream>,
    /// At most one job of each kind runs for each device. Each returns the handler of its result.
    jobs: Vec<Job<Request>>,
    clients: Clients,
    pub(super) pins: Pins,
}

/// The parts of this process that wait for the agent.
#[derive(Default)]
struct Clients {
    commands: BTreeMap<u64, Reply>,
    last_id: u64,
    followers: Vec<Sender<()>>,
    stopping: Option<Sender<()>>,
    has_stopped: bool,
}

/// The state that the agent keeps for pigpio clients.
#[derive(Default)]
pub(super) struct Pins {
    pub(super) listeners: Vec<Sender<Levels>>,
    pub(super) levels: Levels,
    /// By line number.
    pub(super) usages: BTreeMap<u32, Usage>,
}

impl Agent {
    async fn start(cluster: Cluster, settings: Settings, data_dir: PathBuf) -> Agent {
        cluster.replayed().await;
        let (renaming, mover) = moving::begin(&cluster, &settings.devices).await;
        let files = StateFiles::new(&data_dir, &cluster.id().to_string());
        let (reader, names) = (files.clone(), renaming.names);
        let ((local, durable), sensors) = smol::unblock(move || {
            past::rename(&data_dir, &names);
            (reader.read(&names), sensor_names())
        })
        .await;
        let lines = Lines::new(&settings.chips);
        let list = BoardList {
            lines: lines.list(settings.devices.values().any(Device::has_line)),
            member: cluster.id().to_string(),
            host: cluster.host_alias().unwrap_or_default(),
            located: settings.location.is_some(),
            sensors,
            ..BoardList::default()
        };
        let config = Config {
            board: cluster.name(),
            start_number: cluster.start_number(),
            list,
            devices: settings.devices.iter().map(|(name, device)| (name.clone(), device.spec())).collect(),
            allows_free_lines: settings.is_all,
            report_bytes_per_day: settings.report_bytes_a_day,
            lease_ttl: scaled(LEASE_TTL),
            bugs: Bugs::default(),
        };
        Agent {
            started: Instant::now(),
            clock: Clock::new(&settings),
            controller: Controller::new(config, &renaming.rows, local, &durable),
            configured: settings.devices.keys().cloned().collect(),
            devices: settings.devices,
            lines,
            programs: Place(settings.command_socket),
            last_readings: BTreeMap::new(),
            files,
            has_quorum: false,
            mover,
            syncing: None,
            watch: None,
            jobs: Vec::new(),
            clients: Clients::default(),
            pins: Pins::default(),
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
        loop {
            let effects = self.controller.poll(self.now());
            if effects.is_empty() {
                return;
            }
            effects.into_iter().for_each(|effect| self.execute(effect));
        }
    }

    /// Passes the time of day to the controller. A board without schedules does not check its clock.
    fn read_clock(&mut self) {
        if !self.controller.has_schedules() {
            self.clock.stop(&self.cluster);
        } else if let Some(check) = self.clock.check(self.now()) {
            self.spawn(check, |agent, now, result| agent.clock.checked(now, result, &agent.cluster));
        }
        self.controller.set_wall_clock(self.clock.read(self.now()));
    }

    fn execute(&mut self, effect: Effect) {
        let cluster = self.cluster.clone();
        match effect {
            Effect::Drive(name, level) => self.drive(name, level),
            Effect::Open(name) => {
                let opened = self.lines.open_input(&name, &self.devices[&name]);
                self.controller.opened(self.now(), &name, opened);
                self.list_lines();
            }
            Effect::Measure(name) => self.measure(name),
            Effect::Play(name, level) => {
                let played = self.play(&name, level);
                self.controller.played(&name, played);
            }
            Effect::Configure(name, bias) => {
                self.lines.release(&name);
                self.devices.insert(name.clone(), Device::free_line(&name, bias));
            }
            Effect::Sync => {
                self.watch = None;
                self.syncing = Some(Box::pin(sync::snapshot(cluster, self.mover.clone())));
            }
            Effect::Lease(lease) => {
                let kept = async move { cluster.keep_lease(lease, scaled(LEASE_TTL)).await };
                self.spawn(kept, |agent, now, result| agent.controller.leased(now, result));
            }
            Effect::Write(request, names) => {
                let written = async move { cluster.txn(request).await.map(drop) };
                self.spawn(written, move |agent, now, result| agent.controller.written(now, &names, result));
            }
            // The files are final once `solder fail-safe` may rely on them.
            Effect::Save { .. } if self.clients.has_stopped => {}
            Effect::Save { all, durable } => {
                let files = self.files.clone();
                let saved = smol::unblock(move || files.write(all, durable));
                self.spawn(saved, |agent, now, result| agent.controller.saved(now, result));
            }
            Effect::Reply { id, answer, state, is_shared } => {
                if let Some(client) = self.clients.commands.remove(&id) {
                    drop(client.try_send(Done { state, is_shared }.unless(answer)));
                }
            }
        }
    }

    fn spawn<T: 'static>(&mut self, work: impl Future<Output = T> + 'static, handler: impl Handler<T>) {
        self.jobs.push(Box::pin(then(work, handler)));
    }

    fn drive(&mut self, name: String, level: Level) {
        let device = &self.devices[&name];
        if let Kind::Command(program) = &device.kind {
            let running = self.programs.clone().run(name.clone(), program.clone(), Some(level.to_string()));
            return self
                .spawn(running, move |agent, now, ran| agent.controller.driven(now, &name, ran.map(drop)));
        }
        let was_open = self.lines.has(&name);
        let result = self.lines.drive(&name, device, level);
        if let Some(has_levels) = self.lines.has_levels(&name).filter(|_| !was_open) {
            let levels = if has_levels { controller::Levels::Dimmable } else { controller::Levels::OnOff };
            self.controller.set_levels(&name, levels);
            self.list_lines();
        }
        self.controller.driven(self.now(), &name, result);
    }

    fn measure(&mut self, name: String) {
        let Kind::Sensor(sensor) = self.devices[&name].kind.clone() else { return };
        let last = self.last_readings.get(&name).copied();
        let reading = sensor.source.clone().read(self.programs.clone(), name.clone(), last);
        self.spawn(reading, move |agent, now, result| {
            agent.last_readings.extend(result.iter().map(|(number, _)| (name.clone(), *number)));
            agent.controller.measured(now, &name, result.and_then(|(_, value)| sensor.convert(value)));
        });
    }

    fn play(&mut self, name: &str, level: Level) -> Result<(), String> {
        self.lines.hardware.play(self.devices.get(name).ok_or("this board has no such device")?, level)
    }

    pub(super) fn list_lines(&mut self) {
        if let Ok(lines) = self.lines.hardware.lines() {
            self.controller.set_lines(lines);
        }
    }

    /// Waits for the next event, and returns its handler.
    async fn next(&mut self, requests: &Requests) -> Request {
        let quorum = then(self.cluster.until_current(!self.has_quorum), |agent, now, ()| {
            agent.has_quorum = !agent.has_quorum;
            agent.controller.set_quorum(now, agent.has_quorum);
        });
        let synced = then(finished(&mut self.syncing), |agent, now, (rows, watch)| {
            agent.watch = Some(watch);
            agent.controller.synced(now, &rows);
        });
        let changed = async {
            let Some(watch) = &mut self.watch else { return pending().await };
            let events = changes_in(watch.next().await.ok()?.what)?;
            Some(Vec::from_iter(events.iter().map(|event| event.record.clone())))
        };
        let changed = then(changed, |agent, now, rows| match rows {
            Some(rows) => agent.controller.keys_changed(now, &rows),
            None => {
                agent.watch = None;
                agent.controller.watch_lost();
            }
        });
        let job = poll_fn(|context| {
            for at in 0..self.jobs.len() {
                if let Poll::Ready(handler) = self.jobs[at].as_mut().poll(context) {
                    drop(self.jobs.swap_remove(at));
                    return Poll::Ready(handler);
                }
            }
            Poll::Pending
        });
        let asked = async {
            if let Ok(request) = requests.receiver.recv().await { request } else { pending().await }
        };
        let edge = poll_fn(|context| self.lines.poll(context));
        let sensed = then(edge, |agent, now, (name, change)| agent.line_changed(now, &name, change));
        let clock_check = self.clock.check_at.filter(|_| self.controller.has_schedules());
        let wakeup = self.controller.next_wakeup().into_iter().chain(clock_check).min();
        let wakeup = wakeup.and_then(|at| self.started.checked_add(at));
        // The quorum is checked first, because it determines whether key changes count as late. Timers are checked
        // after every event.
        let from_cluster = or(quorum, or(synced, changed));
        // Neither a busy line nor a busy cluster may starve the other.
        or(job, or(race(from_cluster, race(asked, sensed)), then(moment(wakeup), |_, _, ()| ()))).await
    }

    pub(super) fn line_changed(&mut self, now: Duration, name: &str, change: std::io::Result<Change>) {
        match change {
            Ok(change) => self.controller.input_changed(now, name, change.is_on, change.edges),
            Err(error) => {
                let error = format!("its line is gone, and will be used again when it is back: {error}");
                self.lines.release(name);
                self.controller.lost(now, name, error);
                self.list_lines();
            }
        }
    }

    /// Starts a command that was given on this board.
    pub(super) fn order(&mut self, now: Duration, name: &str, order: Order, by: &Client, reply: Reply) {
        let id = self.clients.last_id + 1;
        let is_busy = self.clients.commands.len() >= WAITING_MAX;
        let started = match order {
            _ if !by.is_here && self.controller.is_wires_only(name) => Err(WIRES_ONLY.to_owned()),
            _ if is_busy => Err("too many commands are waiting. Try again later".to_owned()),
            Order::Press(is_on) => {
                let played = self.controller.check_press(name).and_then(|()| self.play(name, is_on.into()));
                let state = self.controller.level(name).map(|level| level.to_string()).unwrap_or_default();
                return drop(
                    reply.try_send(Done { state, is_shared: self.has_quorum }.unless(played.into())),
                );
            }
            Order::Act(action) => self.controller.command(now, name, Some(action), &by.name, id),
            Order::Toggle => self.controller.command(now, name, None, &by.name, id),
        };
        match started {
            Ok(()) => {
                self.clients.last_id = id;
                self.clients.commands.insert(id, reply);
            }
            Err(error) => drop(reply.try_send(Err(Failure::Device(error)))),
        }
    }

    pub(super) fn follow(&mut self, follower: Sender<()>) {
        self.clients.followers.push(follower);
    }

    /// `stopped` is closed once the outputs are safe.
    pub(super) fn stop(&mut self, stopped: Sender<()>) {
        self.controller.stop();
        self.clients.stopping = Some(stopped);
    }

    /// Notifies the other parts of this process of changes.
    fn notify(&mut self, requests: &Requests) {
        requests.reported.update(|old| super::Reported { bytes: self.controller.written_bytes(), ..old });
        self.tell_listeners();
        if self.controller.take_changed() {
            self.clients.followers.retain(|follower| follower.force_send(()).is_ok());
        }
        if let Some(stopped) = self.clients.stopping.take_if(|_| self.controller.has_stopped()) {
            self.clients.has_stopped = true;
            let mut reports = self.controller.reports(self.now()).into_values();
            let is_safe =
                reports.all(|report| report.device.direction != "output" || report.error.is_empty());
            let files = self.files.clone();
            self.spawn(smol::unblock(move || files.mark_stopped(is_safe)), move |_, _, ()| drop(stopped));
        }
    }
}

trait Handler<T>: FnOnce(&mut Agent, Duration, T) + 'static {}

impl<T, F: FnOnce(&mut Agent, Duration, T) + 'static> Handler<T> for F {}

/// Waits for an event, and returns the request that handles it.
async fn then<T: 'static>(event: impl Future<Output = T>, handler: impl Handler<T>) -> Request {
    let value = event.await;
    Box::new(move |agent, now| handler(agent, now, value))
}

/// The Unix time at which a clock that now shows `elapsed` showed zero. `None`: the system clock has not been set.
pub(super) fn unix_time_of_zero(elapsed: Duration) -> Option<i64> {
    logging::now_s().map(|unix_s| unix_s as i64 - elapsed.as_secs() as i64)
}
