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
//!
//! `chunked` and `percent` are strict decoders for HTTP, shared by the server and the client.

mod bounded;
pub mod chunked;
mod cleanup;
mod duration;
mod lines;
mod natural_order;
mod number;
mod path;
pub mod percent;
mod size;
mod url;

pub use bounded::{
    BoundedReader, DATA_MIB_MAX, SETTINGS_MIB_MAX, read_bounded, read_settings_file,
};
pub use cleanup::{
    clean_url, closing_quote, split_commas, split_words, straighten_quotes, typographic_flag,
    unquote,
};
pub use duration::{
    DurationError, HOUR, MILLISECOND, Rounding, SECOND, ceil_seconds, format_duration,
    format_elapsed, parse_duration, write_duration,
};
pub use lines::{Line, LineReader, TextError, decode_text};
pub use natural_order::natural_order;
pub use number::{IntegerError, parse_bool, parse_integer, strip_hex_prefix};
pub use path::{PathError, expand_home, home};
pub use percent::percent_encode;
pub use size::{SizeError, SizeStyle, format_size, parse_size};
pub use url::{Url, UrlError};
