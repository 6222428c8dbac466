//! Lease expiry: tracks when each lease expires, and which revocations and checkpoints the leader
//! must propose.
//!
//! ```text
//!   log --applied grants, revokes, checkpoints--> Lessor --due: revoke, checkpoint--> log
//!                                                   ^
//!   keep-alives: in memory only --------------------+
//! ```
//!
//! A lease exists from its applied grant to its applied revocation, regardless of the time. Only
//! the leader measures time. When a lease expires, the leader proposes a revocation that is valid
//! only in its own term. A *checkpoint* records a lease's remaining time in the log. A new leader
//! restarts each lease from its last checkpoint, or from the full TTL if there is none. Time
//! without a leader does not count, so after a restart the countdown begins when the board serves
//! requests.
//!
//! - A lease is never revoked early. The TTL of its last grant or renewal must have passed on the
//!   leader.
//! - A renewal normally writes nothing. The exception is a lease with an applied or pending
//!   checkpoint below the full TTL, which a new leader would count from. The full TTL is then
//!   checkpointed before the renewal is answered.
//! - Short leases are never checkpointed. A long lease gains at most one checkpoint interval at a
//!   leader change.
//!
//! The caller passes in a monotonic time. The keys that are attached to leases are not handled
//! here.

mod lessor;
mod queue;

use std::time::Duration;

pub use lessor::{Lessor, Renewal};
use solder_base::types::{Command, LeaseId, LeaseRemaining, Outcome};

/// The settings of a `Lessor`.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Shorter TTLs are raised to this.
    pub ttl_min_s: i64,
    /// The interval between checkpoints. Leases with less time left than this are not checkpointed.
    pub checkpoint_interval: Duration,
    /// A checkpoint also includes the leases that are due within this time, so that many share one
    /// log entry.
    pub checkpoint_window: Duration,
    /// The most leases in one checkpoint entry, as in etcd.
    pub checkpoint_leases_max: usize,
    /// The most revocations proposed per `REVOKE_INTERVAL`. The default matches etcd's 1000 per
    /// second. When a site loses power, thousands of leases expire together, and they must not
    /// block other clients' writes.
    pub revoke_rate_max: usize,
}

/// The minimum TTL. As in etcd, it is 1.5 election timeouts, rounded up, because a client may be
/// unable to renew during a leader change.
pub fn ttl_min_s(election: Duration) -> i64 {
    let ttl_min = election * 3 / 2;
    let seconds = ttl_min.as_millis().div_ceil(1000);
    i64::try_from(seconds).unwrap_or(i64::MAX)
}

/// The interval of the rate limit for revocations.
const REVOKE_INTERVAL: Duration = Duration::from_millis(100);

impl Default for Options {
    fn default() -> Options {
        Options {
            ttl_min_s: 2,
            checkpoint_interval: Duration::from_secs(300),
            checkpoint_window: Duration::from_secs(60),
            checkpoint_leases_max: 1000,
            revoke_rate_max: 100,
        }
    }
}

/// The effect of an applied command on leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    Granted { id: LeaseId, ttl_s: i64 },
    Revoked { id: LeaseId },
    Checkpointed(Vec<LeaseRemaining>),
}

impl LeaseChange {
    /// The effect of an encoded command with this outcome. Only commands about leases are decoded.
    pub fn from_applied(data: &[u8], outcome: &Outcome) -> Option<LeaseChange> {
        match outcome {
            Outcome::LeaseGranted { id, ttl_s, .. } => {
                Some(LeaseChange::Granted { id: *id, ttl_s: *ttl_s })
            }
            Outcome::LeaseRevoked { .. } | Outcome::LeasesCheckpointed { .. } => {
                // These outcomes do not name their leases, so read them from the command.
                match Command::decode(data) {
                    Ok(Command::LeaseRevoke { id, .. }) => Some(LeaseChange::Revoked { id }),
                    Ok(Command::LeaseCheckpoint { leases, .. }) => {
                        Some(LeaseChange::Checkpointed(leases))
                    }
                    other => panic!("unexpected outcome {outcome:?} for {other:?}"),
                }
            }
            _ => None,
        }
    }
}
