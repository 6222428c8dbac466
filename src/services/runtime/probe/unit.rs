//! Asks systemd whether a unit is running.

use std::time::Duration;

use solder_base::dbus::{self, Body, Bus, Method};
use solder_base::signal::within;

use super::CheckError;

const SYSTEMD: &str = "org.freedesktop.systemd1";
const NO_SUCH_UNIT: &str = "org.freedesktop.systemd1.NoSuchUnit";

pub(super) async fn check(unit: &str, timeout: Duration) -> Result<(), CheckError> {
    let Some(response) = within(timeout, unit_state(unit)).await else {
        return Err(CheckError::SystemdTimedOut(timeout));
    };

    match response {
        Ok(state) if state == "active" || state == "reloading" => Ok(()),
        Ok(state) => Err(CheckError::UnitInactive { unit: unit.into(), state }),
        Err(dbus::Error::Connection(source)) => {
            Err(CheckError::SystemdUnreachable { unit: unit.into(), source })
        }
        Err(dbus::Error::Remote { name, .. }) if name == NO_SUCH_UNIT => {
            Err(CheckError::UnitNotLoaded { unit: unit.into() })
        }
        Err(dbus::Error::Remote { text, .. }) => {
            Err(CheckError::SystemdFailed { unit: unit.into(), text })
        }
    }
}

/// Asks systemd for the unit's state, such as `active`, `inactive` or `failed`.
async fn unit_state(unit: &str) -> Result<String, dbus::Error> {
    let mut bus = Bus::connect().await?;

    let get_unit = Method {
        service: SYSTEMD,
        path: "/org/freedesktop/systemd1",
        interface: "org.freedesktop.systemd1.Manager",
        name: "GetUnit",
    };
    let unit_path = bus.call(get_unit, Body::default().text(unit)).await?.body().text()?;

    let get_property = Method::get_property(SYSTEMD, &unit_path);
    let property = Body::default().text("org.freedesktop.systemd1.Unit").text("ActiveState");
    let reply = bus.call(get_property, property).await?;
    Ok(reply.body().variant_text()?)
}
