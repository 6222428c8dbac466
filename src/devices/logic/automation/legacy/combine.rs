//! How an output merges the levels that its rules want. This is the value of its key `combine`.
//!
//! Rules and wires combine with `any`. But the wires of an output without this key and without a
//! named rule have `latest`, so the planner stores `any` when it gives an output a second one.

use solder_base::input;

use crate::AutomationError;
use crate::action::excerpt;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum Combine {
    /// The highest level that a rule wants.
    Any,
    /// The lowest level that a rule wants.
    All,
    /// The level of the rule that changed last.
    #[default]
    Latest,
}

impl Combine {
    pub fn parse(raw: &str) -> Result<Combine, AutomationError> {
        match input::unquote(raw).to_ascii_lowercase().as_str() {
            "any" => Ok(Combine::Any),
            "all" => Ok(Combine::All),
            "latest" => Ok(Combine::Latest),
            _ => Err(AutomationError::InvalidCombine { excerpt: excerpt(raw) }),
        }
    }

    pub fn meaning(self) -> &'static str {
        match self {
            Combine::Any => "on while any rule wants it on",
            Combine::All => "on while all rules want it on",
            Combine::Latest => "the rule that changed last decides",
        }
    }

    /// The mode that applies to an output. `stored` is the value of its key `combine`.
    pub fn of_output(stored: Option<&str>, has_named_rules: bool) -> Combine {
        match stored {
            // Of all modes, `all` switches on least, so it replaces an invalid mode.
            Some(text) => Combine::parse(text).unwrap_or(Combine::All),
            None if has_named_rules => Combine::Any,
            None => Combine::Latest,
        }
    }
}
