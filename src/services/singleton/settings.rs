//! Reads the optional file `/etc/solder/singleton/NAME`, which has one `SETTING=VALUE` on each
//! line.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use solder_base::input;
use solder_base::system::if_exists;
use solder_client::client::Client;
use solder_service_runtime::{DefinitionError, Probe};

use super::error::{Result, SingletonError};
use super::holder::{CheckLimits, Limits};
use super::{Connect, without_suffix};

const DIRECTORY: &str = "/etc/solder/singleton";
const DNS_PORT: u16 = 53;

const NAMES: [&str; 10] = [
    "FLOATING_IP",
    "INTERFACE",
    "TTL",
    "STOP_TIMEOUT",
    "PORT",
    "CHECK",
    "CHECK_COMMAND",
    "CHECK_INTERVAL",
    "CHECK_FAILURES",
    "START_TIMEOUT",
];

/// The settings that stand for flags of client commands.
const CLIENT_FLAGS: [(&str, &str); 6] = [
    ("SOLDER_USER", "--user"),
    ("SOLDER_PASSWORD", "--password"),
    ("SOLDER_ENDPOINTS", "--endpoints"),
    ("SOLDER_CACERT", "--cacert"),
    ("SOLDER_CERT", "--cert"),
    ("SOLDER_KEY", "--key"),
];

pub(super) struct Settings {
    pub(super) floating_ip: Option<Ipv4Addr>,
    pub(super) interface: Option<String>,
    /// 0 means no port.
    pub(super) port: u16,
    pub(super) check: Option<Probe>,
    pub(super) check_interval: Duration,
    pub(super) limits: Limits,
}

/// These errors are published to the cluster, so they never quote a client setting.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingError {
    #[error("line {0} is not NAME=VALUE")]
    Line(usize),
    #[error("unknown setting {0}. Use {names} or SOLDER_USER", names = NAMES.join(", "))]
    Unknown(String),
    #[error("{name} is {value:?}. Use {} to {} seconds, as in 30s", range.start(), range.end())]
    Time { name: &'static str, value: String, range: RangeInclusive<u64> },
    #[error("{name} is {value:?}. Use a number from 1 to {max}")]
    Number { name: &'static str, value: String, max: u16 },
    #[error("FLOATING_IP is {0:?}. Write an IPv4 address such as 192.168.1.53")]
    Address(String),
    #[error("the health check is invalid: {0}")]
    Check(#[from] DefinitionError),
    #[error("a singleton cannot receive heartbeats. Use a CHECK such as dns, tcp or /health")]
    Heartbeat,
    #[error(
        "SOLDER_ENDPOINTS is invalid, SOLDER_PASSWORD lacks SOLDER_USER, or only one of \
         SOLDER_CERT and SOLDER_KEY is set"
    )]
    Client,
}

/// The file before validation. Even an invalid file gives a client, which can report the error.
#[derive(Default)]
pub(super) struct SettingsFile {
    path: PathBuf,
    values: BTreeMap<String, String>,
    first_invalid_line: Option<usize>,
}

impl SettingsFile {
    pub(super) fn read(name: &str) -> Result<SettingsFile> {
        let path = Path::new(DIRECTORY).join(without_suffix(name));
        let bytes = if_exists(input::read_settings_file(&path))
            .map_err(|error| SingletonError::file(&path, error))?;

        let file = SettingsFile::parse(&String::from_utf8_lossy(&bytes.unwrap_or_default()));
        Ok(SettingsFile { path, ..file })
    }

    fn parse(text: &str) -> SettingsFile {
        let mut file = SettingsFile::default();

        for (index, line) in text.lines().enumerate() {
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            if let Some((name, value)) = split_line(line) {
                file.values.insert(name.to_ascii_uppercase(), value.to_owned());
            } else {
                file.first_invalid_line.get_or_insert(index + 1);
            }
        }
        file
    }

    pub(super) fn client(&self, unit: &str, connect: Connect<'_>) -> Result<Client> {
        let mut flags = Vec::new();
        for (name, flag) in CLIENT_FLAGS {
            if let Some(value) = self.get(name) {
                flags.push(format!("{flag}={value}"));
            }
        }

        let client =
            connect(&flags, unit).map_err(|error| SingletonError::Client(Box::new(error)))?;
        client.ok_or_else(|| self.invalid(SettingError::Client))
    }

    pub(super) fn settings(&self) -> Result<Settings> {
        self.validate().map_err(|error| self.invalid(error))
    }

    fn validate(&self) -> Result<Settings, SettingError> {
        self.validate_names()?;

        let port = self.number("PORT", u16::MAX)?;
        let check_interval = self.seconds("CHECK_INTERVAL", 5, 1..=3600)?;
        let check = self.check(port.unwrap_or(0), check_interval)?;
        let is_dns = check.as_ref().is_some_and(Probe::is_dns);
        let port = port.unwrap_or(if is_dns { DNS_PORT } else { 0 });

        let check_limits = CheckLimits {
            failures: self.number("CHECK_FAILURES", 100)?.unwrap_or(3),
            start_timeout: self.seconds("START_TIMEOUT", 60, 1..=3600)?,
        };
        let limits = Limits {
            ttl: self.seconds("TTL", 10, 10..=300)?,
            stop_timeout: self.seconds("STOP_TIMEOUT", 10, 1..=60)?,
            check: check.is_some().then_some(check_limits),
        };

        let floating_ip = self.get("FLOATING_IP").map(parse_address).transpose()?;
        let interface = self.get("INTERFACE").map(str::to_owned);
        Ok(Settings { floating_ip, interface, port, check, check_interval, limits })
    }

    fn validate_names(&self) -> Result<(), SettingError> {
        if let Some(line) = self.first_invalid_line {
            return Err(SettingError::Line(line));
        }

        for name in self.values.keys() {
            let is_for_client = CLIENT_FLAGS.iter().any(|(known, _)| known == name);
            if !is_for_client && !NAMES.contains(&name.as_str()) {
                return Err(SettingError::Unknown(name.clone()));
            }
        }
        Ok(())
    }

    fn check(&self, port: u16, timeout: Duration) -> Result<Option<Probe>, SettingError> {
        let check = self.get("CHECK").unwrap_or_default();
        let probe = Probe::parse(check, self.get("CHECK_COMMAND"), port, timeout)?;
        if probe.is_heartbeat() {
            return Err(SettingError::Heartbeat);
        }
        Ok(if probe.is_off() { None } else { Some(probe) })
    }

    fn seconds(
        &self,
        name: &'static str,
        default_s: u64,
        range: RangeInclusive<u64>,
    ) -> Result<Duration, SettingError> {
        let Some(value) = self.get(name) else { return Ok(Duration::from_secs(default_s)) };

        match input::parse_duration(value, Duration::from_secs(1)) {
            Ok(time) if time.subsec_nanos() == 0 && range.contains(&time.as_secs()) => Ok(time),
            _ => Err(SettingError::Time { name, value: value.to_owned(), range }),
        }
    }

    fn number(&self, name: &'static str, max: u16) -> Result<Option<u16>, SettingError> {
        let Some(value) = self.get(name) else { return Ok(None) };

        match value.parse() {
            Ok(number) if (1..=max).contains(&number) => Ok(Some(number)),
            _ => Err(SettingError::Number { name, value: value.to_owned(), max }),
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    fn invalid(&self, error: SettingError) -> SingletonError {
        SingletonError::Setting { path: self.path.clone(), source: Box::new(error) }
    }
}

fn split_line(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = name.trim_end();
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphabetic() || c == '_') {
        return None;
    }

    // Only one pair of plain quotes is removed, because the value may be a password.
    let value = value.trim_start();
    let between = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    Some((name, between('"').or(between('\'')).unwrap_or(value)))
}

/// A prefix length, as in `192.168.1.53/24`, is accepted and ignored.
fn parse_address(text: &str) -> Result<Ipv4Addr, SettingError> {
    let address = match text.split_once('/') {
        Some((address, prefix_len)) if prefix_len.parse::<u8>().is_ok() => address,
        _ => text,
    };
    address.parse().map_err(|_| SettingError::Address(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_file_from_a_windows_editor() {
        let text = "\u{feff}floating_ip = \"10.0.0.53/24\"\r\n# Wi-Fi\r\nTTL=2 m\r\nCHECK=dns";

        let settings = SettingsFile::parse(text).settings().unwrap();

        assert_eq!(settings.floating_ip, Some(Ipv4Addr::new(10, 0, 0, 53)));
        assert_eq!(settings.limits.ttl, Duration::from_secs(120));
        assert_eq!(settings.port, 53);
        assert!(settings.check.is_some());
    }

    #[test]
    fn rejects_invalid_settings() {
        for (text, expected) in [
            ("TTL=3", "Use 10 to 300 seconds"),
            ("PORT=0", "from 1 to 65535"),
            ("FLOATING=1", "unknown setting FLOATING"),
            ("FLOATING_IP=10.0.0.256", "Write an IPv4 address"),
            ("CHECK=/health", "the health check is invalid"),
            ("CHECK=heartbeat", "cannot receive heartbeats"),
            ("\nSOLDER_USER me:se=cret", "line 2 is not NAME=VALUE"),
        ] {
            let error = SettingsFile::parse(text).settings().err().expect(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
