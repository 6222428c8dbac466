//! An output with several rules switches as it did in version 0.2.0.
//!
//! Each line of `tests/data/rules-0.2.0.jsonl` is a random run that was recorded from that
//! version's controller. The test replays the steps, and compares a relay with the recording after
//! each step. In the middle of a run, both boards are upgraded: they lose power, and continue with
//! the keys and the state file that the old controller wrote.
//!
//! The runs avoid the cases that have changed on purpose: `off for`, redundant commands and removed
//! rules.
//!
//! A *rule* switches an output by an input, a sensor or the time of day. The fixture `BoardPair`
//! runs the real device controllers of two boards, `hall` and `shed`, with fake hardware and
//! virtual time. The relay is in the shed.

use std::fs;
use std::time::Duration;

use serde::Deserialize;
use solder_base::types::{KeyRev, LeaseId};
use solder_device_logic::controller::{Role, SavedOutputs};
use solder_device_logic::{KeyRow, Level, OutputRules};
use test_support::repo_path;

use super::{BoardPair, HALL, INPUT, SHED, sensor};
use crate::store::SimStore;
use crate::time::{millis, secs};

/// The time after each step, in which both sensors are read. The odd fraction keeps timers from
/// ending at the same instant.
const STEP_TIME: Duration = millis(61_013);

/// The first difference of each run that has one.
const CORRECTED: [&str; 8] = [
    // A start ends a manual "on" against the rules.
    "line 11, step 10: the relay is off",
    "line 20, step 23: the relay is off",
    "line 25, step 21: the relay is off",
    // At the end of `on for`, version 0.2.0 left the relay off although its follow wire was on.
    "line 43, step 25: the relay is on",
    // As in line 11.
    "line 48, step 21: the relay is off",
    // A plain "off" against a threshold outlasts a power cut.
    "line 58, step 12: the relay is off",
    // As in line 43.
    "line 73, step 11: the relay is on",
    // The schedule has taken over from a manual "on", so the relay goes off during the restart.
    "line 86, step 11: the relay has gone on more often",
];

#[derive(Deserialize)]
struct RecordedRun {
    /// The relay's safety setting that switches it off after this time.
    longest_on_s: Option<u64>,
    steps: Vec<RecordedStep>,
}

/// In the file, this is an array of the three fields.
#[derive(Deserialize)]
struct RecordedStep {
    step: Step,
    /// Whether the relay was on after the step.
    is_on: bool,
    /// How often the relay had gone on since the start of the run.
    on_count: u64,
}

#[derive(Deserialize)]
enum Step {
    /// A key of the relay, and its value.
    Put(String, String),
    /// A board, and the name of its input.
    Flip(usize, String),
    /// A sensor, and its new value. `None` makes the sensor fail.
    Measure(String, Option<f64>),
    Command(String),
    /// A time in seconds.
    Wait(u64),
    Restart,
    PowerCut,
    /// The store's revision, its keys, and the shed's state file, as version 0.2.0 left them.
    Upgrade {
        revision: usize,
        keys: Vec<RecordedKey>,
        file: SavedOutputs,
    },
}

/// In the file, this is an array of the three fields.
#[derive(Deserialize)]
struct RecordedKey {
    revision: i64,
    key: String,
    value: String,
}

#[test]
#[ignore = "slow"]
fn several_rules_switch_as_in_version_0_2() {
    let path = repo_path("tests/data/rules-0.2.0.jsonl");
    let recording = fs::read_to_string(path).unwrap();
    assert!(!recording.is_empty());

    let mut differences = Vec::new();
    for (index, line) in recording.lines().enumerate() {
        let run = serde_json::from_str(line).unwrap();
        if let Err(difference) = replay(&run) {
            differences.push(format!("line {}, {difference}", index + 1));
        }
    }
    assert_eq!(differences, CORRECTED);
}

/// The error describes the first step after which the relay differs from the recording.
fn replay(run: &RecordedRun) -> Result<(), String> {
    let mut pair = setup(run.longest_on_s.map(secs));
    let mut last_recorded_count = 0;

    for (index, recorded) in run.steps.iter().enumerate() {
        // The relay may switch on less often than it did, because that only omits a glitch.
        // The bound is the count so far, plus what the recording has added in this step.
        let on_count_max = pair.on_count("relay") + recorded.on_count - last_recorded_count;
        last_recorded_count = recorded.on_count;

        apply(&mut pair, &recorded.step);
        let is_on = pair.is_on_after("relay", STEP_TIME);

        if is_on != recorded.is_on {
            return Err(format!("step {index}: the relay is {}", Level::from(is_on)));
        }
        if pair.on_count("relay") > on_count_max {
            return Err(format!("step {index}: the relay has gone on more often"));
        }
    }
    Ok(())
}

/// Returns the boards with which the runs were recorded.
fn setup(longest_on: Option<Duration>) -> BoardPair {
    let mut pair = BoardPair::new();
    pair.add(HALL, "far", sensor(secs(60)));
    pair.add(HALL, "door", INPUT);
    pair.add(SHED, "near", sensor(secs(60)));
    pair.add(SHED, "switch", INPUT);
    pair.add(SHED, "window", INPUT);
    pair.add(SHED, "relay", Role::Output(OutputRules { longest_on, ..OutputRules::default() }));
    pair.set_reading("near", 22.0);
    pair.set_reading("far", 22.0);
    pair.start_both();
    pair
}

fn apply(pair: &mut BoardPair, step: &Step) {
    match step {
        Step::Put(key, value) => pair.put(&format!("shed/relay/{key}"), value),
        Step::Flip(board, input) => pair.set_input(*board, input, Level::from(!pair.is_on(input))),
        Step::Measure(sensor, Some(value)) => pair.set_reading(sensor, *value),
        Step::Measure(sensor, None) => pair.break_sensor(sensor),
        Step::Command(command) => pair.command(SHED, "relay", command),
        Step::Wait(seconds) => pair.wait(secs(*seconds)),
        Step::Restart => {
            pair.stop(SHED);
            pair.start(SHED);
        }
        Step::PowerCut => pair.power_cycle(SHED),
        Step::Upgrade { revision, keys, file } => {
            pair.cut_power(HALL);
            pair.cut_power(SHED);
            pair.boards[HALL].record = Default::default();
            pair.boards[SHED].record = Default::default();
            pair.store = restore_store(*revision, keys);
            pair.boards[SHED].durable_file = file.clone();
            pair.start_both();
        }
    }
}

fn restore_store(revision: usize, keys: &[RecordedKey]) -> SimStore {
    let mut store = SimStore::default();
    // The store derives its revision from the length of its history.
    store.history.resize(revision, Vec::new());
    for recorded in keys {
        let row = KeyRow {
            rev: KeyRev::new(recorded.revision, 0),
            key: recorded.key.as_str().into(),
            value: recorded.value.as_str().into(),
            lease: LeaseId::NONE,
            tombstone: false,
        };
        store.rows.insert(row.key.clone(), row);
    }
    store
}
