//! Parses the text of settings into typed values. Records each value and its source for
//! `solder check-config`.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use solder_base::input::{self, Url, write_duration};
use toml::Value;

use super::HostInfo;
use super::raw::{RawSettings, ValueSource};

/// For each key, the value as TOML and its source.
pub(super) type SettingsReport = BTreeMap<&'static str, (Value, String)>;

/// Reads typed values from the raw settings, and collects the report and warnings.
pub(super) struct SettingsReader<'a> {
    pub(super) raw: &'a RawSettings,
    pub(super) host: &'a HostInfo,
    pub(super) report: SettingsReport,
    pub(super) warnings: Vec<String>,
}

impl SettingsReader<'_> {
    pub(super) fn source(&self, key: &str) -> ValueSource {
        self.raw.value(key).source
    }

    /// Returns true if the user set this key, as opposed to a default or a board profile.
    pub(super) fn is_explicit(&self, key: &str) -> bool {
        !matches!(self.source(key), ValueSource::Default | ValueSource::Profile { .. })
    }

    pub(super) fn error(&self, key: &str, message: impl fmt::Display) -> String {
        format!("{}: {message}", self.source(key).error_prefix(key))
    }

    /// Records a derived value in the report. `origin` says what it was derived from.
    pub(super) fn record_derived(
        &mut self,
        key: &'static str,
        value: impl Into<Value>,
        origin: impl ToString,
    ) {
        self.report.insert(key, (value.into(), origin.to_string()));
    }

    /// Records the effective value of a key in the report.
    pub(super) fn record(&mut self, key: &'static str, value: impl Into<Value>) {
        self.record_derived(key, value, self.source(key));
    }

    /// Parses the key's text with `read`. Prefixes an error with the key's source.
    pub(super) fn parse<T>(
        &self,
        key: &str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        read(&self.raw.value(key).text).map_err(|error| self.error(key, error))
    }

    /// Like `parse`, but also records the value in the report.
    pub(super) fn read<T: Copy + Into<Value>>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        let value = self.parse(key, read)?;
        self.record(key, value);
        Ok(value)
    }

    pub(super) fn text(&mut self, key: &'static str) -> String {
        let text = self.raw.value(key).text;
        self.record(key, text.clone());
        text
    }

    /// Parses a value that must be one of `choices`.
    pub(super) fn choice<T: Copy>(
        &mut self,
        key: &'static str,
        choices: &[(&str, T)],
    ) -> Result<T, String> {
        let (word, value) = self.parse(key, |text| {
            let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
            found.copied().ok_or_else(|| invalid_choice(text, choices))
        })?;
        self.record(key, word);
        Ok(value)
    }

    pub(super) fn parse_bool(&mut self, key: &'static str) -> Result<bool, String> {
        self.read(key, parse_bool)
    }

    pub(super) fn number(
        &mut self,
        key: &'static str,
        range: RangeInclusive<i64>,
    ) -> Result<i64, String> {
        self.read(key, |text| input::parse_integer(text, range))
    }

    /// A number of milliseconds, or a duration with a unit.
    pub(super) fn milliseconds(&mut self, key: &'static str, max: i64) -> Result<i64, String> {
        self.read(key, |text| {
            let time = input::parse_duration(text, input::MILLISECOND)?;
            if time.subsec_nanos() % 1_000_000 != 0 {
                return Err(format!("{text:?} is not a whole number of milliseconds"));
            }
            check_range(i64::try_from(time.as_millis()).unwrap_or(i64::MAX), 1..=max)
        })
    }

    pub(super) fn bytes(
        &mut self,
        key: &'static str,
        range: RangeInclusive<i64>,
    ) -> Result<i64, String> {
        self.read(key, |text| check_range(input::parse_size(text)?, range))
    }

    /// A number without a unit is in seconds.
    pub(super) fn duration(
        &mut self,
        key: &'static str,
        min: Duration,
    ) -> Result<Duration, String> {
        let duration = self.parse(key, |text| input::parse_duration(text, input::SECOND))?;
        if duration < min {
            let (duration, min) = (write_duration(duration), write_duration(min));
            return Err(self.error(key, format!("{duration} is too short. The minimum is {min}")));
        }
        self.record(key, write_duration(duration));
        Ok(duration)
    }

    pub(super) fn path(&self, key: &str, text: &str) -> Result<PathBuf, String> {
        self.host.resolve_path(text).map_err(|error| self.error(key, error))
    }

    /// Parses a file path. Returns `None` if the setting is empty.
    pub(super) fn optional_path(&mut self, key: &'static str) -> Result<Option<PathBuf>, String> {
        let host = self.host;
        self.optional(key, |text| host.resolve_path(text))
    }

    /// Parses a setting that may be empty.
    pub(super) fn optional<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, String> {
        if self.text(key).is_empty() { Ok(None) } else { self.parse(key, read).map(Some) }
    }

    /// Splits a list of URLs or hosts. Empty items are ignored.
    pub(super) fn list(&mut self, key: &'static str) -> Vec<String> {
        let items: Vec<String> =
            input::split_words(&self.raw.value(key).text).map(str::to_string).collect();
        self.record(key, items.clone());
        items
    }

    pub(super) fn urls(&mut self, key: &'static str) -> Result<Vec<Url>, String> {
        let mut urls = Vec::new();
        for text in self.list(key) {
            let url = Url::parse_listen(&text).map_err(|error| self.error(key, error))?;
            if urls.contains(&url) {
                return Err(self.error(key, format!("{url} is listed twice")));
            }
            urls.push(url);
        }
        self.record(key, url_strings(&urls));
        Ok(urls)
    }
}

pub(super) fn url_strings(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

pub(super) fn parse_bool(text: &str) -> Result<bool, String> {
    input::parse_bool(text).ok_or_else(|| format!("{text:?} is neither true nor false"))
}

pub(super) fn invalid_choice<T>(text: &str, choices: &[(&str, T)]) -> String {
    let choices: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
    format!("{text:?} is not one of {}", choices.join(", "))
}

/// Checks the range of a number that was converted from another unit.
fn check_range(number: i64, range: RangeInclusive<i64>) -> Result<i64, String> {
    input::parse_integer(&number.to_string(), range)
}
