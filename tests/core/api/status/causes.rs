//! Which problem explains which other problems.

use serde_json::{Value, json};
use solder_api::status::{Causes, Problem, describe_consequences};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    ALARM_NOSPACE, BACKUP_FAILED, BOARD_OFFLINE, Code, DISK_FULL, LIMIT_UNKNOWN, MQTT_NOT_RUNNING,
    NO_QUORUM, OUTPUT_BLOCKED, SERVICES_NOT_RUNNING,
};

use super::status_from;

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
    let mut heater = device(name, json!({"kind": "output", "limit": limit, "control": control}));
    heater["conditions"] = json!([LIMIT_UNKNOWN.with("", "").about(name.into())]);
    heater
}

fn instance(service: &str, board: &str, healthy: bool) -> Value {
    json!({"service": service, "id": service, "board": board, "instance": {"healthy": healthy}})
}

/// Returns each problem that is its own cause, with its consequences.
fn alerts(parts: Value) -> Vec<String> {
    let mut status = status_from(&parts);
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
