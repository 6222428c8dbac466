//! A watch that survives restarts of its server: it reconnects, and resumes at its next revision.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use std::{io, mem, thread};

use serde_json::{Value, json};

use crate::client::{b64, number, parse_kv, prefix_end};
use crate::http::{Connection, Request, Stream};
use crate::wait::until_ok;

/// A watch may have to replay a long history after a restart.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(180);

const RECONNECT_DELAY: Duration = Duration::from_millis(10);

/// One event that the watch has received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub revision: i64,
    pub key: Vec<u8>,
    /// `None` if the key was deleted.
    pub value: Option<Vec<u8>>,
}

/// Collects the changes under a prefix in a background thread, until it is dropped.
pub struct ResumingWatch {
    shared: Arc<Shared>,
}

struct Shared {
    progress: Mutex<Progress>,
    should_stop: AtomicBool,
}

#[derive(Default)]
struct Progress {
    /// The changes that `wait_for_revision` has not returned yet.
    changes: Vec<Change>,
    /// The newest received revision. A new connection resumes at the next revision.
    last_revision: i64,
    connection_count: u64,
    /// Set if a server has broken the rules of the watch protocol.
    violation: Option<String>,
}

impl ResumingWatch {
    /// Watches the prefix from revision `start` on.
    pub fn new(address: SocketAddr, prefix: &[u8], start: i64) -> ResumingWatch {
        ResumingWatch::across(&[address], prefix, start)
    }

    /// Like [`ResumingWatch::new`], but moves to the next server when a connection closes or is
    /// silent.
    pub fn across(addresses: &[SocketAddr], prefix: &[u8], start: i64) -> ResumingWatch {
        let progress = Progress { last_revision: start - 1, ..Progress::default() };
        let shared = Arc::new(Shared {
            progress: Mutex::new(progress),
            should_stop: AtomicBool::new(false),
        });

        let reader = Reader {
            addresses: addresses.to_vec(),
            prefix: prefix.to_vec(),
            shared: shared.clone(),
        };
        thread::spawn(move || reader.run());
        ResumingWatch { shared }
    }

    /// Waits until the watch has received `revision` or a later one. Returns the changes since the
    /// last call, in the order of their arrival.
    #[track_caller]
    pub fn wait_for_revision(&mut self, revision: i64) -> Vec<Change> {
        until_ok(CATCH_UP_TIMEOUT, || {
            let mut progress = self.shared.progress();
            if let Some(violation) = &progress.violation {
                panic!("{violation}");
            }
            if progress.last_revision < revision {
                return Err(format!(
                    "the watch is at {}, not at {revision}",
                    progress.last_revision
                ));
            }
            Ok(mem::take(&mut progress.changes))
        })
    }

    /// Returns the newest revision that the watch has received.
    pub fn last_revision(&self) -> i64 {
        self.shared.progress().last_revision
    }

    /// Returns how often the watch has been opened on a server.
    pub fn connection_count(&self) -> u64 {
        self.shared.progress().connection_count
    }
}

impl Drop for ResumingWatch {
    fn drop(&mut self) {
        self.shared.should_stop.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    fn should_stop(&self) -> bool {
        self.should_stop.load(Ordering::Relaxed)
    }
}

/// The background thread.
struct Reader {
    addresses: Vec<SocketAddr>,
    prefix: Vec<u8>,
    shared: Arc<Shared>,
}

impl Reader {
    fn run(self) {
        for &address in self.addresses.iter().cycle() {
            if self.shared.should_stop() {
                return;
            }
            // Broken connections are expected. Only a wrong message ends the watch.
            if let Ok(stream) = self.open(address)
                && let Err(violation) = self.read(stream)
            {
                self.shared.progress().violation = Some(violation);
                return;
            }
            thread::sleep(RECONNECT_DELAY);
        }
    }

    fn open(&self, address: SocketAddr) -> io::Result<Stream> {
        let start_revision = self.shared.progress().last_revision + 1;
        let request = json!({"create_request": {
            "key": b64(&self.prefix),
            "range_end": b64(&prefix_end(&self.prefix)),
            "start_revision": start_revision.to_string(),
        }});

        // The watch reconnects after this much silence, and sooner if it has another server to try.
        let idle_timeout = Duration::from_secs(if self.addresses.len() == 1 { 3 } else { 1 });
        let connection = Connection::open_with_timeout(address, idle_timeout)?;
        let body = request.to_string();
        let stream = Stream::open(connection, &Request::post("/v3/watch", body.as_bytes()))?;

        self.shared.progress().connection_count += 1;
        Ok(stream)
    }

    /// Records messages until the connection ends. An error describes a protocol violation.
    fn read(&self, mut stream: Stream) -> Result<(), String> {
        while !self.shared.should_stop() {
            let Ok(Some(line)) = stream.message() else { break };
            let changes = parse_message(&line)?;
            let (Some(first), Some(last)) = (changes.first(), changes.last()) else { continue };

            let mut progress = self.shared.progress();
            // A watch must never deliver a revision twice, even after it has moved to another
            // server.
            if first.revision <= progress.last_revision {
                return Err(format!(
                    "received {first:?} after revision {}",
                    progress.last_revision
                ));
            }
            progress.last_revision = last.revision;
            progress.changes.extend(changes);
        }
        Ok(())
    }
}

fn parse_message(line: &[u8]) -> Result<Vec<Change>, String> {
    let message: Value = serde_json::from_slice(line)
        .map_err(|error| format!("{error}: {:?}", String::from_utf8_lossy(line)))?;
    let result = &message["result"];
    if result["canceled"] == true {
        return Err(format!("the server has canceled the watch: {message}"));
    }

    let header_revision =
        number(&result["header"]["revision"]).map_err(|error| format!("{error:?}"))?;
    let mut changes = Vec::new();
    for event in result["events"].as_array().into_iter().flatten() {
        let kv = parse_kv(&event["kv"]).map_err(|error| format!("{error:?}: {event}"))?;
        if kv.mod_revision > header_revision {
            return Err(format!("an event is newer than its header's {header_revision}: {event}"));
        }
        let value = (event["type"] != "DELETE").then_some(kv.value);
        changes.push(Change { revision: kv.mod_revision, key: kv.key, value });
    }
    Ok(changes)
}
