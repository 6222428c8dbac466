//! Tolerant parsers for values that users type or save in files. `solder_base::input` has the rules
//! that they follow, and the parsers that only the server needs.
//!
//! `chunked` and `percent` are strict decoders for HTTP.

mod bounded;
pub mod chunked;
mod cleanup;
mod duration;
mod lines;
pub mod percent;
pub mod url;

pub use bounded::{
    BoundedReader, DATA_MIB_MAX, SETTINGS_MIB_MAX, read_bounded, read_settings_file,
};
pub use cleanup::{
    clean_url, closing_quote, split_commas, split_words, straighten_quotes, typographic_flag,
    unquote,
};
pub use duration::{
    DurationError, HOUR, MILLISECOND, Rounding, SECOND, ceil_seconds, format_duration,
    format_elapsed, parse_duration, scale_decimal, write_duration,
};
pub use lines::{Line, LineReader, TextError, decode_text};
pub use percent::percent_encode;
