//! The fake inputs, outputs and sensors of a `BoardPair`. Every operation finishes instantly.
//!
//! `BoardPair` is the test fixture that runs two boards' device controllers. It calls `drive` and
//! `measure` when a controller switches an output or reads a sensor.

use std::collections::{BTreeMap, BTreeSet};

use solder_device_logic::{EffectError, Level};

/// The message of a failed driver call.
pub(crate) const DRIVER_ERROR: &str = "it is broken";

/// The devices of both boards, by name.
#[derive(Default)]
pub(crate) struct Hardware {
    /// What each sensor reads. A sensor without an entry fails.
    pub(crate) readings: BTreeMap<String, f64>,
    /// Whether each input and output is on.
    pub(crate) levels: BTreeMap<String, bool>,
    /// How often each output has gone from off to on. An output that was never driven has no entry.
    pub(crate) on_counts: BTreeMap<String, u64>,
    /// The output whose driver fails.
    pub(crate) broken_output: Option<&'static str>,
    /// The inputs whose lines cannot be opened.
    pub(crate) broken_inputs: BTreeSet<String>,
}

impl Hardware {
    pub(crate) fn is_on(&self, name: &str) -> bool {
        self.levels.get(name) == Some(&true)
    }

    pub(crate) fn open_input(&self, name: &str) -> Result<bool, EffectError> {
        if self.broken_inputs.contains(name) {
            return Err(EffectError::new(DRIVER_ERROR));
        }
        Ok(self.is_on(name))
    }

    pub(crate) fn drive(&mut self, name: &str, level: Level) -> Result<(), EffectError> {
        if self.broken_output == Some(name) {
            return Err(EffectError::new(DRIVER_ERROR));
        }

        let switches_on = level.is_on() && !self.is_on(name);
        *self.on_counts.entry(name.to_owned()).or_default() += u64::from(switches_on);
        self.levels.insert(name.to_owned(), level.is_on());
        Ok(())
    }

    pub(crate) fn measure(&self, name: &str) -> Result<f64, EffectError> {
        self.readings.get(name).copied().ok_or(EffectError::new(DRIVER_ERROR))
    }
}
