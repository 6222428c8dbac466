//! Observes the real levels of the outputs, at the other ends of their simulated cables.
//!
//! The probe uses the pigpio port of the outputs' board, so it needs neither HTTP nor the store.

use std::net::SocketAddr;

use super::PUMP_LINE;
use crate::devices::fixture::pigpio::{Command, PigpioClient};

/// The line at the other end of each output's cable.
const SENSED_LINES: [(&str, u32); 2] = [("pump", 22), ("door", 23)];

/// The probe flips this free line to mark the present in its stream of reports.
const MARKER_LINE: u32 = 24;

pub(super) struct Probe {
    client: PigpioClient,
    reports: PigpioClient,
    levels: u32,
}

impl Probe {
    pub(super) fn connect(address: SocketAddr) -> Probe {
        let mut client = PigpioClient::connect(address);
        let mut watched = 1 << MARKER_LINE;
        for (_, line) in SENSED_LINES {
            client.read(line);
            watched |= 1 << line;
        }

        let mut reports = PigpioClient::connect(address);
        let levels = reports.get(Command::ReadAllLevels, 0) as u32;
        let handle = reports.open_reports();
        client.ok(Command::StartReports, handle, watched);
        Probe { client, reports, levels }
    }

    /// Switches the pump, and discards that edge.
    pub(super) fn set_pump(&mut self, is_on: bool) {
        self.client.ok(Command::Write, PUMP_LINE, is_on.into());
        self.take_edges();
    }

    /// Returns the changes since the last call, such as "pump on".
    pub(super) fn take_edges(&mut self) -> Vec<String> {
        // Any call makes the board report the edges that it has not processed yet.
        self.client.get(Command::ReadAllLevels, 0);

        let marker = !is_high(self.levels, MARKER_LINE);
        self.client.ok(Command::Write, MARKER_LINE, marker.into());

        let mut edges = Vec::new();
        while is_high(self.levels, MARKER_LINE) != marker {
            edges.extend(self.next_edges());
        }
        edges
    }

    /// Like `take_edges`, but first waits for `count` changes.
    pub(super) fn wait_for_edges(&mut self, count: usize) -> Vec<String> {
        let mut edges = Vec::new();
        while edges.len() < count {
            edges.extend(self.next_edges());
        }

        edges.extend(self.take_edges());
        edges
    }

    fn next_edges(&mut self) -> Vec<String> {
        let levels = self.reports.next_report().levels;
        let changed = self.levels ^ levels;
        self.levels = levels;

        let mut edges = Vec::new();
        for (output, line) in SENSED_LINES {
            if is_high(changed, line) {
                edges
                    .push(format!("{output} {}", if is_high(levels, line) { "on" } else { "off" }));
            }
        }
        edges
    }
}

fn is_high(levels: u32, line: u32) -> bool {
    levels & (1 << line) != 0
}
