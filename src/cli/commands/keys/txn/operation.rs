//! Parses one operation of a transaction: `put`, `get` or `del`, with the flags of the standalone command.

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use solder_client::rpc::RequestOp;

use super::words;
use crate::{
    Failure, Status,
    commands::keys::{del, get, put},
    support::flags,
    values,
};

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum Operation {
    Put(put::Basic),
    Get(get::Arguments),
    Del(del::Basic),
}

pub(super) fn parse(line: &[u8]) -> Result<RequestOp, Failure> {
    let invalid = |text: String| Failure::new(Status::InvalidInput, text);
    let shown = String::from_utf8_lossy(line);
    let mut words = words::split(line).ok_or_else(|| invalid("invalid syntax".into()))?;
    if words.len() < 2 {
        return Err(invalid(format!("invalid txn compare request: {shown}")));
    }
    words[0].make_ascii_lowercase();
    let command = values::read_as_settings(Operation::command());
    let words = flags::plain_dashes(words.into_iter(), &command);
    let command = values::allow_dashes(command, &words);
    let matches = command.try_get_matches_from(words);
    let operation = matches
        .and_then(|matches| Operation::from_arg_matches(&matches))
        .map_err(|_| {
            invalid(format!(
                "invalid txn request: {shown}: write put KEY VALUE, get KEY or del KEY, with \"quotation marks\" around what has blanks"
            ))
        })?;
    Ok(match operation {
        // Standard input carries the transaction, so the value cannot come from there.
        Operation::Put(put) => RequestOp::Put(put.request(None)?),
        Operation::Get(get) => RequestOp::Range(get.request()?),
        Operation::Del(del) => RequestOp::DeleteRange(del.request()?),
    })
}
