//! Checks that a history is linearizable: each call must have taken effect at one moment between
//! its invocation and its answer.
//!
//! Every write that has an effect creates a revision of its own, and every answer names the newest
//! revision at its moment. So only one order can explain a history: by revision, with a write
//! before the reads of its state. What remains is to check that this order and every answer agree
//! with the times of the calls. All in all, this takes n log n steps.
//!
//! | file | rule |
//! |---|---|
//! | `effects` | A call takes effect once or never, a revision belongs to one call, and what was refused is never read. |
//! | `order` | What was answered before a call was made is not later than the call: no stale read, and no write into the past. |
//! | `looks` | A read of a key at a revision finds the newest write up to this revision, or that the key is deleted. |
//! | `compaction` | Reads of compacted revisions are refused, and no others. |
//!
//! *With the truth* (all events), the effect of every call is known and the verdict is exact. It
//! relies on two conditions, which a run must keep: keys that are named in a call are changed only
//! by calls of this history, one key per revision; and the truth is complete.
//!
//! *Without the truth*, only acknowledged writes and the results of reads are known. The judge then
//! accepts these cases, although they may be wrong:
//! - a write that no client was told of and no read has found;
//! - a put with an unknown result that was deleted or overwritten before any read, if only its
//!   effect on `version` would show it;
//! - a key that was deleted, put without any read, and deleted again, if one unknown delete would
//!   explain all reads.
//!
//! A call with an unknown result may take effect at any time after its invocation.

mod chronicle;
mod compaction;
mod effects;
mod lives;
mod looks;
mod needs;
mod order;

use self::effects::Effects;
use super::Verdict;
use super::history::History;
use super::truth::Truth;

/// Returns an error if no linearizable store could have given these answers.
pub fn judge(history: &History, truth: Option<&Truth>) -> Verdict {
    let calls = history.calls();
    let effects = Effects::of(calls, truth)?;
    let floors = order::floors(calls);
    order::check(calls, &floors, &effects, truth.map(Truth::last))?;
    looks::check(calls, &floors, &effects)?;
    compaction::check(calls)
}
