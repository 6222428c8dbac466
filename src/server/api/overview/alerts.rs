//! Runs the `on-alert` program when a condition has lasted for a minute, and again when the
//! condition is resolved.
//!
//! The board that holds the key [`SENDER_KEY`] sends the alerts. It records them in [`SENT_KEY`],
//! so that its successor neither repeats nor misses an alert. The other boards with `on-alert`
//! track the same conditions, so a takeover does not restart the one-minute delay.
//!
//! No sender can be elected while writes are blocked, so every board sends the alert for such a
//! condition itself.
//!
//! A condition is a problem that `solder status` shows, such as an offline board.

use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::types::{
    Backoff, Compare, CompareResult, CompareValue, Error, KeyRange, LeaseId, Revision, TxnOp,
    TxnRequest, scaled_timeout,
};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE, ALERT_FAILED};
use solder_control::device::txn;
use solder_edge::programs::alert::{self, Alert};
use solder_edge::programs::{Program, ProgramError, ProgramRunner};
use solder_node::member::Cluster;

use super::summary::conditions_of;
use super::{Api, Caller, collect};

const SENDER_KEY: &str = "solder/alerts/sender";
const SENT_KEY: &str = "solder/alerts/sent";

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const FIRE_AFTER: Duration = Duration::from_secs(60);

/// Conditions disappear for a moment during an election or a restart.
const RESOLVE_AFTER: Duration = Duration::from_secs(20);

/// Longer than a check with a program that uses its whole time limit, and shorter than
/// `FIRE_AFTER`.
const LEASE_TTL: Duration = Duration::from_secs(40);

/// After its program has failed, a board leaves the alerts to the others for this long.
const RETRY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(600));

/// These limits keep the value of [`SENT_KEY`] below the request size limit.
const SENT_MAX: usize = 200;
const TEXT_CHARS_MAX: usize = 300;

/// Conditions with the same identity are the same alert.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum AlertIdentity {
    /// All conditions that block writes, because a lost quorum has several codes that may
    /// alternate.
    WritesBlocked,
    Condition {
        code: String,
        subject: String,
    },
}

fn identity(condition: &Condition) -> AlertIdentity {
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
/// writes that elect a sender. Such alerts are not recorded in `SENT_KEY`.
fn is_reported_by_all(condition: &Condition) -> bool {
    condition.blocks_writes() || condition.is(ALARM_NOSPACE) || condition.is(ALARM_CORRUPT)
}

/// What has happened to a condition since the last alert about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Transition {
    Appeared,
    Resolved,
}

impl Transition {
    /// How long the transition must last before its alert is due.
    fn delay(self) -> Duration {
        match self {
            Transition::Appeared => scaled_timeout(FIRE_AFTER),
            Transition::Resolved => scaled_timeout(RESOLVE_AFTER),
        }
    }
}

struct DueAlert {
    condition: Condition,
    transition: Transition,
}

/// Decides when alerts are due.
#[derive(Default)]
struct AlertTracker {
    /// When each transition that has had no alert yet was first seen.
    pending_since: BTreeMap<(AlertIdentity, Transition), Duration>,
}

impl AlertTracker {
    /// Returns the alerts that are due. An alert is due once its condition has been new for
    /// `FIRE_AFTER`, or absent for `RESOLVE_AFTER`, without interruption.
    fn due(&mut self, now: Duration, present: &[Condition], sent: &[Condition]) -> Vec<DueAlert> {
        // Rebuild the map, so that an interrupted transition starts over.
        let previous = mem::take(&mut self.pending_since);

        let mut due = Vec::new();
        for (condition, transition) in transitions(present, sent) {
            let key = (identity(condition), transition);
            let since = previous.get(&key).copied().unwrap_or(now);
            self.pending_since.insert(key, since);

            if now >= since + transition.delay() {
                due.push(DueAlert { condition: condition.clone(), transition });
            }
        }
        due
    }
}

/// Compares the present conditions with the sent alerts. While `SENT_MAX` alerts are outstanding,
/// only conditions that every board reports can appear.
fn transitions<'a>(
    present: &'a [Condition],
    sent: &'a [Condition],
) -> Vec<(&'a Condition, Transition)> {
    let mut transitions = Vec::new();
    for condition in present {
        let is_within_limit = sent.len() < SENT_MAX || is_reported_by_all(condition);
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

fn contains_alert(conditions: &[Condition], condition: &Condition) -> bool {
    conditions.iter().any(|other| identity(other) == identity(condition))
}

/// The state of the task that sends this board's alerts.
struct AlertSender {
    api: Rc<Api>,
    cluster: Cluster,
    program: Program,
    runner: ProgramRunner,
    tracker: AlertTracker,
    /// This board is the sender while this lease is alive.
    lease: Option<LeaseId>,
    /// The alerts recorded in the cluster, plus those that this board has sent independently.
    sent: Vec<Condition>,
    /// The key [`SENT_KEY`] is out of date.
    is_dirty: bool,
    started: Instant,
    /// After its program has failed, this board sends nothing until this long after `started`.
    paused_until: Duration,
    backoff: Backoff,
}

/// Checks the conditions regularly and sends their alerts. Runs until it is dropped.
pub async fn send_alerts(api: Rc<Api>, program: Program, runner: ProgramRunner) {
    let mut sender = AlertSender {
        cluster: Cluster::new(&api.member),
        api,
        program,
        runner,
        tracker: AlertTracker::default(),
        lease: None,
        sent: Vec::new(),
        is_dirty: false,
        started: Instant::now(),
        paused_until: Duration::ZERO,
        backoff: RETRY,
    };

    loop {
        // One alert at a time, so that the lease is renewed in between.
        let has_sent = sender.check().await;
        if !has_sent {
            Timer::after(scaled_timeout(CHECK_INTERVAL)).await;
        }
    }
}

impl AlertSender {
    /// Sends at most one alert that is due, and returns whether it sent one.
    async fn check(&mut self) -> bool {
        let mut blocking = self.api.member.health().conditions();
        blocking.retain(Condition::blocks_writes);
        let is_paused = self.started.elapsed() < self.paused_until;

        let mut is_sender = false;
        if blocking.is_empty() && !is_paused {
            let election = self.elect().await;
            is_sender = election.is_ok() && self.lease.is_some();
        }

        let Some(present) = self.present_conditions(blocking, is_sender).await else {
            return false;
        };
        let due = self.tracker.due(self.started.elapsed(), &present, &self.sent);
        if due.is_empty() {
            self.cluster.clear(ALERT_FAILED);
        }

        // A paused board keeps tracking the conditions, but sends nothing.
        if is_paused {
            return false;
        }
        let next = due.into_iter().find(|alert| is_sender || is_reported_by_all(&alert.condition));
        match next {
            Some(alert) => self.send(alert).await,
            None => false,
        }
    }

    /// Returns the conditions that deserve an alert, or `None` if they cannot be read now.
    /// `blocking` holds the conditions that block writes.
    async fn present_conditions(
        &self,
        blocking: Vec<Condition>,
        polls_peers: bool,
    ) -> Option<Vec<Condition>> {
        if !blocking.is_empty() {
            // While writes are blocked, this board cannot know whether other conditions are
            // resolved, so they count as present.
            let others = self.sent.iter().filter(|condition| !condition.blocks_writes());
            return Some(blocking.into_iter().chain(others.cloned()).collect());
        }

        let overview = collect(&self.api, &Caller::Trusted, polls_peers).await.ok()?;
        let mut present = conditions_of(&overview);
        present.retain(|condition| condition.needs_attention() && !condition.is(ALERT_FAILED));
        Some(present)
    }

    /// Sends an alert and updates the list of sent alerts. Returns whether the program succeeded.
    async fn send(&mut self, alert: DueAlert) -> bool {
        let DueAlert { mut condition, transition } = alert;
        condition.details = condition.details.chars().take(TEXT_CHARS_MAX).collect();
        condition.fix = condition.fix.chars().take(TEXT_CHARS_MAX).collect();

        if let Err(error) = self.run_program(condition.clone(), transition).await {
            self.pause_and_resign(&error).await;
            return false;
        }
        self.backoff.reset();

        if !is_reported_by_all(&condition) {
            self.is_dirty = true;
        }
        self.sent.retain(|other| identity(other) != identity(&condition));
        if transition == Transition::Appeared {
            self.sent.push(condition);
        }
        true
    }

    /// Reports that the program has failed, and stops being the sender so that another board can
    /// try.
    async fn pause_and_resign(&mut self, error: &ProgramError) {
        let fix = "Solder keeps trying. Test the program with `sudo solder run-device alert/send`";
        self.cluster.warn(ALERT_FAILED.with(format!("cannot send an alert: {error}"), fix));

        let pause = scaled_timeout(self.backoff.next_pause());
        self.paused_until = self.started.elapsed() + pause;

        // If the delete fails, the key expires with its lease instead.
        self.write_as_sender(txn::delete(KeyRange::single(SENDER_KEY.as_bytes()))).await;
        self.lease = None;
    }

    async fn run_program(
        &self,
        condition: Condition,
        transition: Transition,
    ) -> Result<(), ProgramError> {
        let Condition { code, severity, subject, details, fix, .. } = condition;
        let alert = Alert {
            is_resolved: transition == Transition::Resolved,
            code,
            severity,
            subject,
            details,
            fix,
            board: self.cluster.name(),
        };
        self.runner.send_alert(&self.program, &alert).await
    }

    /// Stays or becomes the sender if it can, and exchanges the list of sent alerts with the
    /// cluster. The sender writes its list, and every other board adopts the recorded list. A board
    /// is the sender if `SENDER_KEY` is attached to its lease. The result is in `self.lease`.
    async fn elect(&mut self) -> Result<(), Error> {
        let ttl = scaled_timeout(LEASE_TTL);
        if self.lease.is_some() {
            let renewal = self.cluster.ensure_lease(self.lease, ttl).await;
            if renewal.is_err() {
                log::debug!("cannot renew the lease for alerts now");
            }
        }

        self.cluster.read_barrier().await?;
        let (rows, _) = self.cluster.read_local(KeyRange::prefix(alert::ALERTS.as_bytes())).await?;
        let find_row = |key: &str| rows.iter().find(|row| row.key[..] == *key.as_bytes());
        let sender_lease = find_row(SENDER_KEY).map(|row| row.lease);

        if self.lease.is_some() && self.lease == sender_lease {
            self.record().await;
            return Ok(());
        }

        self.lease = None;
        let recorded = match find_row(SENT_KEY) {
            Some(row) => serde_json::from_slice(&row.value).unwrap_or_default(),
            None => Vec::new(),
        };
        self.adopt(recorded);

        if sender_lease.is_none() {
            self.claim_sender_key(ttl).await?;
        }
        Ok(())
    }

    /// Replaces the list of sent alerts, except for the alerts that every board sends itself.
    fn adopt(&mut self, mut recorded: Vec<Condition>) {
        recorded.retain(|condition| !is_reported_by_all(condition));
        recorded.truncate(SENT_MAX);

        self.sent.retain(is_reported_by_all);
        self.sent.extend(recorded);
    }

    /// Becomes the sender, unless another board is faster.
    async fn claim_sender_key(&mut self, ttl: Duration) -> Result<(), Error> {
        let lease = self.cluster.ensure_lease(None, ttl).await?;

        // Revision 0 makes the put succeed only if the key still does not exist.
        let put = txn::put(SENDER_KEY.into(), self.cluster.name().into_bytes(), lease);
        let claim = txn::if_unchanged(SENDER_KEY.into(), Revision(0), vec![put]);
        let outcome = self.cluster.txn(claim).await?;
        if outcome.succeeded {
            self.lease = Some(lease);
        }
        Ok(())
    }

    /// Writes the list of sent alerts. A full disk must not stop alerts, so a failed write is just
    /// retried later.
    async fn record(&mut self) {
        if !self.is_dirty {
            return;
        }

        let shared: Vec<&Condition> =
            self.sent.iter().filter(|condition| !is_reported_by_all(condition)).collect();
        let value = serde_json::to_vec(&shared).expect("conditions can be serialized");
        let put = txn::put(SENT_KEY.into(), value, LeaseId::NONE);

        let is_written = self.write_as_sender(put).await;
        self.is_dirty = !is_written;
    }

    /// Runs `operation` if this board is still the sender, and returns whether it succeeded.
    async fn write_as_sender(&self, operation: TxnOp) -> bool {
        let Some(lease) = self.lease else { return false };

        let is_sender = Compare {
            range: KeyRange::single(SENDER_KEY.as_bytes()),
            result: CompareResult::Equal,
            value: CompareValue::Lease(lease),
        };
        let request =
            TxnRequest { compare: vec![is_sender], success: vec![operation], failure: Vec::new() };
        self.cluster.txn(request).await.is_ok_and(|outcome| outcome.succeeded)
    }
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
}
