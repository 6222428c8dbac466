//! Keeps the state of heartbeat checks, and the deadlines for deregistration, across restarts.
//!
//! Both files are named `service-health.jsonl`. The last line about an instance counts:
//!
//! ```text
//!   {"id":"web","boot":"5be0cd19137e2179","uptime_ms":90000,"now_ms":60000,"checks":[...]}
//! ```
//!
//! - The *live* file is in systemd's `RUNTIME_DIRECTORY`, which is in memory. It has all deadlines.
//! - The *durable* file is in `past/`. Heartbeats must not wear the SD card, so this file gets all
//!   deadlines only at a clean stop. Otherwise it has those that this process has inherited.
//!
//! So after a power cut, or a crash without a live file, a timer starts again. But it does so only
//! once, because its new deadline counts as inherited. Nothing depends on the time of day.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{env, mem};

use serde::{Deserialize, Serialize};
use solder_base::blocking::{Unblocked, unblock};
use solder_base::signal::{finished, within};
use solder_base::system::write_atomic;
use solder_datadir::board::record;
use solder_datadir::clock;

use super::health::resume::{Restart, SavedCheck, SavedDeadlines, to_millis};
use super::monitor::Monitor;
use crate::handle::Response;

const FILE: &str = "service-health.jsonl";

/// A file is rewritten once it has twice the size of its last rewrite, and this much more.
const SLACK_BYTES: usize = 16 << 10;

/// How long a reboot is assumed to take. Without a clock, only this lower bound is known.
const REBOOT_TIME: Duration = Duration::from_secs(10);

/// How long a hanging disk may delay the start of the services.
const START_TIMEOUT: Duration = Duration::from_secs(1);

const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Limits the responses that wait while the disk hangs. Further responses are sent immediately.
const WAITING_MAX: usize = 256;

#[derive(Deserialize, Serialize)]
struct HealthLine {
    id: String,
    boot: String,
    uptime_ms: u64,
    /// The monitor's time at `uptime_ms`. The deadlines in `checks` have the same origin.
    now_ms: u64,
    checks: Vec<SavedCheck>,
}

impl HealthLine {
    /// The uptime at which the line was written, or `None` if that was before a reboot.
    fn uptime(&self) -> Option<Duration> {
        (self.boot == clock::boot_id()).then_some(Duration::from_millis(self.uptime_ms))
    }

    fn restart(&self) -> Restart {
        let age = self.uptime().map(|uptime| clock::uptime().saturating_sub(uptime));
        Restart {
            previous_now: Duration::from_millis(self.now_ms) + age.unwrap_or(REBOOT_TIME),
            is_reboot: age.is_none(),
        }
    }
}

pub(super) struct HealthFiles {
    data_dir: PathBuf,
    live: Option<HealthLog>,
    durable: HealthLog,
    writing: Option<Unblocked<io::Result<()>>>,
    /// Set while the durable file cannot be written.
    retry_at: Option<Instant>,
    after_this_write: Vec<Response>,
    after_next_write: Vec<Response>,
}

impl HealthFiles {
    pub(super) fn new(data_dir: &Path) -> HealthFiles {
        // This process may have inherited the variable from another service that has started it.
        let runtime_dir = env::var_os("RUNTIME_DIRECTORY").map(PathBuf::from);
        let runtime_dir = runtime_dir.filter(|dir| dir.ends_with("solder"));

        HealthFiles {
            data_dir: data_dir.to_owned(),
            live: runtime_dir.map(|dir| HealthLog::new(&dir, SavedDeadlines::All)),
            durable: HealthLog::new(&data_dir.join(record::DIR), SavedDeadlines::Inherited),
            writing: None,
            retry_at: None,
            after_this_write: Vec::new(),
            after_next_write: Vec::new(),
        }
    }

    /// Gives the monitor's instances the health that they had in the previous process.
    pub(super) async fn resume(&mut self, monitor: &mut Monitor) {
        let mut lines = self.durable.read();
        for (id, live) in self.live.iter_mut().flat_map(HealthLog::read) {
            if live.uptime() > lines.get(&id).and_then(HealthLine::uptime) {
                lines.insert(id, live);
            }
        }

        monitor.resume(|id| {
            let line = lines.remove(id)?;
            Some((line.restart(), line.checks))
        });

        // Save the inherited deadlines before any client relies on them.
        self.update(monitor);
        if self.writing.is_some() {
            within(START_TIMEOUT, self.wait()).await;
        }
    }

    /// Takes the monitor's changes, and starts to write them.
    pub(super) fn update(&mut self, monitor: &mut Monitor) {
        self.take_changes(monitor);

        let may_write =
            self.writing.is_none() && self.retry_at.is_none_or(|at| at <= Instant::now());
        if may_write && let Some(write) = self.durable.next_write(monitor) {
            let data_dir = self.data_dir.clone();
            self.writing = Some(unblock(move || write.run_in(&data_dir)));
            self.after_this_write = mem::take(&mut self.after_next_write);
        }

        if self.writing.is_none() {
            for response in mem::take(&mut self.after_next_write) {
                response.send();
            }
        }
    }

    /// Sends the response to a report, but only after any change of state is on disk.
    pub(super) fn respond_when_saved(&mut self, monitor: &mut Monitor, response: Response) {
        if self.take_changes(monitor) && self.after_next_write.len() < WAITING_MAX {
            self.after_next_write.push(response);
        } else {
            response.send();
        }
    }

    /// Writes the changes to the live file. Returns whether they also affect the durable file.
    fn take_changes(&mut self, monitor: &mut Monitor) -> bool {
        let updated = mem::take(&mut monitor.updated);

        if let Some(live) = &mut self.live {
            live.compare(monitor, &updated);
            if let Some(Err(error)) = live.next_write(monitor).map(HealthWrite::run) {
                live.warn(&error);
                // Outdated deadlines would fail healthy services after a crash.
                let _ = fs::remove_file(&live.path);
                self.live = None;
            }
        }
        self.durable.compare(monitor, &updated)
    }

    /// Waits until a write has finished. A report succeeds even if the disk is full. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        let result = finished(&mut self.writing).await;
        if let Err(error) = &result {
            if self.retry_at.is_none() {
                self.durable.warn(error);
            }
            self.durable.is_outdated = true;
        }
        self.retry_at = result.is_err().then(|| Instant::now() + RETRY_DELAY);

        for response in mem::take(&mut self.after_this_write) {
            response.send();
        }
    }

    /// Saves all deadlines before a stop, and then sends the response.
    pub(super) fn save_deadlines(&mut self, monitor: &mut Monitor, response: Response) {
        self.durable.deadlines = SavedDeadlines::All;
        self.retry_at = None;
        monitor.updated = monitor.instances().keys().cloned().collect();
        self.after_next_write.push(response);
    }
}

/// Tracks what one of the two files lacks.
struct HealthLog {
    path: PathBuf,
    deadlines: SavedDeadlines,
    /// The hash of the saved checks of each instance that has any.
    hashes: BTreeMap<Rc<str>, u64>,
    hasher: RandomState,
    unwritten: BTreeSet<Rc<str>>,
    /// The file must be rewritten even without a change.
    is_outdated: bool,
    /// How much may be appended before the next rewrite.
    spare_bytes: usize,
}

impl HealthLog {
    fn new(dir: &Path, deadlines: SavedDeadlines) -> HealthLog {
        HealthLog {
            path: dir.join(FILE),
            deadlines,
            hashes: BTreeMap::new(),
            hasher: RandomState::new(),
            unwritten: BTreeSet::new(),
            is_outdated: false,
            spare_bytes: 0,
        }
    }

    /// Skips torn and damaged lines.
    fn read(&mut self) -> BTreeMap<String, HealthLine> {
        let mut lines = BTreeMap::new();
        let Ok(file) = File::open(&self.path) else { return lines };

        for json in BufReader::new(file).split(b'\n').map_while(Result::ok) {
            self.is_outdated = true;
            match serde_json::from_slice::<HealthLine>(&json) {
                Ok(line) => {
                    lines.insert(line.id.clone(), line);
                }
                Err(error) => log::warn!("skipping a line of {}: {error}", self.path.display()),
            }
        }
        lines
    }

    fn saved_checks(&self, monitor: &Monitor, id: &str) -> Vec<SavedCheck> {
        let local = monitor.instances().get(id);
        local.map(|local| local.saved_checks(self.deadlines)).unwrap_or_default()
    }

    /// Notes which of these instances need a new line, and returns whether any does.
    fn compare(&mut self, monitor: &Monitor, ids: &BTreeSet<Rc<str>>) -> bool {
        let mut has_changed = false;
        for id in ids {
            let checks = self.saved_checks(monitor, id);
            let hash = (!checks.is_empty()).then(|| self.hasher.hash_one(&checks));
            let previous = match hash {
                Some(hash) => self.hashes.insert(id.clone(), hash),
                None => self.hashes.remove(id),
            };

            if previous != hash {
                self.unwritten.insert(id.clone());
                has_changed = true;
            }
        }

        // A rewrite is now shorter. This also bounds `unwritten` while the disk hangs.
        if self.unwritten.len() > self.hashes.len() {
            self.unwritten.clear();
            self.is_outdated = true;
        }
        has_changed
    }

    fn next_write(&mut self, monitor: &Monitor) -> Option<HealthWrite> {
        let unwritten = mem::take(&mut self.unwritten);
        if unwritten.is_empty() && !self.is_outdated {
            return None;
        }

        let path = self.path.clone();
        if mem::take(&mut self.is_outdated) || self.spare_bytes == 0 {
            let text: String = self.hashes.keys().map(|id| self.encode(monitor, id)).collect();
            self.spare_bytes = text.len() + SLACK_BYTES;
            return Some(HealthWrite { path, text, is_rewrite: true });
        }

        let text: String = unwritten.iter().map(|id| self.encode(monitor, id)).collect();
        self.spare_bytes = self.spare_bytes.saturating_sub(text.len());
        Some(HealthWrite { path, text, is_rewrite: false })
    }

    fn encode(&self, monitor: &Monitor, id: &str) -> String {
        let line = HealthLine {
            id: id.to_owned(),
            boot: clock::boot_id().to_owned(),
            uptime_ms: to_millis(clock::uptime()),
            now_ms: to_millis(monitor.now()),
            checks: self.saved_checks(monitor, id),
        };
        serde_json::to_string(&line).expect("a line always serializes") + "\n"
    }

    fn warn(&self, error: &io::Error) {
        let path = self.path.display();
        log::warn!("cannot write {path}: {error}. A restart may forget the health of services");
    }
}

struct HealthWrite {
    path: PathBuf,
    text: String,
    is_rewrite: bool,
}

impl HealthWrite {
    fn run(self) -> io::Result<()> {
        if self.is_rewrite {
            return write_atomic(&self.path, &self.text);
        }

        let mut file = OpenOptions::new().append(true).open(&self.path)?;
        file.write_all(self.text.as_bytes())?;
        file.sync_all()
    }

    /// Like `run`, for the durable file, whose directory may not exist yet.
    fn run_in(self, data_dir: &Path) -> io::Result<()> {
        if self.is_rewrite {
            record::create_dir(data_dir)?;
        }
        self.run()
    }
}
