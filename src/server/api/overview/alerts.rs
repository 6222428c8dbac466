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

/// Tracks since when each condition has been present but not sent, or sent but no longer present.
/// The map's key is the condition's `identity` and whether the condition is resolved.
#[derive(Default)]
struct AlertTracker(BTreeMap<(AlertIdentity, bool), Duration>);

impl AlertTracker {
    /// Returns the alerts that are due, each with whether it is resolved. An alert is due once its
    /// condition has been new for `FIRE_AFTER`, or absent for `RESOLVE_AFTER`, without
    /// interruption. While `SENT_MAX` alerts are outstanding, only conditions that every board
    /// reports can be new.
    fn due(
        &mut self,
        now: Duration,
        present: &[Condition],
        sent: &[Condition],
    ) -> Vec<(Condition, bool)> {
        let is_in = |list: &[Condition], item: &Condition| {
            list.iter().any(|other| identity(other) == identity(item))
        };
        let new = present.iter().filter(|item| {
            !is_in(sent, item) && (sent.len() < SENT_MAX || is_reported_by_all(item))
        });
        let resolved = sent.iter().filter(|item| !is_in(present, item));
        let (before, mut due) = (std::mem::take(&mut self.0), Vec::new());
        for (condition, is_resolved) in
            new.map(|item| (item, false)).chain(resolved.map(|item| (item, true)))
        {
            let key = (identity(condition), is_resolved);
            let since = before.get(&key).copied().unwrap_or(now);
            self.0.insert(key, since);
            if now >= since + scaled_timeout(if is_resolved { RESOLVE_AFTER } else { FIRE_AFTER }) {
                due.push((condition.clone(), is_resolved));
            }
        }
        due
    }
}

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
    /// After its program has failed, this board sends nothing until this time, counted from the
    /// start of the task.
    paused_until: Duration,
    backoff: Backoff,
}

/// Runs until it is dropped.
pub async fn send_alerts(api: Rc<Api>, program: Program, runner: ProgramRunner) {
    let (cluster, started) = (Cluster::new(&api.member), Instant::now());
    let (tracker, lease, sent, is_dirty, paused_until) = Default::default();
    let backoff = RETRY;
    let mut alerts = AlertSender {
        api,
        cluster,
        program,
        runner,
        tracker,
        lease,
        sent,
        is_dirty,
        paused_until,
        backoff,
    };
    loop {
        // One alert at a time, so that the lease is renewed in between.
        if !alerts.check(started).await {
            Timer::after(scaled_timeout(CHECK_INTERVAL)).await;
        }
    }
}

impl AlertSender {
    /// Sends at most one alert that is due, and returns whether it sent one.
    ///
    /// 1. Collects the present conditions. Unless writes are blocked or this board is paused, it
    ///    first tries to stay or become the sender.
    /// 2. Picks the first due alert that this board may send. The sender may send any alert, other
    ///    boards only those of `is_reported_by_all`, and a paused board none.
    /// 3. Runs the program. If it fails, this board pauses and resigns as the sender, so that
    ///    another board can try.
    async fn check(&mut self, started: Instant) -> bool {
        let mut present = self.api.member.health().conditions();
        present.retain(Condition::blocks_writes);
        let (is_paused, mut is_sender) = (started.elapsed() < self.paused_until, false);
        if present.is_empty() {
            is_sender = !is_paused && self.elect().await.is_ok() && self.lease.is_some();
            let Ok(overview) = collect(&self.api, &Caller::Trusted, is_sender).await else {
                return false;
            };
            present = conditions_of(&overview);
            present.retain(|condition| condition.needs_attention() && !condition.is(ALERT_FAILED));
        } else {
            // While writes are blocked, this board cannot know whether other conditions are
            // resolved.
            present
                .extend(self.sent.iter().filter(|condition| !condition.blocks_writes()).cloned());
        }
        let due = self.tracker.due(started.elapsed(), &present, &self.sent);
        if due.is_empty() {
            self.cluster.clear(ALERT_FAILED);
        }
        let may_send = |(condition, _): &(Condition, bool)| {
            !is_paused && (is_sender || is_reported_by_all(condition))
        };
        let Some((mut condition, is_resolved)) = due.into_iter().find(may_send) else {
            return false;
        };
        for text in [&mut condition.details, &mut condition.fix] {
            *text = text.chars().take(TEXT_CHARS_MAX).collect();
        }
        if let Err(error) = self.send(condition.clone(), is_resolved).await {
            let fix =
                "Solder keeps trying. Test the program with `sudo solder run-device alert/send`";
            self.cluster.warn(ALERT_FAILED.with(format!("cannot send an alert: {error}"), fix));
            self.paused_until = started.elapsed() + scaled_timeout(self.backoff.next_pause());
            // If this fails, the lease expires instead.
            _ = self.write_as_sender(txn::delete(KeyRange::single(SENDER_KEY.as_bytes()))).await;
            self.lease = None;
            return false;
        }
        self.backoff.reset();
        self.is_dirty |= !is_reported_by_all(&condition);
        self.sent.retain(|other| identity(other) != identity(&condition));
        self.sent.extend((!is_resolved).then_some(condition));
        true
    }

    async fn send(&self, condition: Condition, is_resolved: bool) -> Result<(), ProgramError> {
        let Condition { code, severity, subject, details, fix, .. } = condition;
        let alert = Alert {
            is_resolved,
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
        if self.lease.is_some() && self.cluster.ensure_lease(self.lease, ttl).await.is_err() {
            log::debug!("cannot renew the lease for alerts now");
        }
        self.cluster.read_barrier().await?;
        let (rows, _) = self.cluster.read_local(KeyRange::prefix(alert::ALERTS.as_bytes())).await?;
        let row = |key: &str| rows.iter().find(|row| row.key[..] == *key.as_bytes());
        self.lease =
            self.lease.filter(|lease| row(SENDER_KEY).is_some_and(|row| row.lease == *lease));
        if self.lease.is_some() {
            self.record().await;
            return Ok(());
        }
        let recorded: Vec<Condition> = row(SENT_KEY)
            .and_then(|row| serde_json::from_slice(&row.value).ok())
            .unwrap_or_default();
        self.sent.retain(is_reported_by_all);
        self.sent
            .extend(recorded.into_iter().filter(|item| !is_reported_by_all(item)).take(SENT_MAX));
        if row(SENDER_KEY).is_none() {
            let lease = self.cluster.ensure_lease(None, ttl).await?;
            // Revision 0 makes the put succeed only if the key still does not exist.
            let claim = vec![txn::put(SENDER_KEY.into(), self.cluster.name().into_bytes(), lease)];
            let claimed =
                self.cluster.txn(txn::if_unchanged(SENDER_KEY.into(), Revision(0), claim)).await?;
            self.lease = claimed.succeeded.then_some(lease);
        }
        Ok(())
    }

    /// Writes the list of sent alerts. A full disk must not stop alerts, so a failed write is just
    /// retried later.
    async fn record(&mut self) {
        if self.is_dirty {
            let shared = Vec::from_iter(self.sent.iter().filter(|item| !is_reported_by_all(item)));
            let put = txn::put(
                SENT_KEY.into(),
                serde_json::to_vec(&shared).expect("texts"),
                LeaseId::NONE,
            );
            self.is_dirty = !self.write_as_sender(put).await;
        }
    }

    /// Runs `operation` if this board is still the sender, and returns whether it succeeded.
    async fn write_as_sender(&self, operation: TxnOp) -> bool {
        let Some(lease) = self.lease else { return false };
        let (range, value) = (KeyRange::single(SENDER_KEY.as_bytes()), CompareValue::Lease(lease));
        let compare = vec![Compare { range, result: CompareResult::Equal, value }];
        let written = self
            .cluster
            .txn(TxnRequest { compare, success: vec![operation], failure: Vec::new() })
            .await;
        written.is_ok_and(|written| written.succeeded)
    }
}

#[cfg(test)]
mod tests {
    use solder_client::rpc::conditions::{BOARD_OFFLINE, NO_LEADER, NO_QUORUM};

    use super::*;

    #[test]
    fn only_changes_that_last_are_due() {
        let (offline, mut tracker) = ([BOARD_OFFLINE.with("offline", "")], AlertTracker::default());
        let mut due = |now_s, present: &[Condition], sent: &[Condition]| {
            let alerts = tracker.due(Duration::from_secs(now_s), present, sent);
            Vec::from_iter(alerts.into_iter().map(|(_, is_resolved)| is_resolved))
        };
        for (now_s, is_present, is_sent, expected) in [
            (0, true, false, None),
            (50, false, false, None),
            (60, true, false, None),
            (119, true, false, None),
            (120, true, false, Some(false)),
            (130, false, true, None),
            (140, true, true, None),
            (150, false, true, None),
            (170, false, true, Some(true)),
        ] {
            let list = |is_listed| &offline[..usize::from(is_listed)];
            assert_eq!(
                due(now_s, list(is_present), list(is_sent)),
                Vec::from_iter(expected),
                "at {now_s} s"
            );
        }
        assert_eq!(due(200, &[NO_LEADER.with("", "")], &[]), [false; 0]);
        assert_eq!(due(260, &[NO_QUORUM.with("", "")], &[]), [false]);
    }
}
