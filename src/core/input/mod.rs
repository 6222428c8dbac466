//! Input as users type and save it: one function for each kind of value.
//!
//! ```text
//!   a flag, a variable, a line of a file, an argument, a query --> bare() --> duration | bytes | whole | switch | path
//!   a file, standard input --------------------------------------> Lines --> UTF-8 with "\n", whatever it was saved as
//! ```
//!
//! - Letter case, blanks around a value, and quotation marks around it do not matter.
//! - A value that can be read in two ways is refused with an example of a valid one. Nothing is guessed.
//! - Errors are sentences that name the value. The caller adds where it stands.
//!
//! Not here: which settings there are, and their ranges.

mod bare;
pub mod chunked;
mod duration;
mod lines;
mod number;
mod path;
mod url;

pub use bare::{bare, items, plain_url, straight_quotes, typographic_flag, words};
pub use duration::{HOUR, MILLISECOND, SECOND, duration, whole_seconds, write_duration};
pub use lines::{Line, Lines, text};
pub use number::{bytes, hexadecimal, switch, whole};
pub use path::{home, path};
pub use url::{Url, percent_encode};
