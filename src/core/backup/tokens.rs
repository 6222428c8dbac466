//! The operator's choice of the access tokens that stay valid after a restore or a recovery.

use solder_base::input;
use solder_cli_base::{CliError, CliResult, ErrorCode};

/// Offers these tokens to the operator, and returns the reply if there is one.
pub type TokenPrompt = fn(&[String]) -> Option<String>;

/// Parses `all`, `none` or a list of names. Fails if a name is not in `tokens`.
pub fn parse_choice(choice: &str, tokens: &[String]) -> CliResult<Vec<String>> {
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
