//! `queue list`: prints the jobs of one queue, or the job counts of all queues.
//!
//! Keys have the form `queues/NAME/KIND/ID`. A job keeps its `jobs` key while a worker has it, and
//! gets a `taken` key too. Its `tries` key counts the attempts. After its last attempt has failed,
//! the job moves to a `failed` key.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use solder_base::types::{Bytes, KeyRange};

use super::keys::{Attempts, KeyKind, QUEUES, Queue, UNMOVABLE, WORKER_LOST};
use crate::{CliResult, Format, Output, Report, Session, store};

/// The number of characters shown of a job's value. `solder get` shows the whole value.
const PREVIEW_CHARS: usize = 60;

/// How many keys of each kind a queue has.
#[derive(Default)]
struct KeyCounts {
    jobs: u64,
    taken: u64,
    failed: u64,
    /// The workers that wait for a job.
    workers: u64,
}

/// Prints one row for each queue.
pub(super) async fn queues(session: &Session) -> CliResult {
    let rows = count_keys(session).await?.into_iter().map(|(name, counts)| {
        let KeyCounts { jobs, taken, failed, workers } = counts;
        let waiting = jobs.saturating_sub(taken);
        [json!(name), json!(waiting), json!(taken), json!(failed), json!(workers)]
    });

    print(["queue", "waiting", "taken", "failed", "idle_takers"], rows, session)
}

/// Counts the keys of all queues, by the name of the queue.
async fn count_keys(session: &Session) -> CliResult<BTreeMap<String, KeyCounts>> {
    let request = store::keys_at(KeyRange::prefix(QUEUES.as_bytes()), 0);
    let mut keys = store::RangeCursor::new(&session.client, request);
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

/// Prints the jobs of a queue from oldest to newest, followed by its failed jobs.
pub(super) async fn jobs(queue: &Queue<'_>, session: &Session) -> CliResult {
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
    let rows = jobs.into_iter().map(ListedJob::into_row);
    print(["id", "state", "tries", "taker", "value", "error"], rows, session)
}

#[derive(PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum JobState {
    Waiting,
    Taken,
    /// The job waits for its retry delay.
    Paused,
    Failed,
}

/// What the keys of a queue say about one job.
struct ListedJob {
    id: Bytes,
    has_failed_key: bool,
    create_revision: i64,
    preview: String,
    /// The value of the job's `taken` key: the worker's name, an empty string during a retry delay,
    /// or `UNMOVABLE` for a failed job that is too large to move.
    worker: Option<String>,
    attempts: Attempts,
}

impl ListedJob {
    fn state(&self) -> JobState {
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

    fn into_row(self) -> [Value; 6] {
        let state = self.state();
        let Attempts { count, reason } = self.attempts;

        // An attempt has ended, but its worker did not record why.
        let is_worker_lost = count > 0 && reason.is_empty() && state != JobState::Taken;
        let reason = if is_worker_lost { WORKER_LOST } else { &reason };

        let id = String::from_utf8_lossy(&self.id);
        let worker = self.worker.unwrap_or_default();
        [json!(id), json!(state), json!(count), json!(worker), json!(self.preview), json!(reason)]
    }
}

fn preview(value: &[u8]) -> String {
    let text = String::from_utf8_lossy(value);
    match text.char_indices().nth(PREVIEW_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.into_owned(),
    }
}

/// An array of objects with these fields in JSON, and a table in text.
struct Listing<const N: usize> {
    fields: [&'static str; N],
    rows: Vec<[Value; N]>,
}

impl<const N: usize> Serialize for Listing<N> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let object = |row: &[Value; N]| self.fields.into_iter().zip(row.clone()).collect::<Value>();
        serializer.collect_seq(self.rows.iter().map(object))
    }
}

impl<const N: usize> Report for Listing<N> {
    fn write_text(&self, output: &mut Output, format: Format) {
        let mut table = vec![self.fields.map(column_heading)];
        for row in &self.rows {
            table.push(row.each_ref().map(cell_text));
        }
        output.list(&table, format);
    }
}

fn print<const N: usize>(
    fields: [&'static str; N],
    rows: impl Iterator<Item = [Value; N]>,
    session: &Session,
) -> CliResult {
    let listing = Listing { fields, rows: rows.collect() };
    let hint = "There are no jobs. To add one, run `solder queue add QUEUE VALUE`";
    session.hint_if(listing.rows.is_empty(), hint);
    session.printer().print(&listing)
}

/// The JSON fields call a worker a `taker`, and scripts depend on those names.
fn column_heading(field: &str) -> String {
    field.to_uppercase().replace('_', " ").replace("TAKER", "WORKER")
}

fn cell_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.replace(char::is_control, " "),
        other => other.to_string(),
    }
}
