//! A year of schedules and thermostats, with DST changes, outages, clock jumps, failing sensors and
//! commands.
//!
//! A model predicts each output's level, and how often it comes on. It shares no logic with the
//! controller: it marks every minute of the year by the wall clock or by the sun's altitude, where
//! the controller computes the instants of changes.
//!
//! ```text
//! SEEDS=0..100 cargo test --test core devices::year     each seed is one year, and the places take turns
//! ```

use std::collections::BTreeMap;
use std::f64::consts::TAU;
use std::time::Duration;

use fastrand::Rng;
use jiff::Timestamp;
use jiff::civil::DateTime;
use solder_control::device::controller::Role;
use solder_control::device::{Bias, OutputRules};
use test_support::random;

use super::pair::{HALL, Pair, SHED, calendar, sensor};
use super::schedules::BERLIN;
use super::world::{ms, s};

/// Berlin, Tromsø, New York, Lord Howe Island (whose DST is half an hour), and Santiago (whose DST
/// changes at midnight).
const PLACES: [(&str, f64, f64); 5] = [
    (BERLIN, 52.52, 13.40),
    (BERLIN, 69.65, 18.96),
    ("EST5EDT,M3.2.0,M11.1.0", 40.71, -74.01),
    ("<+1030>-10:30<+11>-11,M10.1.0,M4.1.0", -31.55, 159.08),
    ("<-04>4<-03>,M9.1.6/24,M4.1.6/24", -33.45, -70.67),
];

/// The first second of 2026.
const START_S: i64 = 1_767_225_600;

const DAY: usize = 1440;
const YEAR: usize = 365 * DAY;
/// The clock may be wrong by less than this, in minutes.
const MARGIN: usize = 10 * DAY;
const READ_EVERY: usize = 30;

/// The odd milliseconds keep these deadlines apart from other events, whose order would be
/// ambiguous.
const MIN_ON: Duration = ms(2_407_001);
const MIN_OFF: Duration = ms(2_711_003);

/// Windows as minutes of the day, with the days of the week on which they start (Monday is 0).
struct Window(usize, usize, [bool; 7]);

/// Marks the minutes in which a window is open. In an hour that happens twice, the wall clock
/// stands still the second time.
fn mark(windows: &[Window], wall_clock: &[DateTime]) -> Vec<bool> {
    let mut latest = wall_clock[0];
    let is_open = |time: &DateTime| {
        latest = latest.max(*time);
        let minute = latest.hour() as usize * 60 + latest.minute() as usize;
        let day = latest.weekday().to_monday_zero_offset() as usize;
        windows.iter().any(|&Window(from, to, days)| match from < to {
            true => days[day] && (from..to).contains(&minute),
            false => days[day] && minute >= from || days[(day + 6) % 7] && minute < to,
        })
    };
    wall_clock.iter().map(is_open).collect()
}

/// The sun's altitude in degrees, from Spencer's Fourier series. It is good to about half a degree.
fn altitude(unix_s: i64, latitude: f64, longitude: f64) -> f64 {
    let year = TAU * (unix_s - START_S) as f64 / (365.2422 * 86_400.0);
    let series = |terms: &[(f64, f64)]| {
        terms
            .iter()
            .zip(0..)
            .map(|((a, b), n)| a * (f64::from(n) * year).cos() + b * (f64::from(n) * year).sin())
            .sum::<f64>()
    };
    let declination = series(&[
        (0.006918, 0.0),
        (-0.399912, 0.070257),
        (-0.006758, 0.000907),
        (-0.002697, 0.00148),
    ]);
    let equation = series(&[(0.000075, 0.0), (0.001868, -0.032077), (-0.014615, -0.040849)]);
    let hour_angle =
        TAU * ((unix_s % 86_400) as f64 / 86_400.0 - 0.5) + longitude.to_radians() + equation;
    let latitude = latitude.to_radians();
    (latitude.sin() * declination.sin() + latitude.cos() * declination.cos() * hour_angle.cos())
        .asin()
        .to_degrees()
}

/// What the manual promises of an output with a schedule.
#[derive(Default)]
struct Scheduled {
    is_open: Vec<bool>,
    wanted: bool,
    /// The minute of the next change. It is searched again after a change, and after a jump of the
    /// clock.
    next: Option<usize>,
    level: bool,
}

impl Scheduled {
    fn see_clock(&mut self, minute: Option<usize>, has_jumped: bool) {
        let wanted = minute.is_some_and(|minute| self.is_open[minute]);
        let has_changed = wanted != self.wanted
            || self.next.is_some_and(|next| minute.is_none_or(|now| now >= next));
        if has_changed {
            (self.wanted, self.level) = (wanted, wanted);
        }
        if has_changed || has_jumped {
            self.next = minute.and_then(|minute| {
                (minute..self.is_open.len()).find(|later| self.is_open[*later] != wanted)
            });
        }
    }
}

/// What the manual promises of `below 20 until 21 min-on .. min-off .. while hall/window off`.
#[derive(Default)]
struct Thermostat {
    degrees: Option<f64>,
    is_window_open: Option<bool>,
    is_cold: bool,
    /// `None`: it takes over.
    wanted: Option<bool>,
    override_ends: Option<Duration>,
    level: bool,
    since: Duration,
    starts: u64,
    now: Duration,
}

impl Thermostat {
    fn switch(&mut self, level: bool) {
        if level != self.level {
            (self.level, self.since, self.starts) =
                (level, self.now, self.starts + u64::from(level));
        }
    }

    fn wants(&mut self) -> bool {
        self.is_cold = self
            .degrees
            .map_or(self.is_cold, |degrees| degrees < if self.is_cold { 21.0 } else { 20.0 });
        self.degrees.is_some() && self.is_cold && self.is_window_open == Some(false)
    }

    /// Acts on the present inputs. Returns when to look again, if it must wait.
    fn decide(&mut self) -> Option<Duration> {
        let wanted = self.wants();
        let is_warm = self.degrees.is_some() && !self.is_cold;
        let ready_at = self.since
            + if wanted {
                MIN_OFF
            } else {
                MIN_ON * u32::from(is_warm && self.is_window_open == Some(false))
            };
        if self.wanted != Some(wanted) {
            if wanted != self.level && self.now < ready_at {
                return Some(ready_at);
            }
            (self.wanted, self.override_ends) = (Some(wanted), None);
            self.switch(wanted);
        }
        None
    }

    fn run_until(&mut self, end: Duration) {
        while let Some(at) =
            self.decide().into_iter().chain(self.override_ends).min().filter(|at| *at <= end)
        {
            self.now = at;
            if self.override_ends.take_if(|ends| *ends == at).is_some() {
                self.wanted = None;
            }
        }
        self.now = end;
    }
}

/// Faults that end, as the minutes at which they do.
#[derive(Default)]
struct Faults {
    power_back: [usize; 2],
    network_back: usize,
    clock_back: usize,
    sensor_back: usize,
}

struct Year {
    rng: Rng,
    pair: Pair,
    place: (&'static str, f64, f64),
    minute: usize,
    faults: Faults,
    is_up: [bool; 2],
    is_connected: bool,
    /// How many minutes the shed's clock is ahead.
    skew: isize,
    /// The minutes of the hall's last start and last power cut.
    hall_started: usize,
    hall_cut: usize,
    /// What the hall's reports say of the temperature and the window.
    published: (Option<f64>, Option<bool>),
    degrees: f64,
    lamp: Scheduled,
    /// Whether the lamp's model was on at the last check, and how often it has come on.
    lamp_seen: (bool, u64),
    heater: Thermostat,
    counts: BTreeMap<&'static str, u64>,
}

impl Year {
    fn new(seed: u64) -> Year {
        let (mut rng, place) = (Rng::with_seed(seed), PLACES[seed as usize % PLACES.len()]);
        let output = || Role::Output(OutputRules::default());
        let devices = vec![
            (HALL, "temp", sensor(s(60 * READ_EVERY as u64), 0)),
            (HALL, "window", Role::Input(Bias::AsIs)),
            (SHED, "lamp", output()),
            (SHED, "porch", output()),
            (SHED, "heater", output()),
        ];
        let mut pair =
            Pair::new(calendar(place.0, &format!("{}, {}", place.1, place.2)), START_S, devices);
        // Two windows have their ends in the hours in which clocks change.
        let mut draw = |from: std::ops::Range<usize>, length: usize, is_daily: bool| {
            let from = rng.usize(from) % DAY;
            Window(
                from,
                (from + rng.usize(5..length)) % DAY,
                [0, 1, 2, 3, 4, 5, 6].map(|day| is_daily || day == 6 || rng.bool()),
            )
        };
        let windows =
            [draw(90..180, 120, true), draw(1380..1470, 90, true), draw(300..1400, 900, false)];
        let text = windows.each_ref().map(|Window(from, to, days)| {
            let days = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"]
                .into_iter()
                .zip(days)
                .filter(|(_, is_listed)| **is_listed);
            let days = Vec::from_iter(days.map(|(name, _)| name)).join(",");
            format!("{}:{:02} to {}:{:02} on {days}", from / 60, from % 60, to / 60, to % 60)
        });
        pair.put("shed/lamp/schedule", &text.join("; "));
        pair.put("shed/porch/schedule", "sunset to sunrise");
        let minimums = format!("min-on {}ms min-off {}ms", MIN_ON.as_millis(), MIN_OFF.as_millis());
        pair.put(
            "shed/heater/wire/hall/temp",
            &format!("below 20 until 21 {minimums} while hall/window off"),
        );
        let local = |minute: usize| {
            let time = Timestamp::from_second(START_S + 60 * (minute as i64 - MARGIN as i64));
            pair.calendar.zone.to_datetime(time.expect("a time"))
        };
        let is_open = mark(&windows, &Vec::from_iter((0..YEAR + 3 * MARGIN).map(local)));
        let (
            minute,
            faults,
            is_up,
            is_connected,
            skew,
            hall_started,
            hall_cut,
            published,
            lamp_seen,
            heater,
            counts,
        ) = Default::default();
        let (lamp, degrees) = (Scheduled { is_open, ..Scheduled::default() }, 20.5);
        Year {
            rng,
            pair,
            place,
            minute,
            faults,
            is_up,
            is_connected,
            skew,
            hall_started,
            hall_cut,
            published,
            degrees,
            lamp,
            lamp_seen,
            heater,
            counts,
        }
    }

    fn happens(&mut self, what: &'static str, every_hours: usize) -> bool {
        let happens = self.rng.usize(..every_hours * 60) == 0;
        if happens {
            *self.counts.entry(what).or_default() += 1;
        }
        happens
    }

    fn fault_end(&mut self) -> usize {
        let longest = [10, 300, 2 * DAY][self.rng.usize(..3)];
        self.minute + self.rng.usize(3..longest)
    }

    /// Moves on to this second of the minute, lets something happen, and compares the outputs with
    /// the model.
    fn at(&mut self, second: u64, event: impl FnOnce(&mut Year)) {
        let now = s(60 * self.minute as u64 + second);
        self.pair.run_until(now);
        if self.is_up[SHED] {
            self.heater.run_until(now);
        }
        self.heater.now = now;
        event(self);
        if self.is_up[SHED] {
            (self.heater.degrees, self.heater.is_window_open) =
                if self.is_connected { self.published } else { (None, None) };
            self.heater.decide();
        }
        let is_lamp_on = self.is_up[SHED] && self.lamp.level;
        self.lamp_seen =
            (is_lamp_on, self.lamp_seen.1 + u64::from(is_lamp_on && !self.lamp_seen.0));
        let found = ["lamp", "heater"]
            .map(|name| (self.pair.is_on(name), self.pair.starts.get(name).copied().unwrap_or(0)));
        assert_eq!(
            found,
            [self.lamp_seen, (self.heater.level, self.heater.starts)],
            "the lamp and the heater at {now:?}"
        );
    }

    fn show_clock(&mut self, has_jumped: bool) {
        if self.is_up[SHED] {
            let shown =
                self.pair.clock_s.map(|_| (MARGIN + self.minute).saturating_add_signed(self.skew));
            self.lamp.see_clock(shown, has_jumped);
        }
    }

    /// `None`: the clock is not trusted.
    fn set_clock(&mut self, skew: Option<isize>) {
        (self.skew, self.pair.clock_s) =
            (skew.unwrap_or(0), skew.map(|skew| START_S + 60 * skew as i64));
        self.pair.settle();
        self.show_clock(true);
    }

    /// Each kind of event has its own second, so that their order is clear.
    fn run_minute(&mut self) {
        self.read_sensor();
        let clock_s = self
            .pair
            .clock_s
            .filter(|_| self.is_up[SHED])
            .map(|clock_s| clock_s + 60 * self.minute as i64);
        let height =
            clock_s.map_or(90.0, |clock_s| altitude(clock_s, self.place.1, self.place.2) + 0.833);
        assert!(
            height.abs() < 1.0 || self.pair.is_on("porch") == (height < 0.0),
            "the porch at {:?}: {height}°",
            self.pair.now
        );
        self.disturb_shed();
        if self.is_up[SHED] && self.happens("commands", 4) {
            self.at(30, Year::command);
        }
        if self.is_up[HALL]
            && self.happens("windows", if self.pair.is_on("window") { 1 } else { 12 })
        {
            self.at(40, |year| {
                year.pair.set_input(HALL, "window", !year.pair.is_on("window"));
                year.published.1 = Some(year.pair.is_on("window"));
            });
        }
        if self.happens("sensor failures", 200) {
            self.faults.sensor_back = self.fault_end();
        }
        if !self.is_up[HALL] && self.minute == self.hall_cut + 1 {
            self.at(50, |year| {
                year.pair.expire(HALL);
                year.published = (None, None);
            });
        } else if self.is_up[HALL] && self.happens("power cuts at the sensor", 200) {
            self.at(50, |year| year.pair.cut_power(HALL));
            (self.is_up[HALL], self.hall_cut, self.faults.power_back[HALL]) =
                (false, self.minute, self.fault_end());
        }
    }

    fn read_sensor(&mut self) {
        let starts = self.minute == self.faults.power_back[HALL];
        let is_read = starts
            || self.is_up[HALL] && (self.minute - self.hall_started).is_multiple_of(READ_EVERY);
        if is_read {
            self.degrees = ((self.degrees + self.rng.f64() * 1.6 - 0.8).clamp(18.5, 22.5) * 10.0)
                .round()
                / 10.0;
            self.published = (
                (self.minute >= self.faults.sensor_back).then_some(self.degrees),
                Some(self.pair.is_on("window")),
            );
            self.pair.values =
                self.published.0.map(|degrees| ("temp".to_owned(), degrees)).into_iter().collect();
        }
        self.at(0, |year| {
            if starts {
                (year.is_up[HALL], year.hall_started) = (true, year.minute);
                year.pair.start(HALL);
            }
            year.show_clock(false);
        });
    }

    fn disturb_shed(&mut self) {
        if self.minute == self.faults.power_back[SHED] {
            self.at(10, Year::start_shed);
        } else if !self.is_up[SHED] {
        } else if self.happens("restarts", 70) {
            self.at(10, Year::end_shed);
        } else if self.pair.clock_s.is_none() && self.minute >= self.faults.clock_back {
            self.at(10, |year| year.set_clock(Some(0)));
        } else if self.pair.clock_s.is_some() && self.happens("clock jumps", 100) {
            let reach = [0, 5, 200, 5 * DAY as isize][self.rng.usize(..4)];
            let skew = self.rng.isize(-reach..=reach);
            self.at(10, |year| year.set_clock(Some(skew)));
        } else if !self.is_connected && self.minute >= self.faults.network_back {
            self.at(10, |year| {
                year.pair.connect(SHED, true);
                year.is_connected = true;
            });
        } else if self.is_connected && self.happens("partitions", 150) {
            self.faults.network_back = self.fault_end();
            self.at(10, |year| year.pair.connect(SHED, false));
            self.at(20, |year| year.is_connected = false);
        }
    }

    fn start_shed(&mut self) {
        // Half of the starts have no RTC, and wait for NTP.
        self.faults.clock_back = if self.rng.bool() { 0 } else { self.fault_end() };
        self.set_clock((self.faults.clock_back == 0).then_some(0));
        self.pair.start(SHED);
        (self.is_up[SHED], self.is_connected) = (true, true);
        (self.heater.wanted, self.heater.override_ends, self.heater.since) =
            (None, None, self.heater.now);
        self.show_clock(true);
    }

    fn end_shed(&mut self) {
        if self.rng.bool() {
            self.pair.stop(SHED);
        }
        self.pair.cut_power(SHED);
        self.heater.switch(false);
        (self.is_up[SHED], self.faults.power_back[SHED]) = (false, self.fault_end());
    }

    fn command(&mut self) {
        let (is_lamp, is_on) = (self.rng.bool(), self.rng.bool());
        self.pair.command(
            SHED,
            if is_lamp { "lamp" } else { "heater" },
            if is_on { "on" } else { "off" },
        );
        if is_lamp {
            self.lamp.level = is_on;
        } else {
            self.heater.switch(is_on);
            (self.heater.wanted, self.heater.override_ends) =
                (Some(self.heater.wants()), Some(self.heater.now + s(3600)));
        }
    }
}

#[test]
fn the_model_predicts_every_level() {
    for seed in random::seed_range(0..PLACES.len() as u64) {
        eprintln!("SEED={seed} cargo test --test core devices::year");
        let mut year = Year::new(seed);
        while year.minute < YEAR {
            year.run_minute();
            year.minute += 1;
        }
        let has_enough = year.counts.len() == 7 && year.counts.values().all(|count| *count >= 15);
        assert!(
            has_enough && year.heater.starts > 300 && year.lamp_seen.1 > 300,
            "{:?}",
            year.counts
        );
    }
}
