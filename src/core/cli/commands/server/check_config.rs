//! `solder check-config`: validates the server's configuration and prints the resulting settings.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};

use clap::Args;
use serde::{Serialize, Serializer, ser};
use solder_base::logging::hide_secrets;
use solder_config::{Dialect, Flags, Settings};
use toml::de::DeTable;

use super::flags::ServerFlags;
use crate::support::systemd;
use crate::{CliResult, Format, Output, Printer, Report, sections};

#[derive(Args)]
pub(crate) struct CheckConfigArgs {
    /// The config file to check, like --config-file. A file in conf.d is checked together with
    /// solder.toml and the other files there [default: the systemd service's files].
    #[arg(conflicts_with = "config-file")]
    file: Option<String>,
    /// Use the service's environment even with flags. The package's scripts do this.
    #[arg(long, hide = true)]
    as_service: bool,
    #[command(flatten)]
    flags: ServerFlags,
}

#[derive(Serialize)]
struct ConfigReport {
    /// Always true, because invalid settings are an error.
    valid: bool,
    #[serde(flatten)]
    effective: EffectiveConfig,
    warnings: Vec<String>,
    /// What the devices need but this machine lacks.
    hardware_warnings: Vec<String>,
}

impl Report for ConfigReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.bytes(self.effective.0.as_bytes());

        if !self.hardware_warnings.is_empty() {
            output.line("\n# This machine");
        }
        for warning in &self.hardware_warnings {
            output.line(format_args!("# warning: {warning}"));
        }
    }
}

/// A config file with all settings, each followed by a comment that gives its origin. JSON is
/// derived from this text, so both formats hide the same secrets.
struct EffectiveConfig(String);

impl Serialize for EffectiveConfig {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Parsed<'a> {
            settings: toml::Table,
            /// The origins of the settings outside tables.
            origins: BTreeMap<String, &'a str>,
        }

        let text = &self.0;
        let mut origins = BTreeMap::new();
        for (key, value) in DeTable::parse(text).map_err(ser::Error::custom)?.into_inner() {
            let rest_of_line = text[value.span().end..].lines().next().unwrap_or_default();
            if let Some(origin) = rest_of_line.trim_start().strip_prefix("# ") {
                origins.insert(key.into_inner().into_owned(), origin);
            }
        }

        let settings = text.parse().map_err(ser::Error::custom)?;
        Parsed { settings, origins }.serialize(serializer)
    }
}

pub(crate) fn run(
    CheckConfigArgs { file, as_service, flags }: CheckConfigArgs,
    dialect: Dialect,
    printer: Printer,
) -> CliResult {
    let mut flags = flags.0.with_dialect(dialect);
    if let Some(file) = file {
        flags.set_config_file(file);
    }

    let (flags, context) = if as_service {
        let (_, context) = systemd::Unit::find().unwrap_or_default().config_context(sections())?;
        (flags, context)
    } else {
        systemd::settings::config_context(flags, sections())?
    };
    let (settings, text) = solder_config::check_with_settings(&flags, &context)?;

    let printable = |warning: &String| hide_secrets(warning).replace('\n', " ");
    let report = ConfigReport {
        valid: true,
        effective: EffectiveConfig(text),
        warnings: settings.warnings.iter().map(printable).collect(),
        hardware_warnings: settings.hardware_warnings().iter().map(printable).collect(),
    };

    // Nobody may read the settings if they are redirected.
    if !io::stdout().is_terminal() {
        for warning in &report.hardware_warnings {
            errln!("Warning: {warning}");
        }
    }
    printer.print(&report)
}

pub fn print_new_warnings(old: Option<&Settings>, new: &Settings) {
    for warning in &new.warnings {
        if old.is_none_or(|old| !old.warnings.contains(warning)) {
            errln!("Warning: {warning}");
        }
    }
}

/// Warns of hardware and programs that the service's config files name, but that do not exist.
pub(super) fn warn_of_missing_hardware() -> CliResult {
    let (flags, context) = systemd::settings::config_context(Flags::default(), sections())?;
    let (settings, _) = solder_config::check_with_settings(&flags, &context)?;

    for warning in settings.hardware_warnings() {
        errln!("Warning: {}", hide_secrets(&warning));
    }
    Ok(())
}
