//! Step 2 of the linearizability check: the order of revisions must respect real time.
//!
//! A call's *lower bound* is the highest revision that any client had received when the call was
//! invoked. That revision was already committed, so a write must create a higher revision, and a
//! linearizable read must see at least that revision.
//!
//! The linearizability check reads the recorded calls and responses of all clients. Its optional
//! second input, the event log, lists every change that the cluster committed. Step 1 has built
//! `WriteIndex`, which maps calls to the revisions that they created.

use solder_base::types::Revision;

use super::writes::WriteIndex;
use crate::checkers::CheckResult;
use crate::checkers::event_log::INITIAL_REVISION;
use crate::checkers::history::{Call, Op, Response};
use crate::checkers::violation::bail;

/// Returns the lower bound of each call. Responses to serializable reads count too, because even a
/// stale revision is a committed one.
pub(super) fn lower_bounds(calls: &[Call]) -> Vec<Revision> {
    let mut responses = Vec::new();
    for completion in calls.iter().filter_map(|call| call.completion.as_ref()) {
        if let Some(revision) = completion.response.header_revision() {
            responses.push((completion.time, revision));
        }
    }
    responses.sort_unstable();

    // Calls and responses are both sorted by time, so one pass over each is enough.
    let mut responses = responses.into_iter().peekable();
    let mut highest = INITIAL_REVISION;
    let mut bounds = Vec::with_capacity(calls.len());
    for call in calls {
        while let Some((_, revision)) = responses.next_if(|&(time, _)| time < call.invoked_at) {
            highest = highest.max(revision);
        }
        bounds.push(highest);
    }
    bounds
}

/// `last_revision` is the end of the event log, if there is one.
pub(super) fn check(
    calls: &[Call],
    lower_bounds: &[Revision],
    writes: &WriteIndex<'_>,
    last_revision: Option<Revision>,
) -> CheckResult {
    for (index, call) in calls.iter().enumerate() {
        match writes.revision_of(index) {
            Some(revision) => check_write(call, revision, lower_bounds[index])?,
            None => check_read(call, lower_bounds[index], last_revision)?,
        }
    }
    Ok(())
}

fn check_write(call: &Call, revision: Revision, lower_bound: Revision) -> CheckResult {
    if revision <= lower_bound {
        bail!(WriteOutOfOrder, "{call}: created {revision}, but {lower_bound} already existed");
    }
    Ok(())
}

/// Checks a call that is not known to have changed a key, such as a get or a failed
/// compare-and-swap.
fn check_read(call: &Call, lower_bound: Revision, last_revision: Option<Revision>) -> CheckResult {
    let Some(revision) = call.response().and_then(Response::header_revision) else { return Ok(()) };
    if last_revision.is_some_and(|last| revision > last) {
        bail!(UncommittedRevision, "{call}: revision {revision} is not in the event log");
    }

    let oldest_allowed = match call.op {
        Op::Get { serializable: true, .. } => INITIAL_REVISION,
        _ => lower_bound,
    };
    if revision < oldest_allowed {
        bail!(StaleRead, "{call}: returned revision {revision}, but {lower_bound} already existed");
    }
    Ok(())
}
