//! A watch over a prefix that continues after its server has ended: it connects again and resumes
//! at its next revision.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::{b64, number, prefix_end, row};
use crate::http::{Connection, Request, Stream};

/// One change, as the watch reported it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub revision: i64,
    pub key: Vec<u8>,
    /// `None` if the key was deleted.
    pub value: Option<Vec<u8>>,
}

pub struct ResumingWatch {
    told: Arc<Mutex<Told>>,
    stop: Arc<AtomicBool>,
}

#[derive(Default)]
struct Told {
    changes: Vec<Change>,
    last: i64,
    /// The number of connections on which a watch was opened.
    lives: u64,
    wrong: Option<String>,
}

impl ResumingWatch {
    /// Watches the prefix from revision `start` on.
    pub fn new(address: SocketAddr, prefix: &[u8], start: i64) -> ResumingWatch {
        ResumingWatch::across(&[address], prefix, start)
    }

    /// The same with several servers: when a connection ends or is silent, the watch continues at
    /// the next server.
    pub fn across(addresses: &[SocketAddr], prefix: &[u8], start: i64) -> ResumingWatch {
        let addresses = addresses.to_vec();
        let told = Arc::new(Mutex::new(Told { last: start - 1, ..Told::default() }));
        let stop = Arc::new(AtomicBool::new(false));
        let mut watch = Watch {
            addresses,
            prefix: prefix.to_vec(),
            next: start,
            told: told.clone(),
            stop: stop.clone(),
        };
        thread::spawn(move || watch.run());
        ResumingWatch { told, stop }
    }

    /// Waits until the watch has reported `revision` or a later one. Gives all changes since the
    /// last call, in the order in which they came.
    pub fn wait_for_revision(&mut self, revision: i64) -> Vec<Change> {
        crate::wait::until_ok(Duration::from_secs(180), || {
            let mut told = self.told.lock().expect("no thread panics with the lock");
            assert!(told.wrong.is_none(), "{}", told.wrong.as_deref().unwrap_or_default());
            if told.last < revision {
                return Err(format!("the watch is at {}, not at {revision}", told.last));
            }
            Ok(std::mem::take(&mut told.changes))
        })
    }

    /// The newest revision that the watch has reported.
    pub fn last_revision(&self) -> i64 {
        self.told.lock().expect("no thread panics with the lock").last
    }

    /// The number of connections on which a watch was opened.
    pub fn connection_count(&self) -> u64 {
        self.told.lock().expect("no thread panics with the lock").lives
    }
}

impl Drop for ResumingWatch {
    fn drop(&mut self) {
        // The thread checks this flag now and then.
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct Watch {
    /// The first address is the one to connect to next.
    addresses: Vec<SocketAddr>,
    prefix: Vec<u8>,
    next: i64,
    told: Arc<Mutex<Told>>,
    stop: Arc<AtomicBool>,
}

impl Watch {
    fn run(&mut self) {
        while !self.stop.load(Ordering::Relaxed) {
            // Broken connections are expected. Only a wrong message from the server ends the watch.
            if let Err(Wrong(why)) = self.live() {
                self.told.lock().expect("no thread panics with the lock").wrong = Some(why);
                return;
            }
            self.addresses.rotate_left(1);
            thread::sleep(Duration::from_millis(10));
        }
    }

    fn live(&mut self) -> Result<(), Wrong> {
        let create = json!({"create_request": {
            "key": b64(&self.prefix), "range_end": b64(&prefix_end(&self.prefix)),
            "start_revision": self.next.to_string(),
        }});
        // After this time without a message, the thread checks whether it should stop, and connects
        // again.
        let patience = Duration::from_secs(if self.addresses.len() == 1 { 3 } else { 1 });
        let Ok(connection) = Connection::open_with_timeout(self.addresses[0], patience) else {
            return Ok(());
        };
        let body = create.to_string();
        let Ok(mut stream) = Stream::open(connection, &Request::post("/v3/watch", body.as_bytes()))
        else {
            return Ok(());
        };
        self.told.lock().expect("no thread panics with the lock").lives += 1;
        loop {
            if self.stop.load(Ordering::Relaxed) {
                return Ok(());
            }
            match stream.message() {
                Ok(Some(line)) => self.hear(&line)?,
                Ok(None) | Err(_) => return Ok(()),
            }
        }
    }

    fn hear(&mut self, line: &[u8]) -> Result<(), Wrong> {
        let message: Value = serde_json::from_slice(line)
            .map_err(|error| Wrong(format!("{error}: {:?}", String::from_utf8_lossy(line))))?;
        let result = &message["result"];
        if result["canceled"] == Value::Bool(true) {
            return Err(Wrong(format!("canceled: {message}")));
        }
        let header = number(&result["header"]["revision"])
            .map_err(|trouble| Wrong(format!("{trouble:?}")))?;
        let events = result["events"].as_array().into_iter().flatten();
        let changes: Vec<Change> = events.map(change).collect::<Result<_, _>>()?;
        let Some(last) = changes.last().map(|change| change.revision) else { return Ok(()) };
        if last > header {
            return Err(Wrong(format!("revision {last} under a header of {header}")));
        }
        if changes[0].revision < self.next {
            return Err(Wrong(format!("told again of {:?}, {} is next", changes[0], self.next)));
        }
        self.next = last + 1;
        let mut told = self.told.lock().expect("no thread panics with the lock");
        told.changes.extend(changes);
        told.last = last;
        Ok(())
    }
}

/// The server sent something that it must not send.
struct Wrong(String);

fn change(event: &Value) -> Result<Change, Wrong> {
    let row = row(&event["kv"]).map_err(|trouble| Wrong(format!("{trouble:?}: {event}")))?;
    let deleted = event["type"] == "DELETE";
    Ok(Change { revision: row.mod_revision, key: row.key, value: (!deleted).then_some(row.value) })
}
