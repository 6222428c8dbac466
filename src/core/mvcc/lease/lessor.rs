//! The lessor tracks all leases, and runs their timers while this member is the leader.
//!
//! It changes no data itself. `take_due` returns commands for the caller to propose, and `apply`
//! reports them once they are applied. There are two kinds, and both are valid only in the leader's
//! term (`only_in`):
//!
//! - A *revocation* deletes a lease that has expired.
//! - A *checkpoint* records a long lease's remaining time in the log, so that the next leader
//!   counts from there instead of from the full TTL.
//!
//! `now` is a monotonic time with any origin.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::{Command, LeaseId, LeaseRemaining, Term};

use super::queue::DeadlineQueue;
use super::{LeaseChange, Options, REVOKE_INTERVAL};

/// A very long lease is checkpointed only once per hundredth of its TTL, so it may gain that much
/// at a restart. This saves an idle board from writing every five minutes for a lease that lasts a
/// week.
const CHECKPOINTS_PER_TTL_MAX: u32 = 100;

/// All leases of the cluster, and on the leader their timers.
#[derive(Default)]
pub struct Lessor {
    options: Options,
    leases: BTreeMap<LeaseId, LeaseState>,
    /// The term in which the member leads. `None`: it does not lead.
    leader_term: Option<Term>,
    /// The expiry times of leases. Those about to be revoked are not in it.
    expiry_queue: DeadlineQueue,
    /// When each long lease is due for its next checkpoint.
    checkpoint_queue: DeadlineQueue,
    /// The rate limit for revocations: when its current interval began, and how many were proposed
    /// since then.
    interval_start: Duration,
    interval_revokes: usize,
}

#[derive(Default)]
struct LeaseState {
    ttl_s: i64,
    /// The remaining time at the last checkpoint, from which the next leader would count. `None`
    /// means the full TTL.
    checkpointed_s: Option<i64>,
    /// When the lease expires, by this leader's measure.
    expires_at: Duration,
    /// Its entry in `expiry_queue`: `expires_at`, or the time to retry a rejected revocation.
    /// `None` while a revocation is pending, and on a follower.
    revoke_at: Option<Duration>,
    /// Its entry in `checkpoint_queue`, if a checkpoint is scheduled.
    checkpoint_at: Option<Duration>,
    /// The number of proposed checkpoints that are neither applied nor rejected yet.
    pending_checkpoints: u32,
}

/// The result of a request to renew a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Renewed for this many seconds.
    Renewed(i64),
    /// The lease is renewed for this many seconds once this command is applied. The command resets
    /// a checkpoint that is below the full TTL.
    NeedsCheckpoint(i64, Command),
    /// The lease has expired, but that is final only once its revocation is applied. Wait until it
    /// is revoked, or this member no longer leads.
    Expiring,
    /// There is no such lease.
    NotFound,
    NotLeader,
}

impl Lessor {
    pub fn new(options: Options) -> Lessor {
        Lessor { options, ..Lessor::default() }
    }

    /// The TTL that is granted for a requested one. The store refuses a TTL that is too long.
    pub fn granted_ttl_s(&self, requested_s: i64) -> i64 {
        requested_s.max(self.options.ttl_min_s)
    }

    /// Changes the minimum for leases that are granted from now on.
    pub fn set_ttl_min(&mut self, ttl_min_s: i64) {
        self.options.ttl_min_s = ttl_min_s;
    }

    /// Replaces all leases: id, full TTL, and checkpointed remaining time. Afterwards the member
    /// does not lead.
    pub fn restore(&mut self, leases: impl IntoIterator<Item = (LeaseId, i64, Option<i64>)>) {
        self.demote();
        self.leases.clear();

        for (id, ttl_s, checkpointed_s) in leases {
            let checkpointed_s = checkpointed_s.filter(|&remaining_s| remaining_s < ttl_s);
            self.leases.insert(id, LeaseState { checkpointed_s, ..LeaseState::new(ttl_s) });
        }
    }

    /// Starts the timers when this member begins to serve as leader. By then, proposals of earlier
    /// terms have been applied or never will be.
    pub fn promote(&mut self, term: Term, now: Duration) {
        self.demote();
        self.leader_term = Some(term);

        let ids: Vec<LeaseId> = self.leases.keys().copied().collect();
        for id in ids {
            let lease = &self.leases[&id];
            let remaining_s = lease.checkpointed_s.unwrap_or(lease.ttl_s);
            self.start_timer(id, remaining_s, now);
        }
    }

    /// Discards all timers when this member stops being the leader.
    pub fn demote(&mut self) {
        self.leader_term = None;
        self.expiry_queue.clear();
        self.checkpoint_queue.clear();

        for lease in self.leases.values_mut() {
            lease.revoke_at = None;
            lease.checkpoint_at = None;
            lease.pending_checkpoints = 0;
        }
    }

    /// Updates the leases after a command was applied. Every member calls this, leader or not.
    ///
    /// A store with undetected damage can grant a lease twice, or revoke an unknown lease. The lessor
    /// follows the store, and leaves it to the checks and comparisons to find the damage.
    pub fn apply(&mut self, change: &LeaseChange, now: Duration) {
        match change {
            LeaseChange::Granted { id, ttl_s } => self.on_grant(*id, *ttl_s, now),
            LeaseChange::Revoked { id } => self.on_revoke(*id),
            LeaseChange::Checkpointed(leases) => {
                for &LeaseRemaining { id, remaining_s } in leases {
                    self.on_checkpoint(id, remaining_s, now);
                }
            }
        }
    }

    fn on_grant(&mut self, id: LeaseId, ttl_s: i64, now: Duration) {
        self.on_revoke(id);
        self.leases.insert(id, LeaseState::new(ttl_s));

        if self.leader_term.is_some() {
            self.start_timer(id, ttl_s, now);
        }
    }

    fn on_revoke(&mut self, id: LeaseId) {
        let Some(mut lease) = self.leases.remove(&id) else { return };

        self.expiry_queue.cancel(id, &mut lease.revoke_at);
        self.checkpoint_queue.cancel(id, &mut lease.checkpoint_at);
    }

    /// Applies a checkpoint. Does nothing if the lease no longer exists.
    fn on_checkpoint(&mut self, id: LeaseId, remaining_s: i64, now: Duration) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.checkpointed_s = if remaining_s < lease.ttl_s { Some(remaining_s) } else { None };
        lease.pending_checkpoints = lease.pending_checkpoints.saturating_sub(1);

        if self.leader_term.is_some() {
            self.schedule_checkpoint(id, now);
        }
    }

    /// Starts or restarts the timer of a lease with this much time left, and schedules its next
    /// checkpoint.
    fn start_timer(&mut self, id: LeaseId, remaining_s: i64, now: Duration) {
        let expires_at = now + seconds(remaining_s);
        let lease = self.leases.get_mut(&id).expect("the lease exists");
        lease.expires_at = expires_at;
        self.expiry_queue.schedule(id, &mut lease.revoke_at, expires_at);

        self.schedule_checkpoint(id, now);
    }

    /// Schedules the next checkpoint, if the lease has enough time left. A very long TTL gets a
    /// longer interval.
    fn schedule_checkpoint(&mut self, id: LeaseId, now: Duration) {
        let lease = self.leases.get_mut(&id).expect("the lease exists");
        let interval_min = seconds(lease.ttl_s) / CHECKPOINTS_PER_TTL_MAX;
        let due = now + self.options.checkpoint_interval.max(interval_min);

        if due < lease.expires_at {
            self.checkpoint_queue.schedule(id, &mut lease.checkpoint_at, due);
        } else {
            self.checkpoint_queue.cancel(id, &mut lease.checkpoint_at);
        }
    }

    /// Renews a lease for its full TTL. Only the leader can.
    ///
    /// An expired lease cannot be renewed. If a checkpoint is applied or pending, the next leader
    /// could count from less than the full TTL. The renewal then needs a separate checkpoint to
    /// reset that.
    ///
    /// For example, a lease of 3600 s was checkpointed with 600 s left, and is then renewed.
    /// Without the reset, a new leader would revoke it after 600 s.
    pub fn keep_alive(&mut self, id: LeaseId, now: Duration) -> Renewal {
        let Some(term) = self.leader_term else { return Renewal::NotLeader };
        let Some(lease) = self.leases.get_mut(&id) else { return Renewal::NotFound };
        if lease.is_expired(now) {
            return Renewal::Expiring;
        }

        let ttl_s = lease.ttl_s;
        let needs_checkpoint = lease.checkpointed_s.is_some() || lease.pending_checkpoints > 0;
        if needs_checkpoint {
            lease.pending_checkpoints += 1;
        }

        self.start_timer(id, ttl_s, now);
        if !needs_checkpoint {
            return Renewal::Renewed(ttl_s);
        }

        let full_ttl = LeaseRemaining { id, remaining_s: ttl_s };
        let checkpoint = Command::LeaseCheckpoint { leases: vec![full_ttl], only_in: Some(term) };
        Renewal::NeedsCheckpoint(ttl_s, checkpoint)
    }

    /// The commands to propose now. Each is proposed only once, unless `on_rejected` reports that
    /// it failed. A proposal with an unknown outcome is either in the log, or its term is over.
    pub fn take_due(&mut self, now: Duration) -> Vec<Command> {
        let Some(term) = self.leader_term else { return Vec::new() };

        let mut commands = self.take_due_revokes(term, now);
        commands.extend(self.take_due_checkpoints(term, now));
        commands
    }

    /// Revokes the expired leases, as far as the rate limit allows.
    fn take_due_revokes(&mut self, term: Term, now: Duration) -> Vec<Command> {
        if now >= self.interval_start + REVOKE_INTERVAL {
            self.interval_start = now;
            self.interval_revokes = 0;
        }

        let budget = self.options.revoke_rate_max - self.interval_revokes;
        let expired: Vec<LeaseId> = self.expiry_queue.due_by(now).take(budget).collect();
        self.interval_revokes += expired.len();

        let mut commands = Vec::with_capacity(expired.len());
        for id in expired {
            let lease = self.leases.get_mut(&id).expect("the lease exists");
            self.expiry_queue.cancel(id, &mut lease.revoke_at);
            self.checkpoint_queue.cancel(id, &mut lease.checkpoint_at);
            commands.push(Command::LeaseRevoke { id, only_in: Some(term) });
        }
        commands
    }

    /// Once one checkpoint is due, checkpoints all leases that are due within the checkpoint
    /// window.
    fn take_due_checkpoints(&mut self, term: Term, now: Duration) -> Vec<Command> {
        let is_any_due = self.checkpoint_queue.next_deadline().is_some_and(|due| due <= now);
        if !is_any_due {
            return Vec::new();
        }

        let window_end = now + self.options.checkpoint_window;
        let due_ids: Vec<LeaseId> = self.checkpoint_queue.due_by(window_end).collect();
        let mut remaining = Vec::with_capacity(due_ids.len());
        for id in due_ids {
            let lease = self.leases.get_mut(&id).expect("the lease exists");
            self.checkpoint_queue.cancel(id, &mut lease.checkpoint_at);
            lease.pending_checkpoints += 1;
            remaining.push(LeaseRemaining { id, remaining_s: lease.remaining_s_ceil(now) });
        }

        remaining
            .chunks(self.options.checkpoint_leases_max)
            .map(|leases| Command::LeaseCheckpoint { leases: leases.to_vec(), only_in: Some(term) })
            .collect()
    }

    /// Reports that a command from `take_due` or `keep_alive` was certainly rejected. If it is
    /// still needed, it is retried at the time `retry_at`.
    pub fn on_rejected(&mut self, command: &Command, retry_at: Duration) {
        let Some(term) = self.leader_term else { return };

        match command {
            Command::LeaseRevoke { id, only_in } if *only_in == Some(term) => {
                self.retry_revoke(*id, retry_at);
            }
            Command::LeaseCheckpoint { leases, only_in } if *only_in == Some(term) => {
                for lease in leases {
                    self.retry_checkpoint(lease, retry_at);
                }
            }
            // A command from an earlier term needs no retry: `promote` has restarted all timers.
            _ => {}
        }
    }

    fn retry_revoke(&mut self, id: LeaseId, retry_at: Duration) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        if lease.revoke_at.is_none() {
            self.expiry_queue.schedule(id, &mut lease.revoke_at, retry_at);
        }
    }

    /// Schedules a rejected checkpoint again, unless the lease was renewed since or is being
    /// revoked.
    fn retry_checkpoint(&mut self, checkpoint: &LeaseRemaining, retry_at: Duration) {
        let Some(lease) = self.leases.get_mut(&checkpoint.id) else { return };
        lease.pending_checkpoints = lease.pending_checkpoints.saturating_sub(1);

        // A renewal has scheduled the next checkpoint itself. A checkpoint of the full TTL is the
        // reset that `keep_alive` proposes for a renewal.
        let renewed_since = lease.checkpoint_at.is_some() || checkpoint.remaining_s >= lease.ttl_s;
        let is_being_revoked = lease.revoke_at.is_none();
        if !renewed_since && !is_being_revoked {
            self.checkpoint_queue.schedule(checkpoint.id, &mut lease.checkpoint_at, retry_at);
        }
    }

    /// When `take_due` must be called next.
    pub fn deadline(&self) -> Option<Duration> {
        let deadlines = [self.revoke_deadline(), self.checkpoint_queue.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// When the next revocation is due and the rate limit allows it.
    fn revoke_deadline(&self) -> Option<Duration> {
        let due = self.expiry_queue.next_deadline()?;
        let is_throttled = self.interval_revokes >= self.options.revoke_rate_max;
        if is_throttled { Some(due.max(self.interval_start + REVOKE_INTERVAL)) } else { Some(due) }
    }

    /// The term in which the member leads.
    pub fn leader_term(&self) -> Option<Term> {
        self.leader_term
    }

    /// Returns whether the lease has expired but still exists.
    pub fn is_expiring(&self, id: LeaseId, now: Duration) -> bool {
        self.leader_term.is_some()
            && self.leases.get(&id).is_some_and(|lease| lease.is_expired(now))
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The remaining time of a lease, and its full TTL in seconds. Only a leader knows the
    /// remaining time.
    pub fn time_to_live(&self, id: LeaseId, now: Duration) -> Option<(Duration, i64)> {
        let lease = self.leases.get(&id)?;
        Some((lease.expires_at.saturating_sub(now), lease.ttl_s))
    }

    /// All leases, in order of expiry.
    pub fn ids(&self) -> Vec<LeaseId> {
        let mut by_expiry: Vec<(Duration, LeaseId)> =
            self.leases.iter().map(|(&id, lease)| (lease.expires_at, id)).collect();
        by_expiry.sort();
        by_expiry.into_iter().map(|(_, id)| id).collect()
    }
}

impl LeaseState {
    fn new(ttl_s: i64) -> LeaseState {
        LeaseState { ttl_s, ..LeaseState::default() }
    }

    fn is_expired(&self, now: Duration) -> bool {
        self.expires_at <= now
    }

    /// The remaining time in whole seconds, rounded up.
    fn remaining_s_ceil(&self, now: Duration) -> i64 {
        let remaining = self.expires_at.saturating_sub(now);
        let whole_seconds = remaining.as_secs() as i64;
        if remaining.subsec_nanos() > 0 { whole_seconds + 1 } else { whole_seconds }
    }
}

/// Converts seconds to a duration. A negative number counts as zero.
fn seconds(number: i64) -> Duration {
    Duration::from_secs(u64::try_from(number).unwrap_or(0))
}
