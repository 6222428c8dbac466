//! Follows one device, from two sources:
//!
//! - Its [reports](super::report) arrive through a watch, and have every change and press.
//! - While no report arrives, a *check* reads the state from `/devices` every few seconds. Only
//!   that shows promptly that a board is offline, because its last report stays for a minute.
//!
//! Each of them confirms that the follower is in contact with the device. After `SILENCE_MAX`
//! without contact, the follower closes the watch and starts again from the current state. It
//! therefore never replays the presses of a long outage.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::Stream;
use solder_client_base::signal::within;
use solder_client_base::types::KeyRange;

use super::report::Report;
use super::{Device, DeviceHealth, DeviceState};
use crate::client::events::{EventSource, Events};
use crate::client::{Change, ClientError, Entry, Error, Follow, Health};

/// Each check makes a board read all devices, so checks must not be frequent.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The pause between attempts to restore the contact.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

/// Wires drop a press at this age too, because acting on it would surprise people.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// What has happened to a device.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum DeviceEvent {
    /// The device has this state now. The first event is always a state.
    State(DeviceState),
    /// An input has come on. Unlike a state, each press has its own event, however short it was.
    Pressed,
}

/// The events of one device. [`Device::follow`] creates it.
///
/// It is also a [`Stream`], which ends after an error that is not [transient](Error::is_transient).
#[must_use = "call `next` to receive events"]
pub struct DeviceEvents(Events<DeviceEvent>);

impl fmt::Debug for DeviceEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeviceEvents")
    }
}

impl Device {
    /// Returns the current state, and then its changes and the presses of a button.
    ///
    /// Following continues through restarts and failovers. If the device is out of reach for about
    /// ten seconds, its state becomes [offline](DeviceHealth::Offline), and presses are dropped
    /// until it is back. Presses are also dropped if the program does not wait for an event for
    /// that long. Sensors that change quickly may skip values.
    ///
    /// ```no_run
    /// # async fn example(client: solder_client::Client) -> Result<(), solder_client::Error> {
    /// use solder_client::DeviceEvent;
    ///
    /// let mut door = client.device("hall/door").follow();
    /// loop {
    ///     if let DeviceEvent::State(state) = door.next().await? {
    ///         println!("the door contact is {state}");
    ///     }
    /// }
    /// # }
    /// ```
    pub fn follow(&self) -> DeviceEvents {
        let health = Health::new(format!("following the device {}", self.name));
        DeviceEvents(Events::new(DeviceFollower::new(self.clone(), health.clone()), health))
    }
}

impl DeviceEvents {
    /// Waits for the next event. Cancel-safe.
    ///
    /// The first call fails as [`Device::state`] does. Later calls fail only if retrying cannot
    /// help, for example because the token was revoked.
    pub async fn next(&mut self) -> Result<DeviceEvent, Error> {
        self.0.next().await
    }

    /// Tells whether the follower is in contact with the cluster. An offline device is not a
    /// failure of the follower.
    pub fn health(&self) -> Health {
        self.0.health.clone()
    }
}

impl Stream for DeviceEvents {
    type Item = Result<DeviceEvent, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next(context)
    }
}

struct DeviceFollower {
    device: Device,
    /// `None` until the device's exact name is known.
    report_key: Option<String>,
    /// `None` while there is no contact.
    reports: Option<Follow>,
    health: Health,
    /// The newest report, with its revision.
    report: Option<(i64, Report)>,
    confirmed_at: Instant,
    reconnect_at: Instant,
    state: Option<DeviceState>,
    /// The caller has not received `state` yet.
    is_state_new: bool,
    /// The presses that the caller has not received yet.
    new_presses: u64,
}

impl EventSource<DeviceEvent> for DeviceFollower {
    async fn next(&mut self) -> Result<DeviceEvent, Error> {
        loop {
            if self.is_state_new
                && let Some(state) = &self.state
            {
                self.is_state_new = false;
                return Ok(DeviceEvent::State(state.clone()));
            }
            if self.new_presses > 0 {
                self.new_presses -= 1;
                return Ok(DeviceEvent::Pressed);
            }
            self.update().await?;
        }
    }
}

impl DeviceFollower {
    fn new(device: Device, health: Health) -> DeviceFollower {
        let now = Instant::now();
        DeviceFollower {
            device,
            report_key: None,
            reports: None,
            health,
            report: None,
            confirmed_at: now,
            reconnect_at: now,
            state: None,
            is_state_new: false,
            new_presses: 0,
        }
    }

    /// Takes the next report, or else makes a check.
    async fn update(&mut self) -> Result<(), Error> {
        let Some(reports) = &mut self.reports else { return self.connect().await };

        let change = within(CHECK_INTERVAL, reports.next()).await;
        if self.confirmed_at.elapsed() > SILENCE_MAX {
            self.reports = None;
            return Ok(());
        }

        match change {
            Some(Ok(Change::Put(entry))) => self.receive(&entry).await,
            Some(Ok(Change::Synced)) => Ok(()),
            Some(Err(error)) => {
                self.reports = None;
                if may_pass(&error) { Ok(()) } else { Err(error) }
            }
            Some(Ok(Change::Delete(_))) | None => self.check().await,
        }
    }

    /// Reads the current state, and opens the watch if the device is within reach.
    async fn connect(&mut self) -> Result<(), Error> {
        Timer::at(self.reconnect_at).await;
        self.reconnect_at = Instant::now() + RECONNECT_INTERVAL;

        let key = match self.report_key.clone() {
            Some(key) => key,
            None => {
                let device = self.device.clone();
                let naming = self.device.client.read_in_turn(exact_name(device));
                format!("devices/{}/info", naming.await?)
            }
        };

        // The counter is read first, so that every press after the state's event is reported.
        // Without a quorum this fails, but a board still knows the state of its own devices.
        let client = self.device.client.clone();
        self.report_key = Some(key.clone());
        let reading = self.device.client.read_in_turn(async move { client.kv().get(key).await });
        let entry = within(CHECK_INTERVAL, reading).await;
        self.report = entry.and_then(Result::ok).flatten().as_ref().and_then(parse_report);

        let state = match &self.state {
            None => {
                let device = self.device.clone();
                self.device.client.read_in_turn(async move { device.state().await }).await?
            }
            Some(known) => match self.read_state().await {
                Err(error) if may_pass(&error) => offline(known, &error),
                result => result?,
            },
        };
        if state.health != DeviceHealth::Offline {
            self.open_watch();
        }
        self.set_state(state);
        Ok(())
    }

    fn open_watch(&mut self) {
        let range = self.report_key.as_ref().map(|key| KeyRange::single(key.as_bytes()));
        self.reports = range.map(|range| Follow::new(&self.device.client, range, Health::quiet()));
    }

    async fn receive(&mut self, entry: &Entry) -> Result<(), Error> {
        let earlier = self.report.take();
        self.report = parse_report(entry);

        match (&earlier, &self.report) {
            // A new watch starts with the current report.
            (Some((known, _)), Some((revision, _))) if known == revision => Ok(()),
            (Some((_, earlier)), Some((_, report))) => {
                self.health.succeed();
                self.new_presses = report.presses_since(earlier);
                self.set_state(report.state());
                Ok(())
            }
            // The report may be the last one of a board that is offline.
            _ => self.check().await,
        }
    }

    async fn check(&mut self) -> Result<(), Error> {
        match (self.read_state().await, &self.state) {
            (Ok(state), _) => self.set_state(state),
            (Err(error), _) if !may_pass(&error) => return Err(error),
            (Err(error), Some(known)) if self.confirmed_at.elapsed() >= SILENCE_MAX => {
                self.set_state(offline(known, &error));
                self.reports = None;
            }
            // A short outage, such as a restart, does not make the state unknown.
            (Err(_), _) => {}
        }

        // A full board serves reads, but no watch. A new watch starts with a read of the current
        // report, whereas this one would later replay old presses.
        if self.watch_error().is_some() {
            self.open_watch();
        }
        Ok(())
    }

    fn watch_error(&self) -> Option<Error> {
        self.reports.as_ref()?.health().error()
    }

    /// Unlike `Device::state`, this does not wait for an outage to end.
    async fn read_state(&self) -> Result<DeviceState, Error> {
        let client = &self.device.client;
        let options = client.options();
        let timeout = options.dial_timeout.saturating_add(options.command_timeout);

        // The wait for a turn counts too. Afterwards, the read has no time left to try a board.
        let device = self.device.through(client.ending_in(timeout));
        let response = client.read_in_turn(async move { device.get().await }).await;

        let result = self.device.parse_state(response);
        self.health.record(result.as_ref().err().cloned().or_else(|| self.watch_error()));
        result
    }

    fn set_state(&mut self, state: DeviceState) {
        if state.health != DeviceHealth::Offline {
            self.confirmed_at = Instant::now();
        }

        let is_same = |known: &DeviceState| {
            (known.value, known.health, &known.unit) == (state.value, state.health, &state.unit)
        };
        self.is_state_new |= !self.state.as_ref().is_some_and(is_same);
        self.state = Some(state);
    }
}

/// A device can be missing while its board starts or reloads, and a board can be overloaded. So
/// only a rejected credential or another CA ends the following.
fn may_pass(error: &Error) -> bool {
    match error {
        Error::Request(ClientError::Unreachable(_)) => error.is_transient(),
        _ => !error.is_denied(),
    }
}

fn offline(known: &DeviceState, cause: &Error) -> DeviceState {
    let reason = cause.to_string();
    DeviceState { value: None, health: DeviceHealth::Offline, reason, ..known.clone() }
}

fn parse_report(entry: &Entry) -> Option<(i64, Report)> {
    Some((entry.revision(), Report::parse(entry.value())?))
}

/// Returns the device's name as it appears in its keys.
async fn exact_name(device: Device) -> Result<String, Error> {
    let mut names = device.client.devices().await?;
    if let Some((name, _)) = names.remove_entry(&device.name) {
        return Ok(name);
    }

    let lowercase = device.name.to_lowercase();
    if let Some(name) = names.into_keys().find(|name| name.to_lowercase() == lowercase) {
        return Ok(name);
    }

    // The server explains an unknown name best. It also accepts hostnames and GPIO lines.
    device.state().await?;
    Err(Error::Invalid(format!(
        "cannot follow {}. Use the device's name as `solder gpio list` shows it",
        device.name
    )))
}
