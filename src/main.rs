//! The `solder` executable. The commands are implemented in the library's `cli` module.

use std::process::ExitCode;

fn main() -> ExitCode {
    solder::cli::main()
}
