//! Brings back a member whose store has reached its maximum size.
//!
//! Such a member reports a full disk, so the leader pauses it (see `disk_space`). But no operator
//! can free space for it, and the deletes that would do so come after entries that it cannot store.
//! So it waits until the leader's store is small enough, and then asks for a *fresh copy*, which
//! replaces all its records.
//!
//! ```text
//!   member                                            leader
//!   request_fresh_copy
//!      HeartbeatAck with `has_room`, ProbeRequest --> ends the pause
//!                                                 <-- Append
//!      AppendRejected with `catching_up`          --> offers its store (see `catch_up`)
//! ```
//!
//! The member keeps its log and its votes. It discards its records only for an offer that is ahead
//! of them. The leader needs no knowledge of this module.

use super::Node;

/// Whether this member wants a copy of the leader's store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CopyDemand {
    /// Only if the member cannot continue from the log.
    #[default]
    IfBehind,
    /// The last copy did not fit. The member ignores Appends, because each rejection would start
    /// another transfer, during which the leader cannot remove compacted records.
    Suspended,
    /// The member wants a fresh copy, even if it could continue from the log.
    Fresh,
}

impl Node {
    /// Asks the leader for a fresh copy, until it makes an offer or this member has space again.
    pub fn request_fresh_copy(&mut self) {
        if self.space.disk_full.is_some() && !self.state.is_leader() {
            self.space.copy_demand = CopyDemand::Fresh;
        }
    }

    /// Must be called for the leader's offer. Returns whether a fresh copy was requested.
    pub fn take_fresh_copy_request(&mut self) -> bool {
        let was_requested = self.wants_fresh_copy();
        if was_requested {
            self.space.copy_demand = CopyDemand::IfBehind;
        }
        was_requested
    }

    /// Stops asking for the store, which does not fit, until `request_fresh_copy` is called or this
    /// member has space again.
    pub fn suspend_catch_up(&mut self) {
        if self.space.disk_full.is_some() && !self.wants_fresh_copy() {
            self.space.copy_demand = CopyDemand::Suspended;
        }
    }

    pub(super) fn wants_fresh_copy(&self) -> bool {
        self.space.copy_demand == CopyDemand::Fresh
    }

    pub(super) fn is_catch_up_suspended(&self) -> bool {
        self.space.copy_demand == CopyDemand::Suspended || self.awaits_manual_repair()
    }
}
