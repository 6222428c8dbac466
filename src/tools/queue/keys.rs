//! The key layout of a job queue.
//!
//! The keys of a queue start with `queues/NAME/`:
//!
//! - `jobs/ID`: the job. Jobs are taken in order of creation.
//! - `taken/ID`: the worker's name, on the worker's lease. During a retry delay, the key is empty
//!   and has a separate lease.
//! - `tries/ID`: the number of attempts, then a space and the reason why the last attempt failed.
//! - `failed/ID`: the job, after its last attempt has failed.
//! - `takers/LEASE`: the waiting workers, queued as for a lock. Only the first looks for a job.
//!
//! Other programs may rely on this layout. They add a job by writing `jobs/ID` with any new ID, and
//! drop it by deleting its `jobs` and `tries` keys. To take a job:
//!
//! 1. Grant a lease and keep it alive. Use it to acquire the lock `queues/NAME/takers`, so that a
//!    new job wakes only one worker. The other steps are safe without the lock.
//! 2. Read `jobs/`, sorted by create revision, and choose the first job that has no `taken` key. If
//!    there is none, watch `jobs/` and `taken/`.
//! 3. In one transaction, compare that the job and its `tries` are unchanged and that `taken` does
//!    not exist. Then put `taken` with the lease, increment `tries`, and delete the lock's key.
//! 4. Do the job. Then delete its `jobs`, `taken` and `tries` keys in one transaction. To return
//!    the job instead, delete only `taken`.
//!
//! Taking a job is a write, so a full store stops the workers. A waiting worker that dies delays
//! the workers behind it until its lease expires.

use std::str::FromStr;

use solder_base::types::limits::KEY_BYTES_MAX;
use solder_base::types::{Bytes, KeyRange};
use solder_client::client::{Client, ClientError};

/// The prefix of all queues.
pub(super) const QUEUES: &str = "queues/";

/// The failure reason for an attempt that recorded none.
pub(super) const WORKER_LOST: &str = "its worker died or lost the connection";

/// The value of a `taken` key without a lease, which keeps workers away from a failed job that is
/// too large for its `failed` key.
pub(super) const UNMOVABLE: &str = "failed";

/// Limits a failure reason, because other clients can write `tries` keys and the reason is copied
/// into transactions.
const REASON_CHARS_MAX: usize = 500;

/// The part of a key after the queue's name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyKind {
    Jobs,
    Taken,
    Tries,
    Failed,
    Workers,
}

impl KeyKind {
    const ALL: [KeyKind; 5] =
        [KeyKind::Jobs, KeyKind::Taken, KeyKind::Tries, KeyKind::Failed, KeyKind::Workers];

    pub(super) fn from_segment(segment: &str) -> Option<KeyKind> {
        KeyKind::ALL.into_iter().find(|kind| kind.segment() == segment)
    }

    pub(super) fn segment(self) -> &'static str {
        match self {
            KeyKind::Jobs => "jobs",
            KeyKind::Taken => "taken",
            KeyKind::Tries => "tries",
            KeyKind::Failed => "failed",
            KeyKind::Workers => "takers",
        }
    }
}

#[derive(Clone)]
pub(crate) struct QueueName(pub(crate) String);

#[derive(Debug, thiserror::Error)]
#[error("a queue name must be a word without a slash, such as photos")]
pub(crate) struct QueueNameError;

impl FromStr for QueueName {
    type Err = QueueNameError;

    fn from_str(name: &str) -> Result<QueueName, QueueNameError> {
        let name = name.trim_end_matches('/');
        if name.is_empty() || name.contains('/') {
            return Err(QueueNameError);
        }
        Ok(QueueName(name.to_owned()))
    }
}

/// The content of a `tries` key.
#[derive(Default)]
pub(crate) struct Attempts {
    pub(crate) count: u32,
    pub(super) reason: String,
}

impl Attempts {
    pub(super) fn parse(value: &[u8]) -> Attempts {
        let text = String::from_utf8_lossy(value);
        let (count, reason) = text.split_once(' ').unwrap_or((&text, ""));
        let reason = reason.chars().take(REASON_CHARS_MAX).collect();
        Attempts { count: count.trim().parse().unwrap_or(0), reason }
    }
}

/// One queue. Its requests are in `job`, `transitions` and `failed`.
pub(crate) struct Queue<'a> {
    pub(crate) client: &'a Client,
    pub(crate) name: String,
}

pub(super) type ClientResult<T = ()> = Result<T, ClientError>;

impl Queue<'_> {
    pub(super) fn key(&self, kind: KeyKind, id: &[u8]) -> Bytes {
        let prefix = format!("{QUEUES}{}/{}/", self.name, kind.segment());
        [prefix.as_bytes(), id].concat().into()
    }

    pub(super) fn range(&self, kind: KeyKind) -> KeyRange {
        KeyRange::prefix(&self.key(kind, b""))
    }

    /// Extracts the job's ID from a key of this kind.
    pub(super) fn id(&self, kind: KeyKind, key: &[u8]) -> Bytes {
        key.get(self.prefix_len(kind)..).unwrap_or_default().into()
    }

    pub(super) fn prefix_len(&self, kind: KeyKind) -> usize {
        self.key(kind, b"").len()
    }

    /// Tells whether a job's ID is short enough for its `taken` and `tries` keys.
    pub(super) fn id_fits_keys(&self, id: &[u8]) -> bool {
        self.key(KeyKind::Taken, id).len() <= KEY_BYTES_MAX
    }
}
