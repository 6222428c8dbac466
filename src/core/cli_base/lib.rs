//! What a command needs while it runs, whichever crate implements it: its error type, warnings and
//! progress, paged reads, child processes and this board's systemd service. This crate is internal.
//!
//! Arguments, prompts and results belong to `solder-cli`. Nothing here writes to standard output.

#[macro_use]
pub mod terminal;

pub mod backoff;
pub mod board;
pub mod child;
pub mod error;
mod error_code;
pub mod error_format;
pub mod go;
pub mod problem;
pub mod progress;
pub mod store;
pub mod systemd;
pub mod turn;

pub use self::error::{CliError, CliResult, Status};
pub use self::error_code::{ErrorCode, error_codes};
pub use self::progress::Progress;
