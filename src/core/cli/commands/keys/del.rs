//! `del KEY [RANGE_END]`: deletes keys. Adds `--if-value` and `--if-rev`, which etcdctl does not
//! have.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};

use clap::Args;
use solder_base::types::KeyRange;
use solder_client::rpc::{
    DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RequestOp, ResponseOp,
};

use super::condition::{self, WriteCondition};
use super::get::{RangeFlags, key_range};
use crate::support::prompt;
use crate::{CliError, CliResult, ErrorCode, Response, Session};

/// The flags of etcdctl's `del`, which `txn` also accepts.
#[derive(Args)]
pub(crate) struct DelOpArgs {
    /// The key, or the start of a range.
    key: Option<OsString>,
    /// The end of the range (exclusive).
    range_end: Option<OsString>,
    /// Delete all keys that start with KEY.
    #[arg(long)]
    prefix: bool,
    /// Delete KEY and all keys that sort after it.
    #[arg(long)]
    from_key: bool,
    /// Confirm that the two arguments are a range, not two keys.
    #[arg(long)]
    range: bool,
    /// Print the deleted keys and values.
    #[arg(long)]
    prev_kv: bool,
}

#[derive(Args)]
pub(crate) struct DelArgs {
    #[command(flatten)]
    basic: DelOpArgs,
    /// Delete the key only if it has this value.
    #[arg(long, value_name = "VALUE", conflicts_with_all = ["range_end", "prefix", "from_key"])]
    if_value: Option<OsString>,
    /// Delete the key only if it was last modified at this revision.
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["range_end", "prefix", "from_key"])]
    if_rev: Option<i64>,
}

pub(crate) async fn run(args: DelArgs, session: &Session) -> CliResult {
    let condition =
        WriteCondition { absent: false, value: args.if_value, revision: args.if_rev, lock: None };
    let request = args.basic.request()?;

    if condition.compares(&request.key).is_empty() {
        confirm_delete_all(&request, session).await?;
        let response = session.client.delete_range(&request).await?;
        if response.deleted == 0 {
            session.hint_if_wildcard(&request.key);
        }
        return session.print(&Response::Delete(&response));
    }

    let key = request.key.clone();
    let response =
        condition::txn(&condition, RequestOp::DeleteRange(request), &key, session).await?;
    let deleted = match response.responses.into_iter().next() {
        Some(ResponseOp::DeleteRange(deleted)) => deleted,
        _ => DeleteRangeResponse::default(),
    };
    session.print(&Response::Delete(&DeleteRangeResponse { header: response.header, ..deleted }))
}

/// Asks for confirmation before deleting all keys, which `del "$PREFIX" --prefix` does if the
/// variable is empty. Does not prompt unless standard input is a terminal.
async fn confirm_delete_all(request: &DeleteRangeRequest, session: &Session) -> CliResult {
    let KeyRange { key, range_end } = KeyRange::all();
    let deletes_all = request.key == key && request.range_end == range_end;
    if !deletes_all || !io::stdin().is_terminal() {
        return Ok(());
    }

    let count = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    let count = session.client.range(&count).await?.count;
    match prompt::confirm(&format!("This deletes all {count} keys in the store. Continue?")) {
        Some(false) => {
            Err(CliError::other("nothing was deleted").with_code(ErrorCode::Interrupted))
        }
        _ => Ok(()),
    }
}

impl DelOpArgs {
    pub(crate) fn request(self) -> CliResult<DeleteRangeRequest> {
        let flags = RangeFlags { prefix: self.prefix, from_key: self.from_key };
        let range = key_range("del", &self.key, &self.range_end, flags)?;
        if self.range_end.is_some() && !self.range {
            errln!(
                "Warning: deleting all keys from the first argument up to the second. \
                 Pass --range to hide this warning"
            );
        }

        Ok(DeleteRangeRequest { key: range.key, range_end: range.range_end, prev_kv: self.prev_kv })
    }
}
