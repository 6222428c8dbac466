//! Collects the parts of the next `Ready`, and puts it together.
//!
//! A `Ready` is the work that the node returns to its caller: messages to send, a WAL write
//! (`Persist`), and entries to apply. Messages in `send_after_persist` may be sent only once that
//! write is durable.

use std::mem;

use super::node::RoleState;
use super::progress::Progress;
use super::{Node, Persist, Ready};

impl Ready {
    /// Ignores `persist` and `apply`, which `Node::ready` fills in last.
    fn is_empty(&self) -> bool {
        self.send.is_empty()
            && self.send_after_persist.is_empty()
            && self.reads.is_empty()
            && self.refused.is_empty()
            && self.catch_up.is_empty()
            && self.notices.is_empty()
    }
}

impl Node {
    /// Tells whether `ready` would return something to do.
    pub fn has_ready(&self) -> bool {
        let must_write = self.has_unwritten() && self.writes.has_capacity();
        !self.out.is_empty() || must_write || self.can_apply() || self.has_messages()
    }

    /// Returns whether a WAL write is due. A new term or vote always needs one. New entries do too,
    /// unless they were relayed by another member and may wait for the next tick because no message
    /// depends on them.
    fn has_unwritten(&self) -> bool {
        let may_wait = self.relay.defers_writes && self.out.send_after_persist.is_empty();
        self.hard_state != self.writes.issued() || (self.log.has_unwritten() && !may_wait)
    }

    fn can_apply(&self) -> bool {
        !self.follower.catching_up && self.log.has_unapplied(self.options.apply_bytes_max)
    }

    /// Returns whether `ready` would create messages, or ask for a copy of the store to be sent.
    fn has_messages(&self) -> bool {
        let RoleState::Leader(leader) = &self.state else { return self.has_relay_work() };

        let limit = self.last_to_send();
        let needs_message = |peer: &Progress| {
            peer.needs_catch_up(&self.log)
                || peer.wants_append(&self.log, limit, self.options.window_bytes)
                || peer.needs_commit_update(&self.log)
        };
        leader.reads.needs_round() || leader.peers.values().any(needs_message)
    }

    /// Returns all work since the last call. Appends and heartbeat rounds are created here, not
    /// when an input arrives, so that all inputs since the last call share one batch.
    pub fn ready(&mut self) -> Ready {
        self.maybe_start_round();
        self.replicate();
        self.feed_subscribers();

        if self.follower.catching_up {
            // There is no store to send.
            self.out.catch_up.clear();
        }

        let persist = self.next_persist();
        let mut out = mem::take(&mut self.out);
        if persist.is_none() {
            // No write is pending, so these messages have nothing to wait for.
            out.send.append(&mut out.send_after_persist);
        }

        let apply = if self.can_apply() {
            self.log.take_unapplied(self.options.apply_bytes_max)
        } else {
            Vec::new()
        };
        Ready { persist, apply, ..out }
    }

    /// Issues the next WAL write, if one is needed and there is capacity for it.
    fn next_persist(&mut self) -> Option<Persist> {
        if !self.writes.has_capacity() {
            // Drop these messages as if the network had lost them. The other side retries its
            // request. Unwritten entries wait in the log.
            self.out.send_after_persist.clear();
            return None;
        }

        // If there is nothing to write but messages depend on pending writes, an empty `Persist`
        // acts as a barrier.
        let is_barrier = !self.out.send_after_persist.is_empty() && !self.writes.is_idle();
        if !self.has_unwritten() && !is_barrier {
            return None;
        }

        let ticket = self.writes.next_ticket();
        let is_changed = self.hard_state != self.writes.issued();
        let hard_state = if is_changed { Some(self.hard_state) } else { None };
        let (log_start, entries) = self.log.take_unwritten(ticket);

        self.writes.issue(ticket, self.hard_state, self.log.last().index);
        Some(Persist { ticket, hard_state, log_start, entries })
    }
}
