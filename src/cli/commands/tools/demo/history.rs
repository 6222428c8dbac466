//! Gives the devices of a new demo a day of example history, so that the web UI has something to
//! plot.

use std::io;
use std::path::Path;

use solder_edge::devices::{DeviceHistory, Sample, StateChange, import_history};

use super::house;
use super::layout::DemoLayout;

const QUARTER_S: i64 = 900;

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

/// The members must already have created their data directories.
pub(super) fn add(layout: &DemoLayout) {
    for board in 0..layout.members().min(LAMP_CHANGES.len()) {
        if let Err(error) = write(&layout.dir.join(format!("n{}", board + 1)), board) {
            log::warn!("cannot add example history to the devices of n{}: {error}", board + 1);
        }
    }
}

fn write(data_dir: &Path, board: usize) -> io::Result<()> {
    let now = house::now_s();
    let measured = (-96..0).map(|quarter| {
        let at_s = now + quarter * QUARTER_S;
        let last = house::temperature(board, at_s);
        (at_s, Sample { last, low: last - 0.1, high: last + 0.1 })
    });
    let history = DeviceHistory { samples: measured.collect(), ..DeviceHistory::default() };
    import_history(data_dir, "temperature", history)?;
    let changes = LAMP_CHANGES[board].iter().map(|&(minutes_ago, state, by)| {
        (now - minutes_ago * 60, StateChange { state: state.to_owned(), by: by.to_owned() })
    });
    import_history(
        data_dir,
        "lamp",
        DeviceHistory { changes: changes.collect(), ..DeviceHistory::default() },
    )
}
