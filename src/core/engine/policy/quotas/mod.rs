//! Decides whose quota limits the cluster's data: that of the smallest voter that is online.
//!
//! - The leader enforces the quotas of all voters that respond to it. A small board is usually slow
//!   too, and would notice too late.
//! - Every other voter enforces its own quota, which a new leader may not know yet.
//! - A learner's quota never raises the alarm. It only prevents the learner's promotion.
//!
//! If the data has outgrown the quota of an offline voter, the first put after its return raises
//! the alarm.

pub(crate) mod conditions;
mod full_map;
mod limits;
mod reserve;
mod usage;

use std::mem;

use solder_base::types::{AlarmKind, Bug, Command, Error, NodeId, ReservePurpose, Revision};

pub(crate) use self::full_map::FreshCopy;
pub use self::limits::StoreReport;
pub(crate) use self::limits::{LimitCollector, PeerLimits, StoreLimits};
use self::reserve::Reserve;
pub(crate) use self::usage::QuotaUsage;
use super::alarms::Alarms;
use crate::storage::reports::AppliedReport;
use crate::view::View;

/// What this member does about a full store. The sizes and limits are facts of the `View`.
#[derive(Default)]
pub(crate) struct Quotas {
    /// Counts the writes that are allowed beyond the quota.
    reserve: Reserve,
    /// An applied write has exceeded the quota.
    is_exceeded: bool,
    /// The last compaction for which a flush was requested.
    flushed_compaction: Revision,
}

#[derive(Clone, Copy)]
struct MemberQuota {
    member: NodeId,
    bytes: u64,
}

impl Quotas {
    /// Checks writes that were proposed concurrently, or by a member with a larger quota.
    pub(crate) fn check_applied_writes(
        &mut self,
        view: &View,
        alarms: &Alarms,
        report: &AppliedReport,
    ) {
        let is_new = report.index >= view.storage.progress.replay_until;
        if !report.operations.has_added_data() || !is_new || alarms.has(AlarmKind::NoSpace) {
            return;
        }

        if view.is_voter(view.id()) && exceeded_by(view, 0).is_some() {
            self.is_exceeded = true;
        }
    }

    /// Compacted history is removed only after a flush, which may be minutes away. Returns true,
    /// once for each compaction, if the flush must start now because a member is short of space.
    pub(crate) fn take_flush_request(&mut self, view: &View) -> bool {
        let has_garbage = view.storage.usage.size().has_garbage;
        if !has_garbage || self.flushed_compaction == view.storage.compacted {
            return false;
        }

        let quota = smallest_quota(view, view.membership.members());
        let is_needed = view.storage.usage.nearly_fills(quota.bytes);
        if is_needed {
            self.flushed_compaction = view.storage.compacted;
        }
        is_needed
    }

    /// Takes `bytes` from the reserve. Returns false if too little is left.
    pub(crate) fn spend_reserve(
        &mut self,
        view: &View,
        purpose: ReservePurpose,
        bytes: u64,
    ) -> bool {
        self.reserve.refill(view.storage.compacted);
        self.reserve.try_spend(purpose, bytes, view.storage.revision)
    }

    /// Gives the bytes back if the write has stored nothing. After a timeout, for example, it may
    /// still be applied.
    pub(crate) fn on_reserved_write_failed(
        &mut self,
        purpose: ReservePurpose,
        bytes: u64,
        error: &Error,
    ) {
        let has_stored_nothing = matches!(
            error,
            Error::NoSpace
                | Error::Corrupt
                | Error::NotReady
                | Error::TooManyRequests
                | Error::LeaseNotFound
        );
        if has_stored_nothing {
            self.reserve.refund(purpose, bytes);
        }
    }

    /// Refills the reserve once the store accepts ordinary writes again.
    pub(crate) fn on_alarms_changed(&mut self, view: &View, alarms: &Alarms) {
        if alarms.is_empty() && exceeded_by(view, 0).is_none() {
            self.reserve = Reserve::default();
        }
    }

    /// Returns true once, if an applied write has exceeded the quota.
    pub(crate) fn take_exceeded(&mut self) -> bool {
        mem::take(&mut self.is_exceeded)
    }
}

/// The commands that etcd checks against the quota: puts, transactions with a put, new leases.
pub fn needs_quota(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        Command::Txn(txn) => txn.has_put(),
        _ => false,
    }
}

/// Returns false if the command exceeds a quota, and no alarm says so yet. Fails if there is such
/// an alarm, or if the database cannot grow.
pub(crate) fn check_write(
    view: &View,
    alarms: &Alarms,
    command: &Command,
    bytes: u64,
) -> Result<bool, Error> {
    if !needs_quota(command) {
        return Ok(true);
    }

    // The store enforces the alarm when it applies a command, but overlooks nested puts. So
    // transactions must be rejected here.
    let has_alarm = alarms.has(AlarmKind::NoSpace);
    if (has_alarm && matches!(command, Command::Txn(_))) || !view.has_disk_space() {
        return Err(Error::NoSpace);
    }

    let fits = exceeded_by(view, bytes).is_none();
    if !fits && has_alarm { Err(Error::NoSpace) } else { Ok(fits) }
}

pub(super) fn limits_of(view: &View, id: NodeId) -> Option<StoreLimits> {
    if id == view.id() {
        Some(StoreLimits::new(&view.options.storage))
    } else {
        view.peer_limits.get(id)
    }
}

fn own_quota(view: &View) -> MemberQuota {
    MemberQuota { member: view.id(), bytes: view.options.storage.quota_bytes }
}

/// The smallest known quota of these members. This member's quota wins a tie, and applies if no
/// quota is known.
fn smallest_quota(view: &View, members: impl Iterator<Item = NodeId>) -> MemberQuota {
    let quotas = members.filter_map(|member| {
        let bytes = limits_of(view, member)?.quota_bytes;
        Some(MemberQuota { member, bytes })
    });
    let smallest = quotas.min_by_key(|quota| (quota.bytes, quota.member != view.id()));
    smallest.unwrap_or_else(|| own_quota(view))
}

/// The smallest quota of the voters that this member knows to be online.
fn enforced_quota(view: &View) -> MemberQuota {
    let is_online = |id: &NodeId| {
        let responds = view.is_online(*id) || view.leader() == Some(*id);
        responds && !view.exited.contains(id)
    };
    smallest_quota(view, view.membership.voters.iter().copied().filter(is_online))
}

/// The member whose quota does not allow a write of this size, if there is one.
pub(crate) fn exceeded_by(view: &View, more_bytes: u64) -> Option<NodeId> {
    let quota = enforced_quota(view);
    let is_allowed =
        view.storage.usage.allows(more_bytes, quota.bytes) || view.has_bug(Bug::QuotaIgnored);
    if is_allowed { None } else { Some(quota.member) }
}

/// Returns whether the data is known to exceed the member's quota.
pub(super) fn exceeds_quota_of(view: &View, id: NodeId) -> bool {
    limits_of(view, id).is_some_and(|limits| view.storage.usage.exceeds(limits.quota_bytes))
}

/// Returns `None` if the member's quota is unknown.
pub(crate) fn nearly_fills_quota_of(view: &View, id: NodeId) -> Option<bool> {
    Some(view.storage.usage.nearly_fills(limits_of(view, id)?.quota_bytes))
}

pub(super) fn is_near_own_quota(view: &View) -> bool {
    view.storage.usage.nearly_fills(own_quota(view).bytes)
}

/// Returns whether the member is a learner whose promotion would stop all puts.
pub(super) fn is_too_small_to_vote(view: &View, id: NodeId) -> bool {
    view.is_learner(id) && exceeds_quota_of(view, id)
}

/// Restricted clients must not be able to raise the alarm, so offline voters count too.
pub(crate) fn allows_restricted_writes(view: &View) -> bool {
    let quota = smallest_quota(view, view.membership.voters.iter().copied());
    view.storage.usage.allows_restricted_writes(quota.bytes)
}
