//! Compares the answers of Solder and etcd to the same random requests.
//!
//! ```text
//!   seed --> Caller --> one request --+--> etcd   --> answer --+
//!             |  ^                    +--> Solder --> answer --+--> difference
//!             |  +-- their current revision                    |
//!             +--> now and then a watch of the past of both ---+
//! ```
//!
//! The test needs an etcd: `ETCD=/usr/bin/etcd cargo test --test integration differential::`.
//! `SEED=7` begins with another round, `ROUNDS=100` makes more of them, and `STEPS=1000` longer
//! ones. `MEMBERS=3` sends the requests to followers of three. A difference is reported with the
//! seed of its round, which is enough to repeat it.
//!
//! Not compared: ids, the term, and the texts about malformed documents. Requests that Solder
//! refuses on purpose are not generated: keys over 1 KiB, and transactions nested over 16 deep.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{env, io};

use fastrand::Rng;
use test_support::cluster::Cluster;
use test_support::http::{Connection, Request};
use test_support::random::env_number;
use test_support::server::Server;
use test_support::skip;

use super::differential::caller::{Call, Caller};
use super::differential::judge::Said;

mod caller;
mod document;
mod judge;
mod watch;

/// After this many differences in one round, further ones rarely show anything new.
const DIFFERENCES_MAX: usize = 12;

#[test]
fn solder_answers_like_etcd() {
    let Some(etcd) = env::var_os("ETCD").map(PathBuf::from) else {
        skip::missing("ETCD=/path/to/etcd");
        return;
    };
    assert!(etcd.is_file(), "ETCD={}: no such file", etcd.display());
    let (first, rounds) = (env_number("SEED").unwrap_or(1), env_number("ROUNDS").unwrap_or(4_u64));
    let steps = env_number("STEPS").unwrap_or(400);
    let mut differences = Vec::new();
    for seed in first..first + rounds {
        differences.extend(round(&etcd, seed, steps));
    }
    assert!(
        differences.is_empty(),
        "{} differences:\n\n{}",
        differences.len(),
        differences.join("\n\n")
    );
}

/// Running servers of etcd and Solder.
struct Pair {
    addresses: [SocketAddr; 2],
    _servers: Vec<Server>,
    _clusters: Vec<Cluster>,
}

impl Pair {
    fn start(etcd: &Path) -> Pair {
        let members = env_number("MEMBERS").unwrap_or(1);
        let (mut servers, mut clusters) = (Vec::new(), Vec::new());
        if members == 1 {
            servers =
                vec![Server::new().binary(etcd.to_owned()).started(), Server::new().started()];
            let addresses = [servers[0].address(), servers[1].address()];
            return Pair { addresses, _servers: servers, _clusters: clusters };
        }
        let mut follower = |cluster: Cluster| {
            let place = cluster.follower();
            let address = cluster.address(place);
            clusters.push(cluster);
            address
        };
        let addresses = [
            follower(Cluster::with_binary(etcd.to_owned(), members)),
            follower(Cluster::with_voters(members)),
        ];
        Pair { addresses, _servers: servers, _clusters: clusters }
    }
}

/// Runs one pair of empty stores through `steps` requests. Returns the differences.
fn round(etcd: &Path, seed: u64, steps: u64) -> Vec<String> {
    println!("SEED={seed}");
    let pair = Pair::start(etcd);
    let mut links = pair.addresses.map(|address| Connection::open(address).expect("it serves"));
    let mut caller = Caller::new(Rng::with_seed(seed));
    let mut differences = Vec::new();
    for step in 0..steps {
        let call = caller.next();
        let [theirs, ours] = links.each_mut().map(|link| ask(link, &call));
        let ours = ours
            .unwrap_or_else(|error| panic!("SEED={seed}: {error}\n{}\n{}", call.path, call.body));
        let theirs = match theirs {
            Ok(said) => said,
            Err(error) => {
                println!(
                    "etcd did not survive (solder: {ours}): {error}\n{}\n{}",
                    call.path, call.body
                );
                break;
            }
        };
        caller.learn(&theirs);
        if let Some(what) = judge::difference(&call, &theirs, &ours) {
            let Call { path, body } = &call;
            differences.push(format!(
                "SEED={seed} step {step}: POST {path}\n  {body}\n  etcd:   {theirs}\n  solder: {ours}\n  {what}"
            ));
        }
        if step % 50 == 49 {
            let request = caller.watch();
            let [theirs, ours] = watch::histories(pair.addresses, &request);
            if theirs != ours {
                differences.push(format!(
                    "SEED={seed} step {step}: watch\n  {request}\n  etcd:   {theirs:#?}\n  solder: {ours:#?}"
                ));
            }
        }
        if differences.len() >= DIFFERENCES_MAX
            || theirs.revision() > 0 && theirs.revision() != ours.revision()
        {
            break;
        }
    }
    differences
}

fn ask(link: &mut Connection, call: &Call) -> io::Result<Said> {
    link.call(&Request::post(call.path, call.body.as_bytes())).map(|answer| Said::of(&answer))
}
