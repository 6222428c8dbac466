//! Runs the `on-alert` program when a [`Condition`] has lasted for a minute, and again when the
//! condition is resolved.
//!
//! The board that holds the key [`SENDER_KEY`] sends the alerts. It records each alert in
//! [`SENT_KEY`] as soon as the program has succeeded, so that its successor can continue. If the
//! board fails between those two steps, the alert is sent again: recording it first could lose it.
//! The other boards with `on-alert` track the same conditions, so a takeover does not restart the
//! one-minute delay.
//!
//! No sender can be elected while writes are blocked, so every board sends the alert for such a
//! condition itself.
//!
//! - `tracker` decides when an alert is due.
//! - `subject` keeps an alert open while the state of its subject is unknown.
//! - `program` runs the program and reports its failures.

mod program;
mod subject;
mod tracker;

use std::rc::Rc;
use std::time::{Duration, Instant};

use futures_lite::future::BoxedLocal;
use smol::channel::Receiver;
use solder_base::signal::within;
use solder_base::types::{
    Backoff, Compare, CompareResult, CompareValue, Error, KeyRange, LeaseId, Revision, TxnOp,
    TxnRequest, scaled_timeout,
};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::ALERT_FAILED;
use solder_cluster::member::Cluster;
use solder_device_logic::txn;
use solder_programs::{Program, ProgramRunner, alert};

use self::program::AlertProgram;
use self::tracker::{AlertTracker, DueAlert, SENT_MAX, Transition, identity, is_reported_by_all};
use super::collect::complete_status;
use crate::Api;
use crate::auth::Caller;

const SENDER_KEY: &str = "solder/alerts/sender";
const SENT_KEY: &str = "solder/alerts/sent";

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Longer than a check with a program that uses its whole time limit, and shorter than the
/// one-minute delay of an alert.
const LEASE_TTL: Duration = Duration::from_secs(40);

/// After its program has failed, a board leaves the alerts to the others for this long.
const RETRY: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_secs(600));

/// Together with [`SENT_MAX`], this keeps the value of [`SENT_KEY`] below the request size limit.
const TEXT_CHARS_MAX: usize = 300;

/// Which alerts this board may send during one check. It tracks the conditions in every role.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// All alerts.
    Sender,
    /// Only the alerts that every board sends itself.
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
    sent: Vec<Condition>,
    /// The key [`SENT_KEY`] is out of date.
    is_dirty: bool,
    started: Instant,
    /// After its program has failed, this board sends nothing until this long after `started`.
    paused_until: Duration,
    backoff: Backoff,
}

/// Checks the conditions regularly and sends their alerts. `updates` delivers each new value of
/// `on-alert`. Runs until that channel is closed.
pub fn send_alerts(
    api: Rc<Api>,
    program: Program,
    runner: ProgramRunner,
    updates: Receiver<Option<Program>>,
) -> BoxedLocal<()> {
    let sender = AlertSender {
        cluster: Cluster::new(&api.member),
        program: AlertProgram::new(Cluster::new(&api.member), program, runner),
        api,
        tracker: AlertTracker::default(),
        lease: None,
        sent: Vec::new(),
        is_dirty: false,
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
            let Some(mut update) = within(pause, updates.recv()).await else { continue };

            while let Ok(None) = update {
                self.disable().await;
                update = updates.recv().await;
            }
            let Ok(Some(program)) = update else { return };
            self.set_program(program);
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

        self.record().await;
        self.resign().await;
    }

    /// Sends at most one alert that is due, and returns whether it sent one.
    async fn check(&mut self) -> bool {
        let mut blocking = self.api.member.health().conditions();
        blocking.retain(Condition::blocks_writes);
        let role = self.determine_role(&blocking).await;
        let is_sender = role == Role::Sender;

        let Some(present) = self.present_conditions(blocking, is_sender).await else {
            return false;
        };
        let due = self.tracker.due(self.started.elapsed(), &present, &self.sent);
        if due.is_empty() {
            self.program.clear_send_failure();
        }

        if role == Role::Paused {
            return false;
        }
        let next = due.into_iter().find(|alert| is_sender || is_reported_by_all(&alert.condition));
        match next {
            Some(alert) => self.send(alert).await,
            None => false,
        }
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

    /// Returns the conditions that deserve an alert, or `None` if they cannot be read now.
    /// `blocking` holds the conditions that block writes. With `polls_peers`, the other boards are
    /// asked for their own status first.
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

        let status = complete_status(&self.api, &Caller::Trusted, polls_peers).await.ok()?;
        let mut present = status.conditions.clone();
        present.retain(|condition| condition.needs_attention() && !condition.is(ALERT_FAILED));

        let unknown = self.sent.iter().filter(|alert| subject::is_unknown(alert, &status));
        present.extend(unknown.cloned());
        Some(present)
    }

    /// Sends an alert and updates the list of sent alerts. Returns whether the program succeeded.
    async fn send(&mut self, alert: DueAlert) -> bool {
        let DueAlert { mut condition, transition } = alert;
        condition.details = condition.details.chars().take(TEXT_CHARS_MAX).collect();
        condition.fix = condition.fix.chars().take(TEXT_CHARS_MAX).collect();

        if !self.program.send(condition.clone(), transition).await {
            self.pause_and_resign().await;
            return false;
        }
        self.backoff.reset();

        let is_shared = !is_reported_by_all(&condition);
        self.sent.retain(|other| identity(other) != identity(&condition));
        if transition == Transition::Appeared {
            self.sent.push(condition);
        }

        if is_shared {
            self.is_dirty = true;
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
