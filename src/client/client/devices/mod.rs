//! Commands and reads for the `/devices` API.

mod command;
mod follow;
mod report;
mod state;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use solder_client_base::input::{self, percent_encode};

use self::command::command_error;
pub use self::command::{TICKET_HEADER, WAITED_HEADER};
pub use self::follow::{DeviceEvent, DeviceEvents};
use self::state::ListedState;
pub use self::state::{DeviceHealth, DeviceKind, DeviceState, DeviceValue};
use super::error::Result;
use super::{Client, ClientError, Error};
use crate::rpc::Kind;

/// A lamp, button, sensor or other device of any board. [`Client::device`] creates it.
///
/// ```no_run
/// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
/// use solder_client::Error;
///
/// match client.device("cellar/heater").on().await {
///     Ok(()) => println!("the heater is on"),
///     Err(Error::BlockedByLimit(reason)) => println!("{reason}"),
///     Err(error) => return Err(error),
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// A command succeeds once the device's board has executed it. It never waits for an offline board.
/// It waits longer than other calls only for a slow program or interlock, for up to 90 seconds.
///
/// A command that has failed or was dropped never takes effect after a later command.
///
/// | Error | Cause |
/// |---|---|
/// | [`Error::NoSuchDevice`] | The name is wrong, or the access token may not see the device |
/// | [`Error::BoardOffline`] | The device's board does not respond |
/// | [`Error::BlockedByLimit`] | A limit keeps the output off |
/// | [`Error::CommandFailed`] | The command does not fit the device, or the hardware has failed |
/// | [`Error::OutcomeUnknown`] | The command may have taken effect, so it was not sent again |
/// | [`Error::Request`] | The cluster is unavailable or busy, or [denies](Error::is_denied) the command. It was not applied |
#[derive(Clone, Debug)]
pub struct Device {
    client: Client,
    name: String,
}

/// The response to `GET /devices`.
#[derive(Deserialize)]
struct DeviceList {
    devices: BTreeMap<String, ListedState>,
}

/// The response to a command.
#[derive(Deserialize)]
struct Confirmation {
    state: String,
}

impl Client {
    /// Returns the device with this name, such as `kitchen/lamp`. This sends no request.
    pub fn device(&self, name: impl AsRef<str>) -> Device {
        Device { client: self.clone(), name: input::unquote(name.as_ref()).to_owned() }
    }

    /// Returns the states of all devices that the client may read, by name.
    pub async fn devices(&self) -> Result<BTreeMap<String, DeviceState>, Error> {
        let reading =
            self.retrying(Kind::Read, |client| async move { client.read_all_states().await });
        let list: DeviceList = parse(self, &reading.await.map_err(|fault| fault.error)?)?;
        Ok(list.devices.into_iter().map(|(name, state)| (name, state.into())).collect())
    }

    /// Returns the body of `GET /devices`.
    pub(crate) async fn read_all_states(&self) -> Result<String> {
        self.read_states("/devices", has_offline_device).await
    }

    /// A board that is cut off calls the devices of all other boards offline. So if `has_offline`
    /// holds for its response, this prefers a board that has a quorum.
    async fn read_states(&self, path: &str, has_offline: fn(&str) -> bool) -> Result<String> {
        let timeout = self.options().command_timeout;
        let body = self.request_text_with_failover("GET", path, timeout).await?;

        let endpoints = self.pool().in_turn();
        if endpoints.len() == 1 || !has_offline(&body) {
            return Ok(body);
        }

        let client = self.ending_in(self.time_left().min(self.timeout));
        for (index, endpoint) in endpoints.iter().enumerate() {
            if !client.is_ready(endpoint).await {
                continue;
            }
            if index == 0 {
                break;
            }
            self.pool().select(endpoint);
            return Ok(client.request_text("GET", path).await.unwrap_or(body));
        }
        Ok(body)
    }
}

impl Device {
    /// Switches the output on.
    pub async fn on(&self) -> Result<(), Error> {
        self.execute("on").await.map(drop)
    }

    /// Switches the output off.
    pub async fn off(&self) -> Result<(), Error> {
        self.execute("off").await.map(drop)
    }

    /// Flips the output, and returns whether it is now on.
    pub async fn toggle(&self) -> Result<bool, Error> {
        let Confirmation { state } = self.execute("toggle").await?;
        Ok(DeviceValue::parse(&state).and_then(DeviceValue::is_on) == Some(true))
    }

    /// Switches the output on for some time, and returns once it is on. The output's board runs the
    /// timer, so the time also ends if this program crashes.
    pub async fn on_for(&self, duration: Duration) -> Result<(), Error> {
        self.execute(&format!("on for {}", input::write_duration(duration))).await.map(drop)
    }

    /// Switches the output off for some time, and returns once it is off. Afterwards its rules
    /// decide. Without rules, it returns to its previous level.
    pub async fn off_for(&self, duration: Duration) -> Result<(), Error> {
        self.execute(&format!("off for {}", input::write_duration(duration))).await.map(drop)
    }

    /// Triggers a momentary output, such as a garage door opener.
    pub async fn pulse(&self) -> Result<(), Error> {
        self.execute("pulse").await.map(drop)
    }

    /// Sets a dimmer or another PWM output to a level from 0 to 100.
    pub async fn set_percent(&self, percent: f64) -> Result<(), Error> {
        self.execute(&format!("{percent}%")).await.map(drop)
    }

    /// Sets a virtual number, such as a thermostat's set point.
    pub async fn set_number(&self, value: f64) -> Result<(), Error> {
        // Without a fraction, `1` would switch an output on.
        self.execute(&format!("{value:?}")).await.map(drop)
    }

    /// Ends the effect of earlier commands, so that the output's rules decide again.
    pub async fn auto(&self) -> Result<(), Error> {
        self.execute("auto").await.map(drop)
    }

    /// Reads the current state. A device that has failed or is offline has a state without a
    /// [`value`](DeviceState::value).
    ///
    /// ```no_run
    /// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
    /// let state = client.device("hall/temperature").state().await?;
    /// match state.number() {
    ///     Some(degrees) => println!("{degrees} {}", state.unit),
    ///     None => println!("no reading: {}", state.reason),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn state(&self) -> Result<DeviceState, Error> {
        self.check_name()?;
        let read = |client| async move { self.through(client).read_state().await };
        self.parse_state(self.client.retrying(Kind::Read, read).await.map_err(|fault| fault.error))
    }

    fn through(&self, client: Client) -> Device {
        Device { client, name: self.name.clone() }
    }

    fn parse_state(&self, response: Result<String>) -> Result<DeviceState, Error> {
        match response {
            Ok(body) => Ok(parse::<ListedState>(&self.client, &body)?.into()),
            Err(ClientError::Refused { code: ClientError::NOT_FOUND, message }) => {
                Err(Error::NoSuchDevice(message))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn execute(&self, command: &str) -> Result<Confirmation, Error> {
        self.check_name()?;
        let send = |client| async move {
            self.through(client).send("PUT", &[("command", command)], Duration::ZERO).await
        };
        let result = self.client.retrying(Kind::Write, send).await;

        let body = result.map_err(|fault| command_error(&self.client, fault))?;
        parse(&self.client, &body).map_err(|error| Error::OutcomeUnknown(error.to_string()))
    }

    /// The path of an empty name would be the list of all devices.
    fn check_name(&self) -> Result<(), Error> {
        if self.name.trim_matches('/').is_empty() {
            let message = "the device name is empty. Write BOARD/NAME, such as kitchen/lamp";
            return Err(Error::NoSuchDevice(message.to_owned()));
        }
        Ok(())
    }

    /// Returns the body of `GET /devices/BOARD/NAME`.
    pub(crate) async fn read_state(&self) -> Result<String> {
        self.client.read_states(&self.path(), is_offline).await
    }

    fn path(&self) -> String {
        format!("/devices/{}", percent_encode(&self.name, b"/"))
    }
}

fn parse<T: DeserializeOwned>(client: &Client, body: &str) -> Result<T> {
    serde_json::from_str(body).map_err(|error| client.invalid_response(&error))
}

/// Tells whether this state of a device is "offline".
fn is_offline(body: &str) -> bool {
    serde_json::from_str(body).is_ok_and(|state: ListedState| state.health == DeviceHealth::Offline)
}

fn has_offline_device(body: &str) -> bool {
    serde_json::from_str(body).is_ok_and(|list: DeviceList| {
        list.devices.values().any(|state| state.health == DeviceHealth::Offline)
    })
}
