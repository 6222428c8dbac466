//! Lists what each problem does to services and devices, and words that for its alert.
//!
//! A consequence need not be a condition. A heater whose rule has lost its sensor just stays off,
//! and a limit is reported only once the rules want the output on. So every output that reads an
//! unknown device is listed from the start.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use serde::{Deserialize, Serialize};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    DEVICE_FAILED, LIMIT_UNKNOWN, MQTT_NOT_RUNNING, SERVICE_DOWN, SINGLETON_DOWN,
};
use solder_device_logic::DeviceName;

use super::causes::{Cause, Causes, is_virtual_switch};
use super::cluster::ClusterStatus;
use super::headline::name_problem;
use super::service::InstanceState;

/// An alert has to fit into a push message, so further subjects of one kind are only counted.
const NAMES_MAX: usize = 6;
const NAME_CHARS_MAX: usize = 80;

/// What has happened to the subject of a [`Consequence`], from worst to mildest.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, derive_more::Display,
)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Impact {
    #[display("No healthy instance left")]
    NoInstance,
    #[display("Running on no board")]
    SingletonStopped,
    #[display("Rules or limits lack an input")]
    InputLost,
    #[display("Also")]
    OtherProblem,
    #[display("Still served by other instances")]
    FewerInstances,
    #[display("Devices in an unknown state")]
    DeviceUnknown,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Consequence(pub(crate) Impact, pub(crate) String);

impl Consequence {
    fn new(impact: Impact, subject: &str) -> Consequence {
        Consequence(impact, subject.chars().take(NAME_CHARS_MAX).collect())
    }

    /// Tells whether the owner must learn of it, even if its cause has had an alert.
    pub(crate) fn is_serious(&self) -> bool {
        self.0 <= Impact::OtherProblem
    }

    /// Tells whether a service or a singleton is gone, which is an error whatever its cause.
    pub(crate) fn is_outage(&self) -> bool {
        self.0 <= Impact::SingletonStopped
    }

    /// Tells whether this is the outage of a service or a singleton that is known to work again.
    pub(crate) fn has_ended(&self, status: &ClusterStatus) -> bool {
        let Consequence(impact, subject) = self;
        match impact {
            Impact::NoInstance => status.services.iter().flatten().any(|instance| {
                instance.service == *subject
                    && matches!(instance.state(&status.boards), InstanceState::Healthy)
            }),
            Impact::SingletonStopped => {
                status.singletons.iter().flatten().any(|it| it.unit == *subject && it.is_running)
            }
            _ => false,
        }
    }
}

/// A condition that needs attention.
pub(crate) struct Problem<'a> {
    pub(crate) condition: &'a Condition,
    /// `None` if it is its own cause. Only such a problem has consequences.
    pub(crate) cause: Option<Cause<'a>>,
    pub(crate) consequences: BTreeSet<Consequence>,
}

impl<'a> Problem<'a> {
    /// A problem with no known cause or consequence.
    pub(crate) fn alone(condition: &'a Condition) -> Problem<'a> {
        Problem { condition, cause: None, consequences: BTreeSet::new() }
    }
}

impl<'a> Causes<'a> {
    pub(crate) fn problems(&self) -> Vec<Problem<'a>> {
        let conditions = self.status.conditions.iter().filter(|it| it.needs_attention());
        let mut problems: Vec<Problem<'a>> = conditions
            .map(|condition| Problem {
                cause: self.root_of(condition),
                ..Problem::alone(condition)
            })
            .collect();

        let mut found = self.consequences_for_devices();
        for &Problem { condition, cause, .. } in &problems {
            match cause {
                Some(Cause::Condition(root)) => found.push((root, self.as_consequence(condition))),
                None if condition.is(SERVICE_DOWN) => {
                    found.push((condition, self.as_consequence(condition)));
                }
                Some(Cause::AwaitedValue) | None => {}
            }
        }

        let by_address: BTreeMap<*const Condition, usize> = problems
            .iter()
            .enumerate()
            .map(|(index, it)| (ptr::from_ref(it.condition), index))
            .collect();
        for (root, consequence) in found {
            if let Some(&index) = by_address.get(&ptr::from_ref(root)) {
                problems[index].consequences.insert(consequence);
            }
        }
        problems
    }

    fn as_consequence(&self, condition: &Condition) -> Consequence {
        let subject = &condition.subject;

        if condition.is(SERVICE_DOWN)
            && let Some(instance) = self.instance(condition)
        {
            let is_last = condition.severity == "error";
            let impact = if is_last { Impact::NoInstance } else { Impact::FewerInstances };
            Consequence::new(impact, &instance.service)
        } else if condition.is(SINGLETON_DOWN) {
            Consequence::new(Impact::SingletonStopped, subject)
        } else if condition.is(LIMIT_UNKNOWN) {
            Consequence::new(Impact::InputLost, subject)
        } else if condition.is(DEVICE_FAILED) {
            let device = DeviceName::parse(subject).and_then(|name| self.devices.get(&name));
            let has_inputs = device.is_some_and(|device| !device.inputs.is_empty());
            let impact = if has_inputs { Impact::InputLost } else { Impact::DeviceUnknown };
            Consequence::new(impact, subject)
        } else {
            Consequence::new(Impact::OtherProblem, &name_problem(condition))
        }
    }

    /// Returns each device that a problem makes unknown, and each output that reads such a device,
    /// after the problem.
    fn consequences_for_devices(&self) -> Vec<(&'a Condition, Consequence)> {
        let mut lost_by_root: Vec<(&Condition, BTreeSet<&DeviceName>)> = Vec::new();
        for name in self.devices.keys() {
            let Some(root) = self.root_that_hides(name) else { continue };
            match lost_by_root.iter_mut().find(|(known, _)| ptr::eq(*known, root)) {
                Some((_, lost)) => {
                    lost.insert(name);
                }
                None => lost_by_root.push((root, BTreeSet::from([name]))),
            }
        }

        let mut found = Vec::new();
        for (root, lost) in lost_by_root {
            for output in self.readers_of(&lost) {
                found.push((root, Consequence::new(Impact::InputLost, &output.to_string())));
            }
            for name in lost.iter().map(ToString::to_string).filter(|name| *name != root.subject) {
                found.push((root, Consequence::new(Impact::DeviceUnknown, &name)));
            }
        }
        found
    }

    /// Returns the problem that makes a device unknown, now or once its value has expired. A
    /// virtual switch that only follows its inputs counts as a reader instead.
    fn root_that_hides(&self, name: &DeviceName) -> Option<&'a Condition> {
        let state = self.devices[name].state;
        if is_virtual_switch(state) && self.why_unreported(name, state).is_none() {
            return None;
        }

        let cause = match self.why_unknown(name) {
            Some(Cause::Condition(cause)) => cause,
            _ => self.find(&name.board, MQTT_NOT_RUNNING).filter(|_| state.has_topic())?,
        };
        match self.root_or_self(cause) {
            Cause::Condition(root) => Some(root),
            Cause::AwaitedValue => None,
        }
    }

    /// Returns the other outputs that read these devices, directly or through virtual switches.
    fn readers_of<'b>(&'b self, lost: &BTreeSet<&'b DeviceName>) -> BTreeSet<&'b DeviceName> {
        // Rules go on using the stored value of a set point.
        let mut unknown = lost.clone();
        unknown.retain(|name| !self.devices[*name].state.is_usable_set_point());

        let mut readers = BTreeSet::new();
        loop {
            let known_count = unknown.len();
            for (name, device) in self.devices.iter().filter(|(name, _)| !lost.contains(name)) {
                if device.inputs.iter().any(|input| unknown.contains(input)) {
                    readers.insert(name);
                    if is_virtual_switch(device.state) {
                        unknown.insert(name);
                    }
                }
            }
            if unknown.len() == known_count {
                return readers;
            }
        }
    }
}

/// Returns a sentence for each [`Impact`], such as `No healthy instance left: db, web`.
pub(crate) fn describe_consequences(consequences: &BTreeSet<Consequence>) -> Vec<String> {
    let mut by_impact: BTreeMap<Impact, Vec<&str>> = BTreeMap::new();
    for Consequence(impact, subject) in consequences {
        by_impact.entry(*impact).or_default().push(subject);
    }

    let sentence = |(impact, names): (Impact, Vec<&str>)| match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{impact}: {} and {} more", first.join(", "), rest.len())
        }
        _ => format!("{impact}: {}", names.join(", ")),
    };
    by_impact.into_iter().map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use solder_client::rpc::conditions::{
        ALARM_NOSPACE, BACKUP_FAILED, BOARD_OFFLINE, Code, DISK_FULL, NO_QUORUM, OUTPUT_BLOCKED,
        SERVICES_NOT_RUNNING,
    };

    use super::*;

    fn board(name: &str, codes: &[Code]) -> Value {
        let about = |code: &Code| {
            let mut condition = code.with("", "").about(name.into());
            condition.member = name.into();
            condition
        };
        let conditions: Vec<Condition> = codes.iter().map(about).collect();
        let state = if codes.contains(&BOARD_OFFLINE) { "away" } else { "good" };
        json!({"id": name, "name": name, "state": state, "conditions": conditions})
    }

    fn device(name: &str, state: Value) -> Value {
        let (board, name) = name.split_once('/').unwrap();
        json!({"board": board, "name": name, "device": state})
    }

    /// An unknown virtual switch.
    fn switch(name: &str, input: &str) -> Value {
        let rules = json!({"r": format!("on while {input}")});
        device(name, json!({"kind": "output", "virtual": true, "health": "failed", "rules": rules}))
    }

    /// An output whose limit is unknown.
    fn heater(name: &str, input: &str) -> Value {
        let control = json!({"limits": [{"condition": input}]});
        let limit = format!("while {input}");
        let mut heater =
            device(name, json!({"kind": "output", "limit": limit, "control": control}));
        heater["conditions"] = json!([LIMIT_UNKNOWN.with("", "").about(name.into())]);
        heater
    }

    fn instance(service: &str, board: &str, healthy: bool) -> Value {
        json!({"service": service, "id": service, "board": board, "instance": {"healthy": healthy}})
    }

    /// Returns each problem that is its own cause, with its consequences.
    fn alerts(parts: Value) -> Vec<String> {
        let mut status: ClusterStatus = serde_json::from_value(parts).unwrap();
        status.summarize();

        let problems = Causes::of(&status).problems();
        let describe = |Problem { condition, consequences, .. }: &Problem<'_>| {
            let name = format!("{} {}", condition.code, condition.subject);
            [vec![name], describe_consequences(consequences)].concat().join(". ")
        };
        problems.iter().filter(|problem| problem.cause.is_none()).map(describe).collect()
    }

    #[test]
    fn an_offline_board_explains_only_what_depends_on_it() {
        let mut blocked = device("a/pump", json!({"kind": "output"}));
        blocked["conditions"] = json!([OUTPUT_BLOCKED.with("", "").about("a/pump".into())]);

        let found = alerts(json!({
            "boards": [board("a", &[]), board("b", &[BOARD_OFFLINE])],
            "devices": [
                device("b/temp", json!({"kind": "sensor"})),
                switch("a/frost", "b/temp below 3"),
                heater("a/heater", "a/frost on"),
                blocked,
            ],
            "services": [
                instance("db", "b", true), instance("web", "a", true), instance("web", "b", true),
            ],
            "singletons": [
                {"unit": "job", "boards": {"b": ""}},
                {"unit": "broken", "boards": {"a": "exit status 1", "b": ""}},
            ],
        }));

        let offline = "board-offline b. No healthy instance left: db. Running on no board: job. \
                       Rules or limits lack an input: a/frost, a/heater. Still served by other \
                       instances: web. Devices in an unknown state: b/temp";
        assert_eq!(found, ["singleton-down broken", offline, "output-blocked a/pump"]);
    }

    #[test]
    fn a_failed_sensor_explains_its_readers_and_an_awaited_value_is_no_problem() {
        let with_sensor = |sensor| {
            alerts(json!({
                "boards": [board("a", &[])],
                "devices": [
                    device("a/temp", sensor),
                    switch("a/frost", "a/temp below 3 while a/latch off"),
                    switch("a/latch", "a/frost on"),
                    heater("a/heater", "a/temp below 30"),
                ],
            }))
        };

        assert_eq!(
            with_sensor(json!({"kind": "sensor", "health": "failed"})),
            ["device-failed a/temp. Rules or limits lack an input: a/frost, a/heater, a/latch"]
        );
        let awaited = json!({"kind": "sensor", "health": "failed", "awaits_value": true});
        assert_eq!(with_sensor(awaited), [""; 0]);
    }

    #[test]
    fn a_broker_explains_only_the_devices_that_are_not_subscribed() {
        let topic = |flag| json!({"line": "mqtt t", "health": "failed", "unsubscribed": flag});

        let found = alerts(json!({
            "boards": [board("a", &[MQTT_NOT_RUNNING]), board("b", &[MQTT_NOT_RUNNING])],
            "devices": [
                device("a/invalid", topic(false)),
                device("b/temp", topic(true)),
                heater("a/heater", "b/temp below 30"),
            ],
        }));

        let broker = "mqtt-not-running a. Rules or limits lack an input: a/heater. Also: mqtt not \
                      running (b). Devices in an unknown state: b/temp";
        assert_eq!(found, [broker, "device-failed a/invalid"]);
    }

    #[test]
    fn a_full_disk_or_a_lost_quorum_explains_what_cannot_be_written() {
        let full = [DISK_FULL, BACKUP_FAILED, SERVICES_NOT_RUNNING];
        assert_eq!(
            alerts(json!({"boards": [board("a", &full)]})),
            ["disk-full a. Also: backup failed (a), services not running (a)"]
        );

        let boards = [board("a", &[ALARM_NOSPACE, DISK_FULL]), board("b", &[ALARM_NOSPACE])];
        let devices = [device("a/temp", json!({})), heater("b/heater", "a/temp below 30")];
        let alarm = "alarm-nospace a. Rules or limits lack an input: b/heater. Also: alarm nospace \
                     (b), disk full (a)";
        let parts = json!({"cluster": {"asked": "a"}, "boards": boards, "devices": devices});
        assert_eq!(alerts(parts), [alarm]);

        let found = alerts(json!({
            "cluster": {"conditions": [NO_QUORUM.with("", "")]},
            "boards": [board("a", &[]), board("b", &[BOARD_OFFLINE])],
            "singletons": [{"unit": "job", "is_unknown": true}],
        }));
        assert_eq!(found, ["no-quorum cluster. Running on no board: job. Also: board offline (b)"]);
    }
}
