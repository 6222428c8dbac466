//! Formats the measurements of each cluster as a Markdown row. `benches/figures` parses the cells.
//!
//! The scale benchmark measures each cluster while it is idle, and while clients write to its
//! leader as fast as they can. A `Cost` is one member's CPU time, wake-ups, disk writes and peer
//! traffic in one phase. Learners are the members that do not vote, and a cluster may have none.

use std::fmt;
use std::time::Duration;

use super::counters::Cost;

/// A heading, and the function that formats the cells below it.
type Column = (&'static str, fn(&Row) -> String);

/// `benches/figures` selects columns by position, and recognizes a row by its leading digit.
const COLUMNS: [Column; 10] = [
    ("members", |row| row.spec.clone()),
    ("puts/s", |row| format!("{:.0}", row.load.puts as f64 / row.load.duration.as_secs_f64())),
    ("leader per put: CPU, bytes, packets", |row| leader_cost_per_put(&row.load)),
    ("all members per put: CPU", |row| cpu_per_put(row.load.total_cpu, row.load.puts)),
    ("to the last board", |row| format!("{:.1} ms", row.propagation_time.as_secs_f64() * 1e3)),
    ("anonymous memory, idle: voter, learner", |row| row.idle_memory.to_string()),
    ("after the puts", |row| row.loaded_memory.to_string()),
    ("idle leader: packets/min, wake-ups/min, CPU, bytes written", |row| {
        idle_cell(Some(row.idle.leader), row.idle.duration)
    }),
    ("idle learner", |row| idle_cell(row.idle.median_learner, row.idle.duration)),
    ("busiest learner", |row| idle_cell(row.idle.busiest_learner, row.idle.duration)),
];

pub(super) fn header() -> String {
    let headings = COLUMNS.map(|(heading, _)| heading);
    format!("| {} |\n|{}", headings.join(" | "), "---|".repeat(COLUMNS.len()))
}

pub(super) struct Row {
    /// The cluster's entry in the environment variable `CLUSTERS`: `3` is three voters, `3+20` adds
    /// 20 learners, and `3+20+house` also gives each member devices and a service.
    pub(super) spec: String,
    pub(super) idle: IdleCost,
    pub(super) idle_memory: Memory,
    /// From a put until every member has received it.
    pub(super) propagation_time: Duration,
    pub(super) load: LoadCost,
    /// Measured after the puts of the load phase.
    pub(super) loaded_memory: Memory,
}

/// The costs of the idle phase. The median and the busiest learner are chosen by their number of
/// packets, and are `None` in a cluster without learners.
pub(super) struct IdleCost {
    pub(super) duration: Duration,
    pub(super) leader: Cost,
    pub(super) median_learner: Option<Cost>,
    pub(super) busiest_learner: Option<Cost>,
}

pub(super) struct LoadCost {
    pub(super) puts: u64,
    pub(super) duration: Duration,
    pub(super) leader: Cost,
    /// The sum over all members, including the leader.
    pub(super) total_cpu: Duration,
}

/// The median anonymous memory (heap and stacks, but no mapped files) of the voters and of the
/// learners.
pub(super) struct Memory {
    pub(super) voter_bytes: u64,
    pub(super) learner_bytes: Option<u64>,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = COLUMNS.map(|(_, format_cell)| format_cell(self));
        write!(f, "| {} |", cells.join(" | "))
    }
}

fn leader_cost_per_put(load: &LoadCost) -> String {
    let cpu = cpu_per_put(load.leader.cpu, load.puts);
    let bytes = load.leader.sent_bytes as f64 / load.puts as f64;
    let packets = load.leader.packets as f64 / load.puts as f64;
    format!("{cpu}, {bytes:.0}, {packets:.2}")
}

fn cpu_per_put(cpu: Duration, puts: u64) -> String {
    format!("{:.0} µs", cpu.as_micros() as f64 / puts as f64)
}

/// Formats packets per minute, wake-ups per minute, CPU usage as a percentage of one core, and the
/// bytes written to disk. The bytes are a total for the whole phase, not a rate.
fn idle_cell(cost: Option<Cost>, duration: Duration) -> String {
    let Some(cost) = cost else { return String::new() };
    let minutes = duration.as_secs_f64() / 60.0;
    format!(
        "{:.0}, {:.0}, {:.2} %, {}",
        cost.packets as f64 / minutes,
        cost.wakeups as f64 / minutes,
        cost.cpu.as_secs_f64() / duration.as_secs_f64() * 100.0,
        cost.disk_bytes,
    )
}

impl fmt::Display for Memory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1}", self.voter_bytes as f64 / 1e6)?;
        if let Some(bytes) = self.learner_bytes {
            write!(f, ", {:.1}", bytes as f64 / 1e6)?;
        }
        write!(f, " MB")
    }
}
