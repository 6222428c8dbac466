//! Parses the text of settings into typed values. Records each value and its source for `solder check-config`.

use std::{collections::BTreeMap, fmt, ops::RangeInclusive, path::PathBuf, time::Duration};

use solder_base::input::{self, Url, write_duration};

use super::{
    Surroundings,
    written::{Source, Written},
};

/// For each key, the value as TOML and its source.
pub(super) type Report = BTreeMap<&'static str, (toml::Value, String)>;

/// Reads typed values from the raw settings, and collects the report and warnings.
pub(super) struct Reading<'a> {
    pub(super) written: &'a Written,
    pub(super) surroundings: &'a Surroundings,
    pub(super) report: Report,
    pub(super) warnings: Vec<String>,
}

impl Reading<'_> {
    pub(super) fn source(&self, key: &str) -> Source {
        self.written.value(key).source
    }

    /// Returns true if the user set this key, as opposed to a default or a board profile.
    pub(super) fn is_given(&self, key: &str) -> bool {
        !matches!(self.source(key), Source::Default | Source::Profile { .. })
    }

    pub(super) fn error(&self, key: &str, what: impl fmt::Display) -> String {
        format!("{}: {what}", self.source(key).place(key))
    }

    /// Records a derived value in the report. `how` says what it was derived from.
    pub(super) fn derive(&mut self, key: &'static str, value: impl Into<toml::Value>, how: impl ToString) {
        self.report.insert(key, (value.into(), how.to_string()));
    }

    /// Records the effective value of a key in the report.
    pub(super) fn note(&mut self, key: &'static str, value: impl Into<toml::Value>) {
        self.derive(key, value, self.source(key));
    }

    /// Parses the key's text with `read`. Prefixes an error with the key's source.
    pub(super) fn parse<T>(
        &self,
        key: &str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        read(&self.written.value(key).text).map_err(|error| self.error(key, error))
    }

    /// Like `parse`, but also records the value in the report.
    pub(super) fn read<T: Copy + Into<toml::Value>>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, String> {
        let value = self.parse(key, read)?;
        self.note(key, value);
        Ok(value)
    }

    pub(super) fn text(&mut self, key: &'static str) -> String {
        let text = self.written.value(key).text;
        self.note(key, text.clone());
        text
    }

    /// Parses a value that must be one of `words`.
    pub(super) fn word<T: Copy>(&mut self, key: &'static str, words: &[(&str, T)]) -> Result<T, String> {
        let (word, meaning) = self.parse(key, |text| {
            let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text));
            found.copied().ok_or_else(|| none_of(text, words))
        })?;
        self.note(key, word);
        Ok(meaning)
    }

    pub(super) fn switch(&mut self, key: &'static str) -> Result<bool, String> {
        self.read(key, switch)
    }

    pub(super) fn number(&mut self, key: &'static str, range: RangeInclusive<i64>) -> Result<i64, String> {
        self.read(key, |text| input::whole(text, range))
    }

    /// A number of milliseconds, or a duration with a unit.
    pub(super) fn milliseconds(&mut self, key: &'static str, most: i64) -> Result<i64, String> {
        self.read(key, |text| {
            let time = input::duration(text, input::MILLISECOND)?;
            if time.subsec_nanos() % 1_000_000 != 0 {
                return Err(format!("{text:?} is no whole number of milliseconds"));
            }
            within(i64::try_from(time.as_millis()).unwrap_or(i64::MAX), 1..=most)
        })
    }

    pub(super) fn bytes(&mut self, key: &'static str, range: RangeInclusive<i64>) -> Result<i64, String> {
        self.read(key, |text| within(input::bytes(text)?, range))
    }

    /// A number without a unit is in seconds.
    pub(super) fn duration(&mut self, key: &'static str, least: Duration) -> Result<Duration, String> {
        let duration = self.parse(key, |text| input::duration(text, input::SECOND))?;
        if duration < least {
            let (duration, least) = (write_duration(duration), write_duration(least));
            return Err(self.error(key, format!("{duration} is too short, the least is {least}")));
        }
        self.note(key, write_duration(duration));
        Ok(duration)
    }

    pub(super) fn path(&self, key: &str, text: &str) -> Result<PathBuf, String> {
        self.surroundings.path(text).map_err(|error| self.error(key, error))
    }

    /// Parses a file path. Returns `None` if the setting is empty.
    pub(super) fn file(&mut self, key: &'static str) -> Result<Option<PathBuf>, String> {
        let surroundings = self.surroundings;
        self.optional(key, |text| surroundings.path(text))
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
        let items: Vec<String> = input::words(&self.written.value(key).text).map(str::to_string).collect();
        self.note(key, items.clone());
        items
    }

    pub(super) fn urls(&mut self, key: &'static str) -> Result<Vec<Url>, String> {
        let mut urls = Vec::new();
        for text in self.list(key) {
            let url = Url::parse_listen(&text).map_err(|error| self.error(key, error))?;
            if urls.contains(&url) {
                return Err(self.error(key, format!("{url} is named twice")));
            }
            urls.push(url);
        }
        self.note(key, texts(&urls));
        Ok(urls)
    }
}

pub(super) fn texts(urls: &[Url]) -> Vec<String> {
    urls.iter().map(Url::to_string).collect()
}

pub(super) fn switch(text: &str) -> Result<bool, String> {
    input::switch(text).ok_or_else(|| format!("{text:?} is neither true nor false"))
}

pub(super) fn none_of<T>(text: &str, words: &[(&str, T)]) -> String {
    let words: Vec<&str> = words.iter().map(|(word, _)| *word).collect();
    format!("{text:?} is none of {}", words.join(", "))
}

fn within(number: i64, range: RangeInclusive<i64>) -> Result<i64, String> {
    let (least, most) = range.into_inner();
    match number {
        _ if number < least => Err(format!("{number} is too small, the least is {least}")),
        _ if number > most => Err(format!("{number} is too large, the most is {most}")),
        _ => Ok(number),
    }
}
