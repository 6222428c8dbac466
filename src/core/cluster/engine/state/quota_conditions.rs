//! Explains to operators that the cluster's data is too large for a board, or soon will be.

use solder_base::input::{SizeStyle, format_size};
use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{MAP_FULL, QUOTA_EXCEEDED, QUOTA_NEARLY_FULL};

use super::EngineState;
use super::quotas::MemberQuota;
use crate::threads::reports::DatabaseSpace;

impl EngineState {
    /// The quota that the data nearly fills: the smallest voter's on the leader, and otherwise this
    /// member's own. There is none if an alarm or a full map says more, or the size is out of date.
    fn nearly_full_quota(&self) -> Option<MemberQuota> {
        let is_superseded = self.has_alarm(AlarmKind::NoSpace)
            || self.storage.space == DatabaseSpace::MapFull
            || self.replica.node().is_catching_up();
        if is_superseded {
            return None;
        }

        let quota = if self.is_leader() { self.enforced_quota() } else { self.own_quota() };
        self.storage.quota.usage.nearly_fills(quota.bytes).then_some(quota)
    }

    pub(crate) fn quota_condition(&self) -> Option<Condition> {
        let MemberQuota { member, bytes } = self.nearly_full_quota()?;
        let usage = &self.storage.quota.usage;
        let code = if usage.exceeds(bytes) { QUOTA_EXCEEDED } else { QUOTA_NEARLY_FULL };

        let name = self.display_name(member);
        let used = format_size(usage.total_bytes(), SizeStyle::Plain);
        let quota = format_size(bytes, SizeStyle::Plain);
        let effect = if self.is_voter(member) {
            "all members reject puts"
        } else {
            "this learner cannot become a voter"
        };
        let details = format!(
            "the cluster's data takes {used}, and {name} has a quota of {quota}. Above that \
             quota, {effect}"
        );
        let fix = format!(
            "delete keys and run `solder compaction REVISION`, or restart {name} with a larger \
             --quota-backend-bytes"
        );
        Some(self.attribute_to(member, code.with(details, fix)))
    }

    /// Returns a condition if the map is the reason why this member or a paused member is full. A
    /// paused member does not tell the leader its reason, so the size of the data decides.
    pub(crate) fn full_map_condition(&self, member: NodeId) -> Option<Condition> {
        let limits = self.limits_of(member)?;
        let is_map_full = if member == self.id() {
            self.storage.space == DatabaseSpace::MapFull
        } else {
            self.storage.quota.usage.exceeds(limits.copy_bytes_max)
        };
        if !is_map_full {
            return None;
        }

        let name = self.display_name(member);
        let details = format!(
            "the database of {name} has outgrown its quota and filled its memory map, so that \
             board rejects puts and may miss changes"
        );
        let target = format_size(limits.quota_bytes.min(limits.copy_bytes_max), SizeStyle::Plain);
        let place = if self.has_others() { " on the leader" } else { "" };
        let fix = format!(
            "delete keys and run `solder compaction REVISION`{place}, until the data takes less \
             than {target}. The board then recovers automatically. Or restart {name} with a \
             larger --quota-backend-bytes and --db-map-bytes"
        );
        Some(self.attribute_to(member, MAP_FULL.with(details, fix)))
    }
}
