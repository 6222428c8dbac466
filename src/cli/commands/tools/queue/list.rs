//! `queue list`: prints the jobs of one queue, or the job counts of all queues.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use solder_base::types::{Bytes, KeyRange};

use super::keys::{Attempts, KeyKind, QUEUES, Queue, UNMOVABLE, WORKER_LOST};
use crate::{CliResult, Format, Output, Session, store};

/// The number of characters shown of a job's value. `solder get` shows the whole value.
const PREVIEW_CHARS: usize = 60;

/// The kinds of keys that the list of all queues counts.
const COUNTED: [KeyKind; 4] = [KeyKind::Jobs, KeyKind::Taken, KeyKind::Failed, KeyKind::Workers];

pub(super) async fn queues(session: &Session) -> CliResult {
    let all = store::keys_at(KeyRange::prefix(QUEUES.as_bytes()), 0);
    let mut keys = store::RangeCursor::new(&session.client, all);
    let mut counts = BTreeMap::<String, [u64; 4]>::new();
    while let Some(kv) = keys.next().await? {
        if let [_, name, kind, _] =
            String::from_utf8_lossy(&kv.key).splitn(4, '/').collect::<Vec<_>>()[..]
            && let Some(column) = COUNTED.iter().position(|counted| counted.segment() == kind)
        {
            counts.entry(name.to_owned()).or_default()[column] += 1;
        }
    }
    let row = |(name, [jobs, taken, failed, workers]): (String, [u64; 4])| {
        [
            json!(name),
            json!(jobs.saturating_sub(taken)),
            json!(taken),
            json!(failed),
            json!(workers),
        ]
    };
    print(
        ["queue", "waiting", "taken", "failed", "idle_takers"],
        counts.into_iter().map(row),
        session,
    );
    Ok(())
}

pub(super) async fn jobs(queue: &Queue<'_>, session: &Session) -> CliResult {
    let (mut revision, mut rows) = (0, Vec::new());
    let (mut workers, mut attempts) = (BTreeMap::<Bytes, String>::new(), BTreeMap::new());
    for kind in [KeyKind::Taken, KeyKind::Tries, KeyKind::Jobs, KeyKind::Failed] {
        let mut keys =
            store::RangeCursor::new(queue.client, store::range_at(queue.range(kind), revision));
        while let Some(kv) = keys.next().await? {
            let (id, text) = (queue.id(kind, &kv.key), String::from_utf8_lossy(&kv.value));
            match kind {
                KeyKind::Taken => {
                    workers.insert(id, text.into_owned());
                }
                KeyKind::Tries => {
                    attempts.insert(id, Attempts::parse(&kv.value));
                }
                _ => {
                    let job_attempts = attempts.remove(&id).unwrap_or_default();
                    let row = job_row(kind, &id, &text, workers.remove(&id), job_attempts);
                    rows.push(((kind == KeyKind::Failed, kv.create_revision), row));
                }
            }
        }
        revision = keys.revision();
    }
    rows.sort_by_key(|(order, _)| *order);
    print(
        ["id", "state", "tries", "taker", "value", "error"],
        rows.into_iter().map(|(_, row)| row),
        session,
    );
    Ok(())
}

#[derive(PartialEq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum JobState {
    Waiting,
    Taken,
    /// The job waits for its retry delay.
    Paused,
    Failed,
}

fn job_row(
    kind: KeyKind,
    id: &[u8],
    value: &str,
    worker: Option<String>,
    attempts: Attempts,
) -> [Value; 6] {
    let state = match worker.as_deref() {
        _ if kind == KeyKind::Failed => JobState::Failed,
        Some(UNMOVABLE) => JobState::Failed,
        Some("") => JobState::Paused,
        Some(_) => JobState::Taken,
        None => JobState::Waiting,
    };
    let is_lost = attempts.count > 0 && attempts.reason.is_empty() && state != JobState::Taken;
    let reason = if is_lost { WORKER_LOST } else { &attempts.reason };
    let end = value.char_indices().nth(PREVIEW_CHARS);
    let preview = end.map_or(value.to_owned(), |(end, _)| format!("{}…", &value[..end]));
    let (id, worker) = (String::from_utf8_lossy(id), worker.unwrap_or_default());
    [json!(id), json!(state), json!(attempts.count), json!(worker), json!(preview), json!(reason)]
}

fn print<const N: usize>(
    names: [&str; N],
    rows: impl Iterator<Item = [Value; N]>,
    session: &Session,
) {
    let mut output = Output::new();
    if session.style.format == Format::Json {
        return output.line(
            rows.map(|row| names.into_iter().zip(row).collect::<Value>()).collect::<Value>(),
        );
    }
    let cell = |value: Value| {
        value.as_str().map_or_else(|| value.to_string(), |text| text.replace(char::is_control, " "))
    };
    let head = names.map(|name| name.to_uppercase().replace('_', " ").replace("TAKER", "WORKER"));
    let rows = Vec::from_iter(std::iter::once(head).chain(rows.map(|row| row.map(cell))));
    session.hint_if(
        rows.len() == 1,
        "There are no jobs. To add one, run `solder queue add QUEUE VALUE`",
    );
    output.list(&rows, session.style.format);
}
