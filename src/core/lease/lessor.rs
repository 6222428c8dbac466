//! The lessor tracks all leases, and runs their timers while this member is the leader.

use std::{collections::BTreeMap, time::Duration};

use solder_base::types::{Command, LeaseId, LeaseRemaining, Term};

use super::{Change, Options, PACE, queue::Queue};

/// A very long lease is checkpointed only once per hundredth of its TTL, so it may gain that much at a restart. This
/// saves an idle board from writing every five minutes for a lease that lasts a week.
const LONGEST_SHARE: u32 = 100;

#[derive(Default)]
pub struct Lessor {
    options: Options,
    leases: BTreeMap<LeaseId, Lease>,
    /// The term in which the member leads. `None`: it does not lead.
    leads: Option<Term>,
    /// The expiry times of leases. Those about to be revoked are not in it.
    expiring: Queue,
    /// When each long lease is due for its next checkpoint.
    recording: Queue,
    /// The rate limit for revocations: when its current interval began, and how many were proposed since then.
    interval_start: Duration,
    interval_revokes: usize,
}

#[derive(Default)]
struct Lease {
    ttl_s: i64,
    /// The remaining time at the last checkpoint, from which the next leader would count. `None` means the full TTL.
    recorded_s: Option<i64>,
    /// When the lease expires, by this leader's measure.
    ends: Duration,
    /// Its entry in `expiry_queue`: `expires_at`, or the time to retry a rejected revocation. `None` while a revocation
    /// is pending, and on a follower.
    expires: Option<Duration>,
    /// Its entry in `checkpoint_queue`, if a checkpoint is scheduled.
    records: Option<Duration>,
    /// The number of proposed checkpoints that are neither applied nor rejected yet.
    records_under_way: u32,
}

/// The result of a request to renew a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// Renewed for this many seconds.
    Renewed(i64),
    /// The lease is renewed for this many seconds once this command is applied. The command resets a checkpoint that is
    /// below the full TTL.
    Record(i64, Command),
    /// The lease has expired, but that is final only once its revocation is applied. Wait until it is gone, or this member no
    /// longer leads.
    Expiring,
    /// There is no such lease.
    Unknown,
    NotLeading,
}

impl Lessor {
    pub fn new(options: Options) -> Lessor {
        Lessor { options, ..Lessor::default() }
    }

    /// The TTL that is granted for a requested one. The store refuses a TTL that is too long.
    pub fn ttl_s(&self, asked_s: i64) -> i64 {
        asked_s.max(self.options.ttl_min_s)
    }

    /// Changes the minimum for leases that are granted from now on.
    pub fn set_ttl_min(&mut self, ttl_min_s: i64) {
        self.options.ttl_min_s = ttl_min_s;
    }

    /// Replaces all leases: id, full TTL, and checkpointed remaining time. Afterwards the member does not lead.
    pub fn restore(&mut self, leases: impl IntoIterator<Item = (LeaseId, i64, Option<i64>)>) {
        self.demote();
        self.leases.clear();
        for (id, ttl_s, recorded_s) in leases {
            let lease =
                Lease { recorded_s: recorded_s.filter(|&left_s| left_s < ttl_s), ..Lease::new(ttl_s) };
            self.leases.insert(id, lease);
        }
    }

    /// Starts the timers when this member begins to serve as leader. By then, proposals of earlier terms have been
    /// applied or never will be.
    pub fn promote(&mut self, term: Term, now: Duration) {
        self.demote();
        self.leads = Some(term);
        for id in self.leases.keys().copied().collect::<Vec<_>>() {
            let lease = &self.leases[&id];
            let left_s = lease.recorded_s.unwrap_or(lease.ttl_s);
            self.count(id, left_s, now);
        }
    }

    /// Discards all timers when this member stops being the leader.
    pub fn demote(&mut self) {
        self.leads = None;
        self.expiring.clear();
        self.recording.clear();
        for lease in self.leases.values_mut() {
            (lease.expires, lease.records, lease.records_under_way) = (None, None, 0);
        }
    }

    /// Updates the leases after a command was applied. Every member calls this, leader or not.
    pub fn applied(&mut self, change: &Change, now: Duration) {
        match change {
            Change::Granted { id, ttl_s } => self.granted(*id, *ttl_s, now),
            Change::Revoked { id } => self.revoked(*id),
            Change::Recorded(leases) => {
                for &LeaseRemaining { id, remaining_s } in leases {
                    self.recorded(id, remaining_s, now);
                }
            }
        }
    }

    fn granted(&mut self, id: LeaseId, ttl_s: i64, now: Duration) {
        let before = self.leases.insert(id, Lease::new(ttl_s));
        assert!(before.is_none(), "lease {id} was granted twice");
        if self.leads.is_some() {
            self.count(id, ttl_s, now);
        }
    }

    fn revoked(&mut self, id: LeaseId) {
        let lease =
            self.leases.remove(&id).unwrap_or_else(|| panic!("lease {id} was revoked and is not there"));
        self.expiring.shift(id, lease.expires, None);
        self.recording.shift(id, lease.records, None);
    }

    /// Applies a checkpoint. Does nothing if the lease no longer exists.
    fn recorded(&mut self, id: LeaseId, remaining_s: i64, now: Duration) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.recorded_s = Some(remaining_s).filter(|&left_s| left_s < lease.ttl_s);
        lease.records_under_way = lease.records_under_way.saturating_sub(1);
        if self.leads.is_some() {
            self.plan_record(id, now);
        }
    }

    /// Starts or restarts the timer of a lease with this much time left, and schedules its next checkpoint.
    fn count(&mut self, id: LeaseId, left_s: i64, now: Duration) {
        let ends = now + seconds(left_s);
        let lease = self.leases.get_mut(&id).expect("a lease that is there");
        lease.ends = ends;
        self.expiring.shift(id, lease.expires.replace(ends), Some(ends));
        self.plan_record(id, now);
    }

    /// Schedules the next checkpoint, if the lease has enough time left. A very long TTL gets a longer interval.
    fn plan_record(&mut self, id: LeaseId, now: Duration) {
        let lease = self.leases.get_mut(&id).expect("a lease that is there");
        let interval = self.options.checkpoint_interval.max(seconds(lease.ttl_s) / LONGEST_SHARE);
        let due = (lease.ends > now + interval).then_some(now + interval);
        self.recording.shift(id, std::mem::replace(&mut lease.records, due), due);
    }

    /// Renews a lease for its full TTL. Only the leader can.
    pub fn keep_alive(&mut self, id: LeaseId, now: Duration) -> Renewal {
        let Some(term) = self.leads else { return Renewal::NotLeading };
        let Some(lease) = self.leases.get_mut(&id) else { return Renewal::Unknown };
        let ttl_s = lease.ttl_s;
        let to_record = lease.recorded_s.is_some() || lease.records_under_way > 0;
        if lease.has_ended(now) {
            return Renewal::Expiring;
        }
        lease.records_under_way += u32::from(to_record);
        self.count(id, ttl_s, now);
        if !to_record {
            return Renewal::Renewed(ttl_s);
        }
        let full = LeaseRemaining { id, remaining_s: ttl_s };
        Renewal::Record(ttl_s, Command::LeaseCheckpoint { leases: vec![full], only_in: Some(term) })
    }

    /// The commands to propose now. Each is proposed only once, unless `on_rejected` reports that it failed. A proposal
    /// with an unknown outcome is either in the log, or its term is over.
    pub fn due(&mut self, now: Duration) -> Vec<Command> {
        let Some(term) = self.leads else { return Vec::new() };
        let mut commands = self.due_revokes(term, now);
        commands.extend(self.due_records(term, now));
        commands
    }

    /// Revokes the expired leases, as far as the rate limit allows.
    fn due_revokes(&mut self, term: Term, now: Duration) -> Vec<Command> {
        if now >= self.interval_start + PACE {
            (self.interval_start, self.interval_revokes) = (now, 0);
        }
        let room = self.options.revokes_per_pace_max - self.interval_revokes;
        let ended: Vec<LeaseId> = self.expiring.until(now).take(room).collect();
        self.interval_revokes += ended.len();
        for &id in &ended {
            let lease = self.leases.get_mut(&id).expect("a lease that is there");
            self.expiring.shift(id, lease.expires.take(), None);
            self.recording.shift(id, lease.records.take(), None);
        }
        ended.into_iter().map(|id| Command::LeaseRevoke { id, only_in: Some(term) }).collect()
    }

    /// Once one checkpoint is due, checkpoints all leases that are due within the checkpoint window.
    fn due_records(&mut self, term: Term, now: Duration) -> Vec<Command> {
        if self.recording.first().is_none_or(|(due, _)| due > now) {
            return Vec::new();
        }
        let together: Vec<LeaseId> = self.recording.until(now + self.options.checkpoint_together).collect();
        let mut records = Vec::with_capacity(together.len());
        for id in together {
            let lease = self.leases.get_mut(&id).expect("a lease that is there");
            self.recording.shift(id, lease.records.take(), None);
            lease.records_under_way += 1;
            records.push(LeaseRemaining { id, remaining_s: lease.left_s_ceil(now) });
        }
        let batches = records.chunks(self.options.checkpoint_leases_max);
        batches.map(|some| Command::LeaseCheckpoint { leases: some.to_vec(), only_in: Some(term) }).collect()
    }

    /// Reports that a command from `due` or `keep_alive` was certainly rejected. If it is still needed, it is retried
    /// at the time `again`.
    pub fn refused(&mut self, command: &Command, again: Duration) {
        if self.leads.is_none() {
            return;
        }
        match command {
            Command::LeaseRevoke { id, only_in } if *only_in == self.leads => self.not_revoked(*id, again),
            Command::LeaseCheckpoint { leases, only_in } if *only_in == self.leads => {
                for lease in leases {
                    self.not_recorded(lease, again);
                }
            }
            _ => {}
        }
    }

    fn not_revoked(&mut self, id: LeaseId, again: Duration) {
        let Some(lease) = self.leases.get_mut(&id).filter(|lease| lease.expires.is_none()) else { return };
        lease.expires = Some(again);
        self.expiring.shift(id, None, lease.expires);
    }

    /// Schedules a rejected checkpoint again, unless the lease was renewed since or is being revoked.
    fn not_recorded(&mut self, record: &LeaseRemaining, again: Duration) {
        let Some(lease) = self.leases.get_mut(&record.id) else { return };
        lease.records_under_way = lease.records_under_way.saturating_sub(1);
        let renewed_since = lease.records.is_some() || record.remaining_s >= lease.ttl_s;
        if lease.expires.is_some() && !renewed_since {
            lease.records = Some(again);
            self.recording.shift(record.id, None, lease.records);
        }
    }

    /// When `due` must be called next.
    pub fn deadline(&self) -> Option<Duration> {
        let is_throttled = self.interval_revokes >= self.options.revokes_per_pace_max;
        let next_ration = if is_throttled { self.interval_start + PACE } else { Duration::ZERO };
        let revoke = self.expiring.first().map(|(moment, _)| moment.max(next_ration));
        let record = self.recording.first().map(|(moment, _)| moment);
        revoke.into_iter().chain(record).min()
    }

    /// The term in which the member leads.
    pub fn leads(&self) -> Option<Term> {
        self.leads
    }

    /// Tells whether the lease has expired but still exists.
    pub fn is_expiring(&self, id: LeaseId, now: Duration) -> bool {
        self.leads.is_some() && self.leases.get(&id).is_some_and(|lease| lease.has_ended(now))
    }

    pub fn len(&self) -> usize {
        self.leases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The remaining time of a lease, and its full TTL in seconds. Only a leader knows the remaining time.
    pub fn time_left(&self, id: LeaseId, now: Duration) -> Option<(Duration, i64)> {
        let lease = self.leases.get(&id)?;
        Some((lease.ends.saturating_sub(now), lease.ttl_s))
    }

    /// All leases, in order of expiry.
    pub fn ids(&self) -> Vec<LeaseId> {
        let mut all: Vec<(Duration, LeaseId)> =
            self.leases.iter().map(|(id, lease)| (lease.ends, *id)).collect();
        all.sort_unstable();
        all.into_iter().map(|(_, id)| id).collect()
    }
}

impl Lease {
    fn new(ttl_s: i64) -> Lease {
        Lease { ttl_s, ..Lease::default() }
    }

    fn has_ended(&self, now: Duration) -> bool {
        self.ends <= now
    }

    /// The remaining time in whole seconds, rounded up.
    fn left_s_ceil(&self, now: Duration) -> i64 {
        let left = self.ends.saturating_sub(now);
        left.as_secs() as i64 + i64::from(left.subsec_nanos() > 0)
    }
}

fn seconds(number: i64) -> Duration {
    Duration::from_secs(u64::try_from(number).unwrap_or(0))
}
