//! Explains to operators that the cluster's data is too large for a board, or soon will be.

use solder_base::input::{SizeStyle, format_size};
use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{MAP_FULL, QUOTA_EXCEEDED, QUOTA_NEARLY_FULL};

use super::{MemberQuota, enforced_quota, limits_of, own_quota};
use crate::policy::alarms::Alarms;
use crate::view::View;

/// The quota that the data nearly fills: the smallest voter's on the leader, and otherwise this
/// member's own. There is none if an alarm or a full map says more, or the size is out of date.
fn nearly_full_quota(view: &View, alarms: &Alarms) -> Option<MemberQuota> {
    let is_superseded =
        alarms.has(AlarmKind::NoSpace) || view.is_map_full() || view.node().is_catching_up();
    if is_superseded {
        return None;
    }

    let quota = if view.is_leader() { enforced_quota(view) } else { own_quota(view) };
    view.storage.usage.nearly_fills(quota.bytes).then_some(quota)
}

pub(crate) fn nearly_full(view: &View, alarms: &Alarms) -> Option<Condition> {
    let MemberQuota { member, bytes } = nearly_full_quota(view, alarms)?;
    let usage = &view.storage.usage;
    let code = if usage.exceeds(bytes) { QUOTA_EXCEEDED } else { QUOTA_NEARLY_FULL };

    let name = view.display_name(member);
    let used = format_size(usage.total_bytes(), SizeStyle::Plain);
    let quota = format_size(bytes, SizeStyle::Plain);
    let effect = if view.is_voter(member) {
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
    Some(view.attribute_to(member, code.with(details, fix)))
}

/// Returns a condition if the map is the reason why this member or a paused member is full. A
/// paused member does not tell the leader its reason, so the size of the data decides.
pub(crate) fn full_map(view: &View, member: NodeId) -> Option<Condition> {
    let limits = limits_of(view, member)?;
    let is_map_full = if member == view.id() {
        view.is_map_full()
    } else {
        view.storage.usage.exceeds(limits.copy_bytes_max)
    };
    if !is_map_full {
        return None;
    }

    let name = view.display_name(member);
    let details = format!(
        "the database of {name} has outgrown its quota and filled its memory map, so that \
         board rejects puts and may miss changes"
    );
    let target = format_size(limits.quota_bytes.min(limits.copy_bytes_max), SizeStyle::Plain);
    let place = if view.has_others() { " on the leader" } else { "" };
    let fix = format!(
        "delete keys and run `solder compaction REVISION`{place}, until the data takes less \
         than {target}. The board then recovers automatically. Or restart {name} with a \
         larger --quota-backend-bytes and --db-map-bytes"
    );
    Some(view.attribute_to(member, MAP_FULL.with(details, fix)))
}
