//! Sends the same random requests to etcd and to Solder, and compares their responses.
//!
//! ```text
//!   seed --> Generator --> request --+--> etcd   --> response --+
//!               ^                    +--> Solder --> response --+--> compare
//!               +---------------- etcd's revision --------------+
//! ```
//!
//! Every 50 requests, the test also opens the same random watch on both servers. It starts at an
//! old revision, and the past events that it receives are compared.
//!
//! The test needs etcd:
//! `ETCD=/usr/bin/etcd cargo test --test integration differential:: -- --include-ignored`.
//! `STEPS=1000` sets the number of requests for each seed, which is 400 by default. `MEMBERS=3`
//! starts two clusters, and sends the requests to a follower of each.

mod compare;
mod encoding;
mod generator;
mod watch;

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use test_support::http::{Connection, Request};
use test_support::random::{self, env_number};
use test_support::{Cluster, Server, require};

use self::compare::NormalizedResponse;
use self::generator::{Call, Generator};

/// After this many differences for one seed, further ones rarely show anything new.
const DIFFERENCES_MAX: usize = 12;

const STEPS_PER_WATCH: u64 = 50;

#[test]
#[ignore = "needs etcd"]
fn solder_responds_like_etcd() {
    let etcd_binary = require::etcd();

    for seed in random::seeds(1..13) {
        let (etcd, solder) = start_stores(&etcd_binary);

        let differences = find_differences(etcd.address(), solder.address(), seed);

        assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    }
}

/// A running, empty instance of etcd or Solder.
enum Store {
    Single(Box<Server>),
    Replicated(Box<Cluster>),
}

impl Store {
    fn address(&self) -> SocketAddr {
        match self {
            Store::Single(server) => server.address(),
            Store::Replicated(cluster) => cluster.address(cluster.follower()),
        }
    }
}

/// Starts etcd and Solder, and returns them in this order.
fn start_stores(etcd_binary: &Path) -> (Store, Store) {
    let members = env_number("MEMBERS").unwrap_or(1);
    if members == 1 {
        let etcd = Server::new().binary(etcd_binary.to_owned()).started();
        let solder = Server::new().started();
        (Store::Single(Box::new(etcd)), Store::Single(Box::new(solder)))
    } else {
        // `with_voters` is `with_binary` for the server under test, so the clusters are alike.
        let etcd = Cluster::with_binary(etcd_binary.to_owned(), members);
        let solder = Cluster::with_voters(members);
        (Store::Replicated(Box::new(etcd)), Store::Replicated(Box::new(solder)))
    }
}

/// Sends the requests of one seed to both servers, and describes each difference.
fn find_differences(etcd: SocketAddr, solder: SocketAddr, seed: u64) -> Vec<String> {
    let mut etcd_connection = Connection::open(etcd).unwrap();
    let mut solder_connection = Connection::open(solder).unwrap();
    let mut generator = Generator::new(seed);
    let mut differences = Vec::new();

    for step in 0..env_number::<u64>("STEPS").unwrap_or(400) {
        let call = generator.next_call();
        let expected = send(&mut etcd_connection, &call);
        let actual = send(&mut solder_connection, &call);
        let actual = actual.unwrap_or_else(|error| panic!("{call}\n  {error}"));
        let Ok(expected) = expected else {
            // Some malformed requests crash etcd, and then nothing is left to compare. That is not
            // Solder's fault, so the seed ends with the differences found so far.
            println!("etcd did not respond to {call}\n  solder: {actual}");
            break;
        };
        generator.observe(&expected);

        if let Some(difference) = compare::difference(&call, &expected, &actual) {
            differences.push(format!(
                "step {step}: {difference}: {call}\n  etcd:   {expected}\n  solder: {actual}"
            ));
        }
        if (step + 1).is_multiple_of(STEPS_PER_WATCH)
            && let Some(difference) = watch::difference(etcd, solder, &generator.next_watch())
        {
            differences.push(format!("step {step}: {difference}"));
        }

        // Once the revisions differ, every later response differs too. A response without a header,
        // such as an error, has the revision 0 and says nothing about that.
        let has_diverged = expected.revision() > 0 && expected.revision() != actual.revision();
        if has_diverged || differences.len() >= DIFFERENCES_MAX {
            break;
        }
    }
    differences
}

fn send(connection: &mut Connection, call: &Call) -> io::Result<NormalizedResponse> {
    let response = connection.call(&Request::post(call.path, call.body.as_bytes()))?;
    Ok(NormalizedResponse::new(&response))
}
