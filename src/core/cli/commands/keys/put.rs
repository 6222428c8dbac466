//! `put KEY VALUE`: writes a key. Adds `--ttl`, the `--if-*` conditions, `--in-order` and
//! `--from-rev`, which etcdctl does not have.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use solder_base::input::{self, DATA_MIB_MAX, SizeStyle, format_size, read_bounded};
use solder_base::types::limits::COMMAND_BYTES_MAX;
use solder_base::types::{Bytes, KeyRange};
use solder_client::client::ClientError;
use solder_client::internal::{ErrorKind, equal};
use solder_client::rpc::{
    Compare, CompareOperand, CompareTarget, LeaseRevokeRequest, PutRequest, PutResponse,
    RangeRequest, RequestOp, ResponseOp, TxnRequest, TxnResponse,
};

use super::condition::{self, HeldLock, WriteCondition};
use crate::{
    CliError, CliResult, ErrorCode, Output, Response, Session, go, os_bytes, store, values,
};

/// The flags of etcdctl's `put`, which `txn` also accepts.
#[derive(Args)]
pub(crate) struct PutOpArgs {
    /// The key to write.
    key: Option<OsString>,
    /// The value to write. If you omit it, Solder reads the value from standard input, including
    /// any trailing newline.
    value: Option<OsString>,
    /// Attach the key to the lease with this hexadecimal ID.
    #[arg(long, default_value = "0", hide_default_value = true, value_name = "ID")]
    lease: String,
    /// Print the previous key and value.
    #[arg(long)]
    prev_kv: bool,
    /// Keep the key's current value.
    #[arg(long)]
    ignore_value: bool,
    /// Keep the key's current lease.
    #[arg(long)]
    ignore_lease: bool,
}

#[derive(Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    basic: PutOpArgs,
    /// Delete the key after this time, by attaching it to a new lease.
    #[arg(long, value_name = "TIME", value_parser = values::nonzero_duration, conflicts_with_all = ["lease", "ignore_lease"])]
    ttl: Option<Duration>,
    /// Write only if the key does not exist.
    #[arg(long, conflicts_with_all = ["if_value", "if_rev", "ignore_value", "ignore_lease"])]
    if_absent: bool,
    /// Write only if the key has this value.
    #[arg(long, value_name = "VALUE")]
    if_value: Option<OsString>,
    /// Write only if the key was last modified at this revision.
    #[arg(long, value_name = "REVISION")]
    if_rev: Option<i64>,
    /// Write only if the lock is still held. Use this inside a command that 'solder lock' runs.
    #[arg(long, conflicts_with = "in_order")]
    if_locked: bool,
    /// Create a new key under KEY that sorts after all keys created there before, and print the new
    /// key.
    #[arg(long, conflicts_with_all = ["if_absent", "if_value", "if_rev", "ignore_value", "ignore_lease", "prev_kv"])]
    in_order: bool,
    /// Succeed without writing if the key already has this value and lease.
    #[arg(long, conflicts_with_all = ["ttl", "in_order", "ignore_value", "ignore_lease"])]
    #[arg(conflicts_with_all = ["prev_kv", "if_absent", "if_value", "if_rev", "if_locked"])]
    if_needed: bool,
    /// Write the value that the key had at this revision.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    #[arg(conflicts_with_all = ["value", "ignore_value", "in_order"])]
    from_rev: Option<i64>,
}

pub(crate) async fn run(args: PutArgs, session: &Session) -> CliResult {
    let condition = WriteCondition {
        absent: args.if_absent,
        value: args.if_value,
        revision: args.if_rev,
        lock: args.if_locked.then(HeldLock::from_environment).transpose()?,
    };
    let mut request = match args.from_rev {
        Some(revision) => {
            let request = args.basic.request(Some(&mut std::io::empty()))?;
            PutRequest { value: value_at(&request.key, revision, session).await?, ..request }
        }
        None => args.basic.request(Some(&mut std::io::stdin()))?,
    };
    if args.if_needed
        && let Some(response) = find_written(&request, session).await?
    {
        return session.print_change(&Response::Put(&response), false);
    }

    let lease = match args.ttl {
        Some(ttl) => Some(store::grant(&session.client, input::ceil_seconds(ttl).max(1)).await?),
        None => None,
    };
    request.lease = lease.unwrap_or(request.lease);

    let bytes = request.value.len();
    let result = if args.in_order {
        in_order(request, session).await
    } else {
        put(request, condition, session).await
    };

    // Revoking the lease would delete a key that was written. If in doubt, let the lease expire.
    if let Some(id) = lease
        && result.as_ref().is_err_and(is_rejection)
    {
        let _ = session.client.lease_revoke(&LeaseRevokeRequest { id }).await;
    }

    match result.map_err(|error| explain_too_large(error, bytes, session.as_etcdctl))? {
        Written::Put(response) if args.if_needed => {
            session.print_change(&Response::Put(&response), true)
        }
        Written::Put(response) => session.print(&Response::Put(&response)),
        Written::InOrder { key, response } => print_created(&key, response, session),
    }
}

async fn value_at(key: &Bytes, revision: i64, session: &Session) -> CliResult<Bytes> {
    let read = store::range_at(KeyRange::single(key.clone()), revision);
    let Some(found) = session.client.range(&read).await?.kvs.pop() else {
        let message = format!("{} did not exist at revision {revision}", go::quote(key));
        return Err(CliError::other(message).with_code(ErrorCode::NotFound));
    };
    Ok(found.value)
}

/// Returns a response in place of the write if the key already has the request's value and lease.
async fn find_written(request: &PutRequest, session: &Session) -> CliResult<Option<PutResponse>> {
    let read = RangeRequest { key: request.key.clone(), ..RangeRequest::default() };
    let found = session.client.range(&read).await?;
    let is_written =
        found.kvs.iter().any(|kv| kv.value == request.value && kv.lease == request.lease);
    Ok(is_written.then_some(PutResponse { header: found.header, prev_kv: None }))
}

/// The response to a successful write.
enum Written {
    Put(PutResponse),
    InOrder { key: Bytes, response: TxnResponse },
}

/// Whether an error from `put` or `in_order` proves that the key was not written.
fn is_rejection(error: &CliError) -> bool {
    const INVALID_ARGUMENT: u32 = 3;

    match error.cause() {
        // The server responded that a condition does not hold.
        None => true,
        Some(ClientError::Refused { code, .. }) => matches!(
            *code,
            INVALID_ARGUMENT | ClientError::PERMISSION_DENIED | ClientError::RESOURCE_EXHAUSTED
        ),
        Some(_) => false,
    }
}

/// Gives an oversized value a clear error. The server may close the connection before it reports
/// the size limit.
fn explain_too_large(error: CliError, bytes: usize, as_etcdctl: bool) -> CliError {
    let is_broken = matches!(error.cause(), Some(ClientError::Broken { unknown: true, .. }));
    let is_rejected = error.kind() == ErrorKind::MessageTooLarge;

    if (is_broken || is_rejected) && bytes > COMMAND_BYTES_MAX {
        CliError::other(format!(
            "the value is too large ({}). The limit for a request is {}, unless the server \
             sets max-request-bytes. Store the data in a file, and put the file's path in the key",
            format_size(bytes as u64, SizeStyle::Etcdctl),
            format_size(COMMAND_BYTES_MAX as u64, SizeStyle::Etcdctl)
        ))
        .with_code(ErrorCode::InvalidInput)
    } else if error.kind() == ErrorKind::RequestTooLarge && !as_etcdctl {
        error.with_explanation("the server's max-request-bytes sets the limit")
    } else {
        error
    }
}

impl PutOpArgs {
    /// Without `input`, the value must be an argument.
    pub(crate) fn request(self, input: Option<&mut dyn std::io::Read>) -> CliResult<PutRequest> {
        let missing = "put command needs 1 argument and input from stdin or 2 arguments";
        let Some(key) = self.key else { return Err(CliError::usage(missing)) };
        if self.ignore_value && self.value.is_some() {
            return Err(CliError::usage(
                "put command needs only 1 argument when 'ignore-value' is set",
            ));
        }

        let lease = go::parse_int(input::strip_hex_prefix(&self.lease), 16).map_err(|error| {
            CliError::usage(format!("bad lease ID ({error}), expecting ID in Hex"))
        })?;
        let value = match &self.value {
            Some(value) => os_bytes(value),
            None if self.ignore_value => Bytes::new(),
            None => read_value(input.ok_or_else(|| CliError::usage(missing))?)?,
        };

        Ok(PutRequest {
            key: os_bytes(&key),
            value,
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}

pub fn read_value(input: &mut dyn std::io::Read) -> CliResult<Bytes> {
    let value = read_bounded(input, DATA_MIB_MAX).map_err(|error| {
        let is_too_large = error.kind() == std::io::ErrorKind::FileTooLarge;
        CliError::other(format!("cannot read the value from standard input: {error}"))
            .with_code(if is_too_large { ErrorCode::InvalidInput } else { ErrorCode::Failed })
    })?;

    Ok(value.into())
}

async fn put(
    request: PutRequest,
    condition: WriteCondition,
    session: &Session,
) -> CliResult<Written> {
    if condition.compares(&request.key).is_empty() {
        let response = session.client.put(&request).await?;
        return Ok(Written::Put(response));
    }

    let key = request.key.clone();
    let response = condition::txn(&condition, RequestOp::Put(request), &key, session).await?;
    let prev_kv = match response.responses.into_iter().next() {
        Some(ResponseOp::Put(put)) => put.prev_kv,
        _ => None,
    };
    Ok(Written::Put(PutResponse { header: response.header, prev_kv }))
}

/// The attempt limit for `--in-order`. Other clients may compete, and one client succeeds in each
/// round.
const ATTEMPTS_MAX: usize = 100;

/// Creates a key named after the next revision, such as `KEY/00000000000000000042`, provided that
/// no later key exists. So the keys sort by creation order.
async fn in_order(request: PutRequest, session: &Session) -> CliResult<Written> {
    let directory = store::directory(&request.key);
    let probe =
        RangeRequest { key: directory[..].into(), count_only: true, ..RangeRequest::default() };
    let mut revision = store::revision_of(&session.client.range(&probe).await?.header);

    for _ in 0..ATTEMPTS_MAX {
        let name = format!("{:020}", revision.saturating_add(1));
        let key = Bytes::from([&directory[..], name.as_bytes()].concat());
        let response = session.client.txn(&create_last(&directory, key.clone(), &request)).await?;
        if response.succeeded {
            return Ok(Written::InOrder { key, response });
        }

        let seen = store::revision_of(&response.header);
        revision = seen.max(revision.saturating_add(1));
    }

    Err(CliError::other(format!(
        "other clients kept creating keys under {}. Try again",
        go::quote(&directory)
    ))
    .with_code(ErrorCode::Unavailable))
}

/// Creates `key` unless it or a later one exists. Revisions have twenty digits, so they sort as
/// numbers do.
fn create_last(directory: &[u8], key: Bytes, request: &PutRequest) -> TxnRequest {
    // The padded names all start with "0", so they sort before "1".
    let range_end = [directory, b"1"].concat().into();
    let absent = equal(&key, CompareTarget::Create, CompareOperand::CreateRevision(0));
    let none_later = Compare { range_end, ..absent };

    let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    TxnRequest {
        compare: vec![none_later],
        success: vec![
            RequestOp::Put(PutRequest { key, ..request.clone() }),
            RequestOp::Range(range),
        ],
        failure: Vec::new(),
    }
}

/// `simple` prints the key; the other formats print what a `get` of it returns.
fn print_created(key: &Bytes, response: TxnResponse, session: &Session) -> CliResult {
    if session.prints_plain_text() {
        Output::stdout().bytes(&session.style.line(key));
        return Ok(());
    }

    match response.responses.into_iter().nth(1) {
        Some(ResponseOp::Range(mut range)) => {
            range.header = response.header;
            session.print(&Response::Get(&range))
        }
        _ => Err(CliError::other("the response does not contain the new key")),
    }
}
