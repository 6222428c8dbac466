//! Decides when alerts are due, by comparing the present [`Problem`]s with the open alerts. It does
//! no I/O and reads no clock.
//!
//! A problem with a [`Cause`] has no alert of its own while the alert of that cause is open. Its
//! delay begins when the cause ends, so the devices and services of a board have a minute to
//! return.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_base::types::scaled_timeout;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::SWITCH_ALERT;

use super::open::{
    AlertIdentity, OpenAlert, SENT_MAX, identity, is_open, prevents_election, sent_key,
};
use crate::status::{Cause, Consequence, Problem};

const FIRE_AFTER: Duration = Duration::from_secs(60);

/// Conditions disappear for a moment during an election or a restart. This delay also keeps a
/// flapping alert switch from sending a message for each change.
const RESOLVE_AFTER: Duration = Duration::from_secs(20);

/// The longest delay of a problem whose cause sends no alert, such as a board that keeps
/// restarting.
const FIRE_AFTER_MAX: Duration = Duration::from_secs(180);

/// What has happened to a condition since the last alert about it. Due alerts are sent in this
/// order, because a new alert may already name what has become worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Transition {
    Appeared,
    /// It has a serious consequence that no open alert has named.
    Worsened,
    Resolved,
}

impl Transition {
    /// How long the transition must last before its alert is due.
    fn delay(self, condition: &Condition) -> Duration {
        match self {
            // The owner chooses the delay, with `for` in the switch's rule.
            Transition::Appeared if condition.is(SWITCH_ALERT) => Duration::ZERO,
            Transition::Appeared | Transition::Worsened => scaled_timeout(FIRE_AFTER),
            Transition::Resolved => scaled_timeout(RESOLVE_AFTER),
        }
    }
}

pub(super) struct DueAlert {
    pub(super) condition: Condition,
    pub(super) transition: Transition,
    pub(super) consequences: BTreeSet<Consequence>,
}

/// A transition that has had no alert yet.
#[derive(Clone, Copy)]
struct Pending {
    since: Duration,
    /// When its delay began: at `since`, or when it last had a cause.
    counted_from: Duration,
}

/// Decides when alerts are due.
#[derive(Default)]
pub(super) struct AlertTracker {
    pending: BTreeMap<(AlertIdentity, Transition), Pending>,
}

impl AlertTracker {
    /// Returns the alerts that are due, in the order in which to send them. An alert is due once
    /// its transition has lasted for its delay without interruption.
    pub(super) fn due(
        &mut self,
        now: Duration,
        present: &[Problem<'_>],
        sent: &[OpenAlert],
    ) -> Vec<DueAlert> {
        // Rebuild the map, so that an interrupted transition starts over.
        let previous = mem::take(&mut self.pending);

        let mut due = Vec::new();
        let mut track = |condition: &Condition, transition, problem: Option<&Problem<'_>>| {
            let key = (identity(condition), transition);
            let new = Pending { since: now, counted_from: now };
            let mut pending = previous.get(&key).copied().unwrap_or(new);
            let has_cause = problem.is_some_and(|problem| problem.cause.is_some());
            if has_cause {
                pending.counted_from = now;
            }
            self.pending.insert(key, pending);

            let delay = transition.delay(condition);
            let latest = pending.since + scaled_timeout(FIRE_AFTER_MAX);
            if now >= latest.min(pending.counted_from + delay) {
                let consequences = problem.map(|it| it.consequences.clone()).unwrap_or_default();
                let alert = DueAlert { condition: condition.clone(), transition, consequences };
                due.push(((!delay.is_zero(), has_cause, transition), alert));
            }
        };

        for problem in present {
            if let Some(transition) = transition_of(problem, sent) {
                track(problem.condition, transition, Some(problem));
            }
        }

        let identities: BTreeSet<_> = present.iter().map(|it| identity(it.condition)).collect();
        for alert in sent.iter().filter(|it| !identities.contains(&identity(&it.condition))) {
            track(&alert.condition, Transition::Resolved, None);
        }

        due.sort_by_key(|(order, _)| *order);
        due.into_iter().map(|(_, alert)| alert).collect()
    }

    /// Begins the delay of a new alert again.
    pub(super) fn postpone(&mut self, condition: &Condition) {
        self.pending.remove(&(identity(condition), Transition::Appeared));
    }
}

/// A problem cannot appear while its key holds `SENT_MAX` alerts.
fn transition_of(problem: &Problem<'_>, sent: &[OpenAlert]) -> Option<Transition> {
    let is_explained = match problem.cause {
        // Another board may have sent an alert that is not recorded.
        Some(Cause::Condition(cause)) => prevents_election(cause) || is_open(sent, cause),
        Some(Cause::AwaitedValue) => true,
        None => false,
    };
    if is_explained {
        return None;
    }

    if is_open(sent, problem.condition) {
        let is_named = |it: &Consequence| sent.iter().any(|alert| alert.named.contains(it));
        let has_new_consequence =
            problem.consequences.iter().any(|it| it.is_serious() && !is_named(it));
        return has_new_consequence.then_some(Transition::Worsened);
    }

    let is_within_limit = sent_key(problem.condition).is_none_or(|key| {
        sent.iter().filter(|alert| sent_key(&alert.condition) == Some(key)).count() < SENT_MAX
    });
    is_within_limit.then_some(Transition::Appeared)
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::conditions::{BOARD_OFFLINE, NO_LEADER, NO_QUORUM, SERVICE_DOWN};

    use super::Transition::{Appeared, Resolved, Worsened};
    use super::*;
    use crate::status::Impact;

    fn open(condition: &Condition) -> OpenAlert {
        OpenAlert { condition: condition.clone(), named: BTreeSet::new() }
    }

    fn caused<'a>(condition: &'a Condition, cause: Cause<'a>) -> Problem<'a> {
        Problem { cause: Some(cause), ..Problem::alone(condition) }
    }

    /// Returns a function that gives the transitions that are due at a time in seconds.
    fn tracker() -> impl FnMut(u64, &[Problem<'_>], &[OpenAlert]) -> Vec<Transition> {
        let mut tracker = AlertTracker::default();
        move |now_s, present, sent| {
            let alerts = tracker.due(Duration::from_secs(now_s), present, sent);
            alerts.iter().map(|alert| alert.transition).collect()
        }
    }

    #[test]
    fn only_changes_that_last_are_due() {
        let mut due = tracker();
        let condition = BOARD_OFFLINE.with("offline", "");
        let offline = [Problem::alone(&condition)];
        let sent = [open(&condition)];

        // The board is back for a moment, which restarts the delay.
        assert_eq!(due(0, &offline, &[]), []);
        assert_eq!(due(50, &[], &[]), []);
        assert_eq!(due(60, &offline, &[]), []);
        assert_eq!(due(119, &offline, &[]), []);
        assert_eq!(due(120, &offline, &[]), [Appeared]);

        // After the alert, the board is back, fails again, and then stays online.
        assert_eq!(due(130, &[], &sent), []);
        assert_eq!(due(140, &offline, &sent), []);
        assert_eq!(due(150, &[], &sent), []);
        assert_eq!(due(170, &[], &sent), [Resolved]);

        // All conditions that block writes share one delay.
        assert_eq!(due(200, &[Problem::alone(&NO_LEADER.with("", ""))], &[]), []);
        assert_eq!(due(260, &[Problem::alone(&NO_QUORUM.with("", ""))], &[]), [Appeared]);
    }

    #[test]
    fn a_consequence_is_due_a_minute_after_its_cause_has_ended() {
        let mut due = tracker();
        let (board, service) = (BOARD_OFFLINE.with("", ""), SERVICE_DOWN.with("", ""));
        let both = [Problem::alone(&board), caused(&service, Cause::Condition(&board))];
        let sent = [open(&board)];

        assert_eq!(due(0, &both, &[]), []);
        assert_eq!(due(60, &both, &[]), [Appeared]);
        assert_eq!(due(1000, &both, &sent), []);

        let remaining = [Problem::alone(&service)];
        assert_eq!(due(1010, &remaining, &sent), []);
        assert_eq!(due(1030, &remaining, &sent), [Resolved]);
        assert_eq!(due(1069, &remaining, &[]), []);
        assert_eq!(due(1070, &remaining, &[]), [Appeared]);
    }

    #[test]
    fn a_flapping_cause_does_not_hide_a_lasting_consequence() {
        let mut due = tracker();
        let (board, service) = (BOARD_OFFLINE.with("", ""), SERVICE_DOWN.with("", ""));
        let both = [Problem::alone(&board), caused(&service, Cause::Condition(&board))];

        for now_s in [0, 60, 120] {
            assert_eq!(due(now_s, &both, &[]), []);
            assert_eq!(due(now_s + 30, &[Problem::alone(&service)], &[]), []);
        }
        assert_eq!(due(180, &both, &[]), [Appeared]);
    }

    #[test]
    fn an_open_alert_is_due_again_only_for_a_new_serious_consequence() {
        let mut due = tracker();
        let board = BOARD_OFFLINE.with("", "");
        let with = |impact| {
            let consequences = BTreeSet::from([Consequence(impact, "web".into())]);
            [Problem { consequences, ..Problem::alone(&board) }]
        };
        let mut sent = [open(&board)];

        assert_eq!(due(0, &with(Impact::FewerInstances), &sent), []);
        assert_eq!(due(100, &with(Impact::NoInstance), &sent), []);
        assert_eq!(due(160, &with(Impact::NoInstance), &sent), [Worsened]);

        sent[0].named.insert(Consequence(Impact::NoInstance, "web".into()));
        assert_eq!(due(170, &with(Impact::NoInstance), &sent), []);
    }

    #[test]
    fn each_alert_switch_is_due_immediately_however_many_problems_are_open() {
        let offline = |index: usize| open(&BOARD_OFFLINE.with("", "").about(index.to_string()));
        let sent: Vec<OpenAlert> = (0..SENT_MAX).map(offline).collect();
        let switches =
            ["hall/door", "hall/leak"].map(|it| SWITCH_ALERT.with("", "").about(it.into()));

        let present = switches.each_ref().map(Problem::alone);
        let due = AlertTracker::default().due(Duration::ZERO, &present, &sent);

        let due: Vec<Condition> = due.into_iter().map(|alert| alert.condition).collect();
        assert_eq!(due, switches);
    }
}
