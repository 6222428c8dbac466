//! Loads a running server, Solder or etcd, with puts or gets by etcd's JSON gateway, and prints how
//! long they take.
//!
//! `cargo bench --bench load -- 127.0.0.1:2379 put 16 60`: the server, `put` or `get`, the number
//! of clients, and seconds. Each client has one request outstanding. Clients take processor time,
//! too, so run them on another machine, or compare two servers on the same one.

use std::rc::Rc;
use std::time::{Duration, Instant};

use smol::LocalExecutor;
use solder_client::client::{Client, ClientError, Options};
use solder_client::rpc::{PutRequest, RangeRequest};

const KEYS: usize = 10_000;
const VALUE: [u8; 128] = [b'.'; 128];

fn main() {
    let words: Vec<String> =
        std::env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    let [server, kind, clients, seconds] = &words[..] else {
        return println!(
            "give SERVER put|get CLIENTS SECONDS, for example 127.0.0.1:2379 put 16 60"
        );
    };
    let number =
        |text: &String| text.parse::<u64>().unwrap_or_else(|error| panic!("{text}: {error}"));
    let options = Options::new(vec![server.parse().expect("a server")]);
    let (is_put, ends) = (kind == "put", Instant::now() + Duration::from_secs(number(seconds)));
    let executor = Rc::new(LocalExecutor::new());
    let clients: Vec<_> = (0..number(clients))
        .map(|seed| executor.spawn(load(Client::new(options.clone()), is_put, seed, ends)))
        .collect();
    let times = smol::block_on(executor.run(async {
        let mut times = Vec::new();
        for client in clients {
            times.extend(client.await.unwrap_or_else(|error| panic!("{error}")));
        }
        times
    }));
    report(times, number(seconds));
}

/// How long each request took.
async fn load(
    client: Client,
    is_put: bool,
    seed: u64,
    ends: Instant,
) -> Result<Vec<Duration>, ClientError> {
    let (mut rng, mut times) = (fastrand::Rng::with_seed(seed), Vec::new());
    while Instant::now() < ends {
        let key = format!("load/{:05}", rng.usize(0..KEYS)).into_bytes().into();
        let begun = Instant::now();
        if is_put {
            client
                .put(&PutRequest { key, value: VALUE.to_vec().into(), ..PutRequest::default() })
                .await?;
        } else {
            client.range(&RangeRequest { key, ..RangeRequest::default() }).await?;
        }
        times.push(begun.elapsed());
    }
    Ok(times)
}

fn report(mut times: Vec<Duration>, seconds: u64) {
    times.sort_unstable();
    let at = |part: f64| times.get((times.len() as f64 * part) as usize).or(times.last()).copied();
    let [median, late, longest] =
        [at(0.5), at(0.99), times.last().copied()].map(Option::unwrap_or_default);
    println!(
        "{} requests a second; median {median:.1?}, p99 {late:.1?}, longest {longest:.1?}",
        times.len() as u64 / seconds.max(1)
    );
}
