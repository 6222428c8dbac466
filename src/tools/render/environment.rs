//! Writes the keys under a prefix as a systemd `EnvironmentFile`.
//!
//! ```text
//!   app/db/host = nas    DB_HOST="nas"
//!   app/2fa = on         _2FA="on"
//! ```

use std::collections::BTreeMap;

use solder_cli_base::{CliError, CliResult, ErrorCode, go};

use super::quote;
use super::reader::KeyReader;

/// Reads the keys under `prefix`, and returns the file.
pub(super) fn render(prefix: &str, reader: &mut KeyReader) -> CliResult<Vec<u8>> {
    let settings = reader.read_strings(prefix).map_err(CliError::other)?;
    // An empty file would restart the program without its settings.
    if settings.is_empty() {
        let message = "no key has this prefix. Check the prefix, or store a key";
        return Err(CliError::other(message).with_code(ErrorCode::NotFound));
    }

    let mut keys_by_name = BTreeMap::new();
    let mut file = String::new();
    for (suffix, value) in settings {
        let name = variable_name(&suffix);
        let key = go::quote(format!("{prefix}{suffix}").as_bytes());
        let quoted = quote::systemd_env(&value)
            .map_err(|error| CliError::other(format!("the key {key} {error}")))?;

        if let Some(other) = keys_by_name.insert(name.clone(), key.clone()) {
            return Err(CliError::other(format!(
                "the keys {other} and {key} both become the variable {name}. Rename or delete one"
            )));
        }
        file.push_str(&format!("{name}={quoted}\n"));
    }
    Ok(file.into_bytes())
}

/// systemd skips a variable unless its name has only ASCII letters, digits and underscores, and
/// does not start with a digit.
fn variable_name(suffix: &str) -> String {
    let name = suffix.replace(|char: char| !char.is_ascii_alphanumeric(), "_").to_ascii_uppercase();
    if name.starts_with(|first: char| !first.is_ascii_digit()) { name } else { format!("_{name}") }
}
