//! The task that runs the controller: it executes the effects, and reports back what the hardware and the cluster do.
//!
//! It makes no decisions, and it never waits for one thing. Everything that takes time is a job that runs beside the loop.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{Future, pending, poll_fn},
    path::PathBuf,
    task::Poll,
    time::{Duration, Instant},
};

use futures_lite::future::{or, yield_now};
use smol::channel::Sender;

use super::{
    handle::{Client, Done, Failure, Levels, Order, Request, Requests},
    lines::Lines,
    moving, past,
    pulses::Usage,
    sensors,
    settings::{Device, Kind, Settings},
    state_files::StateFiles,
    sync::{self, Snapshot},
};
use crate::{
    device::{
        Answer, BoardList, Level,
        controller::{self, Config, Controller, Effect},
    },
    logging,
    member::{Cluster, WatchStream, changes_in},
    programs::Place,
    signal::{Job, finished, moment},
    store::RevRecord,
    types::{Bugs, scaled},
};

/// The state of a device disappears this long after its board.
const LEASE_TTL: Duration = Duration::from_secs(60);

/// The most local commands that wait for their result.
const WAITING_MAX: usize = 1024;

/// Runs until it is dropped. Outputs keep their levels until then.
pub async fn run(cluster: Cluster, settings: Settings, data_dir: PathBuf, requests: Requests) {
    let mut agent = Agent::start(cluster, settings, data_dir).await;
    loop {
        agent.run_controller();
        agent.notify(&requests);
        let event = agent.next(&requests).await;
        let now = agent.now();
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
    commands: BTreeMap<u64, Sender<Result<Done, Failure>>>,
    last_id: u64,
    followers: Vec<Sender<()>>,
    stopping: Option<Sender<()>>,
    has_stopped: bool,
}

/// The state of pigpio's protocol.
#[derive(Default)]
pub(super) struct Pins {
    pub(super) listeners: Vec<Sender<Levels>>,
    pub(super) levels: Levels,
    /// By the numbers of their lines.
    pub(super) usages: BTreeMap<u32, Usage>,
}

impl Agent {
    async fn start(cluster: Cluster, settings: Settings, data_dir: PathBuf) -> Agent {
        cluster.replayed().await;
        let (renaming, mover) = moving::begin(&cluster, &settings.devices).await;
        let files = StateFiles::new(&data_dir, &cluster.id().to_string());
        let (reader, names) = (files.clone(), renaming.names);
        let (local, durable) = smol::unblock(move || {
            if !names.is_empty() {
                past::rename(&data_dir, &names);
            }
            reader.read(&names)
        })
        .await;
        let lines = Lines::new(&settings.chips);
        let list = BoardList {
            lines: lines.list(settings.devices.values().any(Device::has_line)),
            member: cluster.id().to_string(),
            host: cluster.host_alias().unwrap_or_default(),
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
        loop {
            let effects = self.controller.poll(self.now());
            if effects.is_empty() {
                return;
            }
            effects.into_iter().for_each(|effect| self.execute(effect));
        }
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

    fn spawn<T: 'static>(
        &mut self,
        work: impl Future<Output = T> + 'static,
        then: impl FnOnce(&mut Agent, Duration, T) + 'static,
    ) {
        self.jobs.push(Box::pin(async move {
            let result = work.await;
            Box::new(move |agent: &mut Agent, now| then(agent, now, result)) as Request
        }));
    }

    fn drive(&mut self, name: String, level: Level) {
        let device = &self.devices[&name];
        if let Kind::Command(program) = &device.kind {
            let running = self.programs.clone().run(name.clone(), program.clone(), Some(level.to_string()));
            return self.spawn(running, move |agent, now, result| {
                agent.controller.driven(now, &name, result.map(drop))
            });
        }
        let (was_open, is_pwm) = (self.lines.has(&name), matches!(device.kind, Kind::Pwm(_)));
        let result = self.lines.drive(&name, device, level);
        if let Some(has_levels) = self.lines.has_levels(&name).filter(|_| !was_open) {
            let levels =
                if has_levels || is_pwm { controller::Levels::Dimmable } else { controller::Levels::OnOff };
            self.controller.set_levels(&name, levels);
            self.list_lines();
        }
        self.controller.driven(self.now(), &name, result);
    }

    fn measure(&mut self, name: String) {
        let Kind::Sensor(sensor) = self.devices[&name].kind.clone() else { return };
        let (scale, last) = (sensor.scale, self.last_readings.get(&name).copied());
        self.spawn(
            sensors::read(self.programs.clone(), name.clone(), sensor, last),
            move |agent, now, result| {
                agent.last_readings.extend(result.iter().map(|number| (name.clone(), *number)));
                agent.controller.measured(now, &name, result.map(|number| number * scale));
            },
        );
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
        let (cluster, had_quorum) = (&self.cluster, self.has_quorum);
        let quorum = async {
            cluster.leader_change(had_quorum).await;
            Box::new(move |agent: &mut Agent, now| {
                agent.has_quorum = !had_quorum;
                agent.controller.set_quorum(now, !had_quorum);
            }) as Request
        };
        let synced = async {
            let Snapshot { rows, watch } = finished(&mut self.syncing).await;
            Box::new(move |agent: &mut Agent, now| {
                agent.watch = Some(watch);
                agent.controller.synced(now, &rows);
            }) as Request
        };
        let changed = async {
            let Some(watch) = &mut self.watch else { return pending().await };
            let events = watch.next().await.ok().and_then(|message| changes_in(message.what));
            let rows: Option<Vec<RevRecord>> =
                events.map(|events| events.iter().map(|event| event.record.clone()).collect());
            Box::new(move |agent: &mut Agent, now| match rows {
                Some(rows) => agent.controller.keys_changed(now, &rows),
                None => {
                    agent.watch = None;
                    agent.controller.watch_lost();
                }
            }) as Request
        };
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
            match requests.receiver.recv().await {
                Ok(request) => request,
                Err(_) => pending().await,
            }
        };
        let sensed = async {
            let (name, change) = poll_fn(|context| self.lines.poll(context)).await;
            Box::new(move |agent: &mut Agent, now| agent.line_changed(now, &name, change)) as Request
        };
        let due = async {
            moment(self.controller.next_wakeup().and_then(|at| self.started.checked_add(at))).await;
            Box::new(|_: &mut Agent, _| ()) as Request
        };
        // The quorum comes first, because it tells how old the changes of keys are. Timers are checked after every event.
        let from_cluster = or(quorum, or(synced, changed));
        // Neither a busy line nor a busy cluster may starve the other.
        or(job, or(futures_lite::future::race(from_cluster, futures_lite::future::race(asked, sensed)), due))
            .await
    }

    pub(super) fn line_changed(
        &mut self,
        now: Duration,
        name: &str,
        change: std::io::Result<super::hardware::Change>,
    ) {
        match change {
            Ok(change) => self.controller.input_changed(now, name, change.is_on, change.edges),
            Err(error) => {
                self.lines.release(name);
                self.controller.lost(
                    now,
                    name,
                    format!("its line is gone, and will be used again when it is back: {error}"),
                );
                self.list_lines();
            }
        }
    }

    /// Starts a command that was given on this board.
    pub(super) fn order(
        &mut self,
        now: Duration,
        name: &str,
        order: Order,
        by: &Client,
        reply: Sender<Result<Done, Failure>>,
    ) {
        let id = self.clients.last_id + 1;
        let started = match order {
            _ if !by.is_here && self.controller.is_wires_only(name) => {
                Err("its board is cut off from the cluster, and `when-cut-off` lets it obey only wires"
                    .to_owned())
            }
            _ if self.clients.commands.len() >= WAITING_MAX => {
                Err("too many commands are waiting. Try again later".to_owned())
            }
            Order::Press(is_pressed) => {
                let played =
                    self.controller.check_press(name).and_then(|()| self.play(name, is_pressed.into()));
                let state = self.controller.level(name).map(|level| level.to_string()).unwrap_or_default();
                let done = Done { state, is_shared: self.has_quorum };
                return drop(
                    reply.try_send(done.unless(played.map_or_else(Answer::Failed, |()| Answer::Done))),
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

    /// Tells the other parts of this process what has changed.
    fn notify(&mut self, requests: &Requests) {
        requests
            .reported
            .update(|reported| super::Reported { bytes: self.controller.written_bytes(), ..reported });
        self.tell_listeners();
        if self.controller.take_changed() {
            // A follower whose channel is full has yet to look at the previous change.
            self.clients
                .followers
                .retain(|follower| !follower.try_send(()).is_err_and(|error| error.is_closed()));
        }
        if let Some(stopped) = self.clients.stopping.take_if(|_| self.controller.has_stopped()) {
            self.clients.has_stopped = true;
            let mut reports = self.controller.reports(self.now()).into_values();
            let is_safe = reports.all(|report| report.direction != "output" || report.error.is_empty());
            let files = self.files.clone();
            self.spawn(smol::unblock(move || files.mark_stopped(is_safe)), move |_, _, ()| drop(stopped));
        }
    }
}

/// The Unix time at which a clock that now shows `elapsed` showed zero. `None`: the system clock has not been set.
pub(super) fn unix_time_of_zero(elapsed: Duration) -> Option<i64> {
    logging::now_s().map(|unix_s| unix_s as i64 - elapsed.as_secs() as i64)
}
