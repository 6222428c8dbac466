//! `queue list`: prints the jobs of one queue, or the job counts of all queues.

use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::CliResult;

use crate::queue::Queue;
use crate::queue::list::{self, KeyCounts, ListedJob};

/// Prints one row for each queue.
pub(super) async fn queues(session: &Session) -> CliResult {
    let rows = list::count_keys(&session.client).await?.into_iter().map(|(name, counts)| {
        let KeyCounts { jobs, taken, failed, workers } = counts;
        let waiting = jobs.saturating_sub(taken);
        [json!(name), json!(waiting), json!(taken), json!(failed), json!(workers)]
    });

    print(["queue", "waiting", "taken", "failed", "idle_takers"], rows, session)
}

/// Prints one row for each job.
pub(super) async fn jobs(queue: &Queue<'_>, session: &Session) -> CliResult {
    let jobs = list::jobs(queue).await?;
    print(["id", "state", "tries", "taker", "value", "error"], jobs.iter().map(job_row), session)
}

fn job_row(job: &ListedJob) -> [Value; 6] {
    [
        json!(String::from_utf8_lossy(&job.id)),
        json!(job.state()),
        json!(job.attempts.count),
        json!(job.worker.as_deref().unwrap_or_default()),
        json!(job.preview),
        json!(job.error()),
    ]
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
