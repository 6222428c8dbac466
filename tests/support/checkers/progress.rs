//! Checks that the cluster serves again within a time limit after the faults have stopped.
//!
//! The judge is asked repeatedly while time passes. It answers yes, not yet, or with an error that
//! says what is missing after the limit.

use solder_base::types::{Index, NodeId, Term};

/// The state of one live member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    pub node: NodeId,
    pub term: Term,
    pub is_leader: bool,
    pub applied: Index,
    /// After the faults had stopped, a write was sent to this member and has been acknowledged.
    pub probe_acked: bool,
}

/// The time limit after which everything must work.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    start: u64,
    end: u64,
}

impl Deadline {
    /// `now` and `bound` are in the caller's unit of virtual time.
    pub fn after_faults(now: u64, bound: u64) -> Deadline {
        Deadline { start: now, end: now + bound }
    }

    /// `Ok(true)`: there is one leader in the newest term, every probe is acknowledged, and all
    /// members have applied the same. `Ok(false)`: not yet.
    pub fn check(&self, now: u64, members: &[Standing]) -> Result<bool, String> {
        let missing = missing(members);
        if missing.is_empty() {
            return Ok(true);
        }
        if now <= self.end {
            return Ok(false);
        }
        let waited = now - self.start;
        Err(format!("{waited} after the last fault: {}; members: {members:?}", missing.join(", ")))
    }
}

fn missing(members: &[Standing]) -> Vec<String> {
    let mut missing = Vec::new();
    let newest = members.iter().map(|member| member.term).max().unwrap_or_default();
    if !members.iter().any(|member| member.is_leader && member.term == newest) {
        missing.push(format!("no leader in term {newest}"));
    }
    for member in members.iter().filter(|member| !member.probe_acked) {
        missing.push(format!("no write acknowledged at {}", member.node));
    }
    let furthest = members.iter().map(|member| member.applied).max().unwrap_or_default();
    for member in members.iter().filter(|member| member.applied < furthest) {
        missing.push(format!("{} has applied {} of {furthest}", member.node, member.applied));
    }
    missing
}
