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
use std::mem;
use std::time::{Duration, Instant};

use solder_base::types::NodeId;

use super::Autopilot;
use crate::view::View;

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
    /// The queue has changed since `take_peers_changed`.
    has_new_recipients: bool,
}

impl CaKeyQueue {
    /// Called when this member gains or loses leadership. Members that have the key keep it.
    pub(super) fn clear_awaiting(&mut self) {
        self.awaiting_key.clear();
        self.awaiting_key_since.clear();
    }

    pub(super) fn set_awaiting_key(&mut self, without_key: Vec<NodeId>, now: Instant) {
        if without_key == self.awaiting_key {
            return;
        }

        for &id in &without_key {
            self.awaiting_key_since.entry(id).or_insert(now);
        }
        self.awaiting_key = without_key;
        self.has_new_recipients = true;
    }

    /// Returns whether the member has the CA key, or there is no point in waiting for it any
    /// longer.
    pub(super) fn is_key_wait_over(&self, id: NodeId, now: Instant) -> bool {
        let since = self.awaiting_key_since.get(&id);
        let has_timed_out = since.is_some_and(|&since| now - since >= CA_KEY_TIMEOUT);
        !self.can_send_key || self.key_holders.contains(&id) || has_timed_out
    }
}

/// For the task that sends the key.
impl Autopilot {
    /// Autopilot waits for learners to have the CA key only if this board can send it.
    pub(crate) fn set_can_send_key(&mut self, can_send_key: bool) {
        self.ca_key.can_send_key = can_send_key;
    }

    /// The learners to which this leader must send the CA key before it promotes them.
    pub(crate) fn awaiting_key(&self, view: &View) -> &[NodeId] {
        if view.is_leader() { &self.ca_key.awaiting_key } else { &[] }
    }

    /// Records whether the member now has the CA key. If it does not, it moves to the end of the
    /// queue.
    pub(crate) fn record_key_result(&mut self, id: NodeId, has_key: bool) {
        let queue = &mut self.ca_key.awaiting_key;
        if !has_key {
            if let Some(index) = queue.iter().position(|queued| *queued == id) {
                queue.remove(index);
                queue.push(id);
            }
            return;
        }

        queue.retain(|queued| *queued != id);
        self.ca_key.key_holders.insert(id);
        self.ca_key.has_new_recipients = true;

        // Autopilot may have been waiting for the key.
        self.schedule_member_check();
    }

    /// Returns whether the `peer` crate must be told which members may now receive the key.
    pub(crate) fn take_peers_changed(&mut self) -> bool {
        mem::take(&mut self.ca_key.has_new_recipients)
    }
}
