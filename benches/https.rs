//! Measures what https costs clients of a server in the same process: a put on a connection that
//! stays open, beside plain HTTP in the same run; a handshake; and the memory of an idle
//! connection.
//!
//! Run it with `cargo bench --bench https`. Only the ratios hold on another machine.

use std::rc::Rc;
use std::sync::{Arc, RwLock, mpsc};
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustls::pki_types::PrivatePkcs8KeyDer;
use smol::LocalExecutor;
use solder_base::tls::{FIXED_CLOCK, ServerTlsSettings, Trust};
use solder_client::client::{Client, Endpoint, Options, Security};
use solder_client::rpc::PutRequest;
use solder_node::member;
use solder_server::api::{self, Api};
use solder_server::http::{self, Listener};

const PUTS: u32 = 3000;
const ROUNDS: usize = 5;
const HANDSHAKES: u32 = 500;
const IDLE: usize = 500;

fn main() {
    let dir = tempfile::tempdir().expect("room");
    let port = serve(dir.path().join("data"));
    let plain: Endpoint = format!("127.0.0.1:{port}").parse().expect("an endpoint");
    let security = Security::new(&Trust::Any, None, None).expect("no files");
    let secure: Endpoint = format!("https://127.0.0.1:{port}").parse().expect("an endpoint");
    let secure = secure.secured(&Arc::new(security));
    let made =
        async_io::block_on(client(&plain).access_new(&solder_client::rpc::AccessNewRequest {
            name: "bench".into(),
            ..Default::default()
        }));
    let url = made.expect("it serves").url;
    let secret = url.split(['#', '.']).find(|part| part.len() == 32).expect("a secret").to_owned();
    let security =
        Security::new(&Trust::Any, None, Some(format!("Bearer bench.{secret}"))).expect("no files");
    let secure = secure.secured(&Arc::new(security));

    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (times, endpoint) in times.iter_mut().zip([&plain, &secure]) {
            times.push(puts(endpoint));
        }
    }
    let [http, https] = times.map(|mut times| {
        times.sort();
        times[ROUNDS / 2]
    });
    for (name, of) in [("time", 0), ("CPU, both sides", 1)] {
        let [http, https] = [http, https].map(|measured: [Duration; 2]| measured[of]);
        println!(
            "put, {name}: plain HTTP {http:?}, https {https:?}, {:.2} times",
            https.as_secs_f64() / http.as_secs_f64()
        );
    }
    let begun = Instant::now();
    for _ in 0..HANDSHAKES {
        async_io::block_on(client(&secure).certificates()).expect("it serves");
    }
    println!("connection with handshake, both sides  {:?}", begun.elapsed() / HANDSHAKES);
    for (name, endpoint) in [("plain HTTP", &plain), ("https", &secure)] {
        println!("idle connection, both sides, {name}  {} bytes", idle(endpoint));
    }
}

fn client(endpoint: &Endpoint) -> Client {
    Client::new(Options::new(vec![endpoint.clone()]))
}

/// The time of one put, and the processor's.
fn puts(endpoint: &Endpoint) -> [Duration; 2] {
    let client = client(endpoint);
    let request =
        PutRequest { key: b"key".into(), value: vec![7; 128].into(), ..PutRequest::default() };
    async_io::block_on(client.put(&request)).expect("it serves");
    let (begun, cpu) = (Instant::now(), cpu());
    for _ in 0..PUTS {
        async_io::block_on(client.put(&request)).expect("it serves");
    }
    [begun.elapsed() / PUTS, (self::cpu() - cpu) / PUTS]
}

/// The processor time of this process.
fn cpu() -> Duration {
    let stat = fs::read_to_string("/proc/self/stat").expect("Linux");
    let fields: Vec<&str> = stat.rsplit(") ").next().expect("a name").split(' ').collect();
    let ticks = |place: usize| fields[place].parse::<u64>().expect("a number");
    Duration::from_millis((ticks(11) + ticks(12)) * 1000 / rustix::param::clock_ticks_per_second())
}

/// Anonymous memory of one connection that has had a request.
fn idle(endpoint: &Endpoint) -> u64 {
    let before = anonymous_bytes();
    let clients: Vec<Client> = (0..IDLE).map(|_| client(endpoint)).collect();
    for client in &clients {
        async_io::block_on(client.status()).expect("it serves");
    }
    let after = anonymous_bytes();
    drop(clients);
    after.saturating_sub(before) / IDLE as u64
}

fn anonymous_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") * 1024
}

/// Serves in a thread until the process ends. Gives the port.
fn serve(data: std::path::PathBuf) -> u16 {
    let (told, tells) = mpsc::channel();
    thread::spawn(move || {
        let key = rcgen::KeyPair::generate().expect("chance");
        let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
        let chain = vec![params.self_signed(&key).expect("a certificate").der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        let config = ServerTlsSettings {
            chain,
            key,
            client_authorities: Vec::new(),
            policy: Default::default(),
        }
        .config(FIXED_CLOCK)
        .expect("they fit");
        let certificate = Some(Arc::new(RwLock::new(Some(config))));
        let mut options = member::Options::new(data);
        options.https.pin = Some([0; 32]);
        let (member, engine) = member::open(options).expect("an empty directory").start(None);
        let executor = Rc::new(LocalExecutor::new());
        let inner = executor.clone();
        let serving = executor.spawn(async move {
            member.ready().await;
            let listener = Listener::bind(([127, 0, 0, 1], 0).into(), false).expect("a free port");
            told.send(listener.address().port()).expect("it is awaited");
            let api = Rc::new(Api::new(member, api::Options::default()));
            let options = http::Options { certificate, ..http::Options::default() };
            http::serve(vec![listener], options, api, inner, std::future::pending()).await;
        });
        let ended = smol::block_on(executor.run(engine));
        drop(serving);
        ended.expect("it goes on");
    });
    tells.recv().expect("it serves")
}
