//! Explains the NOSPACE and CORRUPT alarms to operators. A `Condition` is a problem with its fix.

use solder_base::input::{SizeStyle, format_size};
use solder_base::types::{AlarmKind, NodeId};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE};

use super::EngineState;
use super::alarms::WHOLE_CLUSTER;
use crate::board::options::QuotaRecovery;

impl EngineState {
    pub(super) fn log_alarm_changes(&self, before: &[(NodeId, AlarmKind)]) {
        for alarm in self.alarms.active.iter().filter(|alarm| !before.contains(alarm)) {
            log::warn!("{}", self.alarm_condition(*alarm));
        }

        for (member, kind) in before.iter().filter(|alarm| !self.alarms.active.contains(alarm)) {
            log::info!("{} is cleared", self.describe_alarm(*member, *kind));
        }
    }

    /// Explains an alarm and its fix to operators.
    pub(crate) fn alarm_condition(&self, (member, kind): (NodeId, AlarmKind)) -> Condition {
        match kind {
            AlarmKind::NoSpace => self.no_space_condition(member),
            AlarmKind::Corrupt if member == WHOLE_CLUSTER => self.no_majority_condition(),
            AlarmKind::Corrupt => self.corrupt_member_condition(member),
        }
    }

    fn quota_alarm_condition(&self, member: NodeId, quota_bytes: u64) -> Condition {
        let alarm = self.describe_alarm(member, AlarmKind::NoSpace);
        let quota = format_size(quota_bytes, SizeStyle::Plain);
        let details =
            format!("{alarm}. The store has reached its quota of {quota}. All members reject puts");
        let recovery = self.options.storage.quota_recovery;
        let free_space = match recovery {
            QuotaRecovery::CompactAndDisarm => "delete keys",
            _ => "delete keys and run `solder compaction REVISION`",
        };
        let ending = match recovery {
            QuotaRecovery::Manual => "Then run `solder alarm disarm`",
            _ => "The alarm clears automatically below 80% of the quota",
        };
        let name = self.display_name(member);
        let fix = format!(
            "{free_space}, or restart {name} with a larger --quota-backend-bytes. {ending}"
        );

        self.attribute_to(member, ALARM_NOSPACE.with(details, fix))
    }

    /// An alarm does not record its cause. Unless that is clearly the quota, this covers both.
    fn no_space_condition(&self, member: NodeId) -> Condition {
        if let Some(limits) = self.limits_of(member)
            && self.is_alarm_for_quota(member)
        {
            return self.quota_alarm_condition(member, limits.quota_bytes);
        }

        let alarm = self.describe_alarm(member, AlarmKind::NoSpace);
        let is_blocked = self.replica.node().is_blocked_by_full_disk();
        let rejected = if is_blocked { "all writes" } else { "puts" };
        let details = format!("{alarm}. All members reject {rejected}");

        let mut fix = String::from(
            "if the disk is full, free some space, and the alarm clears automatically. If the \
             store has reached its quota, delete keys, and then run `solder compaction REVISION`, \
             `solder defrag` and `solder alarm disarm`",
        );
        if self.has_others() {
            fix += &format!(
                ". If that board is lost for good, `solder member remove {member}` also clears the \
                 alarm"
            );
        }

        self.attribute_to(member, ALARM_NOSPACE.with(details, fix))
    }

    fn no_majority_condition(&self) -> Condition {
        let alarm = self.describe_alarm(WHOLE_CLUSTER, AlarmKind::Corrupt);
        let fix = "compare the members with `solder endpoint hashkv --cluster`, and decide whose \
                   data to keep. Remove the other members, and join them again with empty data \
                   directories. Then run `solder alarm disarm`";
        ALARM_CORRUPT.with(format!("{alarm}. Writes are rejected"), fix)
    }

    fn corrupt_member_condition(&self, member: NodeId) -> Condition {
        let alarm = self.describe_alarm(member, AlarmKind::Corrupt);
        let details = format!("{alarm}. Writes are rejected");
        let fix = format!(
            "if an operator raised the alarm, run `solder alarm disarm`. Otherwise, run `solder \
             member remove {member}`. Then, on that board, {}",
            self.rejoin_advice()
        );

        self.attribute_to(member, ALARM_CORRUPT.with(details, fix))
    }

    fn describe_alarm(&self, member: NodeId, kind: AlarmKind) -> String {
        format!("alarm {} on {}", alarm_name(kind), self.describe_member(member))
    }
}

fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}
