//! Decides which devices a token from `access new --switch-devices` may command: existing outputs
//! and set points, except for the virtual devices that a limit depends on.
//!
//! A real output stays switchable if a limit reads it. A heater that may run only with its pump is
//! safe whoever has started the pump, but a virtual device says whatever its last writer wants.

use std::collections::{BTreeMap, BTreeSet};

use solder_auth::{Need, Rights};
use solder_base::types::{AuthError, KeyRange};
use solder_device_logic::{
    DeviceKind, DeviceName, DeviceRegistry, DeviceState, KeyPart, inputs_of,
};

use super::{Api, ApiError, ApiResult, View, view};

/// Why the token may not command a device.
#[derive(Debug, thiserror::Error)]
pub enum NotSwitchable {
    #[error("it is not a device")]
    Undefined,
    #[error("it is neither an output nor a set point")]
    Reading,
    #[error("the limit of {0} depends on it")]
    AffectsLimit(DeviceName),
    #[error("a limit depends on it")]
    AffectsHiddenLimit,
}

impl NotSwitchable {
    /// Omits the name of an output that the token may not see.
    fn visible_to(self, rights: &Rights) -> NotSwitchable {
        let may_see = |output: &DeviceName| {
            rights.allows(&Need::Read(KeyRange::single(output.key(&KeyPart::State))))
        };
        match self {
            NotSwitchable::AffectsLimit(output) if !may_see(&output) => {
                NotSwitchable::AffectsHiddenLimit
            }
            cause => cause,
        }
    }
}

/// The virtual devices that a limit reads, directly or through the rules of virtual switches. Each
/// maps to an output with such a limit.
#[derive(Default)]
pub struct LimitInputs(pub BTreeMap<DeviceName, DeviceName>);

impl LimitInputs {
    pub fn find(registry: &DeviceRegistry) -> LimitInputs {
        let mut found = LimitInputs::default();
        for (output, state) in registry.devices() {
            if let Some(limit) = &state.limit {
                found.add_limit(&output, limit, registry);
            }
        }
        found
    }

    fn add_limit(&mut self, output: &DeviceName, limit: &str, registry: &DeviceRegistry) {
        let mut pending = inputs_of(&KeyPart::Limit, limit);
        while let Some(input) = pending.pop() {
            if !self.0.contains_key(&input)
                && let Some(state) = registry.state(&input)
                && state.is_virtual
            {
                for (part, value) in state.automation_keys() {
                    pending.extend(inputs_of(&part, value));
                }
                self.0.insert(input, output.clone());
            }
        }
    }

    pub fn check(
        &self,
        device: &DeviceName,
        state: Option<&DeviceState>,
    ) -> Result<(), NotSwitchable> {
        let state = state.ok_or(NotSwitchable::Undefined)?;
        let is_set_point = state.number.is_some_and(|range| range.is_set_point());
        if state.kind != DeviceKind::Output && !is_set_point {
            return Err(NotSwitchable::Reading);
        }

        match self.0.get(device) {
            Some(output) => Err(NotSwitchable::AffectsLimit(output.clone())),
            None => Ok(()),
        }
    }
}

/// Checks every device that a request of the access token `token` commands.
pub(crate) async fn check_switchable(
    api: &Api,
    token: &str,
    rights: &Rights,
    needs: &[Need],
) -> ApiResult {
    let devices: BTreeSet<DeviceName> = needs.iter().filter_map(switched_device).collect();
    if devices.is_empty() || are_real_outputs(view(api)?, &devices).await? {
        return Ok(());
    }

    let registry = view(api)?.read().await?;
    let limit_inputs = LimitInputs::find(&registry);
    for device in &devices {
        if let Err(cause) = limit_inputs.check(device, registry.state(device).as_ref()) {
            let cause = cause.visible_to(rights);
            return Err(ApiError::from(AuthError::Denied).because(format!(
                "access token {token} cannot set {device}, because {cause}. Run the command on a \
                 board, or use a token that may write the device's keys"
            )));
        }
    }
    Ok(())
}

fn switched_device(need: &Need) -> Option<DeviceName> {
    let Need::Switch(range) = need else { return None };
    DeviceName::from_key(&range.key).map(|(device, _)| device)
}

/// Decides the usual case from the devices' own boards. This board's outputs need no store, so the
/// token can switch them off whatever happens to the cluster.
async fn are_real_outputs(view: &View, devices: &BTreeSet<DeviceName>) -> ApiResult<bool> {
    let is_real_output = |state: DeviceState| state.kind == DeviceKind::Output && !state.is_virtual;
    for device in devices {
        let registry = if device.board == view.cluster().name() {
            view.read_own_around(&device.name).await
        } else {
            view.read_device(device).await?
        };
        if !registry.state(device).is_some_and(is_real_output) {
            return Ok(false);
        }
    }
    Ok(true)
}
