//! Step 5 of the linearizability check: reads of old revisions must agree with the compactions.
//!
//! Compacting revision R discards all revisions below R. It takes effect at some point between its
//! request and its acknowledgement, which gives two bounds:
//!
//! - A read *may* fail as compacted only if a compaction was requested before the read completed.
//! - A linearizable read *must* fail if a compaction was acknowledged before the read began.
//!
//! The check reads the recorded calls and responses of all clients. A call without a completion got
//! no response, and may still have taken effect. `bail!` returns a violation of the named kind.

use solder_base::types::Revision;

use crate::checkers::CheckResult;
use crate::checkers::history::{Call, Completion, Op, ReadAt, Response};
use crate::checkers::violation::bail;

pub(super) fn check(calls: &[Call]) -> CheckResult {
    let mut requested = Vec::new();
    let mut acknowledged = Vec::new();
    for call in calls {
        let Op::Compact { revision } = call.op else { continue };
        if !call.is_rejected() {
            requested.push((call.invoked_at, revision));
        }
        if let Some(Completion { time, response: Response::Compact { .. } }) = call.completion {
            acknowledged.push((time, revision));
        }
    }

    let requested = HighWaterMark::new(requested);
    let acknowledged = HighWaterMark::new(acknowledged);
    for call in calls {
        check_call(call, &requested, &acknowledged)?;
    }
    Ok(())
}

fn check_call(call: &Call, requested: &HighWaterMark, acknowledged: &HighWaterMark) -> CheckResult {
    let Some(completion) = &call.completion else { return Ok(()) };
    // While this call ran, the store's compacted revision was between these two bounds. Compacting
    // R keeps R itself readable, so a read at `at` fails only if `at` is below the compacted
    // revision.
    let compacted_at_least = acknowledged.before(call.invoked_at);
    let compacted_at_most = requested.at(completion.time);

    match (&call.op, &completion.response) {
        (Op::Get { at: ReadAt::Revision(at), .. }, Response::Compacted)
            if *at >= compacted_at_most =>
        {
            bail!(UnrequestedCompaction, "{call}: only {compacted_at_most} was requested")
        }
        (Op::Get { at: ReadAt::Revision(at), serializable: false, .. }, Response::Get { .. })
            if *at < compacted_at_least =>
        {
            bail!(CompactedRead, "{call}: {compacted_at_least} was already compacted")
        }
        (Op::Compact { revision }, Response::Compact { revision: latest }) if revision > latest => {
            bail!(FutureCompaction, "{call}")
        }
        (Op::Compact { revision }, Response::Compact { .. }) if *revision <= compacted_at_least => {
            // As in etcd, compacting the same or a lower revision again must fail.
            bail!(RepeatedCompaction, "{call}: {compacted_at_least} was already compacted")
        }
        _ => Ok(()),
    }
}

/// The highest revision so far, as a function of time. It starts at 0.
struct HighWaterMark {
    /// Pairs of a time and the highest revision up to that time, sorted by time.
    steps: Vec<(u64, Revision)>,
}

impl HighWaterMark {
    fn new(mut steps: Vec<(u64, Revision)>) -> HighWaterMark {
        steps.sort_unstable();
        let mut highest = Revision(0);
        for (_, revision) in &mut steps {
            highest = highest.max(*revision);
            *revision = highest;
        }
        HighWaterMark { steps }
    }

    /// Includes the steps at exactly `time`.
    fn at(&self, time: u64) -> Revision {
        self.after_steps(self.steps.partition_point(|&(step_time, _)| step_time <= time))
    }

    /// Excludes the steps at exactly `time`.
    fn before(&self, time: u64) -> Revision {
        self.after_steps(self.steps.partition_point(|&(step_time, _)| step_time < time))
    }

    fn after_steps(&self, count: usize) -> Revision {
        self.steps[..count].last().map_or(Revision(0), |&(_, revision)| revision)
    }
}
