//! Runs devices in the server.

pub(crate) mod abandoned_outputs;
#[cfg(feature = "gpio")]
mod mqtt;
#[cfg(feature = "gpio")]
mod safe_levels;
#[cfg(feature = "gpio")]
mod tasks;

#[cfg(feature = "gpio")]
use solder_base::signal::Boxed;
use solder_client::rpc::Condition;
use solder_config::Settings;
use solder_daemon::{Bound, Component, ServeError};
#[cfg(feature = "gpio")]
use solder_member::Member;

use crate::Devices;

#[cfg(feature = "gpio")]
impl Component for Devices {
    fn bind(&self, settings: &Settings) -> Result<Box<dyn Bound>, ServeError> {
        Ok(Box::new(tasks::PigpioSockets::bind(settings)?))
    }

    fn startup_warning(&self, settings: &Settings) -> Option<Condition> {
        abandoned_outputs::warning(safe_levels::marked_as_abandoned(settings))
    }

    fn make_safe<'a>(&self, settings: &'a Settings) -> Boxed<'a, bool> {
        Box::pin(safe_levels::make_outputs_safe(settings))
    }

    fn was_rejected(&self, member: &Member, settings: &Settings) -> bool {
        safe_levels::was_rejected(member, settings)
    }

    fn set_rejected<'a>(&self, settings: &'a Settings, is_rejected: bool) -> Boxed<'a, ()> {
        Box::pin(safe_levels::set_rejected(settings, is_rejected))
    }
}

/// Other boards may have devices, so the rules for their keys apply on this board too.
#[cfg(not(feature = "gpio"))]
impl Component for Devices {
    fn bind(&self, _: &Settings) -> Result<Box<dyn Bound>, ServeError> {
        Ok(Box::new(solder_daemon::OnlyApi(|| Box::<crate::api::DeviceApi>::default())))
    }

    fn startup_warning(&self, _: &Settings) -> Option<Condition> {
        abandoned_outputs::warning(Vec::new())
    }
}
