//! Steps through a year minute by minute. Each random event is applied to both the real controllers
//! and the models, and their outputs are compared afterwards.
//!
//! The hall has a temperature sensor and a window contact. The shed has a lamp, a porch light and
//! a heater. Each kind of event has its own second within the minute, so their order is clear.
//!
//! The lamp has a random weekly schedule, and the porch light is on from sunset to sunrise. The
//! heater has a thermostat that reads the hall's sensor, and runs only while the window is closed.
//! `BoardPair` runs the real controllers in virtual time. A clock is *trusted* once NTP or a
//! real-time clock has confirmed it. Schedules are off until then.

use std::collections::BTreeMap;

use fastrand::Rng;
use solder_device_logic::Level;

use super::schedule::{self, ScheduleModel};
use super::thermostat::{self, ThermostatInputs, ThermostatModel};
use super::{Location, MINUTES_PER_DAY, MINUTES_PER_YEAR, START_S, sun};
use crate::board_pair::{BoardPair, HALL, INPUT, SHED, plain_output, sensor};
use crate::time::{calendar, secs};

const READ_INTERVAL_MINUTES: usize = 30;

const SENSOR_SECOND: u64 = 0;
const SHED_FAULT_SECOND: u64 = 10;
const PARTITION_NOTICED_SECOND: u64 = SHED_FAULT_SECOND + 9;
const COMMAND_SECOND: u64 = 30;
const WINDOW_SECOND: u64 = 40;
const HALL_FAULT_SECOND: u64 = 50;

struct Hours(usize);

pub(crate) struct YearSimulation {
    rng: Rng,
    location: Location,
    /// The current minute of the year. All times below are such minutes.
    minute: usize,
    pub(crate) pair: BoardPair,
    hall: HallState,
    shed: ShedState,
    lamp: ScheduleModel,
    /// The predicted level of the lamp at the last comparison, and how often it has gone on.
    was_lamp_on: bool,
    lamp_on_count: u64,
    heater: ThermostatModel,
    /// How often each random event has happened. The test checks that none is too rare.
    pub(crate) event_counts: BTreeMap<&'static str, u64>,
}

#[derive(Default)]
struct HallState {
    is_running: bool,
    /// When the last power cut began, and when it ends or has ended.
    power_cut_at: usize,
    starts_at: usize,
    sensor_recovers_at: usize,
    /// The true temperature, which keeps changing even if the sensor fails.
    degrees: f64,
    /// What the hall's reports in the store say.
    published: ThermostatInputs,
}

#[derive(Default)]
struct ShedState {
    is_running: bool,
    starts_at: usize,
    /// Whether the shed still trusts the hall's reports.
    is_connected: bool,
    reconnects_at: usize,
    /// After a start without a real-time clock, the minute in which NTP sets the clock.
    clock_trusted_at: usize,
    /// How many minutes the clock is ahead, or `None` if it is not trusted.
    clock_skew: Option<isize>,
}

impl YearSimulation {
    /// Both boards start in the first minute.
    pub(crate) fn new(seed: u64, location: Location) -> YearSimulation {
        let mut rng = Rng::with_seed(seed);
        let windows = schedule::random_windows(&mut rng);
        let lamp_schedule = windows.each_ref().map(ToString::to_string).join("; ");
        let pair = new_pair(location, &lamp_schedule);

        YearSimulation {
            rng,
            location,
            minute: 0,
            hall: HallState { degrees: 20.5, ..HallState::default() },
            shed: ShedState::default(),
            lamp: ScheduleModel::new(&windows, &pair.calendar.zone),
            was_lamp_on: false,
            lamp_on_count: 0,
            heater: ThermostatModel::default(),
            event_counts: BTreeMap::new(),
            pair,
        }
    }

    pub(crate) fn run(&mut self) {
        for minute in 0..MINUTES_PER_YEAR {
            self.minute = minute;
            self.begin_minute();
            self.check_porch();
            self.inject_shed_faults();

            if self.shed.is_running && self.happens_about_every(Hours(4), "commands") {
                self.step(COMMAND_SECOND, YearSimulation::send_command);
            }
            // On average, the window stays open for an hour, and closed for twelve hours.
            let window_interval = if self.pair.is_on("window") { Hours(1) } else { Hours(12) };
            if self.hall.is_running && self.happens_about_every(window_interval, "window changes") {
                self.step(WINDOW_SECOND, YearSimulation::flip_window);
            }
            self.inject_hall_faults();
        }
    }

    /// Advances to this second of the current minute, applies an event, and compares the outputs.
    fn step(&mut self, second: u64, event: impl FnOnce(&mut YearSimulation)) {
        let now = secs(60 * self.minute as u64 + second);
        self.pair.run_until(now);
        if self.shed.is_running {
            self.heater.run_until(now);
        }
        self.heater.now = now;

        event(self);

        if self.shed.is_running {
            // The heater's model gets what the shed can know: the hall's published values, or
            // nothing during a partition.
            let unknown = ThermostatInputs::default();
            let inputs = if self.shed.is_connected { self.hall.published } else { unknown };
            self.heater.set_inputs(inputs);
        }
        self.check_lamp_and_heater();
    }

    fn check_lamp_and_heater(&mut self) {
        // The lamp's model predicts only the level, so its switch-ons are counted here.
        let is_lamp_on = self.shed.is_running && self.lamp.is_on;
        if is_lamp_on && !self.was_lamp_on {
            self.lamp_on_count += 1;
        }
        self.was_lamp_on = is_lamp_on;

        self.check_output("lamp", is_lamp_on, self.lamp_on_count);
        self.check_output("heater", self.heater.is_on, self.heater.on_count);
    }

    /// Comparing the count also reveals a short glitch between two steps.
    fn check_output(&self, name: &str, is_on: bool, on_count: u64) {
        let actual_count = self.pair.hardware.on_counts.get(name).copied().unwrap_or(0);
        assert_eq!(self.pair.is_on(name), is_on, "level of the {name} at {:?}", self.pair.now);
        assert_eq!(actual_count, on_count, "on count of the {name} at {:?}", self.pair.now);
    }

    /// The sun model makes no prediction close to sunrise and sunset.
    fn check_porch(&self) {
        let expected = match self.shed_clock() {
            Some(minute) if self.shed.is_running => {
                sun::is_night(START_S + 60 * minute as i64, self.location)
            }
            _ => Some(false),
        };
        if let Some(is_on) = expected {
            assert_eq!(
                self.pair.is_on("porch"),
                is_on,
                "level of the porch at {:?}",
                self.pair.now
            );
        }
    }

    /// Decides whether an event with this mean interval happens in the current minute.
    fn happens_about_every(&mut self, mean_interval: Hours, event: &'static str) -> bool {
        let happens = self.rng.usize(..mean_interval.0 * 60) == 0;
        if happens {
            *self.event_counts.entry(event).or_default() += 1;
        }
        happens
    }

    /// A fault lasts for minutes, hours or days.
    fn random_fault_end(&mut self) -> usize {
        let minutes_max = [10, 300, 2 * MINUTES_PER_DAY][self.rng.usize(..3)];
        self.minute + self.rng.usize(3..minutes_max)
    }

    /// Returns the minute that the shed's clock shows, if the clock is trusted.
    fn shed_clock(&self) -> Option<isize> {
        Some(self.minute as isize + self.shed.clock_skew?)
    }

    fn begin_minute(&mut self) {
        let hall_starts = self.minute == self.hall.starts_at;
        if hall_starts || (self.hall.is_running && self.is_sensor_due()) {
            self.prepare_reading();
        }

        self.step(SENSOR_SECOND, |year| {
            if hall_starts {
                year.hall.is_running = true;
                year.pair.start(HALL);
            }
            if year.shed.is_running {
                year.lamp.observe_clock(year.shed_clock());
            }
        });
    }

    fn is_sensor_due(&self) -> bool {
        (self.minute - self.hall.starts_at).is_multiple_of(READ_INTERVAL_MINUTES)
    }

    /// The temperature takes a random walk around the thermostat's bounds, in tenths of a degree.
    /// This also records what the hall is about to publish, which is the input of the heater's
    /// model.
    fn prepare_reading(&mut self) {
        let degrees = (self.hall.degrees + self.rng.f64() * 1.6 - 0.8).clamp(18.5, 22.5);
        self.hall.degrees = (degrees * 10.0).round() / 10.0;

        if self.minute >= self.hall.sensor_recovers_at {
            self.pair.set_reading("temp", self.hall.degrees);
            self.hall.published.degrees = Some(self.hall.degrees);
        } else {
            self.pair.break_sensor("temp");
            self.hall.published.degrees = None;
        }
        self.hall.published.is_window_open = Some(self.pair.is_on("window"));
    }

    fn flip_window(&mut self) {
        let is_open = !self.pair.is_on("window");
        self.pair.set_input(HALL, "window", Level::from(is_open));
        self.hall.published.is_window_open = Some(is_open);
    }

    fn send_command(&mut self) {
        let is_for_lamp = self.rng.bool();
        let is_on = self.rng.bool();
        let command = if is_on { "on" } else { "off" };

        if is_for_lamp {
            self.pair.command(SHED, "lamp", command);
            self.lamp.command(is_on);
        } else {
            self.pair.command(SHED, "heater", command);
            self.heater.command(is_on);
        }
    }

    fn inject_hall_faults(&mut self) {
        if self.happens_about_every(Hours(200), "sensor failures") {
            self.hall.sensor_recovers_at = self.random_fault_end();
        }

        if !self.hall.is_running && self.minute == self.hall.power_cut_at + 1 {
            // The hall's reports disappear a minute after its power cut.
            self.step(HALL_FAULT_SECOND, |year| {
                year.pair.expire_lease(HALL);
                year.hall.published = ThermostatInputs::default();
            });
        } else if self.hall.is_running
            && self.happens_about_every(Hours(200), "power cuts at the sensor")
        {
            self.step(HALL_FAULT_SECOND, |year| year.pair.cut_power(HALL));
            self.hall.is_running = false;
            self.hall.power_cut_at = self.minute;
            self.hall.starts_at = self.random_fault_end();
        }
    }

    /// Begins or ends at most one fault.
    fn inject_shed_faults(&mut self) {
        if !self.shed.is_running {
            if self.minute == self.shed.starts_at {
                self.step(SHED_FAULT_SECOND, YearSimulation::start_shed);
            }
            return;
        }

        let has_clock = self.shed.clock_skew.is_some();
        if self.happens_about_every(Hours(70), "restarts") {
            self.step(SHED_FAULT_SECOND, YearSimulation::shut_down_shed);
        } else if !has_clock && self.minute >= self.shed.clock_trusted_at {
            self.step(SHED_FAULT_SECOND, |year| year.set_clock_skew(Some(0)));
        } else if has_clock && self.happens_about_every(Hours(100), "clock jumps") {
            let skew_max = [0, 5, 200, 5 * MINUTES_PER_DAY as isize][self.rng.usize(..4)];
            let skew = self.rng.isize(-skew_max..=skew_max);
            self.step(SHED_FAULT_SECOND, |year| year.set_clock_skew(Some(skew)));
        } else if !self.shed.is_connected && self.minute >= self.shed.reconnects_at {
            self.step(SHED_FAULT_SECOND, |year| {
                year.pair.connect(SHED);
                year.shed.is_connected = true;
            });
        } else if self.shed.is_connected && self.happens_about_every(Hours(150), "partitions") {
            self.shed.reconnects_at = self.random_fault_end();
            self.step(SHED_FAULT_SECOND, |year| year.pair.disconnect(SHED));
            self.step(PARTITION_NOTICED_SECOND, |year| {
                year.pair.expire_remote_values(SHED);
                year.shed.is_connected = false;
            });
        }
    }

    fn set_clock_skew(&mut self, skew: Option<isize>) {
        self.shed.clock_skew = skew;
        // `None` makes the clocks untrusted.
        self.pair.wall_clock_start_s = skew.map(|minutes| START_S + 60 * minutes as i64);
        self.pair.run_until_idle();
        if self.shed.is_running {
            self.lamp.observe_clock_jump(self.shed_clock());
            self.heater.observe_clock(skew);
        }
    }

    fn start_shed(&mut self) {
        // Without a real-time clock, the board must wait for NTP.
        let has_real_time_clock = self.rng.bool();
        if has_real_time_clock {
            self.set_clock_skew(Some(0));
        } else {
            self.shed.clock_trusted_at = self.random_fault_end();
            self.set_clock_skew(None);
        }

        self.pair.start(SHED);
        self.shed.is_running = true;
        self.shed.is_connected = true;
        self.heater.start(self.shed.clock_skew);
        self.lamp.start(self.shed_clock());
    }

    fn shut_down_shed(&mut self) {
        let is_clean_stop = self.rng.bool();
        if is_clean_stop {
            self.pair.stop(SHED);
        }
        self.pair.cut_power(SHED);

        self.heater.power_off();
        self.shed.is_running = false;
        self.shed.starts_at = self.random_fault_end();
    }
}

fn new_pair(location: Location, lamp_schedule: &str) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.calendar =
        calendar(location.zone, &format!("{}, {}", location.latitude, location.longitude));
    pair.wall_clock_start_s = Some(START_S);

    pair.add(HALL, "temp", sensor(secs(60 * READ_INTERVAL_MINUTES as u64)));
    pair.add(HALL, "window", INPUT);
    for output in ["lamp", "porch", "heater"] {
        pair.add(SHED, output, plain_output());
    }

    pair.put("shed/lamp/schedule", lamp_schedule);
    pair.put("shed/porch/schedule", "sunset to sunrise");
    pair.put("shed/heater/wire/hall/temp", &thermostat::wire_text());
    pair
}
