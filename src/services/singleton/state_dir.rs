//! The files in `/run/solder-singleton`, which pass state to `release` and to the next attempt.
//!
//! ```text
//!   NAME/unit      the unit's name, once this singleton controls the unit
//!   NAME/lease     "LEASE ADDRESS INTERFACE", once the lock is held. LEASE is hexadecimal
//!   NAME/held      exists while the unit is allowed to start
//!   NAME/drained   exists if `run` has ended because of a drain
//!   NAME.history   `History` as JSON
//!   UNIT.lock      locked by the singleton that controls the unit
//! ```
//!
//! systemd deletes the directory `NAME` after `release`. A holder keeps running during an upgrade,
//! and the new binary releases it. So the formats in `NAME` must not change.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, with_suffix};

use super::error::{Result, Retry, SingletonError};
use super::floating_ip::FloatingIp;

const BACKOFF_FIRST: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

pub(super) struct StateDir {
    path: PathBuf,
}

/// What a holder has to give up.
pub(super) struct Held {
    pub(super) lease: i64,
    pub(super) floating_ip: Option<FloatingIp>,
}

/// What earlier attempts have left for this attempt.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct History {
    /// Why the last attempt failed, or empty.
    pub(super) error: String,
    /// The length of the latest pause.
    backoff: Duration,
    is_pause_due: bool,
}

impl History {
    pub(super) fn record(&mut self, error: &SingletonError) {
        self.error = error.to_string();
        if error.retry() == Retry::WithBackoff {
            self.backoff = self.backoff.saturating_mul(2).clamp(BACKOFF_FIRST, BACKOFF_MAX);
            self.is_pause_due = true;
        }
    }

    /// Returns each pause only once, so that a restart by hand retries immediately. Without a
    /// pause, the last error no longer applies.
    pub(super) fn take_pause(&mut self) -> Duration {
        if std::mem::take(&mut self.is_pause_due) {
            return self.backoff;
        }

        self.error.clear();
        Duration::ZERO
    }
}

impl StateDir {
    pub(super) fn from_environment() -> Result<StateDir> {
        let path = env::var_os("RUNTIME_DIRECTORY").ok_or(SingletonError::NotUnderSystemd)?;
        Ok(StateDir { path: path.into() })
    }

    /// Keeps this board's other singletons away from the unit until the file is closed.
    pub(super) fn claim(&self, unit: &str) -> Result<File> {
        let path = self.path.with_file_name(format!("{unit}.lock"));
        let file = File::create(&path).map_err(|error| SingletonError::file(&path, error))?;

        file.try_lock().map_err(|_| SingletonError::Duplicate(unit.to_owned()))?;
        Ok(file)
    }

    pub(super) fn save_unit(&self, unit: &str) -> Result {
        write(&self.path.join("unit"), unit)
    }

    pub(super) fn unit(&self) -> Result<Option<String>> {
        read(&self.path.join("unit"))
    }

    pub(super) fn save_lease(&self, lease: i64, floating_ip: Option<&FloatingIp>) -> Result {
        let line = match floating_ip {
            Some(ip) => format!("{lease:x} {} {}", ip.address, ip.interface),
            None => format!("{lease:x}"),
        };
        write(&self.path.join("lease"), &line)
    }

    pub(super) fn lease(&self) -> Result<Option<Held>> {
        Ok(read(&self.path.join("lease"))?.and_then(|line| parse_lease(&line)))
    }

    pub(super) fn held_path(&self) -> PathBuf {
        self.path.join("held")
    }

    pub(super) fn allow_start(&self) -> Result {
        write(&self.held_path(), "")
    }

    pub(super) fn forbid_start(&self) -> Result {
        let path = self.held_path();
        if_exists(fs::remove_file(&path)).map_err(|error| SingletonError::file(&path, error))?;
        Ok(())
    }

    pub(super) fn mark_drained(&self) {
        if let Err(error) = write(&self.path.join("drained"), "") {
            errln!("Warning: {error}");
        }
    }

    pub(super) fn is_drained(&self) -> bool {
        self.path.join("drained").exists()
    }

    pub(super) fn history(&self) -> History {
        let json = fs::read(self.history_path()).unwrap_or_default();
        serde_json::from_slice(&json).unwrap_or_default()
    }

    /// The unit can run without a history, so a failed write is only a warning.
    pub(super) fn update_history<T>(&self, change: impl FnOnce(&mut History) -> T) -> T {
        let mut history = self.history();
        let result = change(&mut history);

        let json = serde_json::to_string(&history).expect("strings and numbers always serialize");
        if let Err(error) = write(&self.history_path(), &json) {
            errln!("Warning: {error}");
        }
        result
    }

    fn history_path(&self) -> PathBuf {
        with_suffix(&self.path, ".history")
    }
}

fn parse_lease(line: &str) -> Option<Held> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let lease = u64::from_str_radix(words.first()?, 16).ok()?.cast_signed();

    let floating_ip = match words[..] {
        [_, address, interface] => {
            Some(FloatingIp { address: address.parse().ok()?, interface: interface.to_owned() })
        }
        _ => None,
    };
    Some(Held { lease, floating_ip })
}

fn write(path: &Path, line: &str) -> Result {
    fs::write(path, format!("{line}\n")).map_err(|error| SingletonError::file(path, error))
}

/// A file is empty if its writer was killed. That counts as missing.
fn read(path: &Path) -> Result<Option<String>> {
    let text =
        if_exists(fs::read_to_string(path)).map_err(|error| SingletonError::file(path, error))?;
    Ok(text.and_then(|text| text.lines().next().map(str::to_owned)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_lease_with_or_without_a_floating_ip() {
        let held = parse_lease("1f 10.0.0.53 eth0").unwrap();
        assert_eq!(held.lease, 0x1f);
        assert_eq!(held.floating_ip.unwrap().interface, "eth0");

        assert!(parse_lease("1f").unwrap().floating_ip.is_none());
    }

    #[test]
    fn pauses_double_after_failures_but_not_after_outages() {
        let mut history = History::default();

        for expected_s in [2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
            history.record(&SingletonError::UnitStopped);
            assert_eq!(history.take_pause(), Duration::from_secs(expected_s));

            history.record(&SingletonError::NotRenewed);
            assert_eq!(history.take_pause(), Duration::ZERO);
        }
    }
}
