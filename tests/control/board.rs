//! One simulated board: its hardware, its files, and the process that runs the controller.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use jiff::tz::TimeZone;
use solder_control::device::controller::{
    Config, Controller, DeviceSpec, Dimming, Effect, Guards, Role, SavedOutputs, SensorSpec,
    WallClock, is_relevant, remote_inputs_of,
};
use solder_control::device::{
    Bias, BoardList, Calendar, DeviceName, EffectError, Failsafe, Interlock, KeyPart, KeyRow,
    Level, OutputRules, Trigger,
};

use super::priorities::Observation;
use super::reloads::{Reloads, counter};
use super::world::{Link, World, ms, s};

pub(super) const LEASE_TTL: Duration = s(15);
pub(super) const HOLD: Duration = s(3);
pub(super) const SENSOR_INTERVAL: Duration = s(4);
/// So small that a meter exhausts it within a second.
pub(super) const REPORT_BYTES_PER_DAY: u64 = 600_000;
const PROGRAM_TIME_LIMIT: Duration = s(5);
/// Noon on 5 January 2026, in Unix time.
const NOON_S: i64 = 1_767_614_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    PowerCut,
    Crash,
    Stop,
}

#[derive(Default)]
pub(super) struct Output {
    pub(super) rules: OutputRules,
    pub(super) is_program: bool,
    pub(super) link: Option<Link>,
    pub(super) takes_commands: bool,
    /// The level of the hardware.
    pub(super) level: Level,
    /// When the first call for "on" ended, since the start or since "off" last succeeded.
    pub(super) on_since: Duration,
    /// The level of the last call to the driver by this process, and whether that call is still
    /// running.
    pub(super) last_call: Option<(Level, bool)>,
    pub(super) switches: u64,
    /// The last command that was given on this board.
    pub(super) commanded_at: Duration,
    /// A call has succeeded in this process, with the current definition.
    pub(super) has_worked: bool,
    /// When reloads have retired the output.
    pub(super) retirements: Vec<Duration>,
}

impl Output {
    pub(super) fn new(rules: OutputRules, is_program: bool) -> Output {
        Output { rules, is_program, ..Output::default() }
    }
}

#[derive(Default)]
pub(super) struct Input {
    pub(super) is_on: bool,
    pub(super) changed_at: Duration,
    pub(super) presses: u64,
}

#[derive(Default)]
pub(super) struct Board {
    pub(super) outputs: BTreeMap<&'static str, Output>,
    pub(super) inputs: BTreeMap<&'static str, Input>,
    /// When each sensor was last read successfully.
    pub(super) sensors: BTreeMap<&'static str, Duration>,
    /// What the sensor reads in a run of `priorities`. `None`: it fails.
    pub(super) temperature: Option<u8>,
    pub(super) process: Option<Process>,
    /// Counts the starts and ends of the process, so that events for an earlier process are
    /// dropped.
    pub(super) run: u64,
    pub(super) last_end: Option<End>,
    /// How many revisions this board's own store has.
    pub(super) applied: usize,
    pub(super) is_catching_up: bool,
    /// Only in a run of `reloads`.
    pub(super) reloads: Option<Reloads>,
    pub(super) live_file: SavedOutputs,
    pub(super) durable_file: SavedOutputs,
    pub(super) guard_file: Guards,
    pub(super) cut_until: Duration,
    pub(super) slow_until: Duration,
    pub(super) full_until: Duration,
    pub(super) broken_until: Duration,
    pub(super) sensor_hangs_until: Duration,
}

pub(super) struct Process {
    pub(super) controller: Controller,
    pub(super) started: Duration,
    /// Since when the controller knows that it has no quorum.
    pub(super) cut_off_since: Option<Duration>,
    pub(super) has_had_quorum: bool,
    has_alarm: bool,
    /// The watch has delivered this many revisions.
    watched: Option<usize>,
    syncs: u64,
    wakeup: Option<Duration>,
    /// The process is stopping, and will start again after this time.
    pub(super) restart_after: Option<Duration>,
}

impl Board {
    pub(super) fn draw(boards: usize, rng: &mut Rng) -> Board {
        let plain = OutputRules::default;
        let failsafe = || OutputRules {
            failsafe: Some(Failsafe { level: Level::OFF, after: Some(s(4)) }),
            ..plain()
        };
        let pause = ms(rng.u64(..2) * 500);
        let motor = || OutputRules {
            interlock: Some(Interlock { group: "motor".into(), pause }),
            ..plain()
        };
        let pulse = || OutputRules { pulse: Some(ms(500)), ..plain() };
        let mut link = |input, trigger| Some(Link::draw(boards, input, trigger, rng));
        let groups = [
            vec![("lamp", plain(), None)],
            vec![("heater", failsafe(), None)],
            vec![(
                "valve",
                OutputRules { longest_on: Some(s(4)), ..plain() },
                link("float", Trigger::Follow),
            )],
            vec![("up", motor(), link("motion", Trigger::Follow)), ("down", motor(), None)],
            vec![("door", pulse(), None)],
            vec![("gate", pulse(), link("button", Trigger::Toggle))],
            vec![("pump", plain(), link("float", Trigger::Follow))],
            vec![("light", plain(), link("motion", Trigger::Hold(HOLD)))],
            vec![("bulb", plain(), link("button", Trigger::Toggle))],
            vec![("chime", plain(), link("meter", Trigger::Follow))],
        ];
        let mut board = Board::default();
        for group in groups {
            if rng.u8(..3) > 0 {
                continue;
            }
            for (name, rules, link) in group {
                let takes_commands =
                    link.is_none() || ["valve", "up", "pump"].contains(&name) && rng.bool();
                let output =
                    Output { link, takes_commands, ..Output::new(rules, rng.u8(..3) == 0) };
                board.outputs.insert(name, output);
            }
        }
        let has_meter = rng.u8(..3) == 0;
        let inputs = ["float", "motion", "button"].into_iter().chain(has_meter.then_some("meter"));
        board.inputs = inputs.map(|name| (name, Input::default())).collect();
        if rng.u8(..4) == 0 {
            board.sensors = [("cellar", Duration::ZERO), ("freezer", Duration::ZERO)].into();
        }
        board
    }

    pub(super) fn wires(&self) -> Vec<(&'static str, Link)> {
        self.outputs.iter().filter_map(|(name, output)| Some((*name, output.link?))).collect()
    }

    pub(super) fn specs(&self) -> BTreeMap<String, DeviceSpec> {
        let sensor = SensorSpec {
            unit: String::new(),
            interval: SENSOR_INTERVAL,
            time_limit: s(5),
            min_change: 0.0,
            retries: 0,
            is_program: false,
        };
        let output =
            |output: &Output| if output.is_program { Role::Program } else { Role::Output }(output.rules.clone());
        let roles = (self.outputs.iter().map(|(name, one)| (name, output(one))))
            .chain(self.inputs.keys().map(|name| (name, Role::Input(Bias::AsIs))))
            .chain(self.sensors.keys().map(|name| (name, Role::Sensor(sensor.clone()))));
        let counter_name = self.reloads.as_ref().map(|reloads| reloads.names.counter());
        roles
            .chain(counter_name.iter().map(|name| (name, counter())))
            .map(|(name, role)| (name.to_string(), DeviceSpec::new(name, role, Dimming::Supported)))
            .collect()
    }
}

fn wall_clock(offset_s: Option<i64>, started: Duration) -> WallClock {
    let Some(offset_s) = offset_s else { return WallClock::Untrusted };
    let zero_ms = (NOON_S + offset_s) * 1000 + started.as_millis() as i64;
    WallClock::Trusted(zero_ms, Calendar { zone: TimeZone::UTC, location: None })
}

impl World {
    pub(super) fn start(&mut self, at: usize) {
        self.trace(|| format!("b{at} starts"));
        self.recover_from_reloads(at);
        let rows = self.own_rows(at);

        let board = &mut self.boards[at];
        let config = Config {
            board: format!("b{at}"),
            has_always_stamped: false,
            start_number: board.run,
            list: BoardList::default(),
            devices: board.specs(),
            allows_free_lines: false,
            report_bytes_per_day: REPORT_BYTES_PER_DAY,
            lease_ttl: LEASE_TTL,
            guards: Some(board.guard_file.clone()),
            bugs: self.bugs,
        };
        let mut local = board.durable_file.clone();
        local.extend(board.live_file.clone());
        let controller = Controller::new(config, &rows, local, &board.durable_file);
        let (started, cut_off_since, (watched, syncs, wakeup, restart_after)) =
            (self.now, Some(self.now), Default::default());
        board.process = Some(Process {
            controller,
            started,
            cut_off_since,
            has_had_quorum: false,
            has_alarm: false,
            watched,
            syncs,
            wakeup,
            restart_after,
        });
        board.run += 1;
        for output in board.outputs.values_mut() {
            output.on_since = Duration::MAX / 2;
            output.last_call = None;
            output.has_worked = false;
        }
        self.observe(at, Observation::Started(&rows));
        self.call(at, |_, _| ());
        let delay = self.up_to(ms(1500));
        self.after(delay, World::update_quorums);
        self.deliver();
    }

    pub(super) fn stop(&mut self, at: usize, down: Duration) {
        if let Some(process) =
            self.boards[at].process.as_mut().filter(|process| process.restart_after.is_none())
        {
            process.restart_after = Some(down);
            self.trace(|| format!("b{at} is stopping"));
            self.call(at, |controller, _| controller.stop());
        }
    }

    pub(super) fn end_process(&mut self, at: usize, end: End, down: Duration) {
        if self.boards[at].process.is_none() {
            return;
        }
        self.trace(|| format!("b{at} ends: {end:?}"));
        self.count(["power cuts", "crashes", "clean stops"][end as usize]);
        self.disturbed_until = self.disturbed_until.max(self.now + down);
        if end == End::Stop {
            self.check_stopped(at);
        }
        let board = &mut self.boards[at];
        (board.process, board.last_end) = (None, Some(end));
        board.run += 1;
        // The WAL records that an entry is committed only together with a later one.
        if end != End::Stop {
            board.applied = board.applied.saturating_sub(self.rng.usize(..3));
        }
        if end == End::PowerCut {
            board.live_file.clear();
        }
        for output in board.outputs.values_mut() {
            match output.last_call {
                _ if end == End::PowerCut && !output.is_program => output.level = Level::OFF,
                Some((level, true)) if self.rng.bool() => output.level = level,
                _ => {}
            }
        }
        self.after(down, move |world| world.start(at));
    }

    pub(super) fn update_quorums(&mut self) {
        for at in 0..self.boards.len() {
            let (is_connected, now) = (self.is_connected(at), self.now);
            let has_alarm = self.has_alarm();
            if let Some(process) = &mut self.boards[at].process
                && is_connected
                && process.has_alarm != has_alarm
            {
                process.has_alarm = has_alarm;
                self.observe(at, Observation::Alarm(has_alarm));
                self.call(at, |controller, now| controller.set_alarm(now, has_alarm));
            }
            if let Some(process) = self.boards[at]
                .process
                .as_mut()
                .filter(|process| process.cut_off_since.is_none() != is_connected)
            {
                process.cut_off_since = (!is_connected).then_some(now);
                process.has_had_quorum |= is_connected;
                self.trace(|| format!("b{at} has a quorum: {is_connected}"));
                self.observe(at, Observation::Quorum(is_connected));
                self.call(at, |controller, now| controller.set_quorum(now, is_connected));
            }
        }
    }

    /// Applies the store's new revisions on a board, and delivers them to its watches.
    pub(super) fn catch_up(&mut self, at: usize) {
        self.boards[at].is_catching_up = false;
        if !self.is_connected(at) || self.boards[at].process.is_none() {
            return;
        }
        let newest = self.store.history.len();
        let applied = std::mem::replace(&mut self.boards[at].applied, newest);
        if let Some(watched) =
            self.boards[at].process.as_mut().and_then(|process| process.watched.as_mut())
        {
            let rows = self.store.history[std::mem::replace(watched, newest)..].concat();
            if self.observers.get(at).is_none_or(|observer| observer.is_concerned(&rows)) {
                self.observe(at, Observation::KeysChanged(&rows));
                self.call(at, |controller, now| controller.keys_changed(now, &rows));
            }
        }
        self.deliver_answers(at, applied);
    }

    pub(super) fn flip(&mut self, at: usize, name: &'static str) {
        let input = self.boards[at].inputs.get_mut(name).expect("an input");
        (input.is_on, input.changed_at) = (!input.is_on, self.now);
        input.presses += u64::from(input.is_on);
        let is_on = input.is_on;
        self.trace(|| format!("b{at}/{name} is {is_on}"));
        self.observe(at, Observation::Input(name, is_on));
        self.call(at, |controller, now| controller.input_changed(now, name, is_on, 1));
    }

    /// Passes an event to a board's controller, and executes the effects.
    pub(super) fn call<T>(
        &mut self,
        at: usize,
        event: impl FnOnce(&mut Controller, Duration) -> T,
    ) -> Option<T> {
        let process = self.boards[at].process.as_mut()?;
        let (started, now) = (process.started, self.now - process.started);
        process.controller.set_wall_clock(wall_clock(self.clock_offset_s, started));
        let result = event(&mut process.controller, now);
        self.update_model(at);
        for round in 0.. {
            let effects = self.controller(at).poll(now);
            if effects.is_empty() {
                break;
            }
            assert!(round < 100, "the controller does not come to rest: {effects:?}");

            let has_drive = effects.iter().any(|effect| matches!(effect, Effect::Drive(..)));
            for effect in effects {
                self.execute(at, now, effect);
            }
            if has_drive {
                self.update_model(at);
            }
        }
        self.compare_level(at);

        let process = self.boards[at].process.as_mut()?;
        if let Some(down) = process.restart_after.filter(|_| process.controller.has_stopped()) {
            self.end_process(at, End::Stop, down);
        } else if let Some(wakeup) =
            process.controller.next_wakeup().filter(|at| process.wakeup != Some(*at))
        {
            process.wakeup = Some(wakeup);
            self.later(at, wakeup - now, move |world| world.wake(at, wakeup));
        }
        Some(result)
    }

    /// Polls the controller, unless it has asked for another time since.
    fn wake(&mut self, at: usize, wakeup: Duration) {
        if self.controller(at).next_wakeup() == Some(wakeup) {
            self.call(at, |_, _| ());
        }
    }

    pub(super) fn controller(&mut self, at: usize) -> &mut Controller {
        &mut self.boards[at].process.as_mut().expect("the process runs").controller
    }

    /// Schedules an event that is dropped if the process ends first.
    pub(super) fn later(
        &mut self,
        at: usize,
        delay: Duration,
        event: impl FnOnce(&mut World) + 'static,
    ) {
        let run = self.boards[at].run;
        self.after(delay, move |world| {
            if world.boards[at].run == run {
                event(world);
            }
        });
    }

    fn execute(&mut self, at: usize, now: Duration, effect: Effect) {
        self.check_reload_effect(at, &effect);
        match effect {
            Effect::Drive(name, level) => self.drive(at, now, &name, level),
            Effect::OpenInput(name) => {
                let is_on = self.boards[at].inputs.get(&*name).is_some_and(|input| input.is_on);
                self.controller(at).opened(now, &name, Ok(is_on));
            }
            Effect::Measure(name) => self.measure(at, name),
            Effect::Sync => {
                let process = self.boards[at].process.as_mut().expect("the process runs");
                (process.watched, process.syncs) = (None, process.syncs + 1);
                let number = process.syncs;
                self.observe(at, Observation::Syncing);
                self.sync(at, number);
            }
            Effect::Lease(lease) => self.request(
                at,
                move |world| {
                    if lease.is_none() {
                        world.check_space(None)?;
                    }
                    world.store.keep_lease(world.now, lease, LEASE_TTL)
                },
                move |world, result| {
                    _ = world.call(at, |controller, now| controller.leased(now, result))
                },
            ),
            Effect::CheckLease(lease) => self.request(
                at,
                move |world| Ok(world.store.is_lease_alive(world.now, lease)),
                move |world, result| {
                    if let Ok(is_alive) = result {
                        if !is_alive {
                            world.observe(at, Observation::LeaseExpired(lease));
                        }
                        world.call(at, |controller, now| {
                            controller.lease_checked(now, lease, is_alive)
                        });
                    }
                },
            ),
            Effect::Write { request, devices, reserve } => self.request(
                at,
                move |world| world.commit(&request, reserve).map(drop),
                move |world, result| {
                    _ = world.call(at, |controller, now| controller.written(now, &devices, result))
                },
            ),
            // Most writes without a sync finish before the next event.
            Effect::Save { all, durable: None } if self.has_model() && self.rng.u8(..8) > 0 => {
                self.boards[at].live_file = all;
                self.controller(at).saved(now, Ok(()));
            }
            Effect::Save { all, durable } => self.save(at, all, durable),
            Effect::SaveGuards(guards) => self.save_guards(at, guards),
            Effect::Reply { id, outcome, is_replicated, .. } => {
                self.replied(id as usize, outcome, is_replicated)
            }
            Effect::SimulatePress(..) | Effect::Configure(..) => {
                panic!("nothing has asked for {effect:?}")
            }
        }
    }

    fn sync(&mut self, at: usize, number: u64) {
        let read = move |world: &mut World| {
            world.move_renamed_keys(at)?;
            let (board, store) = (format!("b{at}"), &world.store);
            let mut rows: Vec<KeyRow> =
                store.rows.values().filter(|row| is_relevant(&board, &row.key)).cloned().collect();
            let inputs = remote_inputs_of(&board, &rows);
            rows.extend(inputs.iter().filter_map(|input: &DeviceName| {
                store.rows.get(&input.key(&KeyPart::Info)).cloned()
            }));
            Ok((rows, store.history.len()))
        };
        self.request(at, read, move |world, result| {
            let Some(process) =
                world.boards[at].process.as_mut().filter(|process| process.syncs == number)
            else {
                return;
            };
            let Ok((rows, revisions)) = result else { return world.sync(at, number) };
            process.watched = Some(revisions);
            world.trace(|| format!("b{at} has synced at revision {revisions}"));
            world.observe(at, Observation::Synced(&rows));
            world.call(at, |controller, now| controller.synced(now, &rows));
            world.catch_up(at);
        });
    }

    fn save(&mut self, at: usize, all: SavedOutputs, durable: Option<SavedOutputs>) {
        self.boards[at].live_file = all;
        let is_slow = durable.is_some() && self.now < self.boards[at].slow_until;
        let delay = self.up_to(if is_slow { s(6) } else { ms(10) });
        self.later(at, delay, move |world| {
            let mut result = Ok(());
            match durable {
                Some(_) if world.now < world.boards[at].full_until => {
                    world.count("failed saves");
                    result = Err(EffectError::new("the disk is full"));
                }
                Some(durable) => {
                    world.trace(|| format!("b{at} has saved {durable:?}"));
                    world.boards[at].durable_file = durable;
                }
                None => {}
            }
            world.call(at, |controller, now| controller.saved(now, result));
        });
    }

    fn save_guards(&mut self, at: usize, guards: Guards) {
        let is_slow = self.now < self.boards[at].slow_until;
        let delay = self.up_to(if is_slow { s(6) } else { ms(10) });
        self.later(at, delay, move |world| {
            let result = if world.now < world.boards[at].full_until {
                world.count("failed saves");
                Err(EffectError::new("the disk is full"))
            } else {
                world.trace(|| format!("b{at} has saved {guards:?}"));
                world.boards[at].guard_file = guards;
                Ok(())
            };
            world.call(at, |controller, now| controller.guards_saved(now, result));
        });
    }

    fn measure(&mut self, at: usize, name: String) {
        let hangs = self.boards[at].sensor_hangs_until.saturating_sub(self.now)
            * u32::from(name == "cellar");
        let delay = hangs + self.up_to(ms(800));
        self.later(at, delay, move |world| {
            *world.boards[at].sensors.get_mut(&*name).expect("a sensor") = world.now;
            let value = if world.has_model() {
                world.boards[at].temperature
            } else {
                Some(world.rng.u8(..3))
            };
            world.trace(|| format!("b{at}/{name} reads {value:?}"));
            world.observe(at, Observation::Measured(value));

            let result = value.map(f64::from).ok_or_else(|| EffectError::new("it is broken"));
            world.call(at, |controller, now| controller.measured(now, &name, result));
        });
    }

    fn drive(&mut self, at: usize, now: Duration, name: &str, level: Level) {
        let name =
            *self.boards[at].outputs.keys().find(|known| **known == name).expect("an output");
        self.trace(|| format!("b{at}/{name}: drive {level}"));
        self.check_drive(at, name, level);
        self.compare_drive(at, name, level);
        let is_broken = self.now < self.boards[at].broken_until && self.rng.u8(..4) > 0;
        let output = self.boards[at].outputs.get_mut(name).expect("an output");
        output.last_call = Some((level, true));
        if !output.is_program {
            let result = self.finish_drive(at, name, level, is_broken);
            return self.controller(at).driven(now, name, result);
        }
        // A program may switch the hardware on at its start, and off only at its end. One that
        // hangs is killed.
        if level.is_on() && self.rng.bool() {
            self.set_hardware(at, name, level);
        }
        let takes =
            if is_broken && self.rng.bool() { PROGRAM_TIME_LIMIT } else { self.up_to(ms(400)) };
        self.later(at, takes, move |world| {
            let result = world.finish_drive(at, name, level, is_broken);
            world.call(at, |controller, now| controller.driven(now, name, result));
        });
    }

    fn finish_drive(
        &mut self,
        at: usize,
        name: &'static str,
        level: Level,
        is_broken: bool,
    ) -> Result<(), EffectError> {
        self.trace(|| {
            format!("b{at}/{name}: {level} has {}", if is_broken { "failed" } else { "succeeded" })
        });
        self.boards[at].outputs.get_mut(name).expect("an output").last_call = Some((level, false));
        // A driver that reports a failure may have switched the hardware anyway.
        if !is_broken || self.rng.u8(..4) == 0 {
            self.set_hardware(at, name, level);
        }
        self.drive_finished(at, name, level, !is_broken);
        self.observe(at, Observation::Driven { name, level, is_ok: !is_broken });
        if is_broken {
            self.count("failed drives");
            return Err(EffectError::new("it is broken"));
        }
        Ok(())
    }

    fn set_hardware(&mut self, at: usize, name: &'static str, level: Level) {
        self.boards[at].outputs.get_mut(name).expect("an output").level = level;
        self.check_interlock(at);
    }
}
