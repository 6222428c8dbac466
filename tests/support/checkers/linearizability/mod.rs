//! Checks that a [`History`] is linearizable: every call appears to take effect atomically, at some
//! point between its invocation and its response (Herlihy and Wing, 1990).
//!
//! # Algorithm
//!
//! In general the problem is NP-complete, and checkers such as Knossos and Porcupine search for a
//! valid order of the calls. etcd's API makes the search unnecessary. Every write that changes a
//! key creates its own revision, and every response includes the revision at which its call took
//! effect. So only one order is possible: by revision, with each write before the reads at its
//! revision. The checker verifies that order in O(n log n) time:
//!
//! 1. `writes` matches revisions with the calls that created them. Each write takes effect at most
//!    once, and each revision belongs to one write. The result includes a table of the known
//!    `versions` of each key.
//! 2. `real_time` checks that the order respects real time. If call A completed before call B was
//!    invoked, B is not ordered before A.
//! 3. `reads` checks that every read returned the version that was current at its revision. Where
//!    the table is incomplete, `gaps` infers the writes that must be missing from it.
//! 4. `hidden_writes` checks that an indeterminate call can account for each write that steps 1 to
//!    3 could not match with a call. An indeterminate call is one that got no response.
//! 5. `compaction` checks that reads fail as compacted exactly when they should.
//!
//! For example, step 2 rejects this history. A had received revision 3 before B began its read:
//!
//! ```text
//! A:  |-- put x=1: revision 2 --|  |-- put x=2: revision 3 --|
//! B:                                                            |-- get x: 1, revision 2 --|
//! ```
//!
//! # Completeness
//!
//! With an [`EventLog`], the effect of every call is known, and the result is exact. The log must
//! be complete. The keys in the history must be changed only by its calls, one key per revision.
//!
//! Without an event log, the checker knows only what the clients saw. It never rejects a valid
//! history, but it cannot detect:
//!
//! - a write that was neither acknowledged nor read;
//! - an indeterminate put that was overwritten or deleted before any read, if only the key's
//!   `version` would reveal it;
//! - a key that was deleted, put and deleted again with no read in between, if a single
//!   indeterminate delete explains all reads.

mod compaction;
mod gaps;
mod hidden_writes;
mod reads;
mod real_time;
mod versions;
mod writes;

use solder_base::types::Revision;

use self::writes::WriteIndex;
use super::CheckResult;
use super::event_log::EventLog;
use super::history::History;

/// Returns a violation if no linearizable store could have produced this history.
pub fn check(history: &History, log: Option<&EventLog>) -> CheckResult {
    let calls = history.calls();
    let writes = WriteIndex::build(calls, log)?;

    let lower_bounds = real_time::lower_bounds(calls);
    real_time::check(calls, &lower_bounds, &writes, log.map(EventLog::last_revision))?;

    let hidden_writes = reads::check(calls, &writes)?;
    hidden_writes.check(calls, &lower_bounds, &writes)?;

    compaction::check(calls)
}

fn previous(revision: Revision) -> Revision {
    Revision(revision.0 - 1)
}
