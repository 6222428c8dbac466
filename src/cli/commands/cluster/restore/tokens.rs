//! Lets the operator choose which access tokens stay valid after a restore or a recovery.

use solder_base::input;
use solder_client::client::Client;

use crate::{CliResult, support::prompt};

pub(super) struct TokenChoice {
    /// The value of `--accesses` or the reply to the prompt. `None` if there is neither yet.
    pub(super) input: Option<String>,
}

impl TokenChoice {
    /// Prompts before the service is stopped, if the running server can list the tokens. Fails on an unknown name.
    pub(super) fn prompt_early(&mut self, client: &Client) -> CliResult {
        let tokens = async_io::block_on(client.accesses()).map(|list| list.accesses).unwrap_or_default();
        let names: Vec<String> = tokens.into_iter().map(|access| access.name).collect();
        if !names.is_empty() {
            self.input = self.input.take().or_else(|| prompt_for_tokens(&names));
            self.select(&names, true)?;
        }
        Ok(())
    }

    /// Returns the tokens in `tokens` that stay valid. Fails if a chosen name is not in `tokens`. `are_current` means
    /// that `tokens` comes from the board's current data rather than from the snapshot.
    pub(super) fn select(&self, tokens: &[String], are_current: bool) -> CliResult<Vec<String>> {
        if tokens.is_empty() {
            return Ok(Vec::new());
        }
        let given = self.input.clone().or_else(|| prompt_for_tokens(tokens));
        match given.as_deref().map(input::unquote) {
            // Tokens from an old snapshot may have been revoked since, so by default they are dropped.
            None => Ok(if are_current { tokens.to_vec() } else { Vec::new() }),
            Some(all) if all.is_empty() || all.eq_ignore_ascii_case("all") => Ok(tokens.to_vec()),
            Some(none) if none.eq_ignore_ascii_case("none") => Ok(Vec::new()),
            Some(names) => {
                let names: Vec<String> = input::split_words(names).map(str::to_owned).collect();
                match names.iter().find(|name| !tokens.contains(name)) {
                    Some(unknown) => {
                        Err(format!("unknown access token {unknown}. The tokens are: {}", tokens.join(", "))
                            .into())
                    }
                    None => Ok(names),
                }
            }
        }
    }
}

/// Prompts for the tokens to keep. Returns `None` if there is no terminal.
fn prompt_for_tokens(tokens: &[String]) -> Option<String> {
    prompt::read_reply(&format!(
        "Access tokens: {}. Which should stay valid? [all, none, or names; default: all]",
        tokens.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_as_typed() {
        let tokens = ["laptop", "phone"].map(str::to_owned);
        let of = |given: &str| {
            TokenChoice { input: Some(String::from(given)) }
                .select(&tokens, false)
                .map(|names| names.join(" "))
                .ok()
        };
        assert_eq!(of("all").as_deref(), Some("laptop phone"));
        assert_eq!(of("").as_deref(), Some("laptop phone"));
        assert_eq!(of("None").as_deref(), Some(""));
        assert_eq!(of("phone, laptop").as_deref(), Some("phone laptop"));
        assert_eq!(of("tablet"), None);
    }
}
