//! Tolerant parsers for values that users type or save in files, with one function for each kind of
//! value.
//!
//! A flag, variable, setting or query parameter goes to `parse_duration`, `parse_size`,
//! `parse_integer` or `parse_bool`. A file or standard input goes through `LineReader`, which
//! returns UTF-8 lines, whatever the text was saved as.
//!
//! - Letter case, surrounding whitespace and surrounding quotation marks are ignored.
//! - An ambiguous value is rejected, with an example of a valid one. Nothing is guessed.
//! - An error's message quotes the value. The caller adds where the value came from.

mod natural_order;
mod number;
mod path;
mod server_url;
mod size;

pub use natural_order::natural_order;
pub use number::{IntegerError, parse_bool, parse_integer, strip_hex_prefix};
pub use path::{PathError, expand_home, home};
pub use server_url::{Url, UrlError};
pub use size::{SizeError, SizeStyle, format_size, parse_size};
pub use solder_client_base::input::*;
