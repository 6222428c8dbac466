//! Tracks which learners need the CA key before the leader promotes them.
//!
//! The key of the cluster's certificate authority (CA) signs the certificates of new boards. Voters
//! hold it, so that the cluster can still admit boards after its founder is lost.
//!
//! 1. Autopilot, which chooses the voters, lists the learners that lack the key
//!    (`set_awaiting_key`).
//! 2. A background task hands the key to the first learner in `awaiting_key`, and calls
//!    `record_key_result`.
//! 3. Autopilot promotes the learner once `is_key_wait_over` is true.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use solder_base::types::NodeId;

use super::EngineState;

/// If a learner cannot be given the CA key for this long, it is promoted anyway. Its vote matters
/// more than the key.
const CA_KEY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct CaKeyQueue {
    /// This board has the CA key and can send it to others.
    can_send_key: bool,
    /// The members that are known to have the CA key.
    key_holders: BTreeSet<NodeId>,
    /// The learners that must have the CA key before they become voters.
    awaiting_key: Vec<NodeId>,
    /// When each of those learners was first seen without the key in this term.
    awaiting_key_since: BTreeMap<NodeId, Instant>,
}

impl CaKeyQueue {
    /// Called when this member gains or loses leadership. Members that have the key keep it.
    pub(super) fn clear_awaiting(&mut self) {
        self.awaiting_key.clear();
        self.awaiting_key_since.clear();
    }
}

impl EngineState {
    /// Autopilot waits for learners to have the CA key only if this board can send it.
    pub(crate) fn set_can_send_key(&mut self, can_send_key: bool) {
        self.autopilot.ca_key.can_send_key = can_send_key;
    }

    pub(super) fn set_awaiting_key(&mut self, without_key: Vec<NodeId>, now: Instant) {
        let state = &mut self.autopilot.ca_key;
        if without_key == state.awaiting_key {
            return;
        }

        for &id in &without_key {
            state.awaiting_key_since.entry(id).or_insert(now);
        }
        state.awaiting_key = without_key;

        // The `peer` crate needs to know which members may receive the key.
        self.peers.table_dirty = true;
    }

    /// The members to which this leader must send the CA key.
    pub(crate) fn awaiting_key(&self) -> &[NodeId] {
        if self.is_leader() { &self.autopilot.ca_key.awaiting_key } else { &[] }
    }

    /// Records whether the member now has the CA key. If it does not, it moves to the end of the
    /// queue.
    pub(crate) fn record_key_result(&mut self, id: NodeId, has_key: bool) {
        let queue = &mut self.autopilot.ca_key.awaiting_key;
        if !has_key {
            if let Some(index) = queue.iter().position(|queued| *queued == id) {
                queue.remove(index);
                queue.push(id);
            }
            return;
        }

        queue.retain(|queued| *queued != id);
        self.autopilot.ca_key.key_holders.insert(id);
        self.peers.table_dirty = true;

        // Autopilot may have been waiting for the key.
        self.schedule_member_check();
    }

    /// Returns whether the member has the CA key, or there is no point in waiting for it any
    /// longer.
    pub(super) fn is_key_wait_over(&self, id: NodeId, now: Instant) -> bool {
        let state = &self.autopilot.ca_key;
        let has_timed_out = match state.awaiting_key_since.get(&id) {
            Some(&since) => now.saturating_duration_since(since) >= CA_KEY_TIMEOUT,
            None => false,
        };

        !state.can_send_key || state.key_holders.contains(&id) || has_timed_out
    }
}
