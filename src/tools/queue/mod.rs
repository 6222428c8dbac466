//! `solder queue`: job queues, where each job goes to one worker. `keys` describes how they are
//! stored.

pub(crate) mod command;
mod failed;
mod job;
mod keys;
mod list;
mod take;
mod transitions;

use solder_base::secret::random_secret;
use solder_base::types::{Bytes, KeyRange, hex};
use solder_cli_base::{CliError, CliResult, ErrorCode, store};

use self::keys::KeyKind;
pub(crate) use self::keys::{Queue, QueueName};

/// Limits the size of a job. The transaction that moves a failed job must fit in one request, with
/// its other keys.
const JOB_BYTES_MAX: usize = 1 << 20;

/// The number of random bytes in a job's ID, which is enough to make a collision very unlikely.
const JOB_ID_BYTES: usize = 8;

/// Adds a job, and returns its ID.
pub(crate) async fn add(queue: &Queue<'_>, value: Bytes) -> CliResult<String> {
    if value.len() > JOB_BYTES_MAX {
        return Err(CliError::other(
            "the job is larger than 1 MiB. Store the data elsewhere, and put its name in the queue",
        )
        .with_code(ErrorCode::InvalidInput));
    }

    let id = hex(&random_secret()[..JOB_ID_BYTES]);
    let key = queue.key(KeyKind::Jobs, id.as_bytes());
    queue.client.put(&store::put_request(key, value)).await?;
    Ok(id)
}

#[derive(Default)]
pub(crate) struct RetryCounts {
    pub(crate) retried: usize,
    /// The jobs that were left alone, because they wait for their retry delay.
    pub(crate) paused: usize,
}

/// Puts the failed job `id`, or all failed jobs, back into the queue.
pub(crate) async fn requeue_failed(queue: &Queue<'_>, id: Option<&str>) -> CliResult<RetryCounts> {
    let cursor = |kind| {
        let range = match id {
            Some(id) => KeyRange::single(queue.key(kind, id.as_bytes())),
            None => queue.range(kind),
        };
        store::RangeCursor::new(queue.client, store::range_at(range, 0))
    };
    let mut counts = RetryCounts::default();

    let mut failed = cursor(KeyKind::Failed);
    while let Some(kv) = failed.next().await? {
        if queue.retry(kv).await? {
            counts.retried += 1;
        }
    }

    // A failed job that was too large to move is only marked, in its `taken` key.
    let mut taken = cursor(KeyKind::Taken);
    while let Some(kv) = taken.next().await? {
        if kv.value.is_empty() {
            counts.paused += 1;
        } else if queue.retry_unmovable(kv).await? {
            counts.retried += 1;
        }
    }
    Ok(counts)
}
