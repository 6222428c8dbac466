//! The engine's part in the repair of a damaged store. From the detection until the copy is
//! verified, the member rejects requests with `Error::NotReady`, so that clients try another
//! member. Raft hands the leadership over, and asks for the copy. A `recheck` may end the repair
//! without a copy.
//!
//! The member still votes, because its promises are in the WAL. The damaged file is kept until the
//! copy is verified, unless the disk cannot hold both. If the only voter is damaged, autopilot
//! promotes a learner to copy from, and demotes one of the two once the copy is complete.
//!
//! With `auto-repair = false`, a member that needs a copy, a salvage or a corrected bit serves
//! nothing from its store.

mod recheck;
mod space;

use std::time::{Duration, Instant};

use solder_base::types::NodeId;

pub(crate) use self::recheck::RecheckSchedule;
pub(crate) use self::space::RepairSpace;
use crate::view::View;

/// This many repairs start immediately. The delay before further repairs doubles within the limits,
/// because a disk that keeps no data would otherwise keep the leader and the network busy.
const PROMPT_REPAIRS: u32 = 3;
const DELAY_MIN: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_hours(6);

/// Damage that comes this long after the previous damage starts a new count.
const FORGET_AFTER: Duration = Duration::from_hours(24);

/// Decides when the repair of a damaged store may start. Whether the store is damaged is a fact of
/// the `View`, because every request checks it.
#[derive(Default)]
pub(crate) struct Repair {
    delayed_until: Option<Instant>,
    attempts: u32,
    attempted_at: Option<Instant>,
}

impl Repair {
    pub(crate) fn on_damaged(&mut self, now: Instant) {
        let previous = self.attempted_at.replace(now);
        if previous.is_some_and(|at| now - at >= FORGET_AFTER) {
            self.attempts = 0;
        }

        let delay =
            |doublings| DELAY_MIN.saturating_mul(2_u32.saturating_pow(doublings)).min(DELAY_MAX);
        self.delayed_until =
            self.attempts.checked_sub(PROMPT_REPAIRS).map(|doublings| now + delay(doublings));
        self.attempts += 1;
    }

    /// When the next repair may start, if repairs have been frequent.
    pub(crate) fn delayed_until(&self) -> Option<Instant> {
        self.delayed_until
    }

    /// Returns true once, when the delay is over.
    pub(crate) fn take_delay_over(&mut self, now: Instant) -> bool {
        self.delayed_until.take_if(|until| now >= *until).is_some()
    }
}

/// Returns whether another member could lead, and then send its store to this member.
pub(crate) fn has_source(view: &View) -> bool {
    let can_lead = |id| view.is_voter(id) || may_be_promoted(view, id);
    view.membership.is_unknown()
        || view.membership.members().any(|id| id != view.id() && can_lead(id))
}

pub(super) fn may_be_promoted(view: &View, id: NodeId) -> bool {
    let has_autopilot = view.member_table.cluster.voters_max > 0;
    has_autopilot && view.member_table.latest_row(id).is_some_and(|row| !row.is_permanent_learner)
}
