//! The `solder` executable: the core, and all extensions. No other code knows them all.

use std::process::ExitCode;

use solder_cli::Program;
use solder_devices::Devices;
use solder_services::Services;
use solder_tools::Tools;

pub(crate) static SOLDER: Program = Program {
    name: "solder",
    commit: option_env!("SOLDER_COMMIT"),
    settings: &[&Devices, &Services],
    components: &[
        &Devices,
        &Services,
        #[cfg(feature = "page")]
        &solder_web_ui::WebUi,
    ],
    backup_parts: &[&Devices, &Services],
    commands: &[&Devices, &Services, &Tools],
};

fn main() -> ExitCode {
    solder_cli::main(&SOLDER)
}
