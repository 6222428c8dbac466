//! The `solder` executable. The crate `solder-cli` implements the commands.

use std::process::ExitCode;

fn main() -> ExitCode {
    solder_cli::main(option_env!("SOLDER_COMMIT"))
}
