//! Lets the operator choose which access tokens stay valid after a restore or a recovery.

use solder_base::input;
use solder_client::client::Client;

use crate::{Failure, support::prompt};

pub(super) struct Choice {
    /// The value of `--accesses` or the reply to the prompt. `None` if there is neither yet.
    pub(super) given: Option<String>,
}

impl Choice {
    /// Prompts before the service is stopped, if the running server can list the tokens. Fails on an unknown name.
    pub(super) fn ask_early(&mut self, client: &Client) -> Result<(), Failure> {
        let known = async_io::block_on(client.accesses()).map(|list| list.accesses).unwrap_or_default();
        let names: Vec<String> = known.into_iter().map(|access| access.name).collect();
        if !names.is_empty() {
            self.given = self.given.take().or_else(|| ask(&names));
            self.of(&names, true)?;
        }
        Ok(())
    }

    /// Returns the tokens in `known` that stay valid. Fails if a chosen name is not in `known`. `are_present` means
    /// that `known` comes from the board's current data rather than from the snapshot.
    pub(super) fn of(&self, known: &[String], are_present: bool) -> Result<Vec<String>, Failure> {
        if known.is_empty() {
            return Ok(Vec::new());
        }
        let given = self.given.clone().or_else(|| ask(known));
        match given.as_deref().map(input::bare) {
            // Tokens from an old snapshot may have been revoked since, so by default they are dropped.
            None => Ok(if are_present { known.to_vec() } else { Vec::new() }),
            Some(all) if all.is_empty() || all.eq_ignore_ascii_case("all") => Ok(known.to_vec()),
            Some(none) if none.eq_ignore_ascii_case("none") => Ok(Vec::new()),
            Some(names) => {
                let names: Vec<String> = input::words(names).map(str::to_owned).collect();
                match names.iter().find(|name| !known.contains(name)) {
                    Some(unknown) => {
                        Err(format!("there is no access {unknown}: there are {}", known.join(", ")).into())
                    }
                    None => Ok(names),
                }
            }
        }
    }
}

/// Prompts for the tokens to keep. Returns `None` if there is no terminal.
fn ask(known: &[String]) -> Option<String> {
    prompt::answer(&format!(
        "These accesses are known: {}. Which of them stay valid? [all, none, or names; Enter: all]",
        known.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_as_typed() {
        let known = ["laptop", "phone"].map(str::to_owned);
        let of = |given: &str| {
            Choice { given: Some(String::from(given)) }.of(&known, false).map(|names| names.join(" ")).ok()
        };
        assert_eq!(of("all").as_deref(), Some("laptop phone"));
        assert_eq!(of("").as_deref(), Some("laptop phone"));
        assert_eq!(of("None").as_deref(), Some(""));
        assert_eq!(of("phone, laptop").as_deref(), Some("phone laptop"));
        assert_eq!(of("tablet"), None);
    }
}
