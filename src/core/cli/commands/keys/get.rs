//! `get KEY [RANGE_END]`: reads a key or a range of keys.

use std::ffi::OsString;

use clap::Args;
use solder_base::input;
use solder_base::types::KeyRange;
use solder_client::rpc::{RangeRequest, SortOrder, SortTarget};

use crate::output::print::Style;
use crate::{CliError, CliResult, Format, Output, Response, Session, Status, go, os_bytes};

#[derive(Args)]
pub(crate) struct GetArgs {
    /// The key, or the start of a range.
    key: Option<OsString>,
    /// The end of the range (exclusive).
    range_end: Option<OsString>,
    /// Get all keys that start with KEY.
    #[arg(long)]
    prefix: bool,
    /// Get KEY and all keys that sort after it.
    #[arg(long)]
    from_key: bool,
    /// Get at most N keys. 0 means no limit.
    #[arg(long, default_value_t = 0, value_name = "N")]
    limit: i64,
    /// Sort order: ASCEND or DESCEND.
    #[arg(long, default_value = "", hide_default_value = true)]
    order: String,
    /// Sort by CREATE, KEY, MODIFY, VALUE or VERSION.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TARGET")]
    sort_by: String,
    /// Get the keys as they were at this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    rev: i64,
    /// Read consistency: linearizable (l) or serializable (s). A serializable read works without a
    /// leader, but returns the board's local data, which may be out of date.
    #[arg(long, default_value = "l")]
    consistency: String,
    /// Get only the keys, without their values.
    #[arg(long)]
    keys_only: bool,
    /// Get only the number of keys. Requires `--write-out=fields` or `--write-out=json`.
    #[arg(long)]
    count_only: bool,
    /// Print only the values. Requires `--write-out=simple`, and has no effect on JSON.
    #[arg(long)]
    print_value_only: bool,
    /// Get only keys that were last modified at or after this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    min_mod_rev: i64,
    /// Get only keys that were last modified at or before this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    max_mod_rev: i64,
    /// Get only keys that were created at or after this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    min_create_rev: i64,
    /// Get only keys that were created at or before this revision.
    #[arg(long, default_value_t = 0, hide_default_value = true, value_name = "REVISION")]
    max_create_rev: i64,
}

pub(crate) async fn run(args: GetArgs, session: &Session) -> CliResult {
    let format = session.style.format;
    let count_only = args.count_only;
    let value_only = args.print_value_only;
    let request = args.request()?;
    let response = session.client.range(&request).await?;
    if response.count == 0 {
        session.hint_if_wildcard(&request.key);
    }

    // JSON has both the count and the values, but etcdctl rejects it for these flags.
    if format == Format::Json && !session.as_etcdctl {
        return session.print(&Response::Get(&response));
    }
    if count_only && format != Format::Fields {
        return Err(CliError::usage("--count-only is only for `--write-out=fields`"));
    }
    if value_only && format != Format::Simple {
        return Err(CliError::usage("print-value-only is only for `--write-out=simple`"));
    }

    let style = Style { value_only, ..session.style };
    Output::stdout().bytes(&style.render(&Response::Get(&response))?);
    Ok(())
}

impl GetArgs {
    pub(crate) fn request(self) -> CliResult<RangeRequest> {
        if self.keys_only && self.count_only {
            return Err(CliError::usage(
                "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
            ));
        }

        let (sort_order, sort_target) = parse_sort(&self.order, &self.sort_by)?;
        let serializable = is_serializable(&self.consistency)?;

        let flags = RangeFlags { prefix: self.prefix, from_key: self.from_key };
        let keys = key_range("get", &self.key, &self.range_end, flags)?;
        Ok(RangeRequest {
            key: keys.key,
            range_end: keys.range_end,
            limit: self.limit,
            revision: self.rev.max(0),
            sort_order,
            sort_target,
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision: self.min_mod_rev,
            max_mod_revision: self.max_mod_rev,
            min_create_revision: self.min_create_rev,
            max_create_revision: self.max_create_rev,
        })
    }
}

/// Parses the value of `--consistency`.
pub fn is_serializable(consistency: &str) -> CliResult<bool> {
    match input::unquote(consistency).to_ascii_lowercase().as_str() {
        "l" | "linearizable" => Ok(false),
        "s" | "serializable" => Ok(true),
        other => {
            let message =
                format!("unknown consistency flag {}. Use l or s", go::quote(other.as_bytes()));
            Err(CliError::new(Status::BadFeature, message))
        }
    }
}

fn parse_sort(order: &str, target: &str) -> CliResult<(SortOrder, SortTarget)> {
    let bad = |what: &str, given: &str, choices: &str| {
        CliError::new(Status::BadFeature, format!("bad sort {what} {given}. Use {choices}"))
    };

    let sort_target = match input::unquote(target).to_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(bad("target", target, "CREATE, KEY, MODIFY, VALUE or VERSION")),
    };
    let sort_order = match input::unquote(order).to_uppercase().as_str() {
        "" => SortOrder::None,
        // Keys are sorted anyway, so this needs no sorting in memory.
        "ASCEND" if sort_target == SortTarget::Key => SortOrder::None,
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        _ => return Err(bad("order", order, "ASCEND or DESCEND")),
    };
    Ok((sort_order, sort_target))
}

/// The flags that turn one key into a range.
pub(crate) struct RangeFlags {
    pub(crate) prefix: bool,
    pub(crate) from_key: bool,
}

/// Builds the key range from the arguments of `get` or `del`.
pub(crate) fn key_range(
    command: &str,
    key: &Option<OsString>,
    range_end: &Option<OsString>,
    RangeFlags { prefix, from_key }: RangeFlags,
) -> CliResult<KeyRange> {
    if prefix && from_key {
        return Err(CliError::usage(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }
    let Some(key) = key.as_ref().map(os_bytes) else {
        return Err(CliError::usage(format!(
            "{command} command needs one argument as key and an optional argument as range_end"
        )));
    };

    match range_end {
        Some(_) if prefix || from_key => Err(CliError::usage(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        )),
        Some(end) => Ok(KeyRange::new(key, os_bytes(end))),
        None if prefix => Ok(KeyRange::prefix(&key)),
        None if from_key && key.is_empty() => Ok(KeyRange::all()),
        None if from_key => Ok(KeyRange::new(key, b"\0")),
        None => Ok(KeyRange::single(key)),
    }
}
