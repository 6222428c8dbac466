//! `GET /devices?watch`: the state of each device and then every change, as server-sent events.
//!
//! ```text
//! event: reset
//! data: {}
//!
//! event: put
//! data: {"device":"kitchen/lamp","kind":"output","line":"GPIO17","state":"on","health":"healthy"}
//!
//! event: synced
//! data: {}
//!
//! event: delete
//! data: {"device":"kitchen/lamp"}
//! ```
//!
//! As with `/kv?watch&now`, the watch of a single device has no `reset` and `synced`, and starts
//! with `delete` if the device does not exist. Events have no ID, because this board's own devices
//! change without a revision. A client that reconnects gets all states again.
//!
//! Nothing is queued. A watch has a position in the view's change log, which all watches share, and
//! encodes events when the client can take them. [`EventFilter`] decides what is an event.

use std::rc::Rc;
use std::time::Instant;
use std::{future, mem};

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_api::codec::event_stream::{self, KEEP_ALIVE};
use solder_api::codec::text::json_text;
use solder_base::signal::{returning, within};
use solder_base::time_slice::TimeSlice;
use solder_device_logic::{DeviceEvent, DeviceName, EventFilter};
use solder_device_runtime::{Subscription, parse_device_name};
use solder_http::Closed;

use super::{Api, Caller, CommandTarget, Exchange, HandlerResult, NamedState, ReadScope, view};

/// The events that are sent together. A client that stops reading holds this much memory.
const CHUNK_BYTES: usize = 8 << 10;

/// Streams the device `name`, or all devices that the client may read.
pub(super) async fn serve(
    api: &Api,
    caller: &Caller,
    name: Option<&str>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let auth_revision = api.member.auth().users().revision;
    let readable = ReadScope::for_caller(api, caller).await?;
    let view = view(api)?;

    // The first states should include the commands that the client has completed. Without a quorum,
    // the view marks the devices of other boards as offline.
    let cluster = view.cluster();
    if cluster.is_current() {
        within(cluster.call_timeouts().quorum, cluster.read_barrier()).await;
    }
    let only = match name {
        Some(name) => Some(Box::pin(find_device(api, caller, &readable, name)).await?),
        None => None,
    };

    let now = Instant::now();
    let mut watch = DeviceWatch {
        api,
        readable,
        auth_revision,
        only,
        subscription: view.subscribe(),
        filter: EventFilter::default(),
        is_synced: false,
        started_at: now,
        sent_at: now,
    };
    exchange.start(event_stream::HEAD).await?;
    watch.run(exchange).await?;
    Ok(exchange.finish().await?)
}

/// Accepts the same names as a command. A device that does not exist yet needs its exact name.
async fn find_device(
    api: &Api,
    caller: &Caller,
    readable: &ReadScope,
    name: &str,
) -> HandlerResult<DeviceName> {
    let error = match CommandTarget::find(api, caller, name).await {
        Ok(target) => return Ok(target.device),
        Err(error) => error,
    };
    let device = parse_device_name(name).ok();
    device.filter(|device| readable.contains(api, &device.to_string())).ok_or(error)
}

struct DeviceWatch<'a> {
    api: &'a Api,
    readable: ReadScope,
    /// The version of the users and roles that the events so far have followed.
    auth_revision: u64,
    /// `None`: all devices.
    only: Option<DeviceName>,
    subscription: Subscription,
    filter: EventFilter,
    /// The first state of each device has been sent.
    is_synced: bool,
    started_at: Instant,
    sent_at: Instant,
}

enum Wakeup {
    Disconnected,
    RolesChanged,
    HoldEnded(Rc<DeviceName>),
    DevicesChanged,
    TimerFired,
}

impl DeviceWatch<'_> {
    /// Sends events until the client disconnects, or a user may no longer read a device. The core
    /// ends the response if a credential is revoked.
    async fn run(&mut self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        if self.only.is_none() {
            self.send(exchange, "event: reset\ndata: {}\n\n").await?;
        }

        loop {
            match self.next_wakeup(exchange).await {
                Wakeup::Disconnected => return Ok(()),
                Wakeup::RolesChanged if self.has_lost_permission() => return Ok(()),
                Wakeup::RolesChanged => {
                    self.auth_revision = self.api.member.auth().users().revision;
                    // More devices may be readable now.
                    self.subscription.mark_all_changed();
                }
                Wakeup::HoldEnded(device) => {
                    let events = self.encode_events(&device);
                    self.send(exchange, &events).await?;
                }
                Wakeup::DevicesChanged => self.send_changes(exchange).await?,
                Wakeup::TimerFired => {}
            }

            if self.sent_at.elapsed() >= KEEP_ALIVE {
                self.send(exchange, ": still here\n\n").await?;
            }
        }
    }

    async fn next_wakeup(&mut self, exchange: &mut Exchange<'_>) -> Wakeup {
        let roles_changed = async {
            let ReadScope::User(_) = self.readable else { return future::pending().await };
            let auth = self.api.member.auth();
            auth.wait_while_users(|users| users.revision == self.auth_revision).await;
            Wakeup::RolesChanged
        };

        // While the view reads all keys again, it has no states. It reports a change afterwards.
        let has_registry = self.subscription.registry().is_some();
        let hold_ended = async {
            let next = self.filter.next_update().filter(|_| has_registry);
            let Some((device, at)) = next else { return future::pending().await };
            Timer::at(self.started_at + at).await;
            Wakeup::HoldEnded(device.clone())
        };
        let devices_changed =
            returning(self.subscription.wait_for_changes(), Wakeup::DevicesChanged);

        returning(exchange.closed(), Wakeup::Disconnected)
            .or(roles_changed)
            .or(hold_ended)
            .or(devices_changed)
            .or(returning(Timer::at(self.sent_at + KEEP_ALIVE), Wakeup::TimerFired))
            .await
    }

    fn may_read(&self, device: &DeviceName) -> bool {
        self.readable.contains(self.api, &device.to_string())
    }

    fn has_lost_permission(&self) -> bool {
        self.filter.devices().chain(&self.only).any(|device| !self.may_read(device))
    }

    /// Sends the events of one round of changed devices. Stops early if the view loses its states.
    async fn send_changes(&mut self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let mut slice = TimeSlice::start();
        let mut events = String::new();
        while let Some(device) = self.subscription.next_device() {
            events += &self.encode_events(&device);
            if events.len() >= CHUNK_BYTES || slice.is_over() {
                self.send(exchange, &mem::take(&mut events)).await?;
                slice.yield_if_over().await;
                if self.subscription.registry().is_none() {
                    return Ok(());
                }
            }
        }

        self.send(exchange, &events).await?;
        if !self.is_synced {
            self.finish_sync(exchange).await?;
        }
        Ok(())
    }

    /// Returns the events of a device that may have changed, if they are for this client.
    fn encode_events(&mut self, device: &DeviceName) -> String {
        let is_selected = self.only.as_ref().is_none_or(|only| only == device);
        if !is_selected || !self.may_read(device) {
            return String::new();
        }

        let Some(registry) = self.subscription.registry() else { return String::new() };
        let log = self.subscription.change_log();
        let events = self.filter.update(self.started_at.elapsed(), device, &log, &registry);
        events.iter().map(|event| encode_event(device, event)).collect()
    }

    async fn finish_sync(&mut self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        self.is_synced = true;
        let event = match &self.only {
            None => "event: synced\ndata: {}\n\n".to_owned(),
            Some(_) if self.filter.devices().next().is_some() => return Ok(()),
            Some(device) => encode_event(device, &DeviceEvent::Delete),
        };
        self.send(exchange, &event).await
    }

    async fn send(&mut self, exchange: &mut Exchange<'_>, text: &str) -> Result<(), Closed> {
        if text.is_empty() {
            return Ok(());
        }

        exchange.chunk(text.as_bytes()).await?;
        self.sent_at = Instant::now();
        exchange.backpressure().wait().await;
        Ok(())
    }
}

fn encode_event(device: &DeviceName, event: &DeviceEvent) -> String {
    let (name, state) = match event {
        DeviceEvent::Put(state) => ("put", Some(&**state)),
        DeviceEvent::Delete => ("delete", None),
    };
    let data = json_text(&NamedState { device: device.to_string(), state });
    format!("event: {name}\ndata: {data}\n\n")
}
