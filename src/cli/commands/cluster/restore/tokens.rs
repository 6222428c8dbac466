//! Lets the operator choose which access tokens stay valid after a restore or a recovery.

use std::path::Path;

use solder_base::input;
use solder_client::client::Client;
use solder_cluster::startup::InheritedTokens;

use crate::support::{data_dir, prompt};
use crate::{CliError, CliResult, ErrorCode};

/// Prompts before the service is stopped, if the running server can list the tokens and
/// `--accesses` is not `given`. Returns the choice, if there is one yet. Fails on a name that
/// neither the server nor the backup (`saved`) has.
pub(super) fn prompt_early(
    given: Option<String>,
    client: &Client,
    saved: Vec<String>,
) -> CliResult<Option<String>> {
    let Ok(list) = async_io::block_on(client.accesses()) else { return Ok(given) };
    let mut names: Vec<String> = list.accesses.into_iter().map(|access| access.name).collect();
    let Some(choice) = given.or_else(|| prompt_for_tokens(&names)) else { return Ok(None) };

    names.extend(saved);
    names.sort();
    names.dedup();
    parse_choice(&choice, &names)?;
    Ok(Some(choice))
}

/// Like `prompt_early`, for a server without a quorum. Reads the tokens from its data directory.
pub(super) fn prompt_before_recovery(
    given: Option<String>,
    dir: &Path,
) -> CliResult<Option<String>> {
    let read_names = |dir: &Path| Some(InheritedTokens::of_board(dir).token_names());
    let names = data_dir::inspect(dir, read_names).unwrap_or_default();

    let Some(choice) = given else { return Ok(prompt_until_valid(&names)) };
    parse_choice(&choice, &names)?;
    Ok(Some(choice))
}

fn prompt_until_valid(tokens: &[String]) -> Option<String> {
    loop {
        let choice = prompt_for_tokens(tokens)?;
        match parse_choice(&choice, tokens) {
            Ok(_) => return Some(choice),
            Err(error) => errln!("{error}"),
        }
    }
}

/// Returns the tokens in `tokens` that stay valid, and prompts if there is no `choice` yet. Without
/// a terminal, all tokens stay valid.
pub(super) fn select(choice: Option<String>, tokens: &[String]) -> CliResult<Vec<String>> {
    match choice.or_else(|| prompt_until_valid(tokens)) {
        Some(choice) => parse_choice(&choice, tokens),
        None => Ok(tokens.to_vec()),
    }
}

/// Parses `all`, `none` or a list of names. Fails if a name is not in `tokens`.
pub(super) fn parse_choice(choice: &str, tokens: &[String]) -> CliResult<Vec<String>> {
    let choice = input::unquote(choice);
    if tokens.is_empty() || choice.eq_ignore_ascii_case("none") {
        return Ok(Vec::new());
    }
    if choice.is_empty() || choice.eq_ignore_ascii_case("all") {
        return Ok(tokens.to_vec());
    }

    let names: Vec<String> = input::split_words(choice).map(str::to_owned).collect();
    match names.iter().find(|name| !tokens.contains(name)) {
        Some(name) => Err(CliError::other(format!(
            "unknown access token {name}. The tokens are: {}",
            tokens.join(", ")
        ))
        .with_code(ErrorCode::NotFound)),
        None => Ok(names),
    }
}

/// Prompts for the tokens to keep. Returns `None` if there are no tokens or there is no terminal.
pub(super) fn prompt_for_tokens(tokens: &[String]) -> Option<String> {
    if tokens.is_empty() {
        return None;
    }

    let list = tokens.join(", ");
    prompt::read_reply(&format!(
        "Access tokens: {list}. Which should stay valid? [all, none, or names; default: all]"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_as_typed() {
        let tokens = ["laptop", "phone"].map(str::to_owned);
        let of = |given: &str| parse_choice(given, &tokens).map(|names| names.join(" ")).ok();
        assert_eq!(of("all").as_deref(), Some("laptop phone"));
        assert_eq!(of("").as_deref(), Some("laptop phone"));
        assert_eq!(of("None").as_deref(), Some(""));
        assert_eq!(of("phone, laptop").as_deref(), Some("phone laptop"));
        assert_eq!(of("tablet"), None);
    }
}
