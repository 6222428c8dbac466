//! Limits how often a busy cluster relays entries to its learners.
//!
//! A *root* is a member that gets entries from the leader, and passes them down a tree of learners.
//! Each batch from a root costs two messages for every learner below it. So under sustained load, a
//! root relays only what was committed at the last tick, which makes one batch per tick. A single
//! burst is not delayed.

use solder_base::types::{Bug, Index};

use crate::state::State;

/// Load counts as sustained after this many busy ticks. A single burst may span two ticks.
const SUSTAINED_TICKS: u32 = 3;

/// The throttle delays less than `tail_bytes_max` divided by this, so that the delayed entries stay
/// well within the in-memory log.
const DELAYED_TAIL_DIVISOR: u64 = 8;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Throttle {
    /// The commit index at the last tick.
    commit: Index,
    busy_ticks: u32,
}

impl Throttle {
    /// Counts consecutive busy ticks: those in which a root of a large cluster commits
    /// `relay_busy_entries` or more.
    pub(super) fn tick(&mut self, state: &State, is_root: bool) {
        let commit = state.log.commit();

        let new_entries = commit.0.saturating_sub(self.commit.0);
        let is_large = state.members.latest().learners.len() > 2 * state.options.relay_fanout;
        let is_busy = new_entries >= state.options.relay_busy_entries && is_large && is_root;

        let busy_ticks = if is_busy { self.busy_ticks.saturating_add(1) } else { 0 };
        *self = Throttle { commit, busy_ticks };
    }

    /// The last entry that may be relayed now. Normally that is the commit index. Under sustained
    /// load it is the commit index of the last tick, so that a tick's entries share one message.
    /// The delay is skipped if the entries could leave the in-memory log meanwhile.
    pub(super) fn last_to_relay(&self, state: &State) -> Index {
        if state.options.bugs.has(Bug::RelayUncommitted) {
            return state.log.last().index;
        }

        let commit = state.log.commit();
        if self.busy_ticks < SUSTAINED_TICKS || self.commit < state.log.before().index {
            return commit;
        }

        let delayed_bytes = state.log.bytes_between(self.commit, commit);
        let may_wait = delayed_bytes < state.options.tail_bytes_max / DELAYED_TAIL_DIVISOR;
        if may_wait { self.commit } else { commit }
    }

    pub(super) fn has_committed_since_tick(&self, state: &State) -> bool {
        self.commit < state.log.commit()
    }
}
