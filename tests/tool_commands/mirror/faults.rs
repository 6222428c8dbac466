//! `solder mirror` copies the prefix `s/` from a source server to a target server, under crashes,
//! partitions and a slow link. Each server has its own network namespace, so these tests need root.
//!
//! After an interruption, the mirror *replays* the changes that it has missed. If the source has
//! compacted them, it *compares* all keys instead.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use fastrand::Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::client::{CallError, KeyValue, b64};
use test_support::fault::Network;
use test_support::random::env_number;
use test_support::wait::{self, TIMEOUT};
use test_support::{Client, Process, Server};

use super::{
    Batch, NO_LEASE, compact_history, mirror_once_with_flags, spawn_mirror, wait_for_event,
};

/// The positions of the two servers in the network.
const SOURCE: usize = 0;
const TARGET: usize = 1;

/// The mirror needs one operation of each transaction to save its position. So it must split a
/// transaction of this size in two, and a fault can strike between the parts.
const TXN_OPERATIONS_MAX: usize = 128;

/// A key that a client writes directly to the target. The mirror must never delete it.
const TARGET_ONLY_KEY: &str = "s/own";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// Kills the server at this position, `SOURCE` or `TARGET`.
    KillServer(usize),
    /// Disconnects the server at this position from the network.
    Unplug(usize),
    KillMirror,
    /// The source also compacts its history, so the next mirror must compare all keys.
    KillMirrorAndCompact,
}

/// Each round injects the next of these faults.
const FAULTS: [Fault; 6] = [
    Fault::KillServer(SOURCE),
    Fault::KillServer(TARGET),
    Fault::Unplug(SOURCE),
    Fault::Unplug(TARGET),
    Fault::KillMirror,
    Fault::KillMirrorAndCompact,
];

/// Starts the source and the target in a new network.
fn start_servers() -> (Network, [Server; 2]) {
    let source = Server::new();
    let target = Server::new();
    let net = Network::create(2);

    let start = |server: Server, position| {
        server.listen_at(net.address(position, 2379)).wrapper(net.wrapper(position)).started()
    };
    let servers = [start(source, SOURCE), start(target, TARGET)];
    (net, servers)
}

/// Two servers with a running mirror between them. The network is dropped last.
struct MirrorFixture {
    mirror: Process,
    servers: [Server; 2],
    net: Network,
}

impl MirrorFixture {
    fn start() -> MirrorFixture {
        let (net, servers) = start_servers();
        let mirror = spawn_mirror(&servers[SOURCE], &servers[TARGET]);
        wait_for_event(&mirror, "synced");
        servers[TARGET].cli().ok(["put", TARGET_ONLY_KEY, ""]);
        MirrorFixture { mirror, servers, net }
    }

    fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::KillServer(position) => self.servers[position].kill(),
            Fault::Unplug(position) => self.net.unplug(position),
            Fault::KillMirror | Fault::KillMirrorAndCompact => self.mirror.signal(Signal::KILL),
        }
    }

    fn repair(&mut self, fault: Fault, rng: &mut Rng) {
        match fault {
            Fault::KillServer(position) => self.servers[position].start(),
            Fault::Unplug(position) => {
                // Some partitions are shorter than the mirror's timeouts, and some are longer.
                thread::sleep(Duration::from_millis(rng.u64(..10_000)));
                self.net.plug(position);
            }
            Fault::KillMirror => self.restart_mirror(),
            Fault::KillMirrorAndCompact => {
                compact_history(&self.servers[SOURCE]);
                self.restart_mirror();
            }
        }
    }

    fn restart_mirror(&mut self) {
        self.mirror = spawn_mirror(&self.servers[SOURCE], &self.servers[TARGET]);
    }

    /// Checks that the target has exactly the source's keys and values, and still its own key.
    ///
    /// For the keys below `replayed_prefix`, the versions must be equal too. A key's version counts
    /// the puts since its creation, and each cluster counts for itself. So equal versions show that
    /// no put was skipped or repeated. Keys of earlier rounds are exempt, because a comparison may
    /// have copied them with a single put.
    fn check_target_equals_source(&self, replayed_prefix: Option<&str>) -> Result<(), String> {
        let source = read_keys(&self.servers[SOURCE]).map_err(|error| format!("{error:?}"))?;
        let mut target = read_keys(&self.servers[TARGET]).map_err(|error| format!("{error:?}"))?;
        assert!(
            target.remove(TARGET_ONLY_KEY).is_some(),
            "the mirror has deleted {TARGET_ONLY_KEY}"
        );

        if !source.keys().eq(target.keys()) {
            return Err("the two sides have different keys".to_owned());
        }
        for (key, original) in &source {
            let copy = &target[key];
            let is_replayed = replayed_prefix.is_some_and(|prefix| key.starts_with(prefix));
            if copy.value != original.value || (is_replayed && copy.version != original.version) {
                return Err(format!("{original:?} was copied as {copy:?}"));
            }
        }
        Ok(())
    }
}

fn read_keys(server: &Server) -> Result<BTreeMap<String, KeyValue>, CallError> {
    let mut keys = BTreeMap::new();
    for kv in server.client().get_prefix(b"s/")?.kvs {
        keys.insert(String::from_utf8(kv.key.clone()).unwrap(), kv);
    }
    Ok(keys)
}

/// Makes random writes below `prefix` for one second. Some also delete the keys of earlier rounds.
fn write_randomly(mut client: Client, prefix: &str, mut rng: Rng) {
    let deadline = Instant::now() + Duration::from_secs(1);
    for step in 0..2000 {
        if Instant::now() >= deadline {
            break;
        }
        let dir = format!("{prefix}{}", rng.u8(..4));
        let value = step.to_string();

        // A write may fail because of the fault. The check uses whatever the source has stored.
        let batch = |key_count| Batch { dir: &dir, key_count, value: &value, lease: NO_LEASE };
        let _ = match rng.u8(..20) {
            0 => delete_keys_before(&mut client, &dir),
            1..4 => batch(TXN_OPERATIONS_MAX).put(&mut client),
            _ => batch(2).put(&mut client),
        };
    }
}

fn delete_keys_before(client: &mut Client, end: &str) -> Result<Value, CallError> {
    client.call("/v3/kv/deleterange", &json!({"key": b64(b"s/"), "range_end": b64(end.as_bytes())}))
}

/// By default, each fault is injected once. The variable `ROUNDS` sets more rounds, and
/// `ROUNDS=200` takes ten minutes.
#[test]
#[ignore = "needs root"]
fn the_target_converges_after_kills_and_partitions_of_both_sides() {
    let mut fixture = MirrorFixture::start();
    let mut rng = Rng::with_seed(1);

    for round in 0..env_number("ROUNDS").unwrap_or(FAULTS.len()) {
        let fault = FAULTS[round % FAULTS.len()];
        let prefix = format!("s/{round}/");
        println!("round {round}: {fault:?}");

        // Inject the fault at a random moment during the writes.
        let client = fixture.servers[SOURCE].client().with_timeout(Duration::from_secs(1));
        let writer_rng = rng.fork();
        thread::scope(|scope| {
            scope.spawn(|| write_randomly(client, &prefix, writer_rng));
            thread::sleep(Duration::from_millis(rng.u64(..800)));
            fixture.inject(fault);
        });
        fixture.repair(fault, &mut rng);

        // A comparison copies only the latest value of a key, so the versions may differ.
        let is_replayed = fault != Fault::KillMirrorAndCompact;
        let replayed_prefix = if is_replayed { Some(prefix.as_str()) } else { None };
        wait::until_ok(TIMEOUT, || fixture.check_target_equals_source(replayed_prefix));
    }
}

#[test]
#[ignore = "needs root"]
fn large_values_cross_a_slow_link_in_both_directions() {
    let (net, [source, target]) = start_servers();
    for index in 0..4 {
        source.client().put(format!("s/{index}").as_bytes(), &vec![b'x'; 400_000]).unwrap();
    }
    // The values are 1.6 MB, or 17 Mbit in base64. At this rate they take over 4 s together, which
    // is twice the command's timeout of 2 s. One value alone fits within the timeout.
    net.limit_bandwidth(SOURCE, "4mbit");

    // On the source's machine, the mirror sends the values over the link. On the target's machine,
    // it receives them.
    for machine in [SOURCE, TARGET] {
        target.cli().ok("del --prefix ''");
        let cli = target.cli().wrapper(net.wrapper(machine));

        let result = cli.json(mirror_once_with_flags(&source, "--command-timeout=2s"));

        assert_eq!(result["written"], 4);
    }
}
