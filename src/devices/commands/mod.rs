//! The commands for devices. `top_level` lists them, and each has a module of its own.

#[cfg(feature = "gpio")]
mod crash_handler;
#[cfg(feature = "gpio")]
mod fail_safe;
#[cfg(feature = "gpio")]
mod gpio;
#[cfg(feature = "gpio")]
mod guards;
mod lookups;
mod outline;
#[cfg(feature = "gpio")]
mod retire;
#[cfg(feature = "gpio")]
mod run_device;
#[cfg(feature = "gpio")]
mod running_config;
#[cfg(feature = "gpio")]
mod server_settings;
mod status;
#[cfg(feature = "gpio")]
mod top_level;

#[cfg(feature = "gpio")]
use clap::{ArgMatches, FromArgMatches as _, Subcommand as _};
use solder_api::status::ReceivedStatus;
use solder_base::signal::Boxed;
use solder_base::types::Bytes;
#[cfg(feature = "gpio")]
use solder_cli::Action;
use solder_cli::{Commands, Outline, Session};
use solder_cli_base::{CliError, CliResult};
use solder_client::rpc::WireEnds;
#[cfg(feature = "gpio")]
use solder_config::{ProgramSettings, Settings, Sources};
use solder_device_logic::{DeviceName, KeyPart};

use self::outline::OUTLINE;
#[cfg(feature = "gpio")]
use self::top_level::DevicesCommand;

impl Commands for crate::Devices {
    fn outline(&self) -> &'static Outline {
        &OUTLINE
    }

    fn status_lines(&self, status: &ReceivedStatus) -> serde_json::Result<Vec<String>> {
        status::lines(status)
    }

    fn device_prefix<'a>(
        &self,
        device: &'a str,
        session: &'a Session,
    ) -> Option<Boxed<'a, CliResult<String>>> {
        Some(Box::pin(lookups::token_prefix(device, session)))
    }

    fn warn_about_prefix<'a>(&self, prefix: &'a str, session: &'a Session) -> Boxed<'a, ()> {
        Box::pin(lookups::warn_if_open_ended(prefix, session))
    }

    fn removal_warning<'a>(&self, member: u64, session: &'a Session) -> Boxed<'a, Option<String>> {
        Box::pin(lookups::removal_warning(member, session))
    }

    #[cfg(feature = "gpio")]
    fn has_command(&self, name: &str) -> bool {
        DevicesCommand::has_subcommand(name)
    }

    #[cfg(feature = "gpio")]
    fn define(&self, root: clap::Command) -> clap::Command {
        DevicesCommand::augment_subcommands(root)
    }

    #[cfg(feature = "gpio")]
    fn parse(&self, matches: &ArgMatches) -> Result<Action, clap::Error> {
        let command = DevicesCommand::from_arg_matches(matches)?;
        Ok(Box::new(|context| command.run(context)))
    }

    #[cfg(feature = "gpio")]
    fn confirm_reload(&self, session: &Session) -> CliResult {
        async_io::block_on(crate::definitions::meaning::confirm_reload(session))
    }

    #[cfg(feature = "gpio")]
    fn before_serving(&self, settings: &Settings, sources: &Sources) {
        crash_handler::arm_at_startup(settings, sources);
    }

    #[cfg(feature = "gpio")]
    fn arm_fail_safe(&self, sources: &Sources) -> std::io::Result<()> {
        crash_handler::arm(sources)
    }

    #[cfg(feature = "gpio")]
    fn on_crash(&self, signal: std::ffi::c_int) {
        crash_handler::exec(signal);
    }

    #[cfg(feature = "gpio")]
    fn retire_outputs(
        &self,
        old: &ProgramSettings,
        new: &ProgramSettings,
        skipped: Option<&ProgramSettings>,
    ) {
        retire::retire_outputs(old, new, skipped);
    }

    fn rule_key(&self, WireEnds { input, output }: &WireEnds) -> Option<CliResult<Bytes>> {
        Some(match DeviceName::parse(output) {
            Some(output) => Ok(output.key(&KeyPart::from_automation_id(input))),
            None => Err(CliError::other(format!("{output:?} is not the name of a device"))),
        })
    }
}
