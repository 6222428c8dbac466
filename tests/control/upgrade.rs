//! Outputs with several rules behave as in version 0.2.0.
//!
//! Each line of `tests/data/rules-0.2.0.jsonl` is a random run that was recorded from the
//! controller as it was before priorities. In the middle of a run both boards lose power, and the
//! test continues with the keys and the state file that the older controller had written.
//!
//! The runs avoid the three intended corrections: `off for`, redundant commands and withdrawn
//! rules. `RECORDING` names another file to replay.

use std::{env, fs};

use serde::{Deserialize, Serialize};
use solder_base::types::{KeyRev, LeaseId};
use solder_control::device::controller::{Role, SavedOutputs};
use solder_control::device::{Bias, KeyRow, OutputRules};

use super::pair::{HALL, Pair, SHED, calendar, sensor, unix_s};
use super::store::Store;
use super::world::{ms, s};

const RECORDING: &str = include_str!("../data/rules-0.2.0.jsonl");

#[derive(Deserialize, Serialize)]
struct Run {
    longest_on_s: Option<u64>,
    /// Each step, whether the relay was on after it, and how often it had come on.
    steps: Vec<(Step, bool, u64)>,
}

#[derive(Debug, Deserialize, Serialize)]
enum Step {
    Put(String, String),
    Flip(usize, String),
    Measure(String, Option<f64>),
    Command(String),
    Wait(u64),
    Restart,
    PowerCut,
    /// The keys have a revision, a name and a value.
    Upgrade {
        revision: usize,
        keys: Vec<(i64, String, String)>,
        file: SavedOutputs,
    },
}

fn start(longest_on_s: Option<u64>) -> Pair {
    let safety = OutputRules { longest_on: longest_on_s.map(s), ..OutputRules::default() };
    let devices = vec![
        (HALL, "far", sensor(s(60), 0)),
        (HALL, "door", Role::Input(Bias::AsIs)),
        (SHED, "near", sensor(s(60), 0)),
        (SHED, "switch", Role::Input(Bias::AsIs)),
        (SHED, "window", Role::Input(Bias::AsIs)),
        (SHED, "relay", Role::Output(safety)),
    ];
    let mut pair = Pair::new(calendar("UTC0", ""), unix_s("2026-01-05T12:00Z"), devices);
    pair.values = [("near".into(), 22.0), ("far".into(), 22.0)].into();
    pair.start(HALL);
    pair.start(SHED);
    pair
}

fn apply(pair: &mut Pair, step: &Step) {
    match step {
        Step::Put(key, value) => pair.put(&format!("shed/relay/{key}"), value),
        Step::Flip(at, input) => pair.set_input(*at, input, !pair.is_on(input)),
        Step::Measure(sensor, Some(value)) => _ = pair.values.insert(sensor.clone(), *value),
        Step::Measure(sensor, None) => _ = pair.values.remove(sensor),
        Step::Command(text) => pair.command(SHED, "relay", text),
        Step::Wait(seconds) => pair.wait(s(*seconds)),
        Step::Restart => {
            pair.stop(SHED);
            pair.start(SHED);
        }
        Step::PowerCut => {
            pair.cut_power(SHED);
            pair.start(SHED);
        }
        Step::Upgrade { revision, keys, file } => {
            pair.cut_power(HALL);
            pair.cut_power(SHED);
            pair.store = store_with(*revision, keys);
            pair.boards[SHED].durable_file = file.clone();
            pair.start(HALL);
            pair.start(SHED);
        }
    }

    // Both sensors are read in this time. The fraction keeps timers from ending at the same
    // instant.
    pair.wait(ms(61_013));
}

fn store_with(revision: usize, keys: &[(i64, String, String)]) -> Store {
    let mut store = Store::default();
    store.history.resize(revision, Vec::new());
    for (revision, key, value) in keys {
        let row = KeyRow {
            rev: KeyRev::new(*revision, 0),
            key: key.as_str().into(),
            value: value.as_str().into(),
            lease: LeaseId::NONE,
            tombstone: false,
        };
        store.rows.insert(row.key.clone(), row);
    }
    store
}

/// Describes the first step after which the relay differs from the recording.
fn first_difference(run: &Run) -> Option<String> {
    let mut pair = start(run.longest_on_s);
    let mut recorded_starts = 0;
    for (index, (step, was_on, starts)) in run.steps.iter().enumerate() {
        // Coming on less often is allowed, because it only omits a glitch.
        let allowed_starts = pair.starts["relay"] + starts - recorded_starts;
        recorded_starts = *starts;

        apply(&mut pair, step);
        if pair.is_on("relay") != *was_on {
            return Some(format!(
                "step {index}: the relay is {}",
                if *was_on { "off" } else { "on" }
            ));
        }
        if pair.starts["relay"] > allowed_starts {
            return Some(format!("step {index}: the relay has come on more often"));
        }
    }
    None
}

#[test]
fn several_rules_switch_as_they_did_before_priorities() {
    let recording = match env::var_os("RECORDING") {
        Some(path) => fs::read_to_string(path).expect("a recording"),
        None => RECORDING.to_owned(),
    };
    assert!(!recording.is_empty());

    let mut differences = Vec::new();
    for (index, line) in recording.lines().enumerate() {
        let run = serde_json::from_str(line).expect("a run");
        if let Some(difference) = first_difference(&run) {
            differences.push(format!("line {}, {difference}", index + 1));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
