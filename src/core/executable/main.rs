//! The `solder-core` executable: the store without any extension.

mod guard;

use std::process::ExitCode;

use solder_cli::Program;

static CORE: Program = Program {
    name: "solder-core",
    commit: option_env!("SOLDER_COMMIT"),
    settings: &[],
    components: &[&guard::Guard],
    backup_parts: &[],
    commands: &[&guard::Guard],
};

fn main() -> ExitCode {
    solder_cli::main(&CORE)
}
