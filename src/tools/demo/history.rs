//! Gives the devices of a new demo a day of example history, so that the web UI has something to
//! plot.

use std::io;
use std::path::Path;

use solder_device_runtime::{DeviceHistory, Sample, StateChange, import_history};

use super::house;
use super::layout::{DemoLayout, member_name};

/// A sensor's history has one sample for each quarter of an hour.
const SAMPLE_INTERVAL_S: i64 = 900;
const SAMPLES_PER_DAY: i64 = 96;

/// How far the lowest and highest readings of a sample are from its last reading.
const SAMPLE_SPREAD_DEGREES: f64 = 0.1;

/// The changes of the lamp on each board of `house`: minutes ago, the new state, and the cause.
const LAMP_CHANGES: [&[(i64, &str, &str)]; 3] = [
    &[
        (820, "on", "access anna"),
        (790, "off", "access anna"),
        (130, "on", "access ben"),
        (20, "off", "access anna"),
    ],
    &[
        (900, "on", "wire from n1/button"),
        (899, "off", "wire from n1/button"),
        (45, "on", "access anna"),
        (31, "off", "access anna"),
    ],
    &[(1100, "on", "access ben"), (1010, "off", "access ben")],
];

/// Writes the example history. The members must already have created their data directories.
pub(super) fn add(layout: &DemoLayout) {
    for board in 0..layout.members().min(LAMP_CHANGES.len()) {
        let name = member_name(board);
        if let Err(error) = write(&layout.dir.join(&name), board) {
            log::warn!("cannot add example history to the devices of {name}: {error}");
        }
    }
}

fn write(data_dir: &Path, board: usize) -> io::Result<()> {
    let now_s = house::now_s();
    import_history(data_dir, "temperature", temperature_history(board, now_s))?;
    import_history(data_dir, "lamp", lamp_history(board, now_s))
}

fn temperature_history(board: usize, now_s: i64) -> DeviceHistory {
    let samples = (1..=SAMPLES_PER_DAY).rev().map(|intervals_ago| {
        let at_s = now_s - intervals_ago * SAMPLE_INTERVAL_S;
        let last = house::temperature(board, at_s);
        let low = last - SAMPLE_SPREAD_DEGREES;
        let high = last + SAMPLE_SPREAD_DEGREES;
        (at_s, Sample { last, low, high })
    });
    DeviceHistory { samples: samples.collect(), ..DeviceHistory::default() }
}

fn lamp_history(board: usize, now_s: i64) -> DeviceHistory {
    let changes = LAMP_CHANGES[board].iter().map(|&(minutes_ago, state, cause)| {
        let at_s = now_s - minutes_ago * 60;
        (at_s, StateChange::new(state, cause))
    });
    DeviceHistory { changes: changes.collect(), ..DeviceHistory::default() }
}
