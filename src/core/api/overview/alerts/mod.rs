//! Runs the `on-alert` program when a [`Condition`] has lasted for a minute, and again when the
//! condition is resolved. An *alert switch* (`alert = true`) sends its alert as soon as it is on.
//!
//! One cause sends one alert, which names its consequences (see [`Causes`]). The alert is repeated
//! only if a serious consequence is added.
//!
//! The board that holds the key `SENDER_KEY` sends the alerts. It records each alert in
//! `SENT_KEYS` as soon as the program has succeeded, so that its successor can continue. If the
//! board fails between those two steps, the alert is sent again: recording it first could lose it.
//! The other boards with `on-alert` track the same conditions, so a takeover does not restart the
//! one-minute delay.
//!
//! No sender can be elected while writes are blocked, so any board may send the alert for such a
//! condition.
//!
//! - `open` identifies and records the alerts that were sent.
//! - `tracker` decides when an alert is due.
//! - `unelected` chooses the board that sends an alert while writes are blocked.
//! - `subject` keeps an alert open while the state of its subject is unknown.
//! - `all_clear` words the end of an alert.
//! - `program` runs the program and reports its failures.

mod all_clear;
mod open;
mod program;
mod subject;
mod tracker;
mod unelected;

use std::collections::BTreeSet;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::{BoxedLocal, or, pending};
use smol::channel::Receiver;
use solder_base::signal::{returning, within};
use solder_base::types::{
    Backoff, Compare, CompareResult, CompareValue, Error, KeyRange, LeaseId, Revision, TxnOp,
    TxnRequest, scaled_timeout, txn,
};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{ALERT_FAILED, SWITCH_ALERT};
use solder_member::Cluster;
use solder_program_runner::{Program, ProgramRunner, alert};

use self::all_clear::all_clear;
use self::open::{
    OpenAlert, SENT_KEYS, SENT_MAX, contains_alert, identity, is_open, prevents_election, sent_key,
};
use self::program::AlertProgram;
pub use self::subject::is_unknown;
use self::tracker::{AlertTracker, DueAlert, Transition};
use super::collect::{available_status, complete_status};
use crate::Api;
use crate::auth::Caller;
use crate::status::{AlarmWatch, Causes, ClusterStatus, Consequence, Problem};

const SENDER_KEY: &str = "solder/alerts/sender";

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Longer than a check with a program that uses its whole time limit, and shorter than the
/// one-minute delay of an alert.
const LEASE_TTL: Duration = Duration::from_secs(40);

/// After its program has failed, a board leaves the alerts to the others for this long.
const RETRY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(600));

/// Together with [`SENT_MAX`], this keeps the values of [`SENT_KEYS`] below the request size limit.
const TEXT_CHARS_MAX: usize = 300;

/// Which alerts this board may send during one check. It tracks the conditions in every role.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// All alerts.
    Sender,
    /// Only the alerts for which no sender can be elected.
    Standby,
    /// None, because its program has failed recently.
    Paused,
}

/// The state of the task that sends this board's alerts.
struct AlertSender {
    api: Rc<Api>,
    cluster: Cluster,
    program: AlertProgram,
    tracker: AlertTracker,
    /// This board is the sender while this lease is alive.
    lease: Option<LeaseId>,
    /// The open alerts: those that were sent, and not reported as resolved yet. They include the
    /// alerts recorded in the cluster, and those that this board has sent independently.
    sent: Vec<OpenAlert>,
    /// Those of the [`SENT_KEYS`] that are out of date.
    dirty_keys: BTreeSet<&'static str>,
    /// Exists while this board is the sender, and the cluster has alert switches.
    switches: Option<Box<dyn AlarmWatch>>,
    /// The alert switches that were on between two checks. They may be off again.
    raised: Vec<Condition>,
    /// The open alerts of the switches that a command has silenced. Such an alert is not resolved
    /// while its cause persists, and is sent again if the switch comes back on.
    silenced: Vec<Condition>,
    started: Instant,
    /// After its program has failed, this board sends nothing until this long after `started`.
    paused_until: Duration,
    backoff: Backoff,
}

/// Checks the conditions regularly and sends their alerts. `updates` delivers each new value of
/// `on-alert`. Runs until that channel is closed.
pub fn send_alerts(
    api: Rc<Api>,
    cluster: Cluster,
    program: Program,
    runner: ProgramRunner,
    updates: Receiver<Option<Program>>,
) -> BoxedLocal<()> {
    let sender = AlertSender {
        program: AlertProgram::new(cluster.clone(), program, runner),
        cluster,
        api,
        tracker: AlertTracker::default(),
        lease: None,
        sent: Vec::new(),
        dirty_keys: BTreeSet::new(),
        switches: None,
        raised: Vec::new(),
        silenced: Vec::new(),
        started: Instant::now(),
        paused_until: Duration::ZERO,
        backoff: RETRY,
    };

    Box::pin(sender.run(updates))
}

impl AlertSender {
    async fn run(mut self, updates: Receiver<Option<Program>>) {
        loop {
            self.program.check_file().await;

            // One alert at a time, so that the lease is renewed in between.
            let has_sent = self.check().await;
            let pause = if has_sent { Duration::ZERO } else { scaled_timeout(CHECK_INTERVAL) };
            let wakeup =
                or(returning(self.switch_raised(), None), async { Some(updates.recv().await) });
            let Some(mut update) = within(pause, wakeup).await.flatten() else { continue };

            while let Ok(None) = update {
                self.disable().await;
                update = updates.recv().await;
            }
            let Ok(Some(program)) = update else { return };
            self.set_program(program);
        }
    }

    /// Waits until an alert switch comes on that has no open alert, or was silenced. Cancel-safe.
    async fn switch_raised(&mut self) {
        let Some(switches) = &mut self.switches else { return pending().await };
        loop {
            let mut conditions = switches.changed().await;
            conditions.retain(|condition| !contains_alert(&self.raised, condition));
            conditions.truncate(SENT_MAX - self.raised.len());

            let is_new = conditions.iter().any(|condition| {
                !is_open(&self.sent, condition) || contains_alert(&self.silenced, condition)
            });
            self.raised.extend(conditions);
            if is_new {
                return;
            }
        }
    }

    /// Switches to another program, which need not wait after the failures of the old program.
    fn set_program(&mut self, program: Program) {
        self.program.replace(program);
        self.paused_until = Duration::ZERO;
        self.backoff.reset();
    }

    /// Leaves the alerts to the other boards, because `on-alert` was removed.
    async fn disable(&mut self) {
        self.cluster.clear(ALERT_FAILED);
        // Without checks, this board no longer knows how long a condition has lasted.
        self.tracker = AlertTracker::default();
        self.stop_watching_switches();
        unelected::announce(&self.api, &[], &[]);

        self.record().await;
        self.resign().await;
    }

    fn stop_watching_switches(&mut self) {
        self.switches = None;
        self.raised.clear();
    }

    /// Sends at most one alert that is due, and returns whether it sent one.
    async fn check(&mut self) -> bool {
        let mut blocking = self.api.member.health().conditions();
        blocking.retain(Condition::blocks_writes);
        let role = self.determine_role(&blocking).await;
        if role != Role::Sender {
            self.stop_watching_switches();
        }

        // The status is large and the program may be slow, so the status is dropped first.
        let next = match self.read_status(blocking, role).await {
            Some(status) => self.next_alert(&status, role),
            None => {
                unelected::announce(&self.api, &[], &self.sent);
                None
            }
        };
        let Some(mut alert) = next else { return false };

        let is_new = alert.transition == Transition::Appeared;
        if is_new && prevents_election(&alert.condition) && !self.take_turn(&mut alert).await {
            self.tracker.postpone(&alert.condition);
            return false;
        }
        self.send(alert).await
    }

    /// Takes part in the election, unless this board is paused or writes are blocked.
    async fn determine_role(&mut self, blocking: &[Condition]) -> Role {
        if self.started.elapsed() < self.paused_until {
            return Role::Paused;
        }
        if !blocking.is_empty() {
            return Role::Standby;
        }

        match self.elect().await {
            Ok(()) if self.lease.is_some() => Role::Sender,
            _ => Role::Standby,
        }
    }

    /// Returns `None` if the status cannot be read now. While writes are blocked, it has only the
    /// `blocking` conditions.
    async fn read_status(&mut self, blocking: Vec<Condition>, role: Role) -> Option<ClusterStatus> {
        if !blocking.is_empty() {
            return Some(ClusterStatus { conditions: blocking, ..ClusterStatus::default() });
        }

        // The sender asks the other boards for their own status first, unless an alert is waiting.
        let is_sender = role == Role::Sender;
        let polls_peers = is_sender && self.raised.iter().all(|it| is_open(&self.sent, it));
        let status = complete_status(&self.api, &Caller::board(), polls_peers).await.ok()?;

        if is_sender {
            for part in &status.parts {
                part.update_alarm_watch(&self.api, &mut self.switches);
            }
        }
        Some(status)
    }

    /// Tracks the problems in `status`, and returns the first due alert that this board may send.
    fn next_alert(&mut self, status: &ClusterStatus, role: Role) -> Option<DueAlert> {
        let raised = self.raised.clone();
        let mut present = Causes::of(status).problems();
        present.retain(|problem| !problem.condition.is(ALERT_FAILED));
        present.extend(raised.iter().map(Problem::alone));

        self.follow_silenced(&present, status);
        self.raised.retain(|condition| !is_open(&self.sent, condition));
        self.forget_ended_outages(status);

        // While writes are blocked, this board cannot know whether other conditions are resolved.
        let is_blocked = status.conditions.iter().any(Condition::blocks_writes);
        let unknown = self.sent.iter().map(|alert| &alert.condition).filter(|alert| {
            !is_present(&present, alert) && (is_blocked || is_unknown(alert, status))
        });
        let unknown: Vec<Problem<'_>> = unknown.map(Problem::alone).collect();
        present.extend(unknown);

        let due = self.tracker.due(self.started.elapsed(), &present, &self.sent);
        if due.is_empty() {
            self.program.clear_send_failure();
        }

        if role == Role::Paused {
            unelected::announce(&self.api, &[], &self.sent);
            return None;
        }
        unelected::announce(&self.api, &present, &self.sent);

        let may_send = |it: &DueAlert| role == Role::Sender || prevents_election(&it.condition);
        let mut alert = due.into_iter().find(may_send)?;
        if alert.transition == Transition::Resolved {
            alert.condition = all_clear(alert.condition, status);
        }
        Some(alert)
    }

    /// Forgets the alerts of silenced switches that are on again, so that they are due once more.
    fn follow_silenced(&mut self, present: &[Problem<'_>], status: &ClusterStatus) {
        let silenced = mem::take(&mut self.silenced);
        self.sent.retain(|OpenAlert { condition, .. }| {
            !(contains_alert(&silenced, condition) && is_present(present, condition))
        });

        for alert in self.sent.iter().map(|it| &it.condition).filter(|it| it.is(SWITCH_ALERT)) {
            let is_held_off = status.parts.iter().any(|part| part.is_held_off(alert));
            if contains_alert(&silenced, alert) || is_held_off {
                self.silenced.push(alert.clone());
            }
        }
    }

    /// Forgets that alerts have named a service or a singleton that works again, so that its next
    /// outage is news.
    fn forget_ended_outages(&mut self, status: &ClusterStatus) {
        let has_ended =
            |it: &Consequence| status.parts.iter().any(|part| part.has_ended(it, &status.boards));

        for alert in &mut self.sent {
            let count = alert.named.len();
            alert.named.retain(|consequence| !has_ended(consequence));
            if alert.named.len() < count {
                self.dirty_keys.extend(sent_key(&alert.condition));
            }
        }
    }

    /// Returns whether this board must send an alert for which no sender can be elected, and adds
    /// the consequences that the board can see.
    async fn take_turn(&self, alert: &mut DueAlert) -> bool {
        // This also polls the other boards.
        let Ok(status) = Box::pin(available_status(&self.api, &Caller::board())).await else {
            return true;
        };

        for problem in Causes::of(&status).problems() {
            if identity(problem.condition) == identity(&alert.condition) {
                alert.consequences.extend(problem.consequences);
            }
        }
        !unelected::is_left_to_others(&self.api, &alert.condition)
    }

    /// Sends an alert and updates the list of sent alerts. Returns whether the program succeeded.
    async fn send(&mut self, alert: DueAlert) -> bool {
        let DueAlert { mut condition, transition, consequences } = alert;
        condition.details = condition.details.chars().take(TEXT_CHARS_MAX).collect();
        condition.fix = condition.fix.chars().take(TEXT_CHARS_MAX).collect();
        if consequences.iter().any(Consequence::is_outage) {
            "error".clone_into(&mut condition.severity);
        }

        if !self.program.send(condition.clone(), transition, &consequences).await {
            self.pause_and_resign().await;
            return false;
        }
        self.backoff.reset();

        let key = sent_key(&condition);
        let mut named: BTreeSet<_> =
            consequences.into_iter().filter(|it| it.is_serious()).collect();
        let is_same = |other: &mut OpenAlert| identity(&other.condition) == identity(&condition);
        named.extend(self.sent.extract_if(.., is_same).flat_map(|earlier| earlier.named));
        if transition != Transition::Resolved {
            self.sent.push(OpenAlert { condition, named });
        }

        if let Some(key) = key {
            self.dirty_keys.insert(key);
            self.record().await;
        }
        true
    }

    /// Stops being the sender after the program has failed, so that another board can try.
    async fn pause_and_resign(&mut self) {
        let pause = scaled_timeout(self.backoff.next_pause());
        self.paused_until = self.started.elapsed() + pause;
        self.resign().await;
    }

    async fn resign(&mut self) {
        // If the delete fails, the key expires with its lease instead.
        self.write_as_sender(txn::delete(KeyRange::single(SENDER_KEY.as_bytes()))).await;
        self.lease = None;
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
        self.sent.retain(|alert| prevents_election(&alert.condition));
        for row in SENT_KEYS.into_iter().filter_map(find_row) {
            self.sent.extend(open::decode(&row.value));
        }

        match find_row(SENDER_KEY) {
            None => self.claim_sender_key(Revision(0), ttl).await,
            // This board was the sender before it restarted, and need not wait for that lease.
            Some(row) if row.value[..] == *self.cluster.name().as_bytes() => {
                self.claim_sender_key(row.rev.main, ttl).await
            }
            Some(_) => Ok(()),
        }
    }

    /// Becomes the sender, unless another board is faster. `revision` is that of [`SENDER_KEY`], or
    /// 0 if the key does not exist.
    async fn claim_sender_key(&mut self, revision: Revision, ttl: Duration) -> Result<(), Error> {
        let lease = self.cluster.ensure_lease(None, ttl).await?;

        let put = txn::put(SENDER_KEY.into(), self.cluster.name().into_bytes(), lease);
        let claim = txn::if_unchanged(SENDER_KEY.into(), revision, vec![put]);
        let outcome = self.cluster.txn(claim).await?;
        if outcome.succeeded {
            self.lease = Some(lease);
        }
        Ok(())
    }

    /// Writes the list of sent alerts. A full disk must not stop alerts, so a failed write is just
    /// retried later.
    async fn record(&mut self) {
        for key in self.dirty_keys.clone() {
            let value = open::encode(&self.sent, key);
            if self.write_as_sender(txn::put(key.into(), value, LeaseId::NONE)).await {
                self.dirty_keys.remove(key);
            }
        }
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

fn is_present(present: &[Problem<'_>], alert: &Condition) -> bool {
    let wanted = identity(alert);
    present.iter().any(|problem| identity(problem.condition) == wanted)
}
