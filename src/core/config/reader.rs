//! Parses the text of settings into typed values. Records each value and its source for
//! `solder check-config`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use solder_base::input::{self, Url, write_duration};
use solder_base::secret::SecretUrl;
use toml::Value;

use crate::error::{Cause, ConfigError, ValueError};
use crate::raw::RawSettings;
use crate::{HostInfo, Origin, SettingLocation, Table, TableKind};

const NANOS_PER_MILLISECOND: u32 = 1_000_000;

/// What `solder check-config` prints for each key.
pub(crate) type SettingsReport = BTreeMap<&'static str, ReportEntry>;

pub(crate) struct ReportEntry {
    /// The effective value.
    pub(crate) value: Value,
    /// Where the value was set, or what it was derived from.
    pub(crate) origin: String,
}

/// Reads typed values from the raw settings, and collects the report and warnings.
pub struct SettingsReader<'a> {
    pub(crate) raw: &'a RawSettings,
    pub(crate) host: &'a HostInfo,
    pub(crate) report: SettingsReport,
    pub warnings: Vec<String>,
}

impl<'a> SettingsReader<'a> {
    pub(crate) fn new(raw: &'a RawSettings, host: &'a HostInfo) -> SettingsReader<'a> {
        SettingsReader { raw, host, report: SettingsReport::new(), warnings: raw.warnings.clone() }
    }

    /// The tables of one kind, ordered by file and then by name.
    pub fn tables(&self, kind: &'static TableKind) -> Vec<Table<'a>> {
        self.raw.tables_of(kind)
    }

    pub fn is_empty(&self, key: &str) -> bool {
        self.raw.value(key).text.is_empty()
    }

    pub(crate) fn source(&self, key: &str) -> Origin {
        self.raw.value(key).source
    }

    /// Returns true if the user set this key, as opposed to a default or a board profile.
    pub(crate) fn is_explicit(&self, key: &str) -> bool {
        !matches!(self.source(key), Origin::Default | Origin::Profile { .. })
    }

    pub(crate) fn location(&self, key: &'static str) -> SettingLocation {
        SettingLocation { key, origin: self.source(key) }
    }

    pub fn error(&self, key: &'static str, error: impl Into<Cause>) -> ConfigError {
        // A parser may quote just a part of the value, in which nothing can recognize a password.
        let url = SecretUrl::from(self.raw.value(key).text);
        let takes_login = self.raw.sections.find_key(key).is_some_and(|key| key.takes_login);
        let error: Cause = if url.has_login() && !takes_login {
            ValueError::UnexpectedLogin { url }.into()
        } else {
            error.into()
        };
        ConfigError::setting(key, self.source(key), error)
    }

    /// Records a derived value in the report. `origin` says what it was derived from.
    pub fn record_derived(
        &mut self,
        key: &'static str,
        value: impl Into<Value>,
        origin: impl ToString,
    ) {
        self.report.insert(key, ReportEntry { value: value.into(), origin: origin.to_string() });
    }

    /// Records the effective value of a key in the report.
    pub fn record(&mut self, key: &'static str, value: impl Into<Value>) {
        self.record_derived(key, value, self.source(key));
    }

    /// Parses the key's text with `read`. Adds the key's source to an error.
    pub fn parse<T, E: Into<Cause>>(
        &self,
        key: &'static str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, ConfigError> {
        read(&self.raw.value(key).text).map_err(|error| self.error(key, error))
    }

    /// Like `parse`, but also records the value in the report.
    pub(crate) fn read<T: Copy + Into<Value>, E: Into<Cause>>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<T, ConfigError> {
        let value = self.parse(key, read)?;
        self.record(key, value);
        Ok(value)
    }

    /// Returns the key's unparsed text, and records it in the report.
    pub fn text(&mut self, key: &'static str) -> String {
        let text = self.raw.value(key).text;
        self.record(key, text.clone());
        text
    }

    /// Parses a value that must be one of `choices`.
    pub fn choice<T: Copy>(
        &mut self,
        key: &'static str,
        choices: &[(&'static str, T)],
    ) -> Result<T, ConfigError> {
        let text = self.raw.value(key).text;
        let choice = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(&text));
        let Some(&(word, value)) = choice else {
            return Err(self.error(key, invalid_choice(&text, choices)));
        };

        self.record(key, word);
        Ok(value)
    }

    pub fn parse_bool(&mut self, key: &'static str) -> Result<bool, ConfigError> {
        self.read(key, parse_bool)
    }

    pub fn number(
        &mut self,
        key: &'static str,
        range: RangeInclusive<i64>,
    ) -> Result<i64, ConfigError> {
        self.read(key, |text| input::parse_integer(text, range))
    }

    /// A number of milliseconds, or a duration with a unit.
    pub(crate) fn milliseconds(&mut self, key: &'static str, max: i64) -> Result<i64, ConfigError> {
        self.read(key, |text| {
            let duration = input::parse_duration(text, input::MILLISECOND)?;
            if duration.subsec_nanos() % NANOS_PER_MILLISECOND != 0 {
                return Err(ValueError::NotWholeMilliseconds { text: text.into() });
            }

            let milliseconds = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
            check_range(milliseconds, 1..=max)
        })
    }

    pub fn bytes(
        &mut self,
        key: &'static str,
        range: RangeInclusive<i64>,
    ) -> Result<i64, ConfigError> {
        self.read(key, |text| check_range(input::parse_size(text)?, range))
    }

    /// A number without a unit is in seconds.
    pub(crate) fn duration(
        &mut self,
        key: &'static str,
        min: Duration,
    ) -> Result<Duration, ConfigError> {
        let duration = self.parse(key, |text| input::parse_duration(text, input::SECOND))?;
        if duration < min {
            return Err(self.error(key, ValueError::TooShort { duration, min }));
        }

        self.record(key, write_duration(duration));
        Ok(duration)
    }

    /// Parses a file path. Returns `None` if the setting is empty.
    pub fn optional_path(&mut self, key: &'static str) -> Result<Option<PathBuf>, ConfigError> {
        let host = self.host;
        self.optional(key, |text| host.resolve_path(text))
    }

    /// Parses a setting that may be empty.
    pub fn optional<T, E: Into<Cause>>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ConfigError> {
        let text = self.text(key);
        if text.is_empty() {
            return Ok(None);
        }
        self.parse(key, read).map(Some)
    }

    /// Splits a list of URLs or hosts. Empty items are ignored.
    pub fn list(&mut self, key: &'static str) -> Vec<String> {
        let text = self.raw.value(key).text;
        let items: Vec<String> = input::split_words(&text).map(str::to_string).collect();
        self.record(key, items.clone());
        items
    }

    pub(crate) fn urls(&mut self, key: &'static str) -> Result<Vec<Url>, ConfigError> {
        let mut urls = Vec::new();
        for text in self.list(key) {
            let url = Url::parse_listen(&text).map_err(|error| self.error(key, error))?;
            if urls.contains(&url) {
                return Err(self.error(key, ValueError::DuplicateUrl { url: url.to_string() }));
            }
            urls.push(url);
        }

        self.record(key, url_strings(&urls));
        Ok(urls)
    }

    /// The socket of the systemd unit that runs external programs. With `None`, they run as
    /// children of this process.
    pub fn command_socket(&mut self) -> Result<Option<PathBuf>, ConfigError> {
        match self.raw.sections.0.iter().find_map(|section| section.command_socket_key()) {
            Some(key) => self.optional(key, |path| input::expand_home(path, None)),
            None => Ok(None),
        }
    }

    /// Returns the addresses to bind for the listen URLs of `key`.
    pub(crate) fn bind_addresses(
        &self,
        key: &'static str,
        urls: &[Url],
    ) -> Result<Vec<SocketAddr>, ConfigError> {
        urls.iter().map(|url| url.bind_address().map_err(|error| self.error(key, error))).collect()
    }
}

pub(crate) fn url_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

/// Parses a listen address such as `127.0.0.1:8600`, `localhost` or `8600`.
pub fn parse_listen_address(text: &str, default_port: u16) -> Option<SocketAddr> {
    let text = input::unquote(text).replace("localhost", "127.0.0.1");

    if let Ok(address) = text.parse::<SocketAddr>() {
        Some(address)
    } else if let Ok(ip) = text.parse::<IpAddr>() {
        Some(SocketAddr::new(ip, default_port))
    } else if let Ok(port) = text.parse::<u16>() {
        Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
    } else {
        None
    }
}

pub fn parse_bool(text: &str) -> Result<bool, ValueError> {
    input::parse_bool(text).ok_or_else(|| ValueError::NotBool { text: text.into() })
}

pub fn invalid_choice<T>(text: &str, choices: &[(&'static str, T)]) -> ValueError {
    let choices = choices.iter().map(|(word, _)| *word).collect();
    ValueError::NotAChoice { text: text.into(), choices }
}

/// Checks the range of a number that was converted from another unit. Uses the integer parser, so
/// that the error is the same as for any other number.
fn check_range(number: i64, range: RangeInclusive<i64>) -> Result<i64, ValueError> {
    Ok(input::parse_integer(&number.to_string(), range)?)
}
