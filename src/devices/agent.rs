//! The task that connects the devices with the member, the hardware and the clock.
//!
//! ```text
//!   requests of other parts ----.                        .--> lines      levels
//!   watching  keys -------------+--> Board, its rules ---+--> commands   programs
//!   lines     edges, sensors ---'                        '--> reporter   one transaction at a time
//! ```
//!
//! It sleeps until something happens: it looks at the lease and at the majority only when the member wakes anyway.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::{pending, poll_fn},
    io,
    path::PathBuf,
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::future::or;
use smol::channel::Sender;

use super::{
    board::{self, Board, Effect},
    commands::Commands,
    facts,
    handle::{Levels, Request, Requests},
    hardware::Change,
    kept,
    lines::Lines,
    moving,
    orders::Waiting,
    past,
    pulses::Usage,
    reporter::{Done, Reporter, clock},
    sensors::{Measurement, Sensors},
    settings::{Device, Drive, Kind, Settings},
    watching::{Told, Watching},
};
use crate::{
    device::{BoardList, DEVICES, DeviceName, Kept, Level, Part},
    member::Member,
    programs::Place,
    signal::{Job, finished, moment},
    store::RevRecord,
    types::{Bytes, Error, KeyRange, Revision},
};

/// After a longer interruption, nothing waits any more for a command with a time limit. The cluster's clocks cannot tell: they may have
/// stood still as well.
const GAP_MAX: Duration = Duration::from_secs(10);

/// The pause until the leader is asked again.
const RETRY: Duration = Duration::from_secs(1);

/// Commands that the cluster was asked about, and those keys as they are.
type Confirmed = (BTreeMap<Bytes, Revision>, Vec<RevRecord>);

enum Event {
    Majority(bool),
    /// There is something to take from `watching`.
    Told,
    Sensed((String, io::Result<Change>)),
    Measured(Measurement),
    /// The program of an output has ended, with this error.
    Ended((String, Level, Option<String>)),
    /// Commands with a time limit, as the cluster has them now.
    Confirmed(Confirmed),
    Done(Done),
    Asked(Request),
    /// A moment has come, or something is done for which others have waited.
    Due,
    Gone,
}

/// Runs until the member ends.
pub async fn run(member: Member, settings: Settings, folder: PathBuf, requests: Requests) {
    match Agent::start(member, settings, folder, &requests).await {
        Ok(mut agent) => {
            agent.serve(requests).await;
            // The outputs keep their levels until the process ends.
            pending().await
        }
        Err(error) => log::error!("the devices of this board are not served: {error}"),
    }
}

pub(super) struct Agent {
    member: Member,
    folder: PathBuf,
    begun: Instant,
    pub(super) devices: BTreeMap<String, Device>,
    /// Devices that no setting names: free lines that are used by their own names.
    pub(super) claimed: BTreeSet<String>,
    is_all: bool,
    pub(super) board: Board,
    pub(super) lines: Lines,
    sensors: Sensors,
    commands: Commands,
    watching: Watching,
    reporter: Reporter,
    pub(super) is_majority: bool,
    /// Since when there is no majority.
    cut_off_since: Duration,
    /// What happened before the newest interruption ended may be older than any client waits.
    is_history_old: bool,
    /// Keys of renamed devices are on their way. Nothing is reported before.
    moving: Option<Job<()>>,
    /// The file beside the store, as it is.
    pub(super) kept: BTreeMap<String, Kept>,
    /// Commands that were given on this board.
    pub(super) waiting: Vec<Waiting>,
    confirming: Option<Job<Confirmed>>,
    pub(super) followers: Vec<Sender<()>>,
    pub(super) listeners: Vec<Sender<Levels>>,
    pub(super) levels: Levels,
    /// By the numbers of their lines.
    pub(super) usages: BTreeMap<u32, Usage>,
}

impl Agent {
    async fn start(
        member: Member,
        settings: Settings,
        folder: PathBuf,
        requests: &Requests,
    ) -> Result<Agent, Error> {
        member.replayed().await;
        let mut kept = kept::read(&folder).unwrap_or_else(|error| {
            log::warn!("{error}: outputs begin with the commands that the cluster has");
            BTreeMap::new()
        });
        let (watching, rows) = Watching::begin(member.clone()).await?;
        let (renaming, moving) = moving::begin(&member, &settings.devices, rows).await;
        for (old, new) in &renaming.names {
            if let Some(one) = kept.remove(old) {
                kept.entry(new.clone()).or_insert(one);
            }
        }
        if !renaming.names.is_empty() {
            let (folder, names) = (folder.clone(), renaming.names.clone());
            smol::unblock(move || past::rename(&folder, &names)).await;
        }
        let place = Place(settings.command_socket);
        let mut agent = Agent {
            board: Board::new(&member.name()),
            folder,
            begun: Instant::now(),
            claimed: BTreeSet::new(),
            is_all: settings.is_all,
            lines: Lines::new(&settings.chips),
            devices: settings.devices,
            sensors: Sensors::new(place.clone()),
            commands: Commands::new(place),
            watching,
            reporter: Reporter::new(member.clone(), settings.report_bytes_a_day, requests.reported.clone()),
            is_majority: false,
            cut_off_since: Duration::ZERO,
            is_history_old: true,
            moving,
            kept,
            waiting: Vec::new(),
            confirming: None,
            followers: Vec::new(),
            listeners: Vec::new(),
            levels: 0,
            usages: BTreeMap::new(),
            member,
        };
        agent.begin(&renaming.own_rows(&agent.member.name())).await;
        Ok(agent)
    }

    pub(super) fn now(&self) -> Duration {
        self.begun.elapsed()
    }

    /// Takes the lines of all devices. Outputs begin with what this board's own store has.
    async fn begin(&mut self, rows: &[RevRecord]) {
        self.board.set_clock(clock(Duration::ZERO));
        self.board.list.member = self.member.id().to_string();
        self.board.list.host = self.member.host_alias().unwrap_or_default();
        // Reasons and clients come first: they tell what `set` is.
        let is_about_set =
            |row: &&RevRecord| matches!(DeviceName::of_key(&row.key), Some((_, Part::Reason | Part::Asked)));
        for row in rows.iter().filter(is_about_set) {
            self.board.hear(self.now(), row);
        }
        for name in self.devices.keys().cloned().collect::<Vec<_>>() {
            self.take(&name, rows);
        }
        // One by one: a wire needs the output that the row before it has made.
        for row in rows.iter().filter(|row| !is_about_set(row)) {
            let mut effects = self.board.hear(self.now(), row);
            // Inputs do not repeat what was played before the start, and nothing waits any more for a command with a time limit.
            effects.retain(|effect| match effect {
                Effect::Play(..) | Effect::Confirm(..) => false,
                // A device that has been removed does not come back as an error.
                Effect::Claim(name, ..) => self.devices.contains_key(name) || self.may_claim(name).is_ok(),
                Effect::Drive(..) => true,
            });
            self.carry_out(effects, rows);
        }
        self.board.leftovers.extend(self.leftovers(rows));
        self.board.has_begun = true;
        self.list_lines();
        self.watch_inputs().await;
    }

    /// The keys of devices that the board listed and no longer has. Their wires stay, because people may want to connect them elsewhere.
    fn leftovers(&self, rows: &[RevRecord]) -> Vec<Bytes> {
        let board = self.member.name();
        let list = format!("{DEVICES}{board}");
        let list =
            rows.iter().find(|row| row.key[..] == *list.as_bytes()).and_then(|row| facts::list(&row.value));
        let BoardList { devices, .. } = list.unwrap_or_default();
        let removed = devices.unwrap_or_default().into_keys().filter(|name| !self.devices.contains_key(name));
        let parts = [Part::State, Part::Info, Part::Set, Part::Asked, Part::Reason, Part::Press];
        let keys =
            removed.flat_map(|name| parts.each_ref().map(|part| DeviceName::new(&board, &name).key(part)));
        keys.filter(|key| rows.iter().any(|row| row.key == *key)).collect()
    }

    pub(super) fn list_lines(&mut self) {
        match self.lines.hardware.lines() {
            Ok(lines) => self.board.list.lines = lines,
            Err(error) if self.devices.values().any(Device::has_line) => {
                log::warn!("the lines of this board cannot be listed: {error}");
            }
            // It may have LEDs or programs.
            Err(error) => log::info!("this board has no lines to list: {error}"),
        }
    }

    /// Takes the line of a device. `rows` may have its `set`.
    pub(super) fn take(&mut self, name: &str, rows: &[RevRecord]) {
        let Some(device) = self.devices.get(name) else { return };
        let now = self.now();
        let key = DeviceName::new(&self.member.name(), name);
        let row = |part| rows.iter().find(|row| row.key == key.key(&part));
        let set = row(Part::Set);
        let changed = set.map_or(Revision(0), |row| row.rev.main);
        match &device.kind {
            Kind::Sensor(sensor) => {
                self.board.add_sensor((name, &device.line), &sensor.unit, changed);
                self.sensors.add(now, name, sensor);
            }
            Kind::Input(_) => {
                let is_on = self.lines.input(now, name, device);
                self.board.add_input(now, (name, &device.line), is_on.as_ref().ok().copied(), changed);
                self.board.fail(name, is_on.err());
            }
            Kind::Output(_) | Kind::Led(_) | Kind::Pwm(_) | Kind::Command(_) => {
                let (kept, rules) = (self.kept.get(name).copied(), device.rules.clone());
                let found = (set, row(Part::Info));
                let level = self.board.add_output(now, (name, &device.line), rules, found, kept);
                if let Kind::Command(program) = &device.kind {
                    let limit = self.commands.add(name, program, level);
                    return self.board.hold_report(name, now + limit);
                }
                let taken = self.lines.output(now, name, device, level);
                self.board.drove(now, name, level, taken);
                let levels = self.lines.levels(name);
                let is_pwm = matches!(device.kind, Kind::Pwm(_));
                self.board.set_levels(name, is_pwm || levels == Some(true), levels == Some(false));
            }
        }
    }

    /// Tries lines again that could not be had.
    fn take_missing(&mut self) {
        let now = self.now();
        for name in self.lines.due(now) {
            let Some(device) = self.devices.get(&name) else { continue };
            let mut effects = Vec::new();
            match self.board.outputs.level(&name) {
                Some(level) => {
                    let taken = self.lines.output(now, &name, device, level);
                    self.board.drove(now, &name, level, taken);
                    if let Some(has_levels) = self.lines.levels(&name) {
                        self.board.set_levels(&name, has_levels, !has_levels);
                    }
                }
                None => {
                    let is_lost = self.lines.is_lost(&name);
                    let is_on = self.lines.input(now, &name, device);
                    self.board.fail(&name, is_on.as_ref().err().cloned());
                    match is_on {
                        // It goes on counting. Presses that happened while its chip was away are not made up for.
                        Ok(is_on) if is_lost => {
                            effects = self.board.sense(now, &name, Change { is_on, edges: 0 });
                        }
                        Ok(is_on) => {
                            self.board.add_input(now, (&name, &device.line), Some(is_on), Revision(0))
                        }
                        Err(_) => {}
                    }
                }
            }
            self.carry_out(effects, &[]);
            if self.lines.has(&name) {
                self.list_lines();
            }
        }
    }

    /// A line that is no device becomes one with its first command, if the settings allow that. A later command can change its
    /// direction.
    fn claim(&mut self, name: &str, (revision, command): (Revision, &str), rows: &[RevRecord]) {
        let wanted = match board::input_bias(command) {
            Some(bias) => Device { bias, ..Device::plain(name, Kind::Input(Duration::ZERO)) },
            None => plain_output(name),
        };
        if let Some(device) = self.devices.get(name) {
            // The settings say what it is, and its report has the error.
            if !self.claimed.contains(name) || !self.is_all || *device == wanted {
                return;
            }
        } else if let Err(error) = self.may_claim(name) {
            return self.board.refuse(name, revision, &error);
        }
        self.make_device(name, wanted, rows);
        self.list_lines();
    }

    /// Errors: why this name is no free line that a command can make a device.
    fn may_claim(&self, name: &str) -> Result<(), String> {
        if !self.is_all {
            return Err("this board has no such device: its settings name all that can be driven from afar"
                .to_owned());
        }
        let lines = self.lines.hardware.lines().unwrap_or_default();
        let Some(line) = lines.iter().find(|line| line.name == name) else {
            return Err("this board has no such device or line".to_owned());
        };
        match self.devices.iter().find(|(_, device)| [&line.name, &line.place].contains(&&device.line)) {
            Some((owner, _)) => {
                Err(format!("it is the line of the device {owner}: command {}/{owner}", self.member.name()))
            }
            None => Ok(()),
        }
    }

    /// Makes an output of a free line.
    pub(super) fn claim_output(&mut self, name: &str) -> Result<(), String> {
        if !self.claimed.contains(name) {
            self.may_claim(name)?;
        }
        self.make_device(name, plain_output(name), &[]);
        self.list_lines();
        Ok(())
    }

    /// Gives a free line to a device, or another one to the device that it is already.
    pub(super) fn make_device(&mut self, name: &str, device: Device, rows: &[RevRecord]) {
        self.lines.release(name);
        self.board.remove(name);
        self.devices.insert(name.to_owned(), device);
        self.claimed.insert(name.to_owned());
        self.take(name, rows);
    }

    pub(super) fn carry_out(&mut self, effects: Vec<Effect>, rows: &[RevRecord]) {
        for effect in effects {
            match effect {
                Effect::Drive(name, level) => self.drive(&name, level),
                Effect::Play(name, level) => {
                    let error = self.play(&name, level).err();
                    self.board.refuse_of(&name, error);
                }
                Effect::Claim(name, revision, command) => self.claim(&name, (revision, &command), rows),
                Effect::Confirm(key, revision) => drop(self.board.unconfirmed.insert(key, revision)),
            }
        }
    }

    fn drive(&mut self, name: &str, level: Level) {
        let now = self.now();
        if let Some(limit) = self.commands.set(name, level) {
            return self.board.hold_report(name, now + limit);
        }
        // A line that is missing gets the level once it is there.
        if self.lines.has(name) {
            let done = self.lines.drive(name, level);
            self.board.drove(now, name, level, done);
        }
    }

    /// Only simulated inputs can be pressed.
    pub(super) fn play(&mut self, name: &str, level: Level) -> Result<(), String> {
        let device = self.devices.get(name).ok_or("this board has no such device")?;
        self.lines.hardware.play(device, level)
    }

    /// Asks the cluster whether commands with a time limit are still there. What arrives late may have ended long ago.
    fn confirm(&mut self) {
        if self.confirming.is_some() || self.board.unconfirmed.is_empty() {
            return;
        }
        let member = self.member.clone();
        let asked = self.board.unconfirmed.clone();
        self.confirming = Some(Box::pin(async move {
            while member.read_barrier().await.is_err() {
                Timer::after(RETRY).await;
            }
            let mut found = Vec::new();
            for key in asked.keys() {
                let rows = member.read_here(KeyRange::single(key.clone())).await;
                found.extend(rows.map(|(rows, _)| rows).unwrap_or_default());
            }
            (asked, found)
        }));
    }

    async fn serve(&mut self, requests: Requests) {
        loop {
            self.sensors.start(self.now());
            self.commands.start();
            self.confirm();
            if self.may_report() {
                self.reporter.start(self.now(), &mut self.board);
            }
            let event = self.next(&requests).await;
            if let Event::Gone = event {
                return;
            }
            self.handle(event).await;
            self.keep().await;
            self.answer_orders();
            self.tell_listeners();
            self.tell_followers();
        }
    }

    /// Before anything is written, the board has heard what its keys say now: some of it it may have written itself, before its restart.
    fn may_report(&self) -> bool {
        self.is_majority && self.moving.is_none() && !self.watching.is_catching_up()
    }

    async fn next(&mut self, requests: &Requests) -> Event {
        let report = self.reporter.next(&self.board).filter(|_| self.may_report());
        let due = [self.board.next(), self.lines.next(), self.sensors.next(), self.next_answer(), report];
        let due = due.into_iter().flatten().min().map(|due| self.begun + due);
        let renew = self.reporter.renew().filter(|_| self.may_report());
        let (member, was) = (&self.member, self.is_majority);
        let majority =
            async { if member.leader_change(was, renew).await { Event::Majority(!was) } else { Event::Due } };
        let watching = async { self.watching.ready().await.map_or(Event::Gone, |()| Event::Told) };
        let lines = &mut self.lines;
        let sensed = async { Event::Sensed(poll_fn(|context| lines.poll(context)).await) };
        let measured = async { Event::Measured(self.sensors.measured().await) };
        let ended = async { Event::Ended(self.commands.done().await) };
        let confirmed = async { Event::Confirmed(finished(&mut self.confirming).await) };
        let done = async { Event::Done(self.reporter.done().await) };
        let moved = async {
            finished(&mut self.moving).await;
            Event::Due
        };
        let asked = async {
            match requests.receiver.recv().await {
                Ok(request) => Event::Asked(request),
                Err(_) => pending().await,
            }
        };
        let timer = async {
            moment(due).await;
            Event::Due
        };
        // The majority comes first: what arrives after an interruption is history.
        or(
            majority,
            or(
                watching,
                or(sensed, or(asked, or(done, or(measured, or(ended, or(confirmed, or(moved, timer))))))),
            ),
        )
        .await
    }

    async fn handle(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Majority(is_there) => {
                self.is_majority = is_there;
                if is_there {
                    self.is_history_old = self.cut_off_since.is_zero() || now > self.cut_off_since + GAP_MAX
                } else if !self.watching.is_catching_up() {
                    // Otherwise the history of the interruption before is still to come, and is as old as it was.
                    self.cut_off_since = now
                }
                self.board.outputs.majority(now, is_there);
                self.watching.interrupted(is_there);
                self.reporter.hurry();
            }
            Event::Told => {
                while let Some(told) = self.watching.take().await {
                    self.hear(&told);
                }
                self.watch_inputs().await;
            }
            Event::Sensed((name, Ok(change))) => {
                let effects = self.board.sense(now, &name, change);
                self.carry_out(effects, &[]);
            }
            Event::Sensed((name, Err(error))) => {
                let error = self.lines.lose(now, &name, &error);
                self.board.fail(&name, Some(error));
                self.list_lines();
            }
            Event::Measured(measurement) => self.sensors.publish(now, measurement, &mut self.board),
            Event::Ended((name, level, error)) => {
                self.board.ran(now, &name, level, error);
                if !self.commands.is_busy(&name) {
                    self.board.release_report(&name);
                }
            }
            Event::Confirmed((asked, rows)) => {
                // Others have arrived meanwhile, and are asked about next.
                self.board.unconfirmed.retain(|key, revision| asked.get(key) != Some(revision));
                for row in &rows {
                    if asked.get(&row.key) == Some(&row.rev.main) {
                        let effects = self.board.confirm(now, row);
                        self.carry_out(effects, &rows);
                    }
                }
            }
            Event::Done(done) => self.reporter.conclude(now, done, &mut self.board),
            Event::Asked(request) => request(self, now),
            Event::Due => {
                let effects = self.board.tick(now);
                self.carry_out(effects, &[]);
                self.take_missing();
            }
            Event::Gone => {}
        }
    }

    fn tell_followers(&mut self) {
        if std::mem::take(&mut self.board.is_changed) {
            // One that has not looked since the last change is told already.
            self.followers.retain(|follower| !follower.try_send(()).is_err_and(|error| error.is_closed()));
        }
    }

    fn hear(&mut self, told: &Told) {
        for record in &told.records {
            let (now, is_live) = (self.now(), told.is_live(record));
            let effects = match &told.input {
                None if is_live => self.board.hear(now, record),
                None => self.hear_history(now, record),
                Some(input) => {
                    let report = facts::report(&record.value);
                    let Some(seen) = report.and_then(|report| report.observation()) else { continue };
                    // A press during an election still counts.
                    self.board.observe(now, input, seen, is_live || !self.is_history_old)
                }
            };
            self.carry_out(effects, &told.records);
        }
    }

    /// What has happened while this board was cut off or not running. Of several commands only the newest counts, unless it was withdrawn.
    fn hear_history(&mut self, now: Duration, record: &RevRecord) -> Vec<Effect> {
        match DeviceName::of_key(&record.key) {
            // Inputs do not repeat what was played a while ago, and nothing waits any more for an old command with a time limit.
            Some((_, Part::Press)) if self.is_history_old => {
                let mut effects = self.board.hear(now, record);
                effects.retain(|effect| matches!(effect, Effect::Play(_, level) if !level.is_on()));
                effects
            }
            Some((_, Part::Set)) if self.is_history_old && !record.lease.is_none() => Vec::new(),
            Some((_, Part::Set)) if !record.tombstone => {
                vec![Effect::Confirm(record.key.clone(), record.rev.main)]
            }
            _ => self.board.hear(now, record),
        }
    }

    async fn watch_inputs(&mut self) {
        for told in self.watching.watch_inputs(self.board.inputs_elsewhere()).await {
            self.hear(&told);
        }
    }

    /// Writes the file beside the store. With the majority, decisions are shared soon and need no file.
    async fn keep(&mut self) {
        let mut kept = self.board.kept(self.now());
        if self.is_majority {
            kept.retain(|name, _| self.kept.contains_key(name) || self.is_late(name));
        }
        if kept == self.kept {
            return;
        }
        let (folder, written) = (self.folder.clone(), kept.clone());
        match smol::unblock(move || kept::write(&folder, &written)).await {
            Ok(()) => self.kept = kept,
            Err(error) => log::error!("{error}: what was commanded here may be forgotten after a power cut"),
        }
    }
}

fn plain_output(line: &str) -> Device {
    Device::plain(line, Kind::Output(Drive::default()))
}
