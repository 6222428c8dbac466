//! How an output merges the levels that its rules want. This is the value of its key `combine`.

use solder_base::input;

use super::AutomationError;
use super::action::excerpt;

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
}
