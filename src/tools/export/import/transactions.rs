//! Divides the changes into transactions, has the server check them, and commits them.
//!
//! A *batch* is the changes of one transaction. The transaction succeeds only if none of its keys
//! has changed since it was read. Attaching a lease is such a change.
//!
//! The API does not reveal a client's permissions or a server's limits. So `check` sends each
//! transaction with a condition that is never true. The server authorizes it like the real
//! transaction, and changes neither a key nor the revision.

use solder_base::input::{SizeStyle, format_size};
use solder_base::types::Bytes;
use solder_base::types::limits::{COMMAND_BYTES_MAX, TXN_OPS_MAX};
use solder_cli_base::{CliError, CliResult, ErrorCode, Progress, go, store};
use solder_client::client::{Client, ClientError};
use solder_client::internal::ErrorKind;
use solder_client::rpc::TxnRequest;

use super::order::Boundary;
use super::plan::Change;
use crate::export::count;
use crate::export::kinds::KeyKind;

/// The gRPC status codes of a request that is too large, and of missing credentials.
const INVALID_ARGUMENT: u32 = 3;
const UNAUTHENTICATED: u32 = 16;

/// What a server counts for the framing of one change and its condition.
const CHANGE_OVERHEAD_BYTES: usize = 32;

/// The default size limit of a request, with a margin for servers that count more framing.
const BATCH_BYTES_MAX: usize = COMMAND_BYTES_MAX - (8 << 10);

/// What fits into one transaction.
#[derive(Clone, Copy)]
struct Capacity {
    changes: usize,
    bytes: usize,
}

/// Why an import has stopped, and how far it got.
pub(super) struct Failure {
    /// This many changes at the start of the plan were applied.
    pub(super) applied: usize,
    /// This many further changes were sent without a response. Either all or none were applied.
    pub(super) uncertain: usize,
    error: CliError,
}

/// Returns batches that the server accepts from this client.
pub(super) async fn check<'a>(
    client: &Client,
    changes: &'a [Change],
) -> CliResult<Vec<&'a [Change]>> {
    // These are the defaults. Each rejection by a server with lower limits halves one of them.
    let mut capacity = Capacity { changes: TXN_OPS_MAX, bytes: BATCH_BYTES_MAX };
    loop {
        let batches = split(changes, capacity)?;
        let Some((batch, error)) = find_rejected(client, &batches).await else {
            return Ok(batches);
        };

        match batch {
            [change] if is_too_large(batch, &error) => return Err(value_too_large(change, error)),
            [_, _, ..] if error.kind() == ErrorKind::TooManyOps => {
                capacity.changes = batch.len() / 2;
            }
            _ if is_too_large(batch, &error) => capacity.bytes = batch_bytes(batch) / 2,
            _ => return Err(unchanged(CliError::from(error).of_read())),
        }
    }
}

/// Ends each batch at the last of the best boundaries that are within its capacity.
fn split(mut changes: &[Change], capacity: Capacity) -> CliResult<Vec<&[Change]>> {
    let mut batches = Vec::new();
    while let Some(first) = changes.first() {
        let boundary_at =
            |index: usize| changes.get(index).map_or(Boundary::Independent, |next| next.boundary);
        let ends = 1..=count_fitting(changes, capacity);
        let end = ends.max_by_key(|end| boundary_at(*end)).unwrap_or(1);

        if boundary_at(end) == Boundary::Inseparable {
            return Err(CliError::other(format!(
                "{} and the other changes of its output are safe only together, but do not fit \
                 into one transaction. Nothing was changed. Import them in smaller steps",
                go::quote(&first.key)
            ))
            .with_code(ErrorCode::LimitReached));
        }

        let (batch, rest) = changes.split_at(end);
        batches.push(batch);
        changes = rest;
    }
    Ok(batches)
}

fn count_fitting(changes: &[Change], capacity: Capacity) -> usize {
    let mut bytes = 0;
    let fitting = changes.iter().take(capacity.changes).take_while(|change| {
        bytes += change_bytes(change);
        bytes <= capacity.bytes
    });
    fitting.count()
}

/// The key is sent twice, because it is also in the condition.
fn change_bytes(change: &Change) -> usize {
    CHANGE_OVERHEAD_BYTES + 2 * change.key.len() + value_bytes(change)
}

fn value_bytes(change: &Change) -> usize {
    change.new.as_ref().map_or(0, |value| value.len())
}

fn batch_bytes(batch: &[Change]) -> usize {
    batch.iter().map(change_bytes).sum()
}

/// Sends each batch with a false condition. Returns the first batch that fails.
async fn find_rejected<'a>(
    client: &Client,
    batches: &[&'a [Change]],
) -> Option<(&'a [Change], ClientError)> {
    let progress = Progress::start("checking changes");
    let largest = (0..batches.len()).max_by_key(|index| batch_bytes(batches[*index]));

    for (index, batch) in batches.iter().enumerate() {
        progress.set_amount(index, batches.len());

        // The request is written to the WAL, so it has only the values that matter: the largest
        // batch tests the size limit, and an automation needs access to the devices that it reads.
        let needs_value = |change: &Change| Some(index) == largest || change.kind != KeyKind::Data;
        let mut request = transaction(batch, needs_value);
        request.compare[0] = store::mod_revision_is(&batch[0].key, -1);

        if let Err(error) = client.txn(&request).await {
            return Some((batch, error));
        }
    }
    None
}

/// Builds the request for a batch. A change for which `needs_value` is false gets an empty value.
fn transaction(batch: &[Change], needs_value: impl Fn(&Change) -> bool) -> TxnRequest {
    let mut request = TxnRequest::default();
    for change in batch {
        let key = change.key.clone();
        request.compare.push(store::mod_revision_is(&key, change.mod_revision));
        request.success.push(match &change.new {
            Some(value) if needs_value(change) => store::put(key, value.clone(), 0),
            Some(_) => store::put(key, Bytes::new(), 0),
            None => store::delete(key),
        });
    }
    request
}

fn is_too_large(batch: &[Change], error: &ClientError) -> bool {
    match (error, error.kind()) {
        (_, ErrorKind::MessageTooLarge | ErrorKind::RequestTooLarge) => true,
        (_, ErrorKind::OtherEtcd) => store::has_code(error, INVALID_ARGUMENT),
        // The server may close the connection before it reports the size limit.
        (ClientError::Broken { .. }, _) => batch_bytes(batch) > COMMAND_BYTES_MAX,
        _ => false,
    }
}

fn value_too_large(change: &Change, error: ClientError) -> CliError {
    let size = format_size(value_bytes(change) as u64, SizeStyle::Etcdctl);
    let problem = change.problem(format_args!(
        "the value ({size}) is too large for the server's max-request-bytes: {error}"
    ));
    unchanged(CliError::invalid_input(problem))
}

fn unchanged(error: CliError) -> CliError {
    error.map_message(|message| format!("{message}. Nothing was changed"))
}

/// Commits the batches in order, and stops at the first that fails.
pub(super) async fn commit(client: &Client, batches: &[&[Change]]) -> Result<(), Failure> {
    let progress = Progress::start("writing keys");
    let total: usize = batches.iter().map(|batch| batch.len()).sum();

    let mut applied = 0;
    for batch in batches {
        progress.set_amount(applied, total);
        match client.txn(&transaction(batch, |_| true)).await {
            Ok(response) if response.succeeded => applied += batch.len(),
            Ok(_) => {
                return Err(Failure {
                    applied,
                    uncertain: 0,
                    error: conflict(client, batch).await,
                });
            }
            Err(error) => {
                let uncertain = if is_rejection(&error) { 0 } else { batch.len() };
                return Err(Failure { applied, uncertain, error: error.into() });
            }
        }
    }
    Ok(())
}

/// Whether a write that has failed with this error has certainly not been applied.
fn is_rejection(error: &ClientError) -> bool {
    match error {
        ClientError::Unreachable(_) => true,
        ClientError::Broken { unknown, .. } => !unknown,
        ClientError::Refused { code, .. } => matches!(
            *code,
            INVALID_ARGUMENT
                | UNAUTHENTICATED
                | ClientError::PERMISSION_DENIED
                | ClientError::RESOURCE_EXHAUSTED
        ),
        ClientError::DeadlineExceeded | ClientError::TooLarge { .. } => false,
    }
}

/// The error for a batch whose condition was false. It names the changed key if it can find it.
async fn conflict(client: &Client, batch: &[Change]) -> CliError {
    let mut key = "a key".to_owned();
    for change in batch {
        let Ok(current) = store::get(client, &change.key, 0).await else { break };
        if current.map_or(0, |kv| kv.mod_revision) != change.mod_revision {
            key = go::quote(&change.key);
            break;
        }
    }
    CliError::other(format!("another client has changed {key} during the import"))
        .with_code(ErrorCode::ConditionFailed)
}

impl Failure {
    /// `total` is the number of changes in the plan.
    pub(super) fn into_error(self, total: usize) -> CliError {
        let Failure { applied, uncertain, error } = self;
        if applied + uncertain == 0 {
            return unchanged(error);
        }

        let mut outcome = format!("Applied {applied} of {}", count(total, "change"));
        if uncertain > 0 {
            outcome += &format!(", and possibly the next {uncertain}");
        }
        error.map_message(|message| format!("{message}\n{outcome}. Import again to apply the rest"))
    }
}
