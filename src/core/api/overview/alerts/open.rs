//! The alerts that were sent and are not resolved yet, and the keys that record them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE, NO_QUORUM, SWITCH_ALERT};

use crate::status::{Consequence, is_shared};

/// The maximum number of open alerts in each of the [`SENT_KEYS`], whose value must fit into one
/// request.
pub(super) const SENT_MAX: usize = 200;

/// The maximum number of consequences in one of the [`SENT_KEYS`], for the same reason. The next
/// sender repeats an alert whose consequences were not all recorded.
const RECORDED_CONSEQUENCES_MAX: usize = 1000;

const PROBLEMS_KEY: &str = "solder/alerts/sent";
const SWITCHES_KEY: &str = "solder/alerts/switches";

/// The keys that record the open alerts.
pub(super) const SENT_KEYS: [&str; 2] = [PROBLEMS_KEY, SWITCHES_KEY];

/// In JSON, this is a [`Condition`] with one more field, which is optional.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct OpenAlert {
    #[serde(flatten)]
    pub(super) condition: Condition,
    /// The serious consequences that the owner has learned of.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) named: BTreeSet<Consequence>,
}

/// Returns the value of one of the [`SENT_KEYS`].
pub(super) fn encode(sent: &[OpenAlert], key: &str) -> Vec<u8> {
    let mut budget = RECORDED_CONSEQUENCES_MAX;
    let mut recorded = Vec::new();
    for alert in sent.iter().filter(|alert| sent_key(&alert.condition) == Some(key)) {
        let named: BTreeSet<Consequence> = alert.named.iter().take(budget).cloned().collect();
        budget -= named.len();
        recorded.push(OpenAlert { condition: alert.condition.clone(), named });
    }
    serde_json::to_vec(&recorded).expect("alerts can be serialized")
}

/// Reads the value of one of the [`SENT_KEYS`].
pub(super) fn decode(value: &[u8]) -> Vec<OpenAlert> {
    let mut recorded: Vec<OpenAlert> = serde_json::from_slice(value).unwrap_or_default();
    recorded.retain(|alert| !prevents_election(&alert.condition));
    recorded.truncate(SENT_MAX);
    recorded
}

/// Returns the key that records the alert for this condition, if any does.
pub(super) fn sent_key(condition: &Condition) -> Option<&'static str> {
    if prevents_election(condition) {
        None
    } else if condition.is(SWITCH_ALERT) {
        Some(SWITCHES_KEY)
    } else {
        Some(PROBLEMS_KEY)
    }
}

/// Returns whether the condition can prevent the writes that elect a sender. Any board may send its
/// alert, which is not recorded in the cluster.
pub(super) fn prevents_election(condition: &Condition) -> bool {
    condition.blocks_writes() || condition.is(ALARM_NOSPACE) || condition.is(ALARM_CORRUPT)
}

/// Conditions with the same identity are the same alert.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AlertIdentity {
    pub(super) code: String,
    /// `None` if the problem concerns the whole cluster, whichever board reports it.
    subject: Option<String>,
}

pub(super) fn identity(condition: &Condition) -> AlertIdentity {
    // A lost quorum has several codes that may alternate.
    if condition.blocks_writes() {
        return AlertIdentity { code: NO_QUORUM.with("", "").code, subject: None };
    }

    let subject = (!is_shared(condition)).then(|| condition.subject.clone());
    AlertIdentity { code: condition.code.clone(), subject }
}

pub(super) fn contains_alert(conditions: &[Condition], condition: &Condition) -> bool {
    conditions.iter().any(|other| identity(other) == identity(condition))
}

pub(super) fn is_open(sent: &[OpenAlert], condition: &Condition) -> bool {
    let wanted = identity(condition);
    sent.iter().any(|alert| identity(&alert.condition) == wanted)
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::conditions::BOARD_OFFLINE;

    use super::*;
    use crate::status::Impact;

    #[test]
    fn reads_a_record_with_or_without_consequences() {
        let condition = BOARD_OFFLINE.with("offline", "check its power").about("shed".into());
        let named = BTreeSet::from([Consequence(Impact::NoInstance, "db".into())]);
        let value = encode(
            &[OpenAlert { condition: condition.clone(), named: named.clone() }],
            PROBLEMS_KEY,
        );

        assert_eq!(decode(&value)[0].named, named);
        let bare = serde_json::to_vec(&[&condition]).unwrap();
        assert_eq!(decode(&bare)[0].condition, condition);
    }
}
