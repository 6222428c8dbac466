//! Defines and dispatches the top-level commands for devices.

use clap::Subcommand;
use solder_cli::{ClientNeeds, Context};
use solder_cli_base::CliResult;

use super::{fail_safe, gpio, run_device};

#[derive(Subcommand)]
pub(super) enum DevicesCommand {
    /// Read and switch lamps, relays and buttons on any board
    ///
    /// A rule switches an output on ('rule'), a limit keeps it off ('limit'), a command overrides
    /// the rules ('set'), and a button sends a command ('wire').
    #[command(subcommand)]
    Gpio(gpio::GpioCommand),
    /// Run the program configured for a device on this board
    ///
    /// The systemd service calls this command. Run it yourself to debug a device's program. It
    /// reads the current config files, so you can test a change before you apply it. With sudo, the
    /// program runs in the same systemd unit as it does for the service.
    RunDevice(run_device::RunDeviceArgs),
    /// Set outputs to their safe level after a server crash
    ///
    /// The systemd service runs this command automatically. With another supervisor, run it
    /// whenever the server exits, as the server's user and with its RUNTIME_DIRECTORY. Without that
    /// directory, give it the server's --data-dir, and the --config-file as it was at the server's
    /// last start or successful reload.
    FailSafe(fail_safe::FailSafeArgs),
}

impl DevicesCommand {
    pub(super) fn run(self, context: Context) -> CliResult {
        match self {
            DevicesCommand::Gpio(command) => context
                .run_client(ClientNeeds::SERVER, |session| Box::pin(gpio::run(command, session))),
            DevicesCommand::RunDevice(args) => run_device::run(&args, context.printer),
            DevicesCommand::FailSafe(args) => fail_safe::run(&args, context.printer),
        }
    }
}
