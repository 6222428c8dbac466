//! Formats the measurements of each cluster as a Markdown row. `benches/figures` parses the cells.
//!
//! The scale benchmark measures each cluster while it is idle, and while clients write to its
//! leader as fast as they can. A `Cost` is one member's CPU time, wake-ups, disk writes and peer
//! traffic in one phase. Learners are the members that do not vote, and a cluster may have none.

use std::fmt;
use std::time::Duration;

use super::counters::Cost;

/// The columns are in the order of `cells` below. "To the last board" is the propagation time.
/// "After the puts" is the memory after the load phase. "Idle learner" is the median learner, and
/// both learner columns have the format of "idle leader". `benches/figures` selects columns by
/// position, and recognizes a row by the digit with which it starts.
pub(super) const HEADER: &str = "\
    | members | puts/s | leader per put: CPU, bytes, packets | all members per put: CPU \
    | to the last board | anonymous memory, idle: voter, learner | after the puts \
    | idle leader: packets/min, wake-ups/min, CPU, bytes written | idle learner | busiest learner |\n\
    |---|---|---|---|---|---|---|---|---|---|";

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
        let Row { idle, load, .. } = self;
        let puts = load.puts as f64;

        let cells = [
            self.spec.clone(),
            format!("{:.0}", puts / load.duration.as_secs_f64()),
            format!(
                "{:.0} µs, {:.0}, {:.2}",
                load.leader.cpu.as_micros() as f64 / puts,
                load.leader.sent_bytes as f64 / puts,
                load.leader.packets as f64 / puts,
            ),
            format!("{:.0} µs", load.total_cpu.as_micros() as f64 / puts),
            format!("{:.1} ms", self.propagation_time.as_secs_f64() * 1e3),
            self.idle_memory.to_string(),
            self.loaded_memory.to_string(),
            idle_cell(Some(idle.leader), idle.duration),
            idle_cell(idle.median_learner, idle.duration),
            idle_cell(idle.busiest_learner, idle.duration),
        ];
        write!(f, "| {} |", cells.join(" | "))
    }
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
