//! Tests of `solder_config::resolve`, which turns flags, environment variables, config files and
//! board profiles into `Settings`. They run in this process, on a fake host: see [`fake_host`].
//!
//! A *board profile* is a set of defaults for one kind of hardware, such as `rpi-4b`.

mod check_report;
mod data_dir;
mod drop_ins;
mod errors;
mod etcd_dialect;
mod keys;
mod profiles;
mod sources;
mod values;
mod writers;
mod yaml;

use std::ffi::OsString;
use std::fs;

use clap::Command;
use solder_config::{DiskSpace, Flags, HostInfo, Sections, Settings};
use tempfile::TempDir;

/// Returns the sections of `solder`.
pub(crate) fn sections() -> Sections {
    Sections(crate::program::SOLDER.settings)
}

fn parser() -> Command {
    Flags::add_to(Command::new("solder"), sections())
}

/// Parses the flags of `solder serve`. The line is split at spaces, and quotes are kept.
pub(crate) fn parse_flags(line: &str) -> Flags {
    let words = ["solder", "serve"].into_iter().chain(line.split_whitespace());
    let mut words = solder_config::normalize_args(words.map(OsString::from), sections());
    // `normalize_args` needs the subcommand, but this parser has none.
    words.remove(1);

    let matches = parser().try_get_matches_from(words);
    Flags::from_matches(&matches.unwrap_or_else(|error| panic!("{line}: {error}")), sections())
}

/// Describes a Raspberry Pi 4 whose working directory is `/srv`, with no environment variables.
pub(crate) fn fake_host() -> HostInfo {
    fake_host_with_env("")
}

/// Like [`fake_host`], with variables such as `"A=1 B=2"`.
fn fake_host_with_env(variables: &str) -> HostInfo {
    let mut environment = Vec::new();
    for variable in variables.split_whitespace() {
        let (name, value) = variable.split_once('=').unwrap();
        environment.push((name.to_owned(), value.to_owned()));
    }

    HostInfo {
        sections: sections(),
        environment: environment.into_iter().collect(),
        current_dir: "/srv".into(),
        hostname: "board".into(),
        model: Some("Raspberry Pi 4 Model B Rev 1.4".into()),
        memory_bytes: Some(4 << 30),
        arch: "aarch64".into(),
        word_bits: 64,
        disk_space: |_| Some(DiskSpace { free_bytes: 100 << 30, database_bytes: 0 }),
    }
}

/// Returns the settings for these flags, or the error message.
fn resolve(line: &str, host: &HostInfo) -> Result<Settings, String> {
    solder_config::resolve(&parse_flags(line), host).map_err(|error| error.to_string())
}

/// Returns the settings for valid flags, without any environment variables.
pub(crate) fn settings_for_flags(line: &str) -> Settings {
    resolve(line, &fake_host()).unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Returns the error message for invalid flags.
pub(crate) fn error_for_flags(line: &str) -> String {
    resolve(line, &fake_host()).expect_err(line)
}

/// Returns what `solder check-config` prints for valid flags.
pub(crate) fn check_config_report(line: &str) -> String {
    solder_config::check(&parse_flags(line), &fake_host())
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// A file called `solder.toml` in a temporary directory.
pub(crate) struct ConfigFile {
    dir: TempDir,
}

impl ConfigFile {
    pub(crate) fn new(content: impl AsRef<[u8]>) -> ConfigFile {
        let file = ConfigFile { dir: TempDir::new().unwrap() };
        fs::write(file.path(), content).unwrap();
        file
    }

    pub(crate) fn path(&self) -> String {
        self.dir.path().join("solder.toml").display().to_string()
    }

    /// Returns the flag that selects this file.
    pub(crate) fn flag(&self) -> String {
        format!("--config-file {}", self.path())
    }

    pub(crate) fn settings(&self) -> Settings {
        settings_for_flags(&self.flag())
    }

    pub(crate) fn error(&self) -> String {
        error_for_flags(&self.flag())
    }

    pub(crate) fn report(&self) -> String {
        check_config_report(&self.flag())
    }
}
