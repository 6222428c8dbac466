//! Brings back a member whose store has reached its maximum size.
//!
//! Such a member reports a full disk, so the leader pauses it. But no operator can free space for
//! it, and the deletes that would do so come after entries that it cannot store. So it waits until
//! the leader's store is small enough, and then asks for a *fresh copy*, which replaces all its
//! records.
//!
//! ```text
//!   member                                            leader
//!   request_fresh_copy
//!      HeartbeatAck with `has_space`, ProbeRequest -> ends the pause
//!                                                 <-- Append
//!      AppendRejected with `catching_up`          --> offers its store
//! ```
//!
//! The member keeps its log and its votes. It discards its records only for an offer that is ahead
//! of them. The leader needs no knowledge of this module.

use super::Disk;
use crate::state::State;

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

impl Disk {
    pub(crate) fn request_fresh_copy(&mut self, state: &State) {
        if !state.is_leader() {
            self.set_copy_demand(CopyDemand::Fresh);
        }
    }

    pub(crate) fn take_fresh_copy_request(&mut self) -> bool {
        let was_requested = self.wants_fresh_copy();
        if was_requested {
            self.set_copy_demand(CopyDemand::IfBehind);
        }
        was_requested
    }

    pub(crate) fn suspend_catch_up(&mut self) {
        if !self.wants_fresh_copy() {
            self.set_copy_demand(CopyDemand::Suspended);
        }
    }

    pub(crate) fn wants_fresh_copy(&self) -> bool {
        self.full.as_ref().is_some_and(|full| full.copy_demand == CopyDemand::Fresh)
    }

    pub(crate) fn is_catch_up_suspended(&self) -> bool {
        self.full.as_ref().is_some_and(|full| full.copy_demand == CopyDemand::Suspended)
    }

    /// Does nothing unless the disk is full.
    fn set_copy_demand(&mut self, demand: CopyDemand) {
        if let Some(full) = &mut self.full {
            full.copy_demand = demand;
        }
    }
}
