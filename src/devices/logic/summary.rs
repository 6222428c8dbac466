//! What a watch must remember of a device's state, in order to compare it with a later state.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use crate::{DeviceName, DeviceRegistry, DeviceState, Health};

/// Hashes stand for texts, which can be long.
#[derive(Clone)]
pub(crate) struct DeviceSummary {
    pub(crate) device: Rc<DeviceName>,
    pub(crate) whole: u64,
    /// The fields `state` and `health`.
    pub(crate) reading: u64,
    pub(crate) has_wanted: bool,
    pub(crate) switch: Option<SwitchState>,
}

/// A healthy device that is either on or off.
#[derive(Clone, Copy)]
pub(crate) struct SwitchState {
    pub(crate) is_on: bool,
    pub(crate) presses: u64,
    /// See `Report::late`.
    pub(crate) series: u64,
}

impl DeviceSummary {
    /// Returns `None` if the device does not exist.
    pub(crate) fn new(device: &Rc<DeviceName>, registry: &DeviceRegistry) -> Option<DeviceSummary> {
        let state = registry.state(device)?;

        // The state has fields that clients do not see, so only its JSON can be compared.
        let json = serde_json::to_vec(&state).expect("strings and numbers always serialize");
        Some(DeviceSummary {
            device: device.clone(),
            whole: hash(json),
            reading: hash((&state.state, state.health as u8)),
            has_wanted: state.wanted.is_some(),
            switch: SwitchState::new(device, &state, registry),
        })
    }
}

impl SwitchState {
    fn new(name: &DeviceName, state: &DeviceState, registry: &DeviceRegistry) -> Option<Self> {
        let is_on = match state.level()? {
            _ if state.health != Health::Healthy => return None,
            // The count does not say which level a dimmer had in between.
            _ if state.dims => return None,
            level => level.is_on(),
        };
        let report = registry.report(name)?;
        Some(SwitchState { is_on, presses: report.presses, series: report.late })
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
