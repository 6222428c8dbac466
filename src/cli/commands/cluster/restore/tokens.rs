//! Lets the operator choose which access tokens stay valid after a restore or a recovery.

use solder_base::input;
use solder_client::client::Client;

use crate::{CliResult, support::prompt};

/// Prompts before the service is stopped, if the running server can list the tokens and `--accesses` is not `given`.
/// Returns the choice, if there is one yet. Fails on an unknown name.
pub(super) fn prompt_early(given: Option<String>, client: &Client) -> CliResult<Option<String>> {
    let tokens = async_io::block_on(client.accesses()).map(|list| list.accesses).unwrap_or_default();
    let names: Vec<String> = tokens.into_iter().map(|access| access.name).collect();
    let choice = given.or_else(|| prompt_for_tokens(&names));
    select(choice.clone(), &names, true).map(|_| choice)
}

/// Returns the tokens in `tokens` that stay valid, and prompts if there is no `choice` yet. Fails if a chosen name is
/// not in `tokens`. `are_current` means that `tokens` comes from the board's current data rather than from the snapshot.
pub(super) fn select(choice: Option<String>, tokens: &[String], are_current: bool) -> CliResult<Vec<String>> {
    let names: Vec<String> = match choice.or_else(|| prompt_for_tokens(tokens)).as_deref().map(input::unquote)
    {
        // Tokens from an old snapshot may have been revoked since, so by default they are dropped.
        None if !are_current => Vec::new(),
        Some(none) if tokens.is_empty() || none.eq_ignore_ascii_case("none") => Vec::new(),
        Some(names) if !names.is_empty() && !names.eq_ignore_ascii_case("all") => {
            input::split_words(names).map(str::to_owned).collect()
        }
        _ => tokens.to_vec(),
    };
    match names.iter().find(|name| !tokens.contains(name)) {
        Some(name) => {
            Err(format!("unknown access token {name}. The tokens are: {}", tokens.join(", ")).into())
        }
        None => Ok(names),
    }
}

/// Prompts for the tokens to keep. Returns `None` if there are no tokens or there is no terminal.
fn prompt_for_tokens(tokens: &[String]) -> Option<String> {
    let list = Some(tokens).filter(|tokens| !tokens.is_empty())?.join(", ");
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
        let of =
            |given: &str| select(Some(given.to_owned()), &tokens, false).map(|names| names.join(" ")).ok();
        assert_eq!(of("all").as_deref(), Some("laptop phone"));
        assert_eq!(of("").as_deref(), Some("laptop phone"));
        assert_eq!(of("None").as_deref(), Some(""));
        assert_eq!(of("phone, laptop").as_deref(), Some("phone laptop"));
        assert_eq!(of("tablet"), None);
    }
}
