//! Closed-loop load generator for anything that serves the etcd v3 API, and for NATS.
//!
//! Every client keeps one request outstanding, so throughput and latency are measured together.
//! Prints one JSON object on standard output.
//!
//! The generator shares its cores with the server, so its own cost limits the measured rate. It
//! therefore runs on one thread, and implements the few parts of HTTP/1.1, HTTP/2 and protobuf that
//! it needs.

mod hpack;
mod http1;
mod http2;
mod load;
mod nats;
mod report;
mod request;
mod socket;
mod watch;

use std::process::ExitCode;
use std::time::Duration;

use request::Op;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A server that sends nothing for this long ends the run.
const TIMEOUT: Duration = Duration::from_secs(60);

const USAGE: &str = "\
Usage: loadgen [FLAGS]

Servers:   --endpoints HOST:PORT,..  --grpc  --nats  --channels N
Load:      --op put|get|get-stale|range|txn|mixed|fill|watch  --clients N  --range N
Duration:  --seconds N  --total N
Keys:      --keyspace N  --prefix TEXT  --key-size BYTES  --value-size BYTES  --seed N
Watches:   --watchers N  --watch-events N  --linger SECONDS";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Wire {
    Http,
    Grpc,
    Nats,
}

struct Plan {
    endpoints: Vec<String>,
    wire: Wire,
    op: Op,
    clients: usize,
    /// The number of connections that the gRPC or NATS clients share. Each HTTP client has its own
    /// connection.
    channels: usize,
    duration: Duration,
    /// If not 0, the run ends after this many requests instead of after `duration`.
    total: u64,
    keyspace: u64,
    key_size: usize,
    value_size: usize,
    /// The limit of a range request.
    range: u64,
    prefix: String,
    seed: u64,
    /// If not 0, the run measures deliveries to this many watchers.
    watchers: usize,
    watch_events: usize,
    /// How long the watchers stay connected at the end, so that the server's memory can be sampled.
    linger: Duration,
}

impl Default for Plan {
    fn default() -> Plan {
        Plan {
            endpoints: vec!["127.0.0.1:2379".into()],
            wire: Wire::Http,
            op: Op::Put,
            clients: 16,
            channels: 8,
            duration: Duration::from_secs(5),
            total: 0,
            keyspace: 10_000,
            key_size: 24,
            value_size: 128,
            range: 100,
            prefix: "bench/".into(),
            seed: 7,
            watchers: 0,
            watch_events: 200,
            linger: Duration::ZERO,
        }
    }
}

impl Plan {
    fn parse(mut args: impl Iterator<Item = String>) -> Result<Plan> {
        let mut plan = Plan::default();
        while let Some(arg) = args.next() {
            if arg == "--grpc" || arg == "--nats" {
                plan.wire = if arg == "--grpc" { Wire::Grpc } else { Wire::Nats };
                continue;
            }
            let (flag, value) = match arg.split_once('=') {
                Some((flag, value)) => (flag, value.to_owned()),
                None => (arg.as_str(), args.next().ok_or_else(|| format!("{arg} needs a value"))?),
            };
            plan.set(flag, &value).map_err(|error| format!("{flag} {value}: {error}"))?;
        }
        if plan.clients == 0 || plan.channels == 0 || plan.keyspace == 0 {
            return Err("--clients, --channels and --keyspace must be at least 1".into());
        }
        let is_put_or_get = matches!(plan.op, Op::Put | Op::Get | Op::Mixed | Op::Fill);
        if plan.wire == Wire::Nats && (!is_put_or_get || plan.watchers > 0) {
            return Err("--nats supports only put, get, mixed and fill".into());
        }
        Ok(plan)
    }

    fn set(&mut self, flag: &str, value: &str) -> Result<()> {
        match flag {
            "--endpoints" => self.endpoints = value.split(',').map(str::to_owned).collect(),
            "--op" if value == "watch" && self.watchers == 0 => self.watchers = 100,
            "--op" if value == "watch" => {}
            "--op" => self.op = Op::parse(value).ok_or("unknown operation")?,
            "--clients" => self.clients = value.parse()?,
            "--channels" => self.channels = value.parse()?,
            "--seconds" => self.duration = Duration::try_from_secs_f64(value.parse()?)?,
            "--total" => self.total = value.parse()?,
            "--keyspace" => self.keyspace = value.parse()?,
            "--key-size" => self.key_size = value.parse()?,
            "--value-size" => self.value_size = value.parse()?,
            "--range" => self.range = value.parse()?,
            "--prefix" => self.prefix = value.to_owned(),
            "--seed" => self.seed = value.parse()?,
            "--watchers" => self.watchers = value.parse()?,
            "--watch-events" => self.watch_events = value.parse()?,
            "--linger" => self.linger = Duration::try_from_secs_f64(value.parse()?)?,
            _ => return Err("unknown flag".into()),
        }
        Ok(())
    }

    /// Spreads connections over the endpoints.
    fn endpoint(&self, connection: usize) -> &str {
        &self.endpoints[connection % self.endpoints.len()]
    }
}

fn run() -> Result<String> {
    if std::env::args().any(|arg| arg == "--help" || arg == "-h") {
        return Ok(USAGE.to_owned());
    }

    let plan = Plan::parse(std::env::args().skip(1))?;
    let shared_connections = plan.channels.min(plan.clients);
    match (plan.watchers, plan.wire) {
        (0, Wire::Grpc) => load::run::<http2::Http2>(&plan, shared_connections),
        (0, Wire::Nats) => load::run::<nats::Nats>(&plan, shared_connections),
        (0, Wire::Http) => load::run::<http1::Http1>(&plan, plan.clients),
        _ => watch::run(&plan),
    }
}

fn main() -> ExitCode {
    match run() {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("loadgen: {error}");
            ExitCode::FAILURE
        }
    }
}
