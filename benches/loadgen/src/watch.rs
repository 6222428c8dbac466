//! One writer and many watchers of one key, over HTTP. Measures the time from the start of a put
//! until each watcher has the event.

use std::thread;
use std::time::Instant;

use base64::prelude::*;
use mio::Events;

use crate::http1::{Http1, write_post};
use crate::report::{self, Latencies};
use crate::request::{Op, Request, Value};
use crate::socket::{Connection, Protocol, Reactor, Socket};
use crate::{Plan, Result, TIMEOUT};

/// The most watchers that connect at once, so that the server's listen queue does not overflow.
const CONNECTING_MAX: usize = 100;

struct Watcher {
    socket: Socket,
    is_created: bool,
}

struct Fanout<'a> {
    reactor: Reactor,
    events: Events,
    /// A watcher's token is its index. The writer's token follows the last watcher's.
    watchers: Vec<Watcher>,
    writer: Connection<'a, Http1>,
    created: usize,
    /// The start of each put. A put's value is its index.
    puts: Vec<Instant>,
    responses: usize,
    deliveries: Latencies,
}

pub fn run(plan: &Plan) -> Result<String> {
    let mut fanout = Fanout {
        reactor: Reactor::new()?,
        events: Events::with_capacity(1024),
        watchers: Vec::new(),
        writer: Connection::new(plan.endpoint(0), plan.watchers),
        created: 0,
        puts: Vec::new(),
        responses: 0,
        deliveries: Latencies::default(),
    };
    let key = format!("{}watched", plan.prefix).into_bytes();
    for number in 0..plan.watchers {
        fanout.run_until(|fanout| number - fanout.created < CONNECTING_MAX)?;
        fanout.watch(plan.endpoint(number), &key)?;
    }
    fanout.run_until(|fanout| fanout.created == plan.watchers)?;
    let started = Instant::now();
    for number in 0..plan.watch_events {
        let value = Value::new(format!("{number:08}").into_bytes());
        fanout.puts.push(Instant::now());
        fanout
            .writer
            .protocol
            .request(0, &Request { op: Op::Put, key: &key, value: &value, limit: 0 });
        fanout.run_until(|fanout| fanout.responses > number)?;
    }
    let expected = plan.watchers * plan.watch_events;
    fanout.run_until(|fanout| fanout.deliveries.count() >= expected)?;
    let elapsed = started.elapsed();
    thread::sleep(plan.linger);
    Ok(report::object(&[
        ("op", report::string("watch")),
        ("wire", report::string("http")),
        ("watchers", plan.watchers.to_string()),
        ("connected", fanout.created.to_string()),
        ("events", plan.watch_events.to_string()),
        ("delivered", fanout.deliveries.count().to_string()),
        ("expected", expected.to_string()),
        ("seconds", report::seconds(elapsed)),
        ("deliveries_per_second", fanout.deliveries.per_second(elapsed)),
        ("ms", fanout.deliveries.percentiles()),
    ]))
}

impl Fanout<'_> {
    fn watch(&mut self, endpoint: &str, key: &[u8]) -> Result<()> {
        let mut socket = Socket::connect(endpoint, self.watchers.len(), &self.reactor)?;
        let body = format!(r#"{{"create_request":{{"key":"{}"}}}}"#, BASE64_STANDARD.encode(key));
        write_post(&mut socket.output, endpoint, "/v3/watch", &body);
        socket.flush()?;
        self.watchers.push(Watcher { socket, is_created: false });
        Ok(())
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<()> {
        let mut outcomes = Vec::new();
        loop {
            self.writer.flush(&self.reactor, &mut outcomes);
            if let Some((_, error)) = outcomes.pop() {
                error.map_or(Ok(()), Err)?;
                self.responses += 1;
            }
            if is_done(self) {
                return Ok(());
            }
            self.reactor.wait(&mut self.events, TIMEOUT)?;
            if self.events.is_empty() {
                let (created, delivered) = (self.created, self.deliveries.count());
                return Err(format!(
                    "timed out after {created} watchers and {delivered} deliveries"
                )
                .into());
            }
            for event in &self.events {
                let Some(watcher) = self.watchers.get_mut(event.token().0) else {
                    self.writer.read(event, &mut self.reactor, &mut outcomes);
                    continue;
                };
                watcher.socket.flush()?;
                watcher.socket.read(event, &mut self.reactor)?;
                self.created += usize::from(watcher.take_created()?);
                while let Some(number) = watcher.take_event()? {
                    self.deliveries
                        .record(self.puts.get(number).ok_or("an event without a put")?.elapsed());
                }
            }
        }
    }
}

impl Watcher {
    /// Returns true once, when the server has confirmed the watch.
    fn take_created(&mut self) -> Result<bool> {
        let input = &self.socket.input;
        if self.is_created {
            return Ok(false);
        }
        if input.get(9..12).is_some_and(|status| status != b"200") {
            return Err(format!("a watch was rejected: {}", String::from_utf8_lossy(input)).into());
        }
        self.is_created = after(input, b"\"created\"").is_some();
        Ok(self.is_created)
    }

    /// Returns the number in the next event's value. Events are small, so no HTTP chunk ends inside
    /// an event.
    fn take_event(&mut self) -> Result<Option<usize>> {
        let input = &mut self.socket.input;
        let Some(value) = after(input, b"\"value\":").and_then(|rest| after(rest, b"\"")) else {
            return Ok(None);
        };
        let Some(length) = value.iter().position(|byte| *byte == b'"') else { return Ok(None) };
        let number = String::from_utf8(BASE64_STANDARD.decode(&value[..length])?)?.parse()?;
        input.drain(..input.len() - value.len() + length);
        Ok(Some(number))
    }
}

/// Returns what follows the first occurrence of `needle`.
fn after<'a>(bytes: &'a [u8], needle: &[u8]) -> Option<&'a [u8]> {
    bytes
        .windows(needle.len())
        .position(|window| window == needle)
        .map(|at| &bytes[at + needle.len()..])
}
