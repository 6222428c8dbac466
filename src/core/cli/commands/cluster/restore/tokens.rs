//! Lets the operator choose which access tokens stay valid after a restore or a recovery.

use solder_backup::tokens::parse_choice;
use solder_client::client::Client;

use crate::CliResult;
use crate::support::prompt;

/// Prompts before the service is stopped, if the running server can list the tokens and
/// `--accesses` is not `given`. Returns the choice, if there is one yet. Fails on a name that
/// neither the server nor the backup (`saved`) has.
pub(super) fn prompt_early(
    given: Option<String>,
    client: &Client,
    saved: Vec<String>,
) -> CliResult<Option<String>> {
    let Ok(list) = async_io::block_on(client.access_tokens()) else { return Ok(given) };
    let mut names: Vec<String> = list.accesses.into_iter().map(|token| token.name).collect();
    let Some(choice) = given.or_else(|| prompt_for_tokens(&names)) else { return Ok(None) };

    names.extend(saved);
    names.sort();
    names.dedup();
    parse_choice(&choice, &names)?;
    Ok(Some(choice))
}

/// Like `prompt_early`, for a recovery of data that has the tokens in `names`.
pub(super) fn prompt_before_recovery(
    given: Option<String>,
    names: &[String],
) -> CliResult<Option<String>> {
    let Some(choice) = given else { return Ok(prompt_until_valid(names)) };
    parse_choice(&choice, names)?;
    Ok(Some(choice))
}

pub(super) fn prompt_until_valid(tokens: &[String]) -> Option<String> {
    loop {
        let choice = prompt_for_tokens(tokens)?;
        match parse_choice(&choice, tokens) {
            Ok(_) => return Some(choice),
            Err(error) => errln!("{error}"),
        }
    }
}

/// Prompts for the tokens to keep. Returns `None` if there are no tokens or there is no terminal.
fn prompt_for_tokens(tokens: &[String]) -> Option<String> {
    if tokens.is_empty() {
        return None;
    }

    let list = tokens.join(", ");
    prompt::read_reply(&format!(
        "Access tokens: {list}. Which should stay valid? [all, none, or names; default: all]"
    ))
}
