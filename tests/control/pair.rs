//! Two boards and a cluster that respond instantly, for tests that cover hours or years.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::tz::TimeZone;
use solder_base::types::{Bugs, KeyRange, LeaseId, TxnOp, TxnRequest};
use solder_control::device::controller::{
    Config, Controller, DeviceSpec, Dimming, Effect, Guards, Role, SavedOutputs, SensorSpec,
    WallClock,
};
use solder_control::device::txn::{delete, put};
use solder_control::device::{
    Action, BoardList, Calendar, EffectError, Failure, KeyRow, Location, Outcome, Report,
};

use super::store::Store;
use super::world::s;

pub(super) const HALL: usize = 0;
pub(super) const SHED: usize = 1;

/// Renewals would dominate a year, so tests end a lease with [`Pair::expire`].
pub(super) const LEASE_TTL: Duration = s(400 * 86_400);

#[derive(Default)]
pub(super) struct Board {
    name: &'static str,
    pub(super) devices: BTreeMap<String, DeviceSpec>,
    controller: Option<Controller>,
    started: Duration,
    starts: u64,
    pub(super) is_connected: bool,
    pub(super) has_lost_keys: bool,
    watched: usize,
    lease: LeaseId,
    live_file: SavedOutputs,
    pub(super) durable_file: SavedOutputs,
    guard_file: Guards,
    pub(super) durable_writes: u64,
}

pub(super) struct Pair {
    pub(super) store: Store,
    pub(super) boards: [Board; 2],
    pub(super) now: Duration,
    pub(super) calendar: Calendar,
    /// What the clocks showed at time zero. `None`: they are not trusted.
    pub(super) clock_s: Option<i64>,
    /// A sensor without a value fails.
    pub(super) values: BTreeMap<String, f64>,
    /// The level of each input and output.
    pub(super) levels: BTreeMap<String, bool>,
    /// How often each output has come on.
    pub(super) starts: BTreeMap<String, u64>,
    pub(super) wakeups: u64,
    /// The output whose driver fails.
    pub(super) broken: Option<&'static str>,
    last_reply: Option<Outcome>,
}

pub(super) fn sensor(interval: Duration, retries: u32) -> Role {
    let (unit, time_limit) = (String::new(), s(10));
    Role::Sensor(SensorSpec {
        unit,
        interval,
        time_limit,
        min_change: 0.0,
        retries,
        is_program: false,
    })
}

pub(super) fn calendar(zone: &str, location: &str) -> Calendar {
    Calendar {
        zone: TimeZone::posix(zone).expect("a time zone"),
        location: Location::parse(location).ok(),
    }
}

pub(super) fn unix_s(time: &str) -> i64 {
    time.parse::<jiff::Timestamp>().expect("a time").as_second()
}

impl Pair {
    /// The boards are off. Device names must be unique in the pair.
    pub(super) fn new(calendar: Calendar, clock_s: i64, devices: Vec<(usize, &str, Role)>) -> Pair {
        let mut boards = ["hall", "shed"].map(|name| Board { name, ..Board::default() });
        for (at, name, role) in devices {
            boards[at]
                .devices
                .insert(name.to_owned(), DeviceSpec::new(name, role, Dimming::Unsupported));
        }
        let (store, now, values, levels, starts, wakeups) = Default::default();
        Pair {
            store,
            boards,
            now,
            calendar,
            clock_s: Some(clock_s),
            values,
            levels,
            starts,
            wakeups,
            broken: None,
            last_reply: None,
        }
    }

    pub(super) fn start(&mut self, at: usize) {
        let rows = Vec::from_iter(self.store.rows.values().cloned());
        self.start_offline(at, &rows);
        self.connect(at, true);
    }

    /// Starts a board without a quorum. `rows` are the keys in its own store.
    pub(super) fn start_offline(&mut self, at: usize, rows: &[KeyRow]) {
        let board = &mut self.boards[at];
        board.starts += 1;
        board.watched = self.store.history.len();
        let config = Config {
            board: board.name.to_owned(),
            has_always_stamped: false,
            start_number: board.starts,
            list: BoardList::default(),
            devices: board.devices.clone(),
            allows_free_lines: false,
            report_bytes_per_day: 20_000_000,
            lease_ttl: LEASE_TTL,
            guards: Some(board.guard_file.clone()),
            bugs: Bugs::default(),
        };
        let local = board.durable_file.clone().into_iter().chain(board.live_file.clone()).collect();
        board.controller = Some(Controller::new(config, rows, local, &board.durable_file));
        (board.started, board.is_connected) = (self.now, false);
        self.settle();
    }

    pub(super) fn connect(&mut self, at: usize, is_connected: bool) {
        self.boards[at].is_connected = is_connected;
        self.with(at, |controller, now| controller.set_quorum(now, is_connected));
    }

    /// The board's watch ends, and it can never read the keys again.
    pub(super) fn lose_keys(&mut self, at: usize) {
        self.boards[at].has_lost_keys = true;
        self.with(at, |controller, _| controller.watch_lost());
    }

    pub(super) fn stop(&mut self, at: usize) {
        self.with(at, |controller, _| controller.stop());
        assert!(
            self.boards[at].controller.take().is_some_and(|controller| controller.has_stopped())
        );
    }

    /// The process dies, and `solder fail-safe` switches off what had a deadline.
    pub(super) fn crash(&mut self, at: usize) {
        self.boards[at].controller = None;
        let timed = self.boards[at].live_file.iter().filter(|(_, saved)| saved.timed);
        self.levels.extend(timed.map(|(name, _)| (name.clone(), false)));
    }

    pub(super) fn cut_power(&mut self, at: usize) {
        let board = &mut self.boards[at];
        (board.controller, board.live_file) = Default::default();
        let outputs = board.devices.iter().filter(|(_, spec)| matches!(spec.role, Role::Output(_)));
        self.levels.extend(outputs.map(|(name, _)| (name.clone(), false)));
    }

    /// The cluster notices that a board is gone.
    pub(super) fn expire(&mut self, at: usize) {
        self.store.expire_lease(self.boards[at].lease);
        self.settle();
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.levels.get(name) == Some(&true)
    }

    pub(super) fn report(&self, device: &str) -> Report {
        serde_json::from_str(&self.store.text(&format!("devices/{device}/info"))).expect("a report")
    }

    pub(super) fn put(&mut self, key: &str, value: &str) {
        self.write(put(format!("devices/{key}").as_str().into(), value, LeaseId::NONE));
    }

    pub(super) fn delete(&mut self, key: &str) {
        self.write(delete(KeyRange::single(format!("devices/{key}").as_bytes())));
    }

    /// Moves a value to another key in one transaction, as a rename does.
    pub(super) fn move_key(&mut self, from: &str, to: &str) {
        let [from, to] = [from, to].map(|key| format!("devices/{key}"));
        let success = vec![
            delete(KeyRange::single(from.as_bytes())),
            put(to.as_str().into(), &*self.store.text(&from), LeaseId::NONE),
        ];
        self.store.txn(&TxnRequest { success, ..TxnRequest::default() }).expect("no lease");
        self.settle();
    }

    fn write(&mut self, op: TxnOp) {
        self.store
            .txn(&TxnRequest { success: vec![op], ..TxnRequest::default() })
            .expect("no lease");
        self.settle();
    }

    pub(super) fn command(&mut self, at: usize, name: &str, text: &str) {
        let action = Action::parse(text).expect("an action");
        self.with(at, |controller, now| {
            controller.command(now, name, action, "a test", 1).expect("accepted")
        });
    }

    /// Gives a command that must fail, and returns why it does.
    pub(super) fn rejected(&mut self, at: usize, name: &str, text: &str) -> Failure {
        let action = Action::parse(text).expect("an action");
        let mut result = Ok(());
        self.last_reply = None;
        self.with(at, |controller, now| {
            result = controller.command(now, name, action, "a test", 1)
        });

        match (result, self.last_reply.take()) {
            (Err(failure), _) | (_, Some(Outcome::Failed(failure))) => failure,
            (_, outcome) => panic!("{text:?} was not rejected: {outcome:?}"),
        }
    }

    pub(super) fn set_input(&mut self, at: usize, name: &str, is_on: bool) {
        self.levels.insert(name.to_owned(), is_on);
        self.with(at, |controller, now| controller.input_changed(now, name, is_on, 1));
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.run_until(self.now + time);
    }

    pub(super) fn run_until(&mut self, end: Duration) {
        let wakeup =
            |board: &Board| Some(board.started + board.controller.as_ref()?.next_wakeup()?);
        while let Some(at) = self.boards.iter().filter_map(wakeup).min().filter(|at| *at <= end) {
            (self.now, self.wakeups) = (at, self.wakeups + 1);
            self.settle();
        }
        self.now = end;
    }

    pub(super) fn with(&mut self, at: usize, event: impl FnOnce(&mut Controller, Duration)) {
        let now = self.now - self.boards[at].started;
        self.boards[at]
            .controller
            .iter_mut()
            .zip([event])
            .for_each(|(controller, event)| event(controller, now));
        self.settle();
    }

    /// Runs both controllers until nothing more happens at this instant.
    pub(super) fn settle(&mut self) {
        let is_busy = (0..1000).all(|_| self.poll(HALL) | self.poll(SHED));
        assert!(!is_busy, "the controllers do not come to rest");
    }

    /// Returns whether there were effects.
    fn poll(&mut self, at: usize) -> bool {
        let (board, store) = (&mut self.boards[at], &mut self.store);
        let Some(controller) = &mut board.controller else { return false };
        let now = self.now - board.started;
        let zero_ms = self.clock_s.map(|clock_s| clock_s * 1000 + board.started.as_millis() as i64);
        let trusted = |zero_ms| WallClock::Trusted(zero_ms, self.calendar.clone());
        controller.set_wall_clock(zero_ms.map_or(WallClock::Untrusted, trusted));
        if board.is_connected {
            let watched = std::mem::replace(&mut board.watched, store.history.len());
            controller.keys_changed(now, &store.history[watched..].concat());
        }
        let effects = controller.poll(now);
        let is_busy = !effects.is_empty();
        for effect in effects {
            match effect {
                Effect::Drive(name, _) if self.broken == Some(&name) => {
                    controller.driven(now, &name, Err(EffectError::new("it is broken")));
                }
                Effect::Drive(name, level) => {
                    let was_on = self.levels.insert(name.clone(), level.is_on()) == Some(true);
                    *self.starts.entry(name.clone()).or_default() +=
                        u64::from(level.is_on() && !was_on);
                    controller.driven(now, &name, Ok(()));
                }
                Effect::OpenInput(name) => {
                    controller.opened(now, &name, Ok(self.levels.get(&name) == Some(&true)))
                }
                Effect::Measure(name) => {
                    controller.measured(
                        now,
                        &name,
                        self.values.get(&name).copied().ok_or(EffectError::new("it is broken")),
                    );
                }
                Effect::Sync if board.has_lost_keys => {}
                Effect::Sync => {
                    board.watched = store.history.len();
                    controller.synced(now, &Vec::from_iter(store.rows.values().cloned()));
                }
                Effect::Lease(lease) => {
                    let kept = store.keep_lease(self.now, lease, LEASE_TTL);
                    board.lease = *kept.as_ref().unwrap_or(&board.lease);
                    controller.leased(now, kept);
                }
                Effect::Write { request, devices, .. } => {
                    controller.written(now, &devices, store.txn(&request).map(drop))
                }
                Effect::Save { all, durable } => {
                    board.durable_writes += u64::from(durable.is_some());
                    (board.live_file, board.durable_file) =
                        (all, durable.unwrap_or(board.durable_file.clone()));
                    controller.saved(now, Ok(()));
                }
                Effect::SaveGuards(guards) => {
                    board.durable_writes += 1;
                    board.guard_file = guards;
                    controller.guards_saved(now, Ok(()));
                }
                Effect::Reply { outcome, .. } => self.last_reply = Some(outcome),
                Effect::CheckLease(_) => {}
                Effect::SimulatePress(..) | Effect::Configure(..) => {
                    panic!("nothing has asked for {effect:?}")
                }
            }
        }
        is_busy
    }
}
