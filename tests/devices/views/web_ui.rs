//! Follows a board's devices as the web UI does: through a stream of server-sent events, which it
//! opens again after any error. A bug in the incremental updates shows up as a stale state.
//!
//! The random device test compares these states with what the other interfaces show.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use serde_json::Value;
use test_support::http::{Connection, Request, Stream};

use super::view::{States, add_json_device, text};

const RECONNECT_DELAY: Duration = Duration::from_millis(200);

/// Dropping the client ends its thread.
pub(super) struct WebUiClient {
    browser: Arc<Browser>,
}

struct Browser {
    /// What the browser would show, or why it is disconnected.
    states: Mutex<Result<States, String>>,
    is_closed: AtomicBool,
}

impl WebUiClient {
    pub(super) fn open(address: SocketAddr) -> WebUiClient {
        let browser = Arc::new(Browser {
            states: Mutex::new(Err("no event yet".to_owned())),
            is_closed: AtomicBool::new(false),
        });
        let thread_browser = browser.clone();
        thread::spawn(move || thread_browser.follow_until_closed(address));
        WebUiClient { browser }
    }

    pub(super) fn states(&self) -> io::Result<States> {
        self.browser.states.lock().unwrap().clone().map_err(io::Error::other)
    }
}

impl Drop for WebUiClient {
    fn drop(&mut self) {
        self.browser.is_closed.store(true, Ordering::Relaxed);
    }
}

impl Browser {
    fn follow_until_closed(&self, address: SocketAddr) {
        while !self.is_closed.load(Ordering::Relaxed) {
            let result = self.follow_stream(address);
            *self.states.lock().unwrap() = Err(format!("disconnected: {result:?}"));
            thread::sleep(RECONNECT_DELAY);
        }
    }

    fn follow_stream(&self, address: SocketAddr) -> io::Result<()> {
        let request = Request::get("/page/events?show=devices");
        let mut stream = Stream::open(Connection::open(address)?, &request)?;
        let mut event_name = String::new();
        let mut devices = BTreeMap::new();

        while let Some(line) = stream.message()?
            && !self.is_closed.load(Ordering::Relaxed)
        {
            let line = String::from_utf8_lossy(&line);
            if let Some(name) = line.strip_prefix("event: ") {
                event_name = name.to_owned();
            } else if let Some(data) = line.strip_prefix("data: ")
                && event_name == "devices"
            {
                let update: Value = serde_json::from_str(data)?;
                apply_update(&mut devices, &update);
                // A large update is split into several events.
                if update["more"] != true {
                    self.show(&devices);
                }
            }
        }
        Ok(())
    }

    fn show(&self, devices: &BTreeMap<String, Value>) {
        let mut states = States::new();
        for (name, device) in devices {
            add_json_device(&mut states, name, device);
        }
        *self.states.lock().unwrap() = Ok(states);
    }
}

/// An update has either all devices or only the changed devices. A null device was removed.
fn apply_update(devices: &mut BTreeMap<String, Value>, update: &Value) {
    if update["all"] == true {
        devices.clear();
    }
    for item in update["items"].as_array().into_iter().flatten() {
        let Some(device) = item.get("device") else { continue };
        let name = format!("{}/{}", text(&item["board"]), text(&item["name"]));
        if device.is_null() {
            devices.remove(&name);
        } else {
            devices.insert(name, device.clone());
        }
    }
}
