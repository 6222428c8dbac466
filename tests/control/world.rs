//! The simulated house: its boards and wires, the faults, and the order of events.
//!
//! A run has a storm with faults, then a calm. At the end, it probes commands and buttons while the
//! meters are still noisy.

use std::collections::BTreeMap;
use std::env;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use fastrand::Rng;
use solder_base::types::{Bugs, Error, LeaseId, ReservePurpose, TxnRequest};
use solder_control::device::txn::put;
use solder_control::device::{IfUnknown, Trigger, Wire};

use super::board::{Board, End};
use super::clients::Command;
use super::full_store::StoreFaults;
use super::priorities::Observer;
use super::store::Store;

pub(super) const STORM: Duration = s(40);
/// Long enough for the longest fault, lease and retry to end.
const CALM: Duration = s(75);
pub(super) const REQUEST_TIMEOUT: Duration = s(7);

pub(super) const COUNTED: [&str; 19] = [
    "full stores",
    "corrupt alarms",
    "full WALs",
    "fallbacks in a full store",
    "safe commands in a full store",
    "power cuts",
    "crashes",
    "clean stops",
    "partitions",
    "outages",
    "failed drives",
    "failed saves",
    "commands done",
    "commands failed",
    "commands unknown",
    "withdrawals",
    "pulses",
    "hung sensors",
    "throttled devices",
];

pub(super) type Counts = BTreeMap<&'static str, u64>;

pub(super) const fn s(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

type Event = Box<dyn FnOnce(&mut World)>;

/// A wire from the input of this name on the board `from`.
#[derive(Clone, Copy)]
pub(super) struct Link {
    pub(super) from: usize,
    pub(super) input: &'static str,
    pub(super) wire: Wire,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) now: Duration,
    pub(super) rng: Rng,
    pub(super) bugs: Bugs,
    pub(super) store: Store,
    pub(super) boards: Vec<Board>,
    pub(super) commands: Vec<Command>,
    /// One for each board in a run of `priorities`, and otherwise none.
    pub(super) observers: Vec<Observer>,
    /// How far past noon the clocks were at time zero. `None`: they are not trusted.
    pub(super) clock_offset_s: Option<i64>,
    /// When the last fault so far ends.
    pub(super) disturbed_until: Duration,
    /// The cluster has no quorum until then.
    down_until: Duration,
    /// Commits are slow until then.
    slow_until: Duration,
    pub(super) faults: StoreFaults,
    events: BTreeMap<(Duration, u64), Event>,
    scheduled: u64,
    counts: Counts,
    violation: Option<String>,
    is_tracing: bool,
}

impl World {
    pub(super) fn run(seed: u64, bugs: Bugs) -> Result<Counts, String> {
        World::new(seed, bugs).simulate(|world| {
            world.draw_boards();
            world.run_storm_and_calm();
            world.probe();
            world.probe_full_store();
        })
    }

    pub(super) fn draw_boards(&mut self) {
        let count = self.rng.usize(2..=3);
        self.boards = (0..count).map(|_| Board::draw(count, &mut self.rng)).collect();
    }

    pub(super) fn run_storm_and_calm(&mut self) {
        self.plan();
        self.run_until(STORM + CALM);
        self.check_at_rest();
    }

    /// Runs a scenario, and returns its first violation as the error.
    pub(super) fn simulate(mut self, scenario: fn(&mut World)) -> Result<Counts, String> {
        catch_unwind(AssertUnwindSafe(|| scenario(&mut self))).map_err(|_| "a panic".to_owned())?;
        self.violation.map_or(Ok(self.counts), Err)
    }

    pub(super) fn new(seed: u64, bugs: Bugs) -> World {
        World {
            rng: Rng::with_seed(seed),
            bugs,
            clock_offset_s: Some(0),
            is_tracing: env::var_os("TRACE").is_some(),
            ..World::default()
        }
    }

    /// Tells whether this is a run of `priorities`.
    pub(super) fn has_model(&self) -> bool {
        !self.observers.is_empty()
    }

    pub(super) fn after(&mut self, delay: Duration, event: impl FnOnce(&mut World) + 'static) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), Box::new(event));
    }

    pub(super) fn run_until(&mut self, end: Duration) {
        while let Some(entry) = self
            .events
            .first_entry()
            .filter(|entry| entry.key().0 <= end && self.violation.is_none())
        {
            let ((at, _), event) = entry.remove_entry();
            // The state has not changed since the last event, so it must still be right just before
            // this one.
            if at > self.now {
                self.now = at;
                self.check_always();
            }
            event(self);
        }
        self.now = end;
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(super) fn trace(&self, text: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:8.3} {}", self.now.as_secs_f64(), text());
        }
    }

    pub(super) fn violate(&mut self, text: String) {
        self.violation.get_or_insert(format!("at {:.3} s: {text}", self.now.as_secs_f64()));
    }

    pub(super) fn up_to(&mut self, longest: Duration) -> Duration {
        Duration::from_micros(self.rng.u64(1..=longest.as_micros() as u64))
    }

    /// Schedules an event at random times during the storm.
    fn now_and_then(&mut self, mean: Duration, event: impl Fn(&mut World) + Clone + 'static) {
        self.repeat_until(STORM, mean, event);
    }

    pub(super) fn repeat_until(
        &mut self,
        end: Duration,
        mean: Duration,
        event: impl Fn(&mut World) + Clone + 'static,
    ) {
        let mut at = self.up_to(2 * mean);
        while at < end {
            self.after(at, event.clone());
            at += self.up_to(2 * mean);
        }
    }

    fn plan(&mut self) {
        for at in 0..self.boards.len() {
            for (output, link) in self.boards[at].wires() {
                let key = format!("devices/b{at}/{output}/wire/b{}/{}", link.from, link.input);
                let success =
                    vec![put(key.as_str().into(), link.wire.to_string().as_str(), LeaseId::NONE)];
                self.store.txn(&TxnRequest { success, ..TxnRequest::default() }).expect("no lease");
            }
            self.after(Duration::ZERO, move |world| world.start(at));
            for input in self.boards[at].inputs.keys().copied().collect::<Vec<_>>() {
                self.plan_input(at, input);
            }
        }
        self.plan_faults(2);
        let mean = ms([500, 1500, 5000][self.rng.usize(..3)]);
        self.now_and_then(mean, World::random_command);
        self.expire_leases();
    }

    /// Each seed has about one in `rarity` kinds of faults, at rates of its own.
    pub(super) fn plan_faults(&mut self, rarity: u8) {
        for fault in 0..13 {
            if self.rng.u8(..rarity) == 0 {
                let mean = s([4, 10, 25][self.rng.usize(..3)]);
                self.now_and_then(mean, move |world| world.strike(fault));
            }
        }
    }

    fn plan_input(&mut self, at: usize, input: &'static str) {
        match input {
            "meter" => {
                let start = self.up_to(STORM);
                self.pulse_meter(at, start, 60);
            }
            "float" => self.now_and_then(s(5), move |world| world.flip(at, input)),
            _ => self.now_and_then(s(5), move |world| world.press(at, input)),
        }
    }

    /// Makes a meter pulse ten times a second.
    pub(super) fn pulse_meter(&mut self, at: usize, start: Duration, pulses: u32) {
        for edge in 0..2 * pulses {
            self.after(start + edge * ms(50), move |world| world.flip(at, "meter"));
        }
    }

    pub(super) fn press(&mut self, at: usize, input: &'static str) {
        if !self.boards[at].inputs[input].is_on {
            self.flip(at, input);
            let held = self.up_to(ms(600));
            self.after(held, move |world| world.flip(at, input));
        }
    }

    pub(super) fn expire_leases(&mut self) {
        if self.now >= self.down_until && !self.rejects_all_writes() {
            self.store.expire_leases(self.now);
            self.deliver();
        }
        self.after(s(1), World::expire_leases);
    }

    fn strike(&mut self, fault: u32) {
        let at = self.rng.usize(..self.boards.len());
        let longest = if self.rng.bool() { s(3) } else { s(25) };
        let lasts = self.up_to(longest);
        let until = self.now + lasts;
        let board = &mut self.boards[at];
        let (what, end) = match fault {
            0 => return self.end_process(at, End::PowerCut, lasts),
            1 => return self.end_process(at, End::Crash, lasts / 4),
            2 => return self.stop(at, lasts / 4),
            3 => ("partitions", &mut board.cut_until),
            4 => ("outages", &mut self.down_until),
            5 => ("slow commits", &mut self.slow_until),
            6 => ("full stores", &mut self.faults.quota_until),
            7 => ("slow disks", &mut board.slow_until),
            8 => ("full disks", &mut board.full_until),
            9 => ("broken drivers", &mut board.broken_until),
            10 => ("corrupt alarms", &mut self.faults.corrupt_until),
            11 => ("full WALs", &mut self.faults.wal_until),
            _ => ("hung sensors", &mut board.sensor_hangs_until),
        };
        *end = until.max(*end);
        self.disturbed_until = self.disturbed_until.max(until);
        self.count(what);
        self.trace(|| format!("fault: {what} at b{at} for {lasts:?}"));
        // Boards notice a lost quorum after an election timeout, and its return almost at once.
        let notice = s(1) + self.up_to(s(1));
        self.after(notice, World::update_quorums);
        self.after(lasts, move |world| {
            if fault == 4 {
                world.store.restart_leases(world.now);
            }
            world.update_quorums();
            world.deliver();
        });
    }

    pub(super) fn is_connected(&self, at: usize) -> bool {
        self.now >= self.down_until && self.now >= self.boards[at].cut_until
    }

    pub(super) fn latency(&mut self) -> Duration {
        let longest = if self.now < self.slow_until { s(3) } else { ms(30) };
        self.up_to(longest)
    }

    /// Sends a request from a board to the cluster. The request or its response may be lost, and
    /// the board may restart meanwhile.
    pub(super) fn request<T: 'static>(
        &mut self,
        at: usize,
        work: impl FnOnce(&mut World) -> Result<T, Error> + 'static,
        then: impl FnOnce(&mut World, Result<T, Error>) + 'static,
    ) {
        let (run, was_connected, delay) =
            (self.boards[at].run, self.is_connected(at), self.latency());
        self.after(delay, move |world| {
            let arrives = was_connected
                && world.now >= world.down_until
                && (world.is_connected(at) || world.rng.bool());
            let result = arrives.then(|| work(world)).filter(|_| world.is_connected(at));
            world.deliver();
            let delay =
                if result.is_some() { world.up_to(ms(10)) } else { REQUEST_TIMEOUT - delay };
            world.after(delay, move |world| {
                if world.boards[at].run == run {
                    then(world, result.unwrap_or(Err(Error::Timeout)));
                }
            });
        });
    }

    pub(super) fn commit(
        &mut self,
        request: &TxnRequest,
        reserve: Option<ReservePurpose>,
    ) -> Result<bool, Error> {
        self.check_space(reserve)?;
        self.check_write(request);
        let before = self.store.history.len();
        let result = self.store.txn(request);
        for row in self.store.history[before..].iter().flatten() {
            self.trace(|| {
                format!(
                    "    {} {:?} = {} {:?}",
                    row.rev.main,
                    row.key,
                    String::from_utf8_lossy(&row.value),
                    row.lease
                )
            });
        }
        result
    }

    /// Lets all boards catch up with the store.
    pub(super) fn deliver(&mut self) {
        for at in 0..self.boards.len() {
            if self.boards[at].applied < self.store.history.len()
                && !std::mem::replace(&mut self.boards[at].is_catching_up, true)
            {
                let delay = if self.now < self.boards[at].slow_until {
                    self.up_to(s(3))
                } else {
                    self.up_to(ms(10))
                };
                self.after(delay, move |world| world.catch_up(at));
            }
        }
    }
}

impl Link {
    pub(super) fn draw(
        boards: usize,
        input: &'static str,
        trigger: Trigger,
        rng: &mut Rng,
    ) -> Link {
        let if_unknown = [None, None, Some(IfUnknown::Off), Some(IfUnknown::On)][rng.usize(..4)]
            .filter(|_| input == "float");
        let inverts = input == "float" && rng.u8(..4) == 0;
        let debounce = if input == "float" && rng.u8(..4) == 0 { ms(300) } else { Duration::ZERO };
        Link {
            from: rng.usize(..boards),
            input,
            wire: Wire { trigger, inverts, debounce, if_unknown, ..Wire::default() },
        }
    }
}
