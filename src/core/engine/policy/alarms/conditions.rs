//! Explains the NOSPACE and CORRUPT alarms to operators. A `Condition` is a problem with its fix.

use solder_base::input::{SizeStyle, format_size};
use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE};

use super::{Alarms, WHOLE_CLUSTER};
use crate::options::QuotaRecovery;
use crate::policy::quotas;
use crate::view::View;

impl Alarms {
    pub(super) fn log_changes(&self, view: &View, before: &[(NodeId, AlarmKind)]) {
        for alarm in self.active.iter().filter(|alarm| !before.contains(alarm)) {
            log::warn!("{}", self.condition(view, *alarm));
        }

        for (member, kind) in before.iter().filter(|alarm| !self.active.contains(alarm)) {
            log::info!("{} is cleared", describe_alarm(view, *member, *kind));
        }
    }

    /// Explains an alarm and its fix to operators.
    pub(crate) fn condition(&self, view: &View, (member, kind): (NodeId, AlarmKind)) -> Condition {
        match kind {
            AlarmKind::NoSpace => self.no_space_condition(view, member),
            AlarmKind::Corrupt if member == WHOLE_CLUSTER => no_majority_condition(view),
            AlarmKind::Corrupt => corrupt_member_condition(view, member),
        }
    }

    /// An alarm does not record its cause. Unless that is clearly the quota, this covers both.
    fn no_space_condition(&self, view: &View, member: NodeId) -> Condition {
        if let Some(limits) = quotas::limits_of(view, member)
            && self.is_alarm_for_quota(view, member)
        {
            return quota_alarm_condition(view, member, limits.quota_bytes);
        }

        let alarm = describe_alarm(view, member, AlarmKind::NoSpace);
        let is_blocked = view.node().is_blocked_by_full_disk();
        let rejected = if is_blocked { "all writes" } else { "puts" };
        let details = format!("{alarm}. All members reject {rejected}");

        let mut fix = String::from(
            "if the disk is full, free some space, and the alarm clears automatically. If the \
             store has reached its quota, delete keys, and then run `solder compaction REVISION`, \
             `solder defrag` and `solder alarm disarm`",
        );
        if view.has_others() {
            fix += &format!(
                ". If that board is lost for good, `solder member remove {member}` also clears the \
                 alarm"
            );
        }

        view.attribute_to(member, ALARM_NOSPACE.with(details, fix))
    }
}

fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

fn quota_alarm_condition(view: &View, member: NodeId, quota_bytes: u64) -> Condition {
    let alarm = describe_alarm(view, member, AlarmKind::NoSpace);
    let quota = format_size(quota_bytes, SizeStyle::Plain);
    let details =
        format!("{alarm}. The store has reached its quota of {quota}. All members reject puts");
    let recovery = view.options.storage.quota_recovery;
    let free_space = match recovery {
        QuotaRecovery::CompactAndDisarm => "delete keys",
        _ => "delete keys and run `solder compaction REVISION`",
    };
    let ending = match recovery {
        QuotaRecovery::Manual => "Then run `solder alarm disarm`",
        _ => "The alarm clears automatically below 80% of the quota",
    };
    let name = view.display_name(member);
    let fix =
        format!("{free_space}, or restart {name} with a larger --quota-backend-bytes. {ending}");

    view.attribute_to(member, ALARM_NOSPACE.with(details, fix))
}

fn no_majority_condition(view: &View) -> Condition {
    let alarm = describe_alarm(view, WHOLE_CLUSTER, AlarmKind::Corrupt);
    ALARM_CORRUPT.report(format!("{alarm}. Writes are rejected"))
}

fn corrupt_member_condition(view: &View, member: NodeId) -> Condition {
    let alarm = describe_alarm(view, member, AlarmKind::Corrupt);
    let details = format!("{alarm}. Writes are rejected");
    let fix = format!(
        "if an operator raised the alarm, run `solder alarm disarm`. Otherwise, run `solder \
         member remove {member}`. Then, on that board, {}",
        view.rejoin_advice_for_others()
    );

    view.attribute_to(member, ALARM_CORRUPT.with(details, fix))
}

fn describe_alarm(view: &View, member: NodeId, kind: AlarmKind) -> String {
    format!("alarm {} on {}", alarm_name(kind), view.describe_member(member))
}
