//! Closed-loop load generator for anything that serves the etcd v3 API.
//!
//! Every client keeps one request outstanding, so throughput and latency are
//! measured together. Prints one JSON object on standard output.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::prelude::*;
use hdrhistogram::Histogram;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Op {
    Put,
    Get,
    GetStale,
    Range,
    Txn,
    Mixed,
    Fill,
}

#[derive(Clone)]
struct Plan {
    endpoints: Vec<String>,
    grpc: bool,
    op: Op,
    clients: usize,
    channels: usize,
    seconds: f64,
    total: u64,
    keyspace: u64,
    key_size: usize,
    value_size: usize,
    range: i64,
    prefix: String,
    seed: u64,
}

fn main() -> Result<(), Error> {
    let mut plan = Plan {
        endpoints: vec!["127.0.0.1:2379".into()],
        grpc: false,
        op: Op::Put,
        clients: 16,
        channels: 8,
        seconds: 5.0,
        total: 0,
        keyspace: 10_000,
        key_size: 24,
        value_size: 128,
        range: 100,
        prefix: "bench/".into(),
        seed: 7,
    };
    let mut watchers = 0usize;
    let mut watch_events = 200u64;
    let mut threads = 1usize;
    use lexopt::prelude::*;
    let mut args = lexopt::Parser::from_env();
    while let Some(arg) = args.next()? {
        match arg {
            Long("endpoints") => {
                plan.endpoints = args.value()?.string()?.split(',').map(str::to_owned).collect()
            }
            Long("grpc") => plan.grpc = true,
            Long("op") => {
                plan.op = match args.value()?.string()?.as_str() {
                    "put" => Op::Put,
                    "get" => Op::Get,
                    "get-stale" => Op::GetStale,
                    "range" => Op::Range,
                    "txn" => Op::Txn,
                    "mixed" => Op::Mixed,
                    "fill" => Op::Fill,
                    "watch" => {
                        if watchers == 0 {
                            watchers = 100
                        }
                        Op::Put
                    }
                    other => return Err(format!("unknown --op {other}").into()),
                }
            }
            Long("clients") => plan.clients = args.value()?.parse()?,
            Long("channels") => plan.channels = args.value()?.parse()?,
            Long("seconds") => plan.seconds = args.value()?.parse()?,
            Long("total") => plan.total = args.value()?.parse()?,
            Long("keyspace") => plan.keyspace = args.value()?.parse()?,
            Long("key-size") => plan.key_size = args.value()?.parse()?,
            Long("value-size") => plan.value_size = args.value()?.parse()?,
            Long("range") => plan.range = args.value()?.parse()?,
            Long("prefix") => plan.prefix = args.value()?.string()?,
            Long("seed") => plan.seed = args.value()?.parse()?,
            Long("watchers") => watchers = args.value()?.parse()?,
            Long("watch-events") => watch_events = args.value()?.parse()?,
            Long("threads") => threads = args.value()?.parse()?,
            _ => return Err(arg.unexpected().into()),
        }
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build()?;
    if watchers > 0 {
        runtime.block_on(watch_fanout(plan, watchers, watch_events))
    } else {
        runtime.block_on(load(plan))
    }
}

struct Tally {
    histogram: Histogram<u64>,
    /// The gets of a mixed load by themselves.
    gets: Histogram<u64>,
    errors: u64,
    last_error: Option<String>,
}

async fn load(plan: Plan) -> Result<(), Error> {
    let stop = Arc::new(AtomicBool::new(false));
    let issued = Arc::new(AtomicU64::new(0));
    let tally = Arc::new(Mutex::new(Tally {
        histogram: Histogram::new_with_bounds(1, 120_000_000, 3)?,
        gets: Histogram::new_with_bounds(1, 120_000_000, 3)?,
        errors: 0,
        last_error: None,
    }));
    let channels = if plan.grpc {
        let mut v = Vec::new();
        for i in 0..plan.channels.min(plan.clients).max(1) {
            let e = format!("http://{}", plan.endpoints[i % plan.endpoints.len()]);
            v.push(etcd_client::Client::connect([e], None).await?);
        }
        v
    } else {
        vec![]
    };
    let start = Instant::now();
    let mut tasks = Vec::new();
    for n in 0..plan.clients {
        let plan = plan.clone();
        let (stop, issued, tally) = (stop.clone(), issued.clone(), tally.clone());
        let grpc = if plan.grpc { Some(channels[n % channels.len()].clone()) } else { None };
        tasks.push(tokio::spawn(async move {
            let mut rng = fastrand::Rng::with_seed(plan.seed ^ (n as u64).wrapping_mul(0x9E37_79B9));
            let mut local = Histogram::<u64>::new_with_bounds(1, 120_000_000, 3).unwrap();
            let mut gets = local.clone();
            let mut errors = 0u64;
            let mut last_error = None;
            let mut client = match grpc {
                Some(c) => Client::Grpc(c),
                None => Client::Http(Http::new(plan.endpoints[n % plan.endpoints.len()].clone())),
            };
            let value: Vec<u8> = (0..plan.value_size).map(|_| rng.alphanumeric() as u8).collect();
            while !stop.load(Ordering::Relaxed) {
                let seq = issued.fetch_add(1, Ordering::Relaxed);
                if plan.total > 0 && seq >= plan.total {
                    break;
                }
                let k = if plan.op == Op::Fill { seq } else { rng.u64(0..plan.keyspace) };
                let key = make_key(&plan, k);
                let op = match plan.op {
                    Op::Mixed if rng.u8(0..10) < 8 => Op::Get,
                    Op::Mixed | Op::Fill => Op::Put,
                    op => op,
                };
                let t = Instant::now();
                let r = client.call(op, &key, &value, plan.range).await;
                match r {
                    Ok(()) => {
                        let us = t.elapsed().as_micros().max(1) as u64;
                        local.saturating_record(us);
                        if op == Op::Get {
                            gets.saturating_record(us);
                        }
                    }
                    Err(e) => {
                        errors += 1;
                        last_error = Some(e.to_string());
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                }
            }
            let mut t = tally.lock().unwrap();
            t.histogram.add(&local).unwrap();
            t.gets.add(&gets).unwrap();
            t.errors += errors;
            t.last_error = last_error.or(t.last_error.take());
        }));
    }
    if plan.total == 0 {
        tokio::time::sleep(Duration::from_secs_f64(plan.seconds)).await;
        stop.store(true, Ordering::Relaxed);
    }
    for t in tasks {
        t.await?;
    }
    let elapsed = start.elapsed().as_secs_f64();
    let t = tally.lock().unwrap();
    let h = &t.histogram;
    println!(
        "{}",
        serde_json::json!({
            "op": format!("{:?}", plan.op).to_lowercase(), "wire": if plan.grpc {"grpc"} else {"http"},
            "clients": plan.clients, "requests": h.len(), "errors": t.errors, "last_error": t.last_error,
            "seconds": round(elapsed), "per_second": (h.len() as f64 / elapsed).round(),
            "ms": {"p50": ms(h.value_at_quantile(0.5)), "p90": ms(h.value_at_quantile(0.9)),
                   "p99": ms(h.value_at_quantile(0.99)), "p999": ms(h.value_at_quantile(0.999)), "max": ms(h.max())},
            "ms_get": {"p50": ms(t.gets.value_at_quantile(0.5)), "p99": ms(t.gets.value_at_quantile(0.99)), "max": ms(t.gets.max())},
        })
    );
    Ok(())
}

/// One writer, many watchers of one key: time from the put's start until each watcher has the event.
async fn watch_fanout(plan: Plan, watchers: usize, events: u64) -> Result<(), Error> {
    let started = Arc::new(Mutex::new(vec![Instant::now(); events as usize]));
    let seen = Arc::new(AtomicU64::new(0));
    let ready = Arc::new(AtomicU64::new(0));
    let tally = Arc::new(Mutex::new(Histogram::<u64>::new_with_bounds(1, 120_000_000, 3)?));
    let key = format!("{}watched", plan.prefix).into_bytes();
    for n in 0..watchers {
        let (started, seen, ready, tally) = (started.clone(), seen.clone(), ready.clone(), tally.clone());
        let endpoint = plan.endpoints[n % plan.endpoints.len()].clone();
        let key = key.clone();
        tokio::spawn(async move {
            let mut s = TcpStream::connect(&endpoint).await.expect("connect");
            let body = format!(r#"{{"create_request":{{"key":"{}"}}}}"#, b64(&key));
            s.write_all(request("/v3/watch", &endpoint, &body).as_bytes()).await.expect("write");
            let mut buf = Vec::new();
            let mut chunk = [0u8; 4096];
            let mut created = false;
            loop {
                let n = s.read(&mut chunk).await.unwrap_or(0);
                if n == 0 {
                    return;
                }
                buf.extend_from_slice(&chunk[..n]);
                if !created && find(&buf, b"\"created\"").is_some() {
                    created = true;
                    ready.fetch_add(1, Ordering::SeqCst);
                    buf.clear();
                    continue;
                }
                // Values are the event's number, base64 of 8 digits, so each event shows as one "value":"..."
                while let Some(at) = find(&buf, b"\"value\":") {
                    let rest = &buf[at + 8..];
                    let Some(open) = rest.iter().position(|b| *b == b'"') else { break };
                    let Some(len) = rest[open + 1..].iter().position(|b| *b == b'"') else { break };
                    let raw = rest[open + 1..open + 1 + len].to_vec();
                    let number: Option<usize> = BASE64_STANDARD
                        .decode(&raw)
                        .ok()
                        .and_then(|v| String::from_utf8(v).ok())
                        .and_then(|v| v.parse().ok());
                    buf.drain(..at + 8 + open + 1 + len + 1);
                    if let Some(i) = number {
                        let t = started.lock().unwrap()[i];
                        tally.lock().unwrap().saturating_record(t.elapsed().as_micros().max(1) as u64);
                        seen.fetch_add(1, Ordering::SeqCst);
                    }
                }
            }
        });
        if n % 100 == 99 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    let deadline = Instant::now() + Duration::from_secs(60);
    while ready.load(Ordering::SeqCst) < watchers as u64 && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let connected = ready.load(Ordering::SeqCst);
    let mut client = Http::new(plan.endpoints[0].clone());
    let begin = Instant::now();
    for i in 0..events {
        started.lock().unwrap()[i as usize] = Instant::now();
        client.call(Op::Put, &key, format!("{i:08}").as_bytes(), 0).await?;
    }
    let want = connected * events;
    let deadline = Instant::now() + Duration::from_secs(30);
    while seen.load(Ordering::SeqCst) < want && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let elapsed = begin.elapsed().as_secs_f64();
    let h = tally.lock().unwrap();
    println!(
        "{}",
        serde_json::json!({
            "op": "watch", "wire": "http", "watchers": watchers, "connected": connected, "events": events,
            "delivered": seen.load(Ordering::SeqCst), "expected": want, "seconds": round(elapsed),
            "deliveries_per_second": (seen.load(Ordering::SeqCst) as f64 / elapsed).round(),
            "ms": {"p50": ms(h.value_at_quantile(0.5)), "p99": ms(h.value_at_quantile(0.99)), "max": ms(h.max())},
        })
    );
    Ok(())
}

// There is only one value per client, so its size does not matter.
#[allow(clippy::large_enum_variant)]
enum Client {
    Grpc(etcd_client::Client),
    Http(Http),
}

impl Client {
    async fn call(&mut self, op: Op, key: &[u8], value: &[u8], range: i64) -> Result<(), Error> {
        match self {
            Client::Http(c) => c.call(op, key, value, range).await,
            Client::Grpc(c) => {
                use etcd_client::*;
                match op {
                    Op::Get => drop(c.get(key, None).await?),
                    Op::GetStale => drop(c.get(key, Some(GetOptions::new().with_serializable())).await?),
                    Op::Range => {
                        let o = GetOptions::new().with_range(range_end(key)).with_limit(range);
                        drop(c.get(key, Some(o)).await?)
                    }
                    Op::Txn => {
                        let t = Txn::new()
                            .when([Compare::version(key, CompareOp::Greater, -1)])
                            .and_then([TxnOp::put(key, value, None)]);
                        drop(c.txn(t).await?)
                    }
                    _ => drop(c.put(key, value, None).await?),
                }
                Ok(())
            }
        }
    }
}

struct Http {
    endpoint: String,
    stream: Option<TcpStream>,
    buf: Vec<u8>,
}

impl Http {
    fn new(endpoint: String) -> Self {
        Http { endpoint, stream: None, buf: Vec::new() }
    }

    async fn call(&mut self, op: Op, key: &[u8], value: &[u8], range: i64) -> Result<(), Error> {
        let k = b64(key);
        let (path, body) = match op {
            Op::Get => ("/v3/kv/range", format!(r#"{{"key":"{k}"}}"#)),
            Op::GetStale => ("/v3/kv/range", format!(r#"{{"key":"{k}","serializable":true}}"#)),
            Op::Range => (
                "/v3/kv/range",
                format!(r#"{{"key":"{k}","range_end":"{}","limit":"{range}"}}"#, b64(&range_end(key))),
            ),
            Op::Txn => (
                "/v3/kv/txn",
                format!(
                    r#"{{"compare":[{{"key":"{k}","target":"VERSION","result":"GREATER","version":"-1"}}],"success":[{{"request_put":{{"key":"{k}","value":"{}"}}}}]}}"#,
                    b64(value)
                ),
            ),
            _ => ("/v3/kv/put", format!(r#"{{"key":"{k}","value":"{}"}}"#, b64(value))),
        };
        let r = self.exchange(path, &body).await;
        if r.is_err() {
            self.stream = None;
        }
        r
    }

    async fn exchange(&mut self, path: &str, body: &str) -> Result<(), Error> {
        if self.stream.is_none() {
            let s = TcpStream::connect(&self.endpoint).await?;
            s.set_nodelay(true)?;
            self.stream = Some(s);
        }
        let stream = self.stream.as_mut().unwrap();
        stream.write_all(request(path, &self.endpoint, body).as_bytes()).await?;
        self.buf.clear();
        let mut chunk = [0u8; 16384];
        loop {
            let n = stream.read(&mut chunk).await?;
            if n == 0 {
                return Err("connection closed".into());
            }
            self.buf.extend_from_slice(&chunk[..n]);
            let mut headers = [httparse::EMPTY_HEADER; 32];
            let mut head = httparse::Response::new(&mut headers);
            let httparse::Status::Complete(at) = head.parse(&self.buf)? else { continue };
            let mut length = None;
            let mut chunked = false;
            for h in head.headers.iter() {
                if h.name.eq_ignore_ascii_case("content-length") {
                    length = std::str::from_utf8(h.value)?.trim().parse::<usize>().ok();
                }
                if h.name.eq_ignore_ascii_case("transfer-encoding") {
                    chunked = true;
                }
            }
            let done = match length {
                Some(l) => self.buf.len() >= at + l,
                None if chunked => self.buf.ends_with(b"0\r\n\r\n"),
                None => return Err("neither content-length nor chunked".into()),
            };
            if done {
                return match head.code {
                    Some(200) => Ok(()),
                    c => Err(format!("status {c:?}: {}", String::from_utf8_lossy(&self.buf[at..])).into()),
                };
            }
        }
    }
}

fn request(path: &str, host: &str, body: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: {host}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn make_key(plan: &Plan, k: u64) -> Vec<u8> {
    let width = plan.key_size.saturating_sub(plan.prefix.len()).max(1);
    format!("{}{k:0width$}", plan.prefix).into_bytes()
}

/// The end of a range that reaches to the end of the benchmark's keys.
fn range_end(key: &[u8]) -> Vec<u8> {
    let mut end = key.to_vec();
    let slash = end.iter().position(|b| *b == b'/').unwrap_or(0);
    end[slash] += 1;
    end.truncate(slash + 1);
    end
}

fn find(hay: &[u8], needle: &[u8]) -> Option<usize> {
    hay.windows(needle.len()).position(|w| w == needle)
}

fn b64(v: &[u8]) -> String {
    BASE64_STANDARD.encode(v)
}

fn ms(us: u64) -> f64 {
    us as f64 / 1000.0
}

fn round(s: f64) -> f64 {
    (s * 1000.0).round() / 1000.0
}
