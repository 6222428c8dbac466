//! `queue list`: prints the jobs of one queue, or the job counts of all queues.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use solder_base::types::{Bytes, KeyRange};
use solder_client::rpc::RangeRequest;

use super::keys::{QUEUES, Queue, TAKER_LOST, Tries, UNMOVABLE};
use crate::{Failure, Format, Output, Session, store};

/// The number of characters shown of a job's value. `solder get` shows the whole value.
const SHOWN_LETTERS: usize = 60;

pub(super) async fn queues(session: &Session) -> Result<(), Failure> {
    let all = RangeRequest { keys_only: true, ..store::at(KeyRange::prefix(QUEUES.as_bytes()), 0) };
    let (mut keys, mut counts) =
        (store::Cursor::new(&session.client, all), BTreeMap::<String, [u64; 4]>::new());
    while let Some(kv) = keys.next().await? {
        if let [_, name, kind, _] = String::from_utf8_lossy(&kv.key).splitn(4, '/').collect::<Vec<_>>()[..]
            && let Some(column) =
                ["jobs", "taken", "failed", "takers"].iter().position(|known| *known == kind)
        {
            counts.entry(name.to_owned()).or_default()[column] += 1;
        }
    }
    let row = |(name, [jobs, taken, failed, takers]): (String, [u64; 4])| {
        [json!(name), json!(jobs.saturating_sub(taken)), json!(taken), json!(failed), json!(takers)]
    };
    print(["queue", "waiting", "taken", "failed", "idle_takers"], counts.into_iter().map(row), session);
    Ok(())
}

pub(super) async fn jobs(queue: &Queue<'_>, session: &Session) -> Result<(), Failure> {
    let (mut revision, mut rows) = (0, Vec::new());
    let (mut takers, mut tries) = (BTreeMap::<Bytes, String>::new(), BTreeMap::new());
    for kind in ["taken", "tries", "jobs", "failed"] {
        let mut keys = store::Cursor::new(queue.client, store::at(queue.all(kind), revision));
        while let Some(kv) = keys.next().await? {
            let (id, text) = (queue.id(kind, &kv.key), String::from_utf8_lossy(&kv.value));
            match kind {
                "taken" => drop(takers.insert(id, text.into_owned())),
                "tries" => drop(tries.insert(id, Tries::read(&kv.value))),
                _ => {
                    let row =
                        job(kind, &id, &text, takers.remove(&id), tries.remove(&id).unwrap_or_default());
                    rows.push(((kind == "failed", kv.create_revision), row));
                }
            }
        }
        revision = keys.revision();
    }
    rows.sort_by_key(|(order, _)| *order);
    print(["id", "state", "tries", "taker", "value", "error"], rows.into_iter().map(|(_, row)| row), session);
    Ok(())
}

fn job(kind: &str, id: &[u8], value: &str, taker: Option<String>, tries: Tries) -> [Value; 6] {
    let state = match taker.as_deref() {
        _ if kind == "failed" => "failed",
        Some(UNMOVABLE) => "failed",
        Some("") => "paused",
        Some(_) => "taken",
        None => "waiting",
    };
    let why =
        if tries.count > 0 && tries.why.is_empty() && state != "taken" { TAKER_LOST } else { &tries.why };
    let end = value.char_indices().nth(SHOWN_LETTERS);
    let shown = end.map_or(value.to_owned(), |(end, _)| format!("{}…", &value[..end]));
    let (id, taker) = (String::from_utf8_lossy(id), taker.unwrap_or_default());
    [json!(id), json!(state), json!(tries.count), json!(taker), json!(shown), json!(why)]
}

fn print<const N: usize>(names: [&str; N], rows: impl Iterator<Item = [Value; N]>, session: &Session) {
    let mut output = Output::new();
    if session.style.format == Format::Json {
        return output.line(rows.map(|row| names.into_iter().zip(row).collect::<Value>()).collect::<Value>());
    }
    let cell = |value: Value| {
        value.as_str().map_or_else(|| value.to_string(), |text| text.replace(char::is_control, " "))
    };
    let head = names.map(|name| name.to_uppercase().replace('_', " "));
    output.columns(&std::iter::once(head).chain(rows.map(|row| row.map(cell))).collect::<Vec<_>>());
}
