//! `solder mirror`: the copy becomes equal after every break, nothing is written twice, and no
//! other key is deleted.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use serde_json::{Value, json};
use test_support::client::{Client, b64};
use test_support::fault::Network;
use test_support::random::env_number;
use test_support::server::Server;
use test_support::skip;

use super::access::{kitchen, new_access};
use super::board::Board;
use super::running::{Running, assert_has};

fn url(board: &Board) -> String {
    format!("http://{}", board.0.address())
}

/// Value and version of each key below `s/`. Equal versions show that no change was left out or
/// repeated.
type Keys = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

fn keys(board: &Board) -> Option<Keys> {
    let rows = board.0.client().prefix(b"s/").ok()?.kvs;
    Some(rows.into_iter().map(|row| (row.key, (row.value, row.version))).collect())
}

fn values(board: &Board) -> String {
    board.ok(&["get", "--prefix", "s/"]).replace('\n', " ")
}

fn put_all(
    client: &mut Client,
    keys: impl Iterator<Item = String>,
    value: &str,
    lease: i64,
) -> bool {
    let put = |key: String| json!({"request_put": {"key": b64(key.as_bytes()), "value": b64(value.as_bytes()), "lease": lease}});
    client.call("/v3/kv/txn", &json!({"success": keys.map(put).collect::<Value>()})).is_ok()
}

fn mirror(source: &Board, target: &Board) -> Running {
    Running::start(&mut target.command(&["mirror", &url(source), "--prefix=s/"]))
}

fn compact(board: &Board) {
    board.ok(&["put", "elsewhere", ""]);
    board.ok(&["compaction", &board.revision().to_string()]);
}

#[test]
fn a_mirror_continues_and_after_a_compaction_sends_what_differs() {
    let (source, target) = (Board::new(), Board::new());
    let mut client = source.0.client();
    for part in 0..3 {
        assert!(put_all(&mut client, (0..128).map(|key| format!("s/many/{part}/{key}")), "x", 0));
    }
    client.put(b"s/many/largest", &vec![b'x'; 1_572_000]).expect("it fits");
    let two = [mirror(&source, &target), mirror(&source, &target)];
    two.iter().for_each(|one| one.says("mirroring"));
    assert!(values(&source) == values(&target));
    // Other writes of the target, between more transactions than the position remembers.
    target.ok(&["put", "s/own", "stays"]);
    for round in 0..40 {
        client.put(b"s/a", &[b'0' + round]).expect("it serves");
        two[0].until(|| {
            target
                .0
                .client()
                .get(b"s/a")
                .is_ok_and(|found| found.kvs.iter().any(|row| row.value == [b'0' + round]))
        });
        target.0.client().put(b"other", b"").expect("it serves");
    }
    drop(two);
    source.ok(&["del", "--prefix", "s/many/"]);
    for key in ["s/a", "s/a", "s/b", "s/c"] {
        source.ok(&["put", key, "1"]);
    }
    let again = mirror(&source, &target);
    again.until(|| values(&target) == "s/a 1 s/b 1 s/c 1 s/own stays ");
    assert_eq!(keys(&target).expect("it serves")[&b"s/a"[..]].1, 42);
    assert_eq!(again.stop(), Some(0));
    source.ok(&["del", "s/a"]);
    source.ok(&["put", "s/b", "2"]);
    compact(&source);
    let again = mirror(&source, &target);
    again.says("1 written, 1 deleted");
    assert_has(&again.errors(), "other clients wrote (1, such as \"s/own\")");
    assert_eq!(values(&target), "s/b 2 s/c 1 s/own stays ");
    drop(source);
    again.until(|| {
        target.condition("task-failed").is_some_and(|details| details.contains("mirror of \"s/\""))
    });
}

#[test]
fn a_prefix_has_one_source() {
    let (mut source, target) = (Board::new(), Board::new());
    source.ok(&["put", "s/a", "1"]);
    target.ok(&["put", "s/own", "2"]);
    let (from, back) = (url(&source), url(&target));
    let once = |more: &[&'static str]| [&["mirror", &from, "--once", "--prefix=s/"], more].concat();
    assert_has(&source.refused(&once(&["--overwrite"])), "are the same cluster");
    assert_has(&target.refused(&once(&[])), "already has keys");
    for side in [&source, &target] {
        side.ok(&["put", "s/both", "3"]);
    }
    target.ok(&once(&["--merge"]));
    source.ok(&["del", "s/both"]);
    target.ok(&once(&[]));
    assert_eq!(values(&target), "s/a 1 s/own 2 ");
    assert_has(&target.ok(&once(&["--overwrite"])), "0 written, 1 deleted");
    assert_has(
        &source.refused(&["mirror", &back, "--once", "--prefix=s/deeper/", "--overwrite"]),
        "only one source",
    );
    assert_has(&target.refused(&once(&["--to", "--overwrite"])), "only one source");
    assert_has(&target.refused(&["mirror", &from, "--once", "--overwrite"]), "from another mirror");
    // A new card with the same settings must not empty the only copy, even once its revision is as
    // high.
    source.0.kill();
    fs::remove_dir_all(source.0.data_dir()).expect("it is ours");
    source.0.start();
    for _ in 0..6 {
        assert_has(&target.refused(&once(&[])), "Nothing was changed");
        compact(&source);
    }
    assert_eq!(values(&target), "s/a 1 ");
}

#[test]
fn a_second_move_brings_back_what_has_expired_at_the_target() {
    let (source, target) = (Board::new(), Board::new());
    let mut client = source.0.client();
    client.call("/v3/lease/grant", &json!({"ID": 7, "TTL": 600})).expect("it serves");
    assert!(put_all(&mut client, ["s/leased".to_owned()].into_iter(), "1", 7));
    for _ in 0..2 {
        assert_has(&target.ok(&["mirror", &url(&source), "--once"]), "1 written");
        assert_eq!(values(&target), "s/leased 1 ");
        target.ok(&["lease", "revoke", "7"]);
        assert_eq!(values(&target), "");
    }
}

#[test]
fn an_access_to_the_prefix_is_enough_in_both_directions() {
    let (own, other) = (Board::new(), kitchen());
    let access = new_access(&other, &["--prefix", "s/"]);
    own.ok(&["put", "s/out/a", "1"]);
    other.ok(&["put", "s/in/b", "2"]);
    own.ok(&["mirror", "--to", &access, "--once", "--prefix=s/out/"]);
    own.ok(&["mirror", &access, "--once", "--prefix=s/in/"]);
    assert_eq!([values(&own), values(&other)], ["s/in/b 2 s/out/a 1 "; 2]);
    assert_has(
        &own.refused(&["mirror", &access, "--once", "--prefix=s/out/", "--overwrite"]),
        "only one source",
    );
    let denied = own.refused(&["mirror", &access, "--once", "--prefix=t/"]);
    assert!(denied.contains("permission denied") && !denied.contains("/access/"), "{denied}");
}

/// With `ETCD=path/to/etcd` that is the source. `ROUNDS=1000` moves 100 000 keys.
#[test]
fn a_store_moves_in_with_its_leases_while_it_is_written_to() {
    let source = env::var_os("ETCD")
        .map_or_else(Board::new, |etcd| Board(Server::new().binary(etcd.into()).started()));
    if env::var_os("ETCD").is_none() {
        skip::missing("ETCD=/path/to/etcd. Another Solder stands in as the source");
    }
    let parts = env_number("ROUNDS").unwrap_or(10);
    let (target, mut client) = (Board::new(), source.0.client());
    for part in 1..=parts {
        client.call("/v3/lease/grant", &json!({"ID": part, "TTL": 3600})).expect("it serves");
        assert!(put_all(
            &mut client,
            (0..100).map(|key| format!("s/{part}/{key}")),
            "value",
            part * (part % 2)
        ));
    }
    let once = || target.ok(&["mirror", &url(&source), "--once"]);
    let begun = Instant::now();
    thread::scope(|scope| {
        let moving = scope.spawn(once);
        for step in (0..1_000_000).take_while(|_| !moving.is_finished()) {
            client
                .put(format!("s/{}/0", step % parts).as_bytes(), step.to_string().as_bytes())
                .expect("it serves");
            client.delete(format!("s/{}/1", step % parts).as_bytes()).expect("it serves");
        }
        println!("{} in {:?}", moving.join().expect("it works"), begun.elapsed());
    });
    assert_has(&once(), &format!(", {parts} leases copied\n"));
    let all = |board: &Board| {
        let found = board
            .0
            .client()
            .call("/v3/kv/range", &json!({"key": b64(b"s/"), "range_end": b64(b"s0")}))
            .expect("it serves");
        found["kvs"]
            .as_array()
            .expect("keys")
            .iter()
            .map(|kv| json!([kv["key"], kv["value"], kv["lease"]]))
            .collect::<Vec<_>>()
    };
    assert!(all(&source) == all(&target));
    assert_has(&target.ok(&["lease", "keep-alive", "--once", "2"]), "TTL(3600)");
}

/// `ROUNDS=200` takes ten minutes.
#[test]
fn kills_and_partitions_of_both_sides() {
    let Some(net) = Network::create(2) else { return };
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let mut sides = [0, 1].map(|side| {
        Board(
            Server::in_dir(homes[side].path())
                .listen_at(net.address(side, 2379))
                .wrapper(net.wrapper(side)),
        )
    });
    sides.iter_mut().for_each(|side| side.0.start());
    let mut running = mirror(&sides[0], &sides[1]);
    running.says("mirroring");
    sides[1].ok(&["put", "s/own", ""]);
    let mut chance = fastrand::Rng::with_seed(1);
    for round in 0..env_number("ROUNDS").unwrap_or(6) {
        let (mut client, mut dice) =
            (sides[0].0.client().with_timeout(Duration::from_secs(1)), chance.fork());
        let ends = Instant::now() + Duration::from_secs(1);
        // Writes may fail: the source is compared as it is.
        let writer = thread::spawn(move || {
            for step in (0..2000).take_while(|_| Instant::now() < ends) {
                let part = format!("s/{round}/{}", dice.u8(..4));
                match dice.u8(..20) {
                    0 => drop(client.call(
                        "/v3/kv/deleterange",
                        &json!({"key": b64(b"s/"), "range_end": b64(part.as_bytes())}),
                    )),
                    kind => drop(put_all(
                        &mut client,
                        (0..if kind < 4 { 128 } else { 2 }).map(|key| format!("{part}/{key}")),
                        &step.to_string(),
                        0,
                    )),
                }
            }
        });
        thread::sleep(Duration::from_millis(chance.u64(..800)));
        let (fault, side) = (round % 6, round % 2);
        match fault {
            0 | 1 => sides[side].0.kill(),
            2 | 3 => net.unplug(side),
            _ => running.signal(rustix::process::Signal::KILL),
        }
        writer.join().expect("no panic");
        match fault {
            0 | 1 => sides[side].0.start(),
            2 | 3 => {
                // Some are shorter than the timeouts of a connection, and some longer.
                thread::sleep(Duration::from_millis(chance.u64(..10_000)));
                net.plug(side);
            }
            _ => {
                (fault == 5).then(|| compact(&sides[0]));
                running = mirror(&sides[0], &sides[1]);
            }
        }
        running.until(|| {
            let (Some(source), Some(mut target)) = (keys(&sides[0]), keys(&sides[1])) else {
                return false;
            };
            assert!(
                target.remove(&b"s/own"[..]).is_some(),
                "round {round}: the target's own key is gone"
            );
            // A comparison leaves versions out.
            let is_exact =
                |key: &[u8]| fault != 5 && key.starts_with(format!("s/{round}/").as_bytes());
            let is_copied = |(key, kept): (&Vec<u8>, &(Vec<u8>, i64))| {
                target
                    .get(key)
                    .is_some_and(|copy| copy.0 == kept.0 && (copy.1 == kept.1 || !is_exact(key)))
            };
            source.len() == target.len() && source.iter().all(is_copied)
        });
    }
}

#[test]
fn transactions_stay_whole_while_a_mirror_catches_up() {
    let (source, target) = (Board::new(), Board::new());
    source.ok(&["put", "s/first", ""]);
    mirror(&source, &target).says("mirroring");
    let mut client = source.0.client();
    for part in 0..20 {
        assert!(put_all(
            &mut client,
            (0..100).map(|key| format!("s/{part}/{key}")),
            &"x".repeat(2000),
            0
        ));
    }
    let running = mirror(&source, &target);
    running.until(|| !target.ok(&["get", "s/19/99"]).is_empty());
    for part in 0..20 {
        let rows =
            target.0.client().prefix(format!("s/{part}/").as_bytes()).expect("it serves").kvs;
        assert!(
            rows.len() == 100 && rows.iter().all(|row| row.mod_revision == rows[0].mod_revision),
            "transaction {part}"
        );
    }
}

#[test]
fn large_values_cross_a_slow_link_in_both_directions() {
    let Some(net) = Network::create(2) else { return };
    let homes = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let mut sides = [0, 1].map(|side| {
        Board(
            Server::in_dir(homes[side].path())
                .listen_at(net.address(side, 2379))
                .wrapper(net.wrapper(side)),
        )
    });
    sides.iter_mut().for_each(|side| side.0.start());
    for key in 0..4 {
        sides[0]
            .0
            .client()
            .put(format!("s/{key}").as_bytes(), &vec![b'x'; 400_000])
            .expect("it fits");
    }
    if !net.limit_bandwidth(0, "4mbit") {
        return skip::unsupported("the kernel cannot limit a link's rate");
    }
    // The four values take more than four seconds. At the source, the mirror sends them over the
    // link. At the target, it receives them.
    for side in [0, 1] {
        sides[1].ok(&["del", "--prefix", ""]);
        let mut command =
            sides[1].command(&["mirror", &url(&sides[0]), "--once", "--command-timeout=2s"]);
        let output = net.run_inside(side, || command.output()).expect("it starts");
        assert!(String::from_utf8_lossy(&output.stdout).contains("4 written"), "{output:?}");
    }
}

/// Forwards a connection, but blanks all renewals of a request except the first. etcd's gateway
/// loses them now and then.
fn forward_first_renewals(mut client: TcpStream, target: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(target)?;
    let (mut responses, mut back) = (server.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut responses, &mut back));
    let mut buffer = [0; 4096];
    while let length @ 1.. = client.read(&mut buffer)? {
        let request = &mut buffer[..length];
        if request.starts_with(b"POST /v3/lease/keepalive") {
            request
                .iter_mut()
                .skip_while(|byte| **byte != b'}')
                .skip(1)
                .for_each(|byte| *byte = b' ');
        }
        server.write_all(request)?;
    }
    server.shutdown(Shutdown::Both)
}

#[test]
fn an_unanswered_renewal_is_not_an_expired_lease() {
    let (source, target) = (Board::new(), Board::new());
    for id in 1..=5 {
        source
            .0
            .client()
            .call("/v3/lease/grant", &json!({"ID": id, "TTL": 600}))
            .expect("it serves");
    }
    let (listener, address) =
        (TcpListener::bind("127.0.0.1:0").expect("a port"), target.0.address());
    let proxy = format!("http://{}", listener.local_addr().expect("an address"));
    thread::spawn(move || {
        for client in listener.incoming().flatten().take(100) {
            thread::spawn(move || forward_first_renewals(client, address));
        }
    });
    let (status, output, errors) = source.run(&["mirror", "--to", &proxy, "--once"]);
    assert!(
        status == 0 && output.contains(", 5 leases copied\n") && errors.is_empty(),
        "{output}{errors}"
    );
}

/// The responses are those of etcd 3.5.30.
#[test]
fn errors_of_etcds_gateway_name_the_fix() {
    let common_name = "CommonName of client sending a request against gateway will be ignored and not used as expected";
    let http = |status: &str, body: &str| {
        format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let target = Board::new();
    for (response, advice) in [
        (http("404 Not Found", "404 page not found\n"), "--enable-grpc-gateway"),
        (http("400 Bad Request", common_name), "without a CN"),
        ("\0\0\x06\x04\0\0\0\0\0\0\x05\0\0\x40\0".to_owned(), "--listen-client-http-urls"),
        (String::new(), "--listen-client-http-urls"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = format!("http://{}", listener.local_addr().expect("an address"));
        let server = thread::spawn(move || {
            let mut socket = listener.accept().expect("a client").0;
            socket.read_exact(&mut [0; 16]).expect("a request");
            socket
                .write_all(response.as_bytes())
                .and_then(|()| socket.shutdown(Shutdown::Write))
                .expect("it is open");
            // The client may reset the connection.
            let _ = socket.read_to_end(&mut Vec::new());
        });
        assert_has(&target.refused(&["mirror", &address, "--once"]), advice);
        server.join().expect("no panic");
    }
}

#[test]
fn clusters_with_the_same_id_form_a_chain_but_no_cycle() {
    let boards = [(); 4].map(|()| Board::new());
    boards[0].ok(&["put", "s/a", "1"]);

    // The second round resumes each mirror.
    for _ in 0..2 {
        for pair in boards.windows(2) {
            pair[1].ok(&["mirror", &url(&pair[0]), "--once", "--prefix=s/"]);
        }
    }
    assert_eq!(values(&boards[3]), "s/a 1 ");

    let last = url(&boards[3]);
    for board in &boards[..3] {
        assert_has(
            &board.refused(&["mirror", &last, "--once", "--prefix=s/", "--overwrite"]),
            "only one source",
        );
    }
}
