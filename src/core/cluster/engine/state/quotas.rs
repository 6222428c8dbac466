//! Decides whose quota limits the cluster's data: that of the smallest voter that is online.
//!
//! - The leader enforces the quotas of all voters that respond to it. A small board is usually slow
//!   too, and would notice too late.
//! - Every other voter enforces its own quota, which a new leader may not know yet.
//! - A learner's quota never raises the alarm. It only prevents the learner's promotion.
//!
//! If the data has outgrown the quota of an offline voter, the first put after its return raises
//! the alarm.

use std::rc::Rc;

use solder_base::signal::Signal;
use solder_base::types::{AlarmKind, NodeId, Revision};

use super::EngineState;
use crate::engine::quota::{PeerLimits, QuotaUsage, Reserve, StoreLimits};
use crate::threads::reports::{AppliedReport, StoreSize};
use crate::threads::store_thread::StoreJob;

/// The size of the store, and what limits it.
#[derive(Default)]
pub(crate) struct QuotaState {
    pub(crate) usage: QuotaUsage,
    pub(crate) peers: PeerLimits,
    /// Counts the device writes that are allowed beyond the quota.
    pub(crate) reserve: Reserve,
    /// Raised when an applied write has exceeded the quota.
    pub(crate) exceeded: Rc<Signal>,
    /// The last compaction for which a flush was requested.
    flushed_compaction: Revision,
}

impl QuotaState {
    pub(super) fn new(size: StoreSize) -> QuotaState {
        QuotaState { usage: QuotaUsage::new(size), ..QuotaState::default() }
    }
}

#[derive(Clone, Copy)]
pub(super) struct MemberQuota {
    pub(super) member: NodeId,
    pub(super) bytes: u64,
}

impl EngineState {
    pub(super) fn limits_of(&self, id: NodeId) -> Option<StoreLimits> {
        if id == self.id() {
            Some(StoreLimits::new(&self.options.storage))
        } else {
            self.storage.quota.peers.get(id)
        }
    }

    pub(super) fn own_quota(&self) -> MemberQuota {
        MemberQuota { member: self.id(), bytes: self.options.storage.quota_bytes }
    }

    /// The smallest known quota of these members. This member's quota wins a tie, and applies if no
    /// quota is known.
    fn smallest_quota(&self, members: impl Iterator<Item = NodeId>) -> MemberQuota {
        let quotas = members.filter_map(|member| {
            let bytes = self.limits_of(member)?.quota_bytes;
            Some(MemberQuota { member, bytes })
        });
        let smallest = quotas.min_by_key(|quota| (quota.bytes, quota.member != self.id()));
        smallest.unwrap_or_else(|| self.own_quota())
    }

    /// The smallest quota of the voters that this member knows to be online.
    pub(super) fn enforced_quota(&self) -> MemberQuota {
        let is_online = |id: &NodeId| {
            let responds = self.is_online(*id) || self.leader() == Some(*id);
            responds && !self.peers.exited.contains(id)
        };
        self.smallest_quota(self.membership().voters.iter().copied().filter(is_online))
    }

    /// The member whose quota does not allow a write of this size, if there is one.
    pub(crate) fn quota_exceeded_by(&self, more_bytes: u64) -> Option<NodeId> {
        let quota = self.enforced_quota();
        let is_allowed = self.storage.quota.usage.allows(more_bytes, quota.bytes);
        if is_allowed { None } else { Some(quota.member) }
    }

    /// Returns whether the data is known to exceed the member's quota.
    pub(super) fn exceeds_quota_of(&self, id: NodeId) -> bool {
        let usage = &self.storage.quota.usage;
        self.limits_of(id).is_some_and(|limits| usage.exceeds(limits.quota_bytes))
    }

    /// Returns `None` if the member's quota is unknown.
    pub(crate) fn nearly_fills_quota_of(&self, id: NodeId) -> Option<bool> {
        Some(self.storage.quota.usage.nearly_fills(self.limits_of(id)?.quota_bytes))
    }

    /// Returns whether the member is a learner whose promotion would stop all puts.
    pub(super) fn is_too_small_to_vote(&self, id: NodeId) -> bool {
        self.is_learner(id) && self.exceeds_quota_of(id)
    }

    /// Restricted clients must not be able to raise the alarm, so offline voters count too.
    pub(crate) fn allows_restricted_writes(&self) -> bool {
        let quota = self.smallest_quota(self.membership().voters.iter().copied());
        self.storage.quota.usage.allows_restricted_writes(quota.bytes)
    }

    /// Checks writes that were proposed concurrently, or by a member with a larger quota.
    pub(super) fn check_applied_writes(&self, report: &AppliedReport) {
        let is_new = report.index >= self.storage.progress.replay_until;
        if !report.operations.has_added_data() || !is_new || self.has_alarm(AlarmKind::NoSpace) {
            return;
        }

        if self.is_voter(self.id()) && self.quota_exceeded_by(0).is_some() {
            self.storage.quota.exceeded.notify();
        }
    }

    /// Compacted history is removed only after a flush, which may be minutes away. This starts the
    /// flush if any member is short of space.
    pub(super) fn maybe_flush_compaction(&mut self) {
        let QuotaState { usage, flushed_compaction, .. } = &self.storage.quota;
        if !usage.has_garbage() || *flushed_compaction == self.metrics.compacted {
            return;
        }

        if usage.nearly_fills(self.smallest_quota(self.membership().members()).bytes) {
            self.storage.quota.flushed_compaction = self.metrics.compacted;
            self.outbox.to_store.push(StoreJob::FlushThrough(self.storage.progress.applied));
        }
    }
}
