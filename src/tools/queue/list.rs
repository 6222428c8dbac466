//! Lists the jobs of one queue, or the job counts of all queues.
//!
//! Keys have the form `queues/NAME/KIND/ID`. A job keeps its `jobs` key while a worker has it, and
//! gets a `taken` key too. Its `tries` key counts the attempts. After its last attempt has failed,
//! the job moves to a `failed` key.

use std::collections::BTreeMap;

use serde::Serialize;
use solder_base::types::{Bytes, KeyRange};
use solder_cli_base::{CliResult, store};
use solder_client::client::Client;

use super::keys::{Attempts, KeyKind, QUEUES, Queue, UNMOVABLE, WORKER_LOST};

/// The number of characters shown of a job's value. `solder get` shows the whole value.
const PREVIEW_CHARS: usize = 60;

/// How many keys of each kind a queue has.
#[derive(Default)]
pub(crate) struct KeyCounts {
    pub(crate) jobs: u64,
    pub(crate) taken: u64,
    pub(crate) failed: u64,
    /// The workers that wait for a job.
    pub(crate) workers: u64,
}

/// Counts the keys of all queues, by the name of the queue.
pub(crate) async fn count_keys(client: &Client) -> CliResult<BTreeMap<String, KeyCounts>> {
    let request = store::keys_at(KeyRange::prefix(QUEUES.as_bytes()), 0);
    let mut keys = store::RangeCursor::new(client, request);
    let mut counts = BTreeMap::<String, KeyCounts>::new();

    while let Some(kv) = keys.next().await? {
        let key = String::from_utf8_lossy(&kv.key);
        let segments: Vec<&str> = key.splitn(4, '/').collect();
        let [_queues, name, kind, _id] = segments[..] else { continue };

        let queue = counts.entry(name.to_owned());
        match KeyKind::from_segment(kind) {
            Some(KeyKind::Jobs) => queue.or_default().jobs += 1,
            Some(KeyKind::Taken) => queue.or_default().taken += 1,
            Some(KeyKind::Failed) => queue.or_default().failed += 1,
            Some(KeyKind::Workers) => queue.or_default().workers += 1,
            Some(KeyKind::Tries) | None => {}
        }
    }
    Ok(counts)
}

/// Returns the jobs of a queue from oldest to newest, followed by its failed jobs.
pub(crate) async fn jobs(queue: &Queue<'_>) -> CliResult<Vec<ListedJob>> {
    let cursor = |kind, revision| {
        store::RangeCursor::new(queue.client, store::range_at(queue.range(kind), revision))
    };

    let mut workers = BTreeMap::<Bytes, String>::new();
    let mut taken = cursor(KeyKind::Taken, 0);
    while let Some(kv) = taken.next().await? {
        let worker = String::from_utf8_lossy(&kv.value).into_owned();
        workers.insert(queue.id(KeyKind::Taken, &kv.key), worker);
    }

    // Read everything else at the same revision, so that each job appears in one state.
    let revision = taken.revision();
    let mut attempts = BTreeMap::new();
    let mut tries = cursor(KeyKind::Tries, revision);
    while let Some(kv) = tries.next().await? {
        attempts.insert(queue.id(KeyKind::Tries, &kv.key), Attempts::parse(&kv.value));
    }

    let mut jobs = Vec::new();
    for kind in [KeyKind::Jobs, KeyKind::Failed] {
        let mut keys = cursor(kind, revision);
        while let Some(kv) = keys.next().await? {
            let id = queue.id(kind, &kv.key);
            jobs.push(ListedJob {
                has_failed_key: kind == KeyKind::Failed,
                create_revision: kv.create_revision,
                preview: preview(&kv.value),
                worker: workers.remove(&id),
                attempts: attempts.remove(&id).unwrap_or_default(),
                id,
            });
        }
    }

    jobs.sort_by_key(|job| (job.has_failed_key, job.create_revision));
    Ok(jobs)
}

#[derive(PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum JobState {
    Waiting,
    Taken,
    /// The job waits for its retry delay.
    Paused,
    Failed,
}

/// What the keys of a queue say about one job.
pub(crate) struct ListedJob {
    pub(crate) id: Bytes,
    has_failed_key: bool,
    create_revision: i64,
    pub(crate) preview: String,
    /// The value of the job's `taken` key: the worker's name, an empty string during a retry delay,
    /// or `UNMOVABLE` for a failed job that is too large to move.
    pub(crate) worker: Option<String>,
    pub(crate) attempts: Attempts,
}

impl ListedJob {
    pub(crate) fn state(&self) -> JobState {
        if self.has_failed_key {
            return JobState::Failed;
        }
        match self.worker.as_deref() {
            Some(UNMOVABLE) => JobState::Failed,
            Some("") => JobState::Paused,
            Some(_) => JobState::Taken,
            None => JobState::Waiting,
        }
    }

    /// Why the last attempt has failed. Empty if none has.
    pub(crate) fn error(&self) -> &str {
        let Attempts { count, reason } = &self.attempts;

        // An attempt has ended, but its worker did not record why.
        let is_worker_lost = *count > 0 && reason.is_empty() && self.state() != JobState::Taken;
        if is_worker_lost { WORKER_LOST } else { reason }
    }
}

fn preview(value: &[u8]) -> String {
    let text = String::from_utf8_lossy(value);
    match text.char_indices().nth(PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into_owned(),
    }
}
