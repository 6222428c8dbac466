//! The `solder` executable: the core, and all extensions. No other code knows them all.

use std::process::ExitCode;

use solder_cli::Program;
use solder_devices::Devices;
use solder_services::Services;

pub(crate) static SOLDER: Program = Program {
    commit: option_env!("SOLDER_COMMIT"),
    settings: &[&Devices, &Services],
    components: &[&Devices, &Services],
    backup_parts: &[&Devices, &Services],
    commands: &[&Devices, &Services],
};

fn main() -> ExitCode {
    solder_cli::main(&SOLDER)
}
