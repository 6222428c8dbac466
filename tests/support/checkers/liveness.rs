//! Checks that the cluster recovers within a time limit after the last fault.
//!
//! The cluster has recovered when it has a leader in the highest term, every member has
//! acknowledged a write, and all members have applied the same index.

use solder_base::types::{Index, NodeId, Term};

use super::CheckResult;
use super::violation::bail;

/// The state of one running member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub node: NodeId,
    pub term: Term,
    pub is_leader: bool,
    pub applied: Index,
    /// Whether the member has acknowledged a write that was sent to it after the last fault.
    pub probe_acked: bool,
}

/// The time by which the cluster must recover, in the caller's unit of simulated time.
#[derive(Clone, Copy, Debug)]
pub struct RecoveryDeadline {
    faults_ended_at: u64,
    timeout: u64,
}

impl RecoveryDeadline {
    pub fn new(faults_ended_at: u64, timeout: u64) -> RecoveryDeadline {
        RecoveryDeadline { faults_ended_at, timeout }
    }

    /// Returns whether the cluster has recovered. After the deadline, not having recovered is a
    /// violation.
    pub fn poll(&self, now: u64, members: &[MemberStatus]) -> CheckResult<bool> {
        match check_recovered(members) {
            Ok(()) => Ok(true),
            Err(_) if now <= self.faults_ended_at + self.timeout => Ok(false),
            Err(violation) => {
                let elapsed = now - self.faults_ended_at;
                Err(violation.context(format!("{elapsed} after the last fault")))
            }
        }
    }
}

fn check_recovered(members: &[MemberStatus]) -> CheckResult {
    let term = members.iter().map(|member| member.term).max().unwrap_or_default();
    if !members.iter().any(|member| member.is_leader && member.term == term) {
        bail!(NoLeader, "term {term} has no leader: {members:?}");
    }

    if let Some(member) = members.iter().find(|member| !member.probe_acked) {
        bail!(WriteNotAcknowledged, "member {} acknowledged no write: {members:?}", member.node);
    }

    let applied = members.iter().map(|member| member.applied).max().unwrap_or_default();
    if let Some(member) = members.iter().find(|member| member.applied < applied) {
        bail!(MemberLagging, "member {} has not applied {applied}: {members:?}", member.node);
    }
    Ok(())
}
