//! Runs clients that each send a request as soon as the previous request has a response.

use std::collections::VecDeque;
use std::io::Write;
use std::time::{Duration, Instant};

use mio::Events;

use crate::report::{self, Latencies};
use crate::request::{Op, Request, Value};
use crate::socket::{Connection, Outcome, Protocol, Reactor};
use crate::{Plan, Result, TIMEOUT};

/// Keeps a client from spinning while the server is down.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(5);

struct Client {
    random: fastrand::Rng,
    value: Value,
    /// The operation and the start of the outstanding request.
    op: Op,
    started: Instant,
}

#[derive(Default)]
struct Tally {
    successes: Latencies,
    /// Only the gets, which matters for a mixed load.
    gets: Latencies,
    errors: u64,
    last_error: Option<String>,
}

struct Load<'a, P> {
    plan: &'a Plan,
    reactor: Reactor,
    /// Client `n` uses connection `n % connections.len()`.
    connections: Vec<Connection<'a, P>>,
    clients: Vec<Client>,
    /// The number of clients that have not finished.
    running: usize,
    /// Clients that wait after an error, and until when.
    paused: VecDeque<(Instant, usize)>,
    outcomes: Vec<Outcome>,
    started: Instant,
    issued: u64,
    key: Vec<u8>,
    tally: Tally,
}

pub fn run<P: Protocol>(plan: &Plan, connections: usize) -> Result<String> {
    let mut load = Load::<P> {
        plan,
        reactor: Reactor::new()?,
        connections: (0..connections)
            .map(|number| Connection::new(plan.endpoint(number), number))
            .collect(),
        clients: (0..plan.clients).map(|number| Client::new(plan, number)).collect(),
        running: plan.clients,
        paused: VecDeque::new(),
        outcomes: Vec::new(),
        started: Instant::now(),
        issued: 0,
        key: Vec::new(),
        tally: Tally::default(),
    };
    load.paused.extend((0..plan.clients).map(|client| (load.started, client)));
    load.run()?;
    Ok(load.tally.report(plan, load.started.elapsed()))
}

impl Client {
    fn new(plan: &Plan, number: usize) -> Client {
        let mut random =
            fastrand::Rng::with_seed(plan.seed ^ (number as u64).wrapping_mul(0x9E37_79B9));
        let value = Value::new((0..plan.value_size).map(|_| random.alphanumeric() as u8).collect());
        Client { random, value, op: plan.op, started: Instant::now() }
    }
}

impl<P: Protocol> Load<'_, P> {
    fn run(&mut self) -> Result<()> {
        let mut events = Events::with_capacity(1024);
        while self.running > 0 {
            let pause = self
                .paused
                .front()
                .map(|(until, _)| until.saturating_duration_since(Instant::now()));
            self.reactor.wait(&mut events, pause.unwrap_or(TIMEOUT))?;
            if events.is_empty() && pause.is_none() {
                return Err(format!("no response for {TIMEOUT:?}").into());
            }
            for event in &events {
                let connection = event.token().0;
                self.connections[connection].read(event, &mut self.reactor, &mut self.outcomes);
                self.handle_outcomes();
                self.flush(connection);
            }
            while let Some(&(_, client)) =
                self.paused.front().filter(|(until, _)| *until <= Instant::now())
            {
                self.paused.pop_front();
                self.issue(client, Instant::now());
                self.flush(client % self.connections.len());
            }
        }
        Ok(())
    }

    fn flush(&mut self, connection: usize) {
        self.connections[connection].flush(&self.reactor, &mut self.outcomes);
        self.handle_outcomes();
    }

    fn handle_outcomes(&mut self) {
        while let Some((number, error)) = self.outcomes.pop() {
            let (now, client) = (Instant::now(), &self.clients[number]);
            if error.is_some() {
                self.tally.errors += 1;
                self.tally.last_error = error;
                self.paused.push_back((now + PAUSE_AFTER_ERROR, number));
                continue;
            }
            self.tally.successes.record(now - client.started);
            if client.op == Op::Get {
                self.tally.gets.record(now - client.started);
            }
            self.issue(number, now);
        }
    }

    /// Queues the client's next request, unless the run is over.
    fn issue(&mut self, number: usize, now: Instant) {
        let (plan, client) = (self.plan, &mut self.clients[number]);
        let is_over = if plan.total > 0 {
            self.issued >= plan.total
        } else {
            now - self.started >= plan.duration
        };
        if is_over {
            self.running -= 1;
            return;
        }
        let key =
            if plan.op == Op::Fill { self.issued } else { client.random.u64(0..plan.keyspace) };
        self.issued += 1;
        let width = plan.key_size.saturating_sub(plan.prefix.len());
        self.key.clear();
        write!(self.key, "{}{key:0width$}", plan.prefix).expect("a Vec accepts every write");
        client.op =
            if plan.op == Op::Mixed && client.random.u8(0..10) < 8 { Op::Get } else { plan.op };
        client.started = now;
        let request =
            Request { op: client.op, key: &self.key, value: &client.value, limit: plan.range };
        let connection = number % self.connections.len();
        self.connections[connection].protocol.request(number, &request);
    }
}

impl Tally {
    fn report(&mut self, plan: &Plan, elapsed: Duration) -> String {
        report::object(&[
            ("op", report::string(&format!("{:?}", plan.op).to_lowercase())),
            ("wire", report::string(&format!("{:?}", plan.wire).to_lowercase())),
            ("clients", plan.clients.to_string()),
            ("requests", self.successes.count().to_string()),
            ("errors", self.errors.to_string()),
            ("last_error", self.last_error.as_deref().map_or("null".into(), report::string)),
            ("seconds", report::seconds(elapsed)),
            ("per_second", self.successes.per_second(elapsed)),
            ("ms", self.successes.percentiles()),
            ("ms_get", self.gets.percentiles()),
        ])
    }
}
