//! Runs the golden scripts in `tests/core/scripts/watch` against a real hub and a fake store.
//!
//! A script is a series of blocks: commands, then `---`, then their expected output.
//! `UPDATE_GOLDENFILES=1` records the output.
//!
//! The *hub* tracks all watches of a member, and decides what to send to each client. A *stream* is
//! a client's connection, and carries any number of watches. The hub keeps recent events in a
//! *window* of 200 bytes. A watcher that needs older events gets them from a *scan* of the store's
//! history. An event counts as 10 bytes plus its value, and a message is full at 4 events.
//!
//! # Output
//!
//! | Example | Meaning |
//! |---|---|
//! | `7.2 a=x` | An event: the third change of revision 7 |
//! | `s ← watch=1 rev=7 [7.0 a=x]` | Stream `s` receives a message. `fragment`: the revision continues |
//! | `s waiting`, `hub wakes s` | The stream has no message yet; the hub tells it to try again |
//! | `hub → store scan=a from=2 watched=a..c` | The hub requests history, and names the keys to report |
//! | `… pinned_from=2` | The hub still needs this history, even if it is compacted |
//! | `store → hub events=2 through=3` | A scan result. `next=7.2`: it ends inside a revision |
//!
//! # Commands
//!
//! ```text
//! Clients
//!   open STREAM...
//!   close STREAM
//!   watch STREAM ID KEY [END] [start=REVISION] [prev_kv] [no_put] [no_delete] [notify=SECONDS]
//!   cancel STREAM ID
//!   request_progress STREAM    Requests a progress message for the whole stream.
//!   receive STREAM...          Prints the stream's messages until there are no more.
//!   receive_one STREAM...      Prints at most one message.
//!   stop_waiting STREAM        Tells the hub that the stream is not ready for messages.
//!
//! Store
//!   put KEY VALUE [size=BYTES]
//!   put_many KEY N [batched]   Writes N revisions. `batched` reports them to the hub together.
//!   delete KEY
//!   txn KEY=VALUE...           Writes one revision. The value `none` deletes the key.
//!   compact REVISION
//!   drop_pinned                Drops compacted history, even if the hub still needs it.
//!   scan_limit N               Sets the most events that one scan returns.
//!   publish_limit N            Sets the most events that the store reports for a write.
//!   pause_store                Delays scans until `resume_store`.
//!   resume_store
//!
//! Hub
//!   advance SECONDS            Advances the clock, and prints the hub's next timer.
//!   synced STREAM...           Prints whether the stream has received all its events.
//!   stats                      Prints the bytes of buffered events, and counts the watchers.
//! ```

use std::collections::BTreeMap;
use std::time::Duration;

use goldenscript::{Command, Context};
use solder_base::types::{Bytes, KeyRange, Revision};
use solder_mvcc::watch::{KeyInterest, Options, StreamId, WatchId, WatchRequest};

use super::event::Change;
use super::fake_store::Report;
use super::fixture::HubFixture;
use super::format;
use crate::raft::scripting::{Args, ScriptResult, run_scripts};

/// The id that etcd's protocol uses for a message to all watches of a stream.
const ALL_WATCHES: WatchId = WatchId(-1);

#[test]
fn scripts() {
    run_scripts::<WatchRunner>("tests/core/scripts/watch");
}

struct WatchRunner {
    fixture: HubFixture,
    streams: BTreeMap<String, StreamId>,
    is_store_paused: bool,
    now: Duration,
    /// The output of the current command.
    output: String,
}

impl Default for WatchRunner {
    fn default() -> WatchRunner {
        let options = Options {
            window_bytes_max: 200,
            message_events_max: 4,
            message_bytes_max: 1000,
            ..Options::default()
        };
        WatchRunner {
            fixture: HubFixture::new(options),
            streams: BTreeMap::new(),
            is_store_paused: false,
            now: Duration::ZERO,
            output: String::new(),
        }
    }
}

impl goldenscript::Runner for WatchRunner {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> ScriptResult<String> {
        let mut args = Args::new(command);
        self.execute(&command.name, &mut args)?;
        args.reject_rest()?;

        self.stabilize();
        Ok(std::mem::take(&mut self.output))
    }
}

impl WatchRunner {
    fn execute(&mut self, name: &str, args: &mut Args) -> ScriptResult {
        match name {
            // Clients
            "open" => self.open(args),
            "close" => self.close(args)?,
            "watch" => self.watch(args)?,
            "cancel" => self.cancel(args)?,
            "request_progress" => {
                let stream = self.stream(&args.required()?)?;
                self.fixture.hub.request_progress(stream, ALL_WATCHES);
            }
            "receive" => {
                for stream in args.rest() {
                    while self.receive_one(&stream)? {}
                }
            }
            "receive_one" => {
                for stream in args.rest() {
                    self.receive_one(&stream)?;
                }
            }
            "stop_waiting" => self.fixture.hub.stop_waiting(self.stream(&args.required()?)?),

            // Store
            "put" => self.put(args)?,
            "put_many" => self.put_many(args)?,
            "delete" => self.fixture.store.apply(vec![vec![change(&args.required()?, None)]]),
            "txn" => self.txn(args),
            "compact" => self.fixture.store.compact(Revision(args.required()?.parse()?)),
            "drop_pinned" => self.fixture.store.retention.drop_pin(),
            "scan_limit" => self.fixture.store.scan_limit = args.required()?.parse()?,
            "publish_limit" => self.fixture.store.publish_limit = args.required()?.parse()?,
            "pause_store" => self.is_store_paused = true,
            "resume_store" => {
                self.is_store_paused = false;
                self.execute_scan();
            }

            // Hub
            "advance" => self.advance(args)?,
            "synced" => self.print_synced(args)?,
            "stats" => self.print_stats(),

            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }

    fn print(&mut self, line: String) {
        self.output += &line;
        self.output.push('\n');
    }

    fn stream(&self, name: &str) -> ScriptResult<StreamId> {
        self.streams.get(name).copied().ok_or_else(|| format!("unknown stream {name}").into())
    }

    /// Lets the hub and the store communicate until both are idle. Returns the woken streams.
    fn stabilize(&mut self) -> Vec<StreamId> {
        loop {
            self.fixture.deliver_all_reports();
            if let Some(scan) = self.fixture.hub.scan() {
                self.print(format!("hub → store {}", format::scan(&scan)));
                self.fixture.scans.push_back(scan);
            }
            if self.is_store_paused || self.fixture.scans.is_empty() {
                break;
            }
            self.execute_scan();
        }

        let woken: Vec<StreamId> = self.fixture.hub.woken().into_iter().collect();
        for stream in &woken {
            let (name, _) = self.streams.iter().find(|(_, id)| *id == stream).unwrap();
            self.print(format!("hub wakes {name}"));
        }
        woken
    }

    /// Executes the oldest pending scan, and prints its result.
    fn execute_scan(&mut self) {
        let Some(scan) = self.fixture.scans.pop_front() else { return };
        self.fixture.store.execute(&scan);

        // A scan also tells the store which keys to report from now on, and which history to keep.
        // A scan that does only that has an empty `read`, and no events to print.
        let reads_history = scan.read != KeyInterest::default();
        let result = match self.fixture.store.reports.back() {
            Some(Report::Scanned(Ok(slice))) if reads_history => format::slice(slice),
            Some(Report::Scanned(Err(revision))) => format!("compacted={revision}"),
            _ => return,
        };
        self.print(format!("store → hub {result}"));
    }

    fn open(&mut self, args: &mut Args) {
        for name in args.rest() {
            self.streams.insert(name, self.fixture.hub.open_stream());
        }
    }

    fn close(&mut self, args: &mut Args) -> ScriptResult {
        let stream = self.streams.remove(&args.required()?).ok_or("unknown stream")?;
        self.fixture.hub.close_stream(stream);
        Ok(())
    }

    fn watch(&mut self, args: &mut Args) -> ScriptResult {
        let stream = self.stream(&args.required()?)?;
        let id = WatchId(args.required()?.parse()?);
        let key = args.required()?;
        let progress_notify = match args.named("notify") {
            Some(seconds) => Some(Duration::from_secs_f64(seconds.parse()?)),
            None => None,
        };

        let request = WatchRequest {
            start: Revision(args.named_or("start", 0)?),
            prev_kv: args.flag("prev_kv"),
            no_put: args.flag("no_put"),
            no_delete: args.flag("no_delete"),
            progress_notify,
            // With the flags removed, only the end of the range can be left.
            range: KeyRange::new(key.as_str(), args.optional().unwrap_or_default().as_str()),
        };
        self.fixture.hub.create(stream, id, request);
        Ok(())
    }

    fn cancel(&mut self, args: &mut Args) -> ScriptResult {
        let stream = self.stream(&args.required()?)?;
        let id = WatchId(args.required()?.parse()?);
        if !self.fixture.hub.cancel(stream, id) {
            self.print("Error: no such watch".to_owned());
        }
        Ok(())
    }

    /// Prints a stream's next message. Returns false if there is none, even after pending scans.
    fn receive_one(&mut self, name: &str) -> ScriptResult<bool> {
        let stream = self.stream(name)?;
        loop {
            if let Some(message) = self.fixture.hub.next_message(stream) {
                self.print(format!("{name} ← {}", format::message(&message)));
                return Ok(true);
            }

            self.print(format!("{name} waiting"));
            let woken = self.stabilize();
            if !woken.contains(&stream) {
                return Ok(false);
            }
        }
    }

    fn put(&mut self, args: &mut Args) -> ScriptResult {
        let key = args.required()?;
        let value = args.required()?;
        let size: usize = args.named_or("size", 0)?;

        let padded_value = format!("{value:.<size$}");
        self.fixture.store.apply(vec![vec![change(&key, Some(padded_value))]]);
        Ok(())
    }

    fn put_many(&mut self, args: &mut Args) -> ScriptResult {
        let key = args.required()?;
        let count: u32 = args.required()?.parse()?;
        let transactions = (0..count).map(|value| vec![change(&key, Some(value.to_string()))]);

        if args.flag("batched") {
            self.fixture.store.apply(transactions.collect());
        } else {
            for transaction in transactions {
                self.fixture.store.apply(vec![transaction]);
            }
        }
        Ok(())
    }

    fn txn(&mut self, args: &mut Args) {
        let mut changes = Vec::new();
        for (key, value) in args.all_named() {
            changes.push(change(&key, (value != "none").then_some(value)));
        }
        self.fixture.store.apply(vec![changes]);
    }

    fn advance(&mut self, args: &mut Args) -> ScriptResult {
        self.now += Duration::from_secs_f64(args.required()?.parse()?);
        self.fixture.hub.advance(self.now);

        if let Some(deadline) = self.fixture.hub.deadline() {
            self.print(format!("next timer at {}s", deadline.as_secs_f64()));
        }
        Ok(())
    }

    fn print_synced(&mut self, args: &mut Args) -> ScriptResult {
        for name in args.rest() {
            match self.fixture.hub.synced_revision(self.stream(&name)?) {
                Some(revision) => self.print(format!("{name} synced rev={revision}")),
                None => self.print(format!("{name} not synced")),
            }
        }
        Ok(())
    }

    fn print_stats(&mut self) {
        let hub = &self.fixture.hub;
        self.print(format!(
            "buffered_bytes={} watchers={} slow_watchers={}",
            hub.held_bytes(),
            hub.watchers(),
            hub.slow_watchers()
        ));
    }
}

fn change(key: &str, value: Option<String>) -> Change {
    Change { key: Bytes::from(key), value }
}
