//! Checks that no output is on because of a value from a dead MQTT sender, while the board, the
//! broker and the sender restart. The board runs the real inbox and the real controller.
//!
//! ```text
//!   sender --> remote broker --bridge--> broker --> inbox --+--> full --> pump    while it is off
//!                                                           '--> temp --> heater  while below 5
//! ```
//!
//! The *truth* is what the sender has published during its current connection, until its broker
//! has noticed that it is dead. An output may be on only if the truth has called for that within
//! [`LAG`].
//!
//! These cases are excluded, because no subscriber can recognize them:
//!
//! - A crashed broker restores an outdated `online` from its disk.
//! - The sender dies or changes while the bridge is down. The truth changes once the bridge is back.
//! - The bridge breaks between a sender's `online` and its first states.

mod broker;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{env, fmt, mem};

use solder_device_logic::controller::{Controller, NoValue, NumberSpec, Role};
use solder_device_logic::{EffectError, Number, NumberRange, OutputRules};
use solder_device_runtime::mqtt::{
    Inbox, MqttInput, MqttInputKind, MqttInputs, MqttNumber, TopicMessage,
};
use solder_device_runtime::{DeviceConfig, HardwareKind};
use test_support::random;

use self::broker::{Broker, Packet};
use super::SingleBoard;
use crate::sim::Counts;
use crate::sim::runner::assert_coverage;
use crate::time::{millis, secs};

const SEEDS: Range<u64> = 0..450;

/// The board receives one packet in this time.
const TICK: Duration = millis(25);
const FAULT_PHASE: Duration = secs(200);
/// Covers the packets that wait for the board, and the inbox's own delays.
const LAG: Duration = secs(1);
const MAX_AGE: Duration = secs(20);

const FULL: &str = "shed/cistern/full";
const TEMP: &str = "shed/cistern/temp";
const AVAILABILITY: &str = "shed/cistern/availability";
/// Zigbee2MQTT has its last will here, and not on the sensor's availability topic.
const BRIDGE_STATE: &str = "shed/bridge/state";

/// What the sender has published. `None`: nothing yet, or it is dead.
#[derive(Clone, Copy, Default)]
struct Model {
    is_full: Option<bool>,
    /// With the time of its message.
    temp: Option<(i32, Duration)>,
}

#[derive(Clone, Copy, PartialEq)]
enum SenderState {
    Offline,
    /// It has published `online`, and publishes its states at this time.
    Connecting(Duration),
    Online,
    /// The broker notices that at this time.
    Dead(Duration),
}

struct World {
    rng: fastrand::Rng,
    /// The inbox only compares instants, so this origin does not affect a run.
    origin: Instant,
    now: Duration,
    counts: Counts,

    sender: SenderState,
    will_topic: &'static str,
    is_full: bool,
    remote: Broker,
    remote_model: Model,
    is_bridge_up: bool,
    broker: Broker,
    model: Model,

    inputs: MqttInputs,
    inbox: Inbox,
    is_connected: bool,
    hall: SingleBoard,
    is_on: BTreeMap<String, bool>,
    /// When the truth last called for each output.
    justified_at: BTreeMap<&'static str, Duration>,
}

fn inputs(availability: Option<&str>) -> MqttInputs {
    let input = |topic: &str, kind| MqttInput {
        topic: topic.to_owned(),
        field: None,
        filter: None,
        availability: availability.map(str::to_owned),
        kind,
    };

    let max_age_ms = Some(MAX_AGE.as_millis() as u64);
    let range = NumberRange { max: Number(30.0), max_age_ms, ..NumberRange::default() };
    let spec = NumberSpec { range, unit: String::new(), initial: None };
    let number = MqttNumber { spec, scale: Number(1.0), offset: Number(0.0) };
    MqttInputs::from([
        ("full".to_owned(), input(FULL, MqttInputKind::Switch { max_age: None })),
        ("temp".to_owned(), input(TEMP, MqttInputKind::Number(number))),
    ])
}

fn start_board(inputs: &MqttInputs) -> SingleBoard {
    let mut hall = SingleBoard::default();
    for (name, input) in inputs {
        let config = DeviceConfig::new(&input.line(), HardwareKind::Mqtt(input.clone()));
        hall.devices.insert(name.clone(), config.spec());
    }
    hall.add("pump", Role::Output(OutputRules::default()));
    hall.add("heater", Role::Output(OutputRules::default()));

    hall.put("hall/pump/rule/fill", "on while hall/full off");
    hall.put("hall/heater/rule/frost", "on while hall/temp below 5 until 6");
    hall.start();
    hall
}

/// The sender, the brokers and the bridge.
impl World {
    fn new(seed: u64, availability: Option<&str>) -> World {
        let mut rng = fastrand::Rng::with_seed(seed);
        let origin = Instant::now();
        let inputs = inputs(availability);
        World {
            will_topic: if rng.bool() { AVAILABILITY } else { BRIDGE_STATE },
            rng,
            origin,
            now: Duration::ZERO,
            counts: Counts::new(),
            sender: SenderState::Offline,
            is_full: false,
            remote: Broker::default(),
            remote_model: Model::default(),
            is_bridge_up: true,
            broker: Broker::default(),
            model: Model::default(),
            inbox: Inbox::new(inputs.clone(), origin),
            is_connected: false,
            hall: start_board(&inputs),
            inputs,
            is_on: BTreeMap::new(),
            justified_at: BTreeMap::new(),
        }
    }

    /// Returns true once in this many seconds, on average.
    fn every(&mut self, seconds: u64) -> bool {
        self.rng.u128(..secs(seconds).as_millis()) < TICK.as_millis()
    }

    fn count(&mut self, event: &'static str) {
        self.trace(format_args!("{event}"));
        *self.counts.entry(event).or_default() += 1;
    }

    fn trace(&self, event: fmt::Arguments<'_>) {
        if env::var_os("TRACE").is_some() {
            eprintln!("{:?} {event}", self.now);
        }
    }

    fn publish(&mut self, topic: &str, payload: &str) {
        self.trace(format_args!("{topic} {payload}, bridged: {}", self.is_bridge_up));
        self.remote.publish(topic, payload);
        if self.is_bridge_up {
            self.broker.publish(topic, payload);
        }
    }

    fn publish_full(&mut self) {
        self.remote_model.is_full = Some(self.is_full);
        self.publish(FULL, if self.is_full { "ON" } else { "OFF" });
    }

    fn publish_temp(&mut self) {
        let temp = if self.rng.bool() { 2 } else { 20 };
        self.remote_model.temp = Some((temp, self.now));
        self.publish(TEMP, &temp.to_string());
    }

    fn publish_will(&mut self) {
        self.sender = SenderState::Offline;
        self.remote_model = Model::default();
        self.publish(self.will_topic, "offline");
    }

    fn connect_sender(&mut self) {
        self.sender = SenderState::Connecting(self.now + millis(self.rng.u64(..3000)));
        self.publish(self.will_topic, "online");
        self.publish(AVAILABILITY, "online");
    }

    fn run_sender(&mut self) {
        if self.every(8) {
            self.is_full = !self.is_full;
            if self.sender == SenderState::Online {
                self.publish_full();
            }
        }

        let state = self.sender;
        match state {
            SenderState::Offline if self.every(8) => self.connect_sender(),
            SenderState::Connecting(at) if at <= self.now => {
                self.sender = SenderState::Online;
                self.publish_full();
                self.publish_temp();
            }
            SenderState::Online if self.every(5) => self.publish_temp(),
            SenderState::Dead(at) if at <= self.now => self.publish_will(),
            _ => {}
        }
    }

    /// A bridge sends the retained messages as new ones. Those of a live sender are its word.
    fn connect_bridge(&mut self) {
        self.count("bridge connections");
        self.is_bridge_up = true;
        let mut messages = Vec::from_iter(self.remote.retained.clone());
        self.rng.shuffle(&mut messages);
        for (topic, payload) in &messages {
            self.broker.publish(topic, payload);
        }

        if self.sender == SenderState::Offline {
            self.count("bridges to a dead sender");
        } else {
            let retained = &self.remote.retained;
            self.remote_model = Model {
                is_full: retained.get(FULL).map(|state| state == "ON"),
                temp: retained.get(TEMP).map(|temp| (temp.parse().unwrap(), self.now)),
            };
        }
    }

    /// A broker that stops publishes the last wills. Without persistence, it forgets everything.
    fn restart_brokers(&mut self) {
        self.count("broker restarts");
        self.disconnect_board();
        if self.sender != SenderState::Offline {
            self.publish_will();
        }

        if self.rng.bool() {
            self.remote.retained.clear();
            self.broker.retained.clear();
            self.model = Model::default();
        }
    }

    fn inject_faults(&mut self) {
        if self.sender == SenderState::Online && self.every(20) {
            self.count("sender deaths");
            self.sender = SenderState::Dead(self.now + millis(self.rng.u64(..5000)));
        }
        let is_connecting = matches!(self.sender, SenderState::Connecting(_));
        if self.is_bridge_up && !is_connecting && self.every(50) {
            self.model = self.remote_model;
            self.is_bridge_up = false;
        }
        if self.every(80) {
            self.restart_brokers();
        }

        if self.every(60) {
            self.disconnect_board();
        }
        if self.every(50) {
            self.restart_board();
        }
        if self.is_connected && self.every(40) {
            self.count("reloads");
            self.inbox.replace_inputs(self.inputs.clone());
            self.broker.subscribe(self.inbox.topics(), &mut self.rng);
        }
    }
}

/// The board.
impl World {
    fn restart_board(&mut self) {
        self.count("board restarts");
        if self.rng.bool() {
            self.hall.stop();
        }
        self.broker.disconnect_subscriber();
        self.is_connected = false;

        self.hall.restart_counts.clear();
        self.hall.start();
        self.inbox = Inbox::new(self.inputs.clone(), self.origin + self.now);
    }

    fn disconnect_board(&mut self) {
        self.broker.disconnect_subscriber();
        self.is_connected = false;
        let cause = NoValue::Unsubscribed(EffectError::new("no connection"));
        self.inbox.unsubscribed(self.origin + self.now, &cause);
    }

    /// Does what the subscriber does.
    fn run_board(&mut self) {
        let now = self.origin + self.now;
        if !self.is_connected && self.every(1) {
            self.is_connected = true;
            self.broker.subscribe(self.inbox.topics(), &mut self.rng);
        }

        match self.broker.outgoing.pop_front() {
            Some(Packet::Subscribed(topic)) => self.inbox.subscribed(now, &topic, true),
            Some(Packet::Message { topic, payload, is_retained }) => {
                let payload = payload.as_bytes();
                self.inbox.receive(
                    now,
                    &TopicMessage { topic: &topic, payload, is_retained, sent_at: now },
                );
            }
            None => {}
        }

        if self.inbox.due_at().is_some_and(|at| at <= now) {
            self.broker.subscribe(self.inbox.take_retained_requests(now), &mut self.rng);
            self.deliver(now);
        }

        // Polling an idle controller at each tick would take most of the run.
        self.hall.uptime += TICK;
        let wakeup = self.hall.controller.as_ref().and_then(Controller::next_wakeup);
        if wakeup.is_some_and(|at| at <= self.hall.uptime) {
            self.hall.run_until_idle();
        }
    }

    fn deliver(&mut self, now: Instant) {
        for device in self.inbox.take_batch(now) {
            for update in device.updates {
                self.trace(format_args!("{} gets {:?}", device.name, update.result));
                self.hall.with_controller(|controller, uptime| {
                    controller.topic_changed(
                        uptime,
                        &device.name,
                        update.result,
                        now - update.sent_at,
                    );
                });
            }
        }
        self.inbox.delivered(now);
    }

    fn check_outputs(&mut self) -> Result<(), String> {
        if self.model.is_full == Some(false) {
            self.justified_at.insert("pump", self.now);
        }
        if self.model.temp.is_some_and(|(temp, at)| temp < 5 && self.now < at + MAX_AGE) {
            self.justified_at.insert("heater", self.now);
        }

        // An output that is on only for an instant counts too.
        let mut were_on = self.is_on.clone();
        for call in mem::take(&mut self.hall.calls) {
            let (name, level) = call.split_once(' ').unwrap();
            self.is_on.insert(name.to_owned(), level == "on");
            if level == "on" {
                self.count("starts");
                were_on.insert(name.to_owned(), true);
            }
        }

        for (name, _) in were_on.iter().filter(|(_, was_on)| **was_on) {
            if self.justified_at.get(name.as_str()).is_none_or(|&at| self.now > at + LAG) {
                return Err(format!("at {:?}, the {name} is on without a current value", self.now));
            }
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += TICK;
        if !self.is_bridge_up && self.every(12) {
            self.connect_bridge();
        }
        if self.is_bridge_up {
            self.model = self.remote_model;
        }

        self.run_board();
        self.check_outputs()
    }

    /// Caution must not last: the switch gets its state back, although the sender repeats nothing.
    fn check_recovery(&mut self) -> Result<(), String> {
        while self.sender != SenderState::Online || !self.is_bridge_up {
            self.run_sender();
            self.step()?;
        }

        self.restart_board();
        let deadline = self.now + secs(60);
        let expected = if self.is_full { "on" } else { "off" };
        while self.hall.get("hall/full") != expected || !self.is_connected {
            self.step()?;
            if self.now > deadline {
                return Err(format!(
                    "the switch is not {expected}: {:?}",
                    self.hall.report("full")
                ));
            }
        }
        Ok(())
    }
}

fn simulate(seed: u64, availability: Option<&str>) -> Result<Counts, String> {
    let mut world = World::new(seed, availability);
    while world.now < FAULT_PHASE {
        world.run_sender();
        world.inject_faults();
        world.step()?;
    }

    world.check_recovery()?;
    Ok(world.counts)
}

#[test]
fn no_output_is_on_because_of_a_dead_sender() {
    let seeds = random::seed_range(SEEDS);
    let mut total = Counts::new();
    let add = |counts: Counts| {
        for (event, count) in counts {
            *total.entry(event).or_default() += count;
        }
    };
    random::run_seeds(seeds.clone(), |seed| simulate(seed, Some(AVAILABILITY)), add);

    if seeds.start == SEEDS.start && seeds.end >= SEEDS.end / 3 {
        let faults = ["sender deaths", "broker restarts", "board restarts", "reloads"];
        assert_coverage(&total, &faults, 50);
        assert_coverage(&total, &["starts", "bridges to a dead sender"], 20);
    }
}

#[test]
fn the_check_finds_a_dead_sender_without_availability() {
    let error = simulate(0, None).unwrap_err();
    assert!(error.contains("is on without a current value"), "{error}");
}
