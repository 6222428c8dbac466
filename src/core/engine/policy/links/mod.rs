//! Finds out which voters can reach each other. The leader sees only its own connections, so the
//! other members report theirs. A broken link names a peer that a member cannot reach.
//!
//! - A voter that cannot reach another voter reports the broken link. The leader warns operators.
//! - Before the leader promotes a learner, it requests a *test*: the learner and the voters connect
//!   to each other for a while. The leader decides once the learner has reported the result.
//! - A leader that cannot reach a voter also requests a test, to learn whether another voter can.
//!
//! If all voters reach each other, nothing is sent. Otherwise a voter sends a report of less than 4
//! KB every 10 seconds. Only a few learners are tested at a time, regardless of the cluster's size.
//!
//! `LinkTester` runs the tests and sends the reports. `LinkReports` is the leader's side, and
//! `LeaderHandover` moves the leadership to a better connected voter.
//!
//! A learner is promoted only if it is connected to every voter that is online, whichever side
//! opened the connection. If two voters stay unconnected for `--replace-after`, a learner replaces
//! one of them.

pub(crate) mod conditions;
pub(crate) mod handover;
mod reports;
mod tester;

use solder_base::types::NodeId;

pub(crate) use self::handover::LeaderHandover;
pub(crate) use self::reports::LinkReports;
pub(crate) use self::tester::LinkTester;

/// The maximum number of broken links in a report. No cluster has more voters.
const BROKEN_LINKS_MAX: usize = 16;

/// Limits the reason for a broken link to one line.
const REASON_CHARS_MAX: usize = 200;

/// Peers that a member cannot reach, and why.
pub(crate) type BrokenLinks = Vec<(NodeId, String)>;

fn truncate_reason(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
