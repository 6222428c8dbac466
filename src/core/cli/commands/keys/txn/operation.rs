//! Parses one operation of a transaction: `put`, `get` or `del`, with the flags of the standalone
//! command.

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use solder_client::rpc::RequestOp;

use super::words;
use crate::commands::keys::{del, get, put};
use crate::support::flags;
use crate::{CliError, CliResult, values};

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum Operation {
    Put(put::PutOpArgs),
    Get(get::GetArgs),
    Del(del::DelOpArgs),
}

pub(super) fn parse(line: &[u8]) -> CliResult<RequestOp> {
    let printable = String::from_utf8_lossy(line);
    let mut words = words::split(line).ok_or_else(|| CliError::invalid_input("invalid syntax"))?;
    if words.len() < 2 {
        return Err(CliError::invalid_input(format!("invalid txn compare request: {printable}")));
    }
    words[0].make_ascii_lowercase();

    let command = values::use_config_parsers(Operation::command());
    let words = flags::normalize_dashes(words.into_iter(), &command);
    let command = values::allow_dashes(command, &words);

    let matches = command.try_get_matches_from(words);
    let parsed = matches.and_then(|matches| Operation::from_arg_matches(&matches));
    let operation = parsed.map_err(|_| {
        CliError::invalid_input(format!(
            "invalid txn request: {printable}. Write put KEY VALUE, get KEY or del KEY. \
             Put \"quotation marks\" around arguments that contain spaces"
        ))
    })?;

    Ok(match operation {
        // Standard input carries the transaction, so the value cannot come from there.
        Operation::Put(put) => RequestOp::Put(put.request(None)?),
        Operation::Get(get) => RequestOp::Range(get.request()?),
        Operation::Del(del) => RequestOp::DeleteRange(del.request()?),
    })
}
