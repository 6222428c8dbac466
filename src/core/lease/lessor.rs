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
        for id in self.leases.keys().copied().collect::<Vec<_>>() {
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
            (lease.revoke_at, lease.checkpoint_at, lease.pending_checkpoints) = (None, None, 0);
        }
    }

    /// Updates the leases after a command was applied. Every member calls this, leader or not.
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
        let previous = self.leases.insert(id, LeaseState::new(ttl_s));
        assert!(previous.is_none(), "lease {id} was granted twice");
        if self.leader_term.is_some() {
            self.start_timer(id, ttl_s, now);
        }
    }

    fn on_revoke(&mut self, id: LeaseId) {
        let lease = self
            .leases
            .remove(&id)
            .unwrap_or_else(|| panic!("lease {id} was revoked but does not exist"));
        self.expiry_queue.reschedule(id, lease.revoke_at, None);
        self.checkpoint_queue.reschedule(id, lease.checkpoint_at, None);
    }

    /// Applies a checkpoint. Does nothing if the lease no longer exists.
    fn on_checkpoint(&mut self, id: LeaseId, remaining_s: i64, now: Duration) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.checkpointed_s = Some(remaining_s).filter(|&left_s| left_s < lease.ttl_s);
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
        self.expiry_queue.reschedule(id, lease.revoke_at.replace(expires_at), Some(expires_at));
        self.schedule_checkpoint(id, now);
    }

    /// Schedules the next checkpoint, if the lease has enough time left. A very long TTL gets a
    /// longer interval.
    fn schedule_checkpoint(&mut self, id: LeaseId, now: Duration) {
        let lease = self.leases.get_mut(&id).expect("the lease exists");
        let interval =
            self.options.checkpoint_interval.max(seconds(lease.ttl_s) / CHECKPOINTS_PER_TTL_MAX);
        let due = (lease.expires_at > now + interval).then_some(now + interval);
        self.checkpoint_queue.reschedule(id, std::mem::replace(&mut lease.checkpoint_at, due), due);
    }

    /// Renews a lease for its full TTL. Only the leader can.
    ///
    /// An expired lease cannot be renewed. If a checkpoint is applied or pending, the next leader
    /// could count from less than the full TTL. The renewal then needs a separate checkpoint to
    /// reset that.
    pub fn keep_alive(&mut self, id: LeaseId, now: Duration) -> Renewal {
        let Some(term) = self.leader_term else { return Renewal::NotLeader };
        let Some(lease) = self.leases.get_mut(&id) else { return Renewal::NotFound };
        let ttl_s = lease.ttl_s;
        let needs_checkpoint = lease.checkpointed_s.is_some() || lease.pending_checkpoints > 0;
        if lease.is_expired(now) {
            return Renewal::Expiring;
        }
        lease.pending_checkpoints += u32::from(needs_checkpoint);
        self.start_timer(id, ttl_s, now);
        if !needs_checkpoint {
            return Renewal::Renewed(ttl_s);
        }
        let full = LeaseRemaining { id, remaining_s: ttl_s };
        Renewal::NeedsCheckpoint(
            ttl_s,
            Command::LeaseCheckpoint { leases: vec![full], only_in: Some(term) },
        )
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
            (self.interval_start, self.interval_revokes) = (now, 0);
        }
        let budget = self.options.revoke_rate_max - self.interval_revokes;
        let expired: Vec<LeaseId> = self.expiry_queue.due_by(now).take(budget).collect();
        self.interval_revokes += expired.len();
        for &id in &expired {
            let lease = self.leases.get_mut(&id).expect("the lease exists");
            self.expiry_queue.reschedule(id, lease.revoke_at.take(), None);
            self.checkpoint_queue.reschedule(id, lease.checkpoint_at.take(), None);
        }
        expired.into_iter().map(|id| Command::LeaseRevoke { id, only_in: Some(term) }).collect()
    }

    /// Once one checkpoint is due, checkpoints all leases that are due within the checkpoint
    /// window.
    fn take_due_checkpoints(&mut self, term: Term, now: Duration) -> Vec<Command> {
        if self.checkpoint_queue.first().is_none_or(|(due, _)| due > now) {
            return Vec::new();
        }
        let due_ids: Vec<_> =
            self.checkpoint_queue.due_by(now + self.options.checkpoint_window).collect();
        let mut remaining = Vec::with_capacity(due_ids.len());
        for id in due_ids {
            let lease = self.leases.get_mut(&id).expect("the lease exists");
            self.checkpoint_queue.reschedule(id, lease.checkpoint_at.take(), None);
            lease.pending_checkpoints += 1;
            remaining.push(LeaseRemaining { id, remaining_s: lease.remaining_s_ceil(now) });
        }
        let batches =
            remaining.chunks(self.options.checkpoint_leases_max).map(|batch| batch.to_vec());
        batches.map(|leases| Command::LeaseCheckpoint { leases, only_in: Some(term) }).collect()
    }

    /// Reports that a command from `take_due` or `keep_alive` was certainly rejected. If it is
    /// still needed, it is retried at the time `retry_at`.
    pub fn on_rejected(&mut self, command: &Command, retry_at: Duration) {
        let Some(term) = self.leader_term else { return };
        match command {
            Command::LeaseRevoke { id, only_in } if *only_in == Some(term) => {
                self.retry_revoke(*id, retry_at)
            }
            Command::LeaseCheckpoint { leases, only_in } if *only_in == Some(term) => {
                for lease in leases {
                    self.retry_checkpoint(lease, retry_at);
                }
            }
            _ => {}
        }
    }

    fn retry_revoke(&mut self, id: LeaseId, retry_at: Duration) {
        let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.revoke_at.is_none()) else {
            return;
        };
        lease.revoke_at = Some(retry_at);
        self.expiry_queue.reschedule(id, None, lease.revoke_at);
    }

    /// Schedules a rejected checkpoint again, unless the lease was renewed since or is being
    /// revoked.
    fn retry_checkpoint(&mut self, checkpoint: &LeaseRemaining, retry_at: Duration) {
        let Some(lease) = self.leases.get_mut(&checkpoint.id) else { return };
        lease.pending_checkpoints = lease.pending_checkpoints.saturating_sub(1);
        let renewed_since = lease.checkpoint_at.is_some() || checkpoint.remaining_s >= lease.ttl_s;
        if lease.revoke_at.is_some() && !renewed_since {
            lease.checkpoint_at = Some(retry_at);
            self.checkpoint_queue.reschedule(checkpoint.id, None, lease.checkpoint_at);
        }
    }

    /// When `take_due` must be called next.
    pub fn deadline(&self) -> Option<Duration> {
        let is_throttled = self.interval_revokes >= self.options.revoke_rate_max;
        let not_before =
            if is_throttled { self.interval_start + REVOKE_INTERVAL } else { Duration::ZERO };
        let revoke = self.expiry_queue.first().map(|(at, _)| at.max(not_before));
        let checkpoint = self.checkpoint_queue.first().map(|(at, _)| at);
        revoke.into_iter().chain(checkpoint).min()
    }

    /// The term in which the member leads.
    pub fn leader_term(&self) -> Option<Term> {
        self.leader_term
    }

    /// Tells whether the lease has expired but still exists.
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
        let mut all: Vec<_> =
            self.leases.iter().map(|(id, lease)| (lease.expires_at, *id)).collect();
        all.sort();
        all.into_iter().map(|(_, id)| id).collect()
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
        remaining.as_secs() as i64 + i64::from(remaining.subsec_nanos() > 0)
    }
}

fn seconds(number: i64) -> Duration {
    Duration::from_secs(u64::try_from(number).unwrap_or(0))
}
