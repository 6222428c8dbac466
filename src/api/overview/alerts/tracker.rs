//! Decides when alerts are due, by comparing the present [`Condition`]s with the alerts that were
//! sent. It does no I/O and reads no clock.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use solder_base::types::scaled_timeout;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE, SWITCH_ALERT};

const FIRE_AFTER: Duration = Duration::from_secs(60);

/// Conditions disappear for a moment during an election or a restart. This delay also keeps a
/// flapping alert switch from sending a message for each change.
const RESOLVE_AFTER: Duration = Duration::from_secs(20);

/// The maximum number of open alerts in each of the [`SENT_KEYS`], whose value must fit into one
/// request.
pub(super) const SENT_MAX: usize = 200;

const PROBLEMS_KEY: &str = "solder/alerts/sent";
/// Version 0.4 also keeps the alerts of switches under this key.
const SWITCHES_KEY: &str = "solder/alerts/switches";

/// The keys that record the open alerts.
pub(super) const SENT_KEYS: [&str; 2] = [PROBLEMS_KEY, SWITCHES_KEY];

/// Returns the key that records the alert for this condition, if any does.
pub(super) fn sent_key(condition: &Condition) -> Option<&'static str> {
    if is_reported_by_all(condition) {
        None
    } else if condition.is(SWITCH_ALERT) {
        Some(SWITCHES_KEY)
    } else {
        Some(PROBLEMS_KEY)
    }
}

/// Conditions with the same identity are the same alert.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AlertIdentity {
    /// All conditions that block writes, because a lost quorum has several codes that may
    /// alternate.
    WritesBlocked,
    Condition {
        code: String,
        subject: String,
    },
}

pub(super) fn identity(condition: &Condition) -> AlertIdentity {
    if condition.blocks_writes() {
        AlertIdentity::WritesBlocked
    } else {
        AlertIdentity::Condition {
            code: condition.code.clone(),
            subject: condition.subject.clone(),
        }
    }
}

/// Returns whether every board sends this alert itself, because the condition can prevent the
/// writes that elect a sender. Such alerts are not recorded in the cluster.
pub(super) fn is_reported_by_all(condition: &Condition) -> bool {
    condition.blocks_writes() || condition.is(ALARM_NOSPACE) || condition.is(ALARM_CORRUPT)
}

/// What has happened to a condition since the last alert about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transition {
    Appeared,
    Resolved,
}

impl Transition {
    /// How long the transition must last before its alert is due.
    fn delay(self, condition: &Condition) -> Duration {
        match self {
            // The owner chooses the delay, with `for` in the switch's rule.
            Transition::Appeared if condition.is(SWITCH_ALERT) => Duration::ZERO,
            Transition::Appeared => scaled_timeout(FIRE_AFTER),
            Transition::Resolved => scaled_timeout(RESOLVE_AFTER),
        }
    }
}

pub(super) struct DueAlert {
    pub(super) condition: Condition,
    pub(super) transition: Transition,
}

/// Decides when alerts are due.
#[derive(Default)]
pub(super) struct AlertTracker {
    /// When each transition that has had no alert yet was first seen.
    pending_since: BTreeMap<(AlertIdentity, Transition), Duration>,
}

impl AlertTracker {
    /// Returns the alerts that are due, with those that allow no delay first. An alert is due once
    /// its transition has lasted for its delay without interruption.
    pub(super) fn due(
        &mut self,
        now: Duration,
        present: &[Condition],
        sent: &[Condition],
    ) -> Vec<DueAlert> {
        // Rebuild the map, so that an interrupted transition starts over.
        let previous = mem::take(&mut self.pending_since);

        let mut due = Vec::new();
        for (condition, transition) in transitions(present, sent) {
            let key = (identity(condition), transition);
            let since = previous.get(&key).copied().unwrap_or(now);
            self.pending_since.insert(key, since);

            if now >= since + transition.delay(condition) {
                due.push(DueAlert { condition: condition.clone(), transition });
            }
        }

        due.sort_by_key(|alert| !alert.transition.delay(&alert.condition).is_zero());
        due
    }
}

/// Compares the present conditions with the sent alerts. A condition cannot appear while its key
/// holds `SENT_MAX` alerts.
fn transitions<'a>(
    present: &'a [Condition],
    sent: &'a [Condition],
) -> Vec<(&'a Condition, Transition)> {
    let mut transitions = Vec::new();
    for condition in present {
        let is_within_limit = sent_key(condition).is_none_or(|key| {
            sent.iter().filter(|alert| sent_key(alert) == Some(key)).count() < SENT_MAX
        });
        if is_within_limit && !contains_alert(sent, condition) {
            transitions.push((condition, Transition::Appeared));
        }
    }

    for condition in sent {
        if !contains_alert(present, condition) {
            transitions.push((condition, Transition::Resolved));
        }
    }
    transitions
}

pub(super) fn contains_alert(conditions: &[Condition], condition: &Condition) -> bool {
    conditions.iter().any(|other| identity(other) == identity(condition))
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::conditions::{BOARD_OFFLINE, NO_LEADER, NO_QUORUM};

    use super::*;

    #[test]
    fn only_changes_that_last_are_due() {
        let mut tracker = AlertTracker::default();
        let mut due = |now_s, present: &[Condition], sent: &[Condition]| -> Vec<Transition> {
            let alerts = tracker.due(Duration::from_secs(now_s), present, sent);
            alerts.iter().map(|alert| alert.transition).collect()
        };
        let offline = [BOARD_OFFLINE.with("offline", "")];

        // The board is back for a moment, which restarts the delay.
        assert_eq!(due(0, &offline, &[]), []);
        assert_eq!(due(50, &[], &[]), []);
        assert_eq!(due(60, &offline, &[]), []);
        assert_eq!(due(119, &offline, &[]), []);
        assert_eq!(due(120, &offline, &[]), [Transition::Appeared]);

        // After the alert, the board is back, fails again, and then stays online.
        assert_eq!(due(130, &[], &offline), []);
        assert_eq!(due(140, &offline, &offline), []);
        assert_eq!(due(150, &[], &offline), []);
        assert_eq!(due(170, &[], &offline), [Transition::Resolved]);

        // All conditions that block writes share one delay.
        assert_eq!(due(200, &[NO_LEADER.with("", "")], &[]), []);
        assert_eq!(due(260, &[NO_QUORUM.with("", "")], &[]), [Transition::Appeared]);
    }

    #[test]
    fn each_alert_switch_is_due_at_once_however_many_problems_are_open() {
        let offline = |index: usize| BOARD_OFFLINE.with("", "").about(index.to_string());
        let sent: Vec<Condition> = (0..SENT_MAX).map(offline).collect();
        let switches =
            ["hall/door", "hall/leak"].map(|it| SWITCH_ALERT.with("", "").about(it.into()));

        let due = AlertTracker::default().due(Duration::ZERO, &switches, &sent);

        let due: Vec<Condition> = due.into_iter().map(|alert| alert.condition).collect();
        assert_eq!(due, switches);
    }
}
