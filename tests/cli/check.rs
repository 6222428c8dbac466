//! `solder check perf`.

use serde_json::{Value, json};
use test_support::cluster::Cluster;
use test_support::server::Server;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::board::Board;
use super::scripted::{Reply, Scripted};
use super::trace::{run, spawn, three};

fn report(endpoint: impl ToString, flags: &str) -> (i32, Value) {
    let (status, output, errors) = run(endpoint, &format!("check perf -w json{flags}"));
    (status, serde_json::from_str(&output).unwrap_or_else(|_| panic!("{output}{errors}")))
}

fn board<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["boards"]
        .as_array()
        .and_then(|all| all.iter().find(|one| one["name"] == name))
        .expect(name)
}

#[test]
fn every_board_is_reported_even_without_a_quorum() {
    let mut cluster = Cluster::named(&["hall", "attic", "shed"]).bootstrap();
    cluster.move_leader_to(0);
    let hall = cluster.address("hall");
    until("round trips are measured", || {
        !board(&report(hall, "").1, "hall")["round_trip_ms"]["attic"].is_null()
    });
    // A quorum can commit all puts of a check during a single slow sync of the third board.
    let healthy = until_ok(TIMEOUT, || {
        let (status, healthy) = report(hall, "");
        assert_eq!((status, healthy["through"].as_str()), (0, Some("hall")), "{healthy}");
        let all_synced = ["hall", "attic", "shed"]
            .iter()
            .all(|name| !board(&healthy, name)["sync_ms"].is_null());
        if all_synced { Ok(healthy) } else { Err(healthy) }
    });
    for kind in ["put", "get"] {
        let [median, max] =
            ["median_ms", "slowest_ms"].map(|field| healthy[kind][field].as_f64().expect(field));
        assert!(0.0 < median && median <= max, "{healthy}");
    }
    for (name, role) in [("hall", "leader"), ("attic", "voter"), ("shed", "voter")] {
        let board = board(&healthy, name);
        assert!(board["role"] == role && board["version"] == env!("CARGO_PKG_VERSION"), "{board}");
        assert_eq!(board["arch"], std::env::consts::ARCH);
        for field in ["rss_kb", "sync_ms"] {
            assert!(board[field].is_number(), "{field}: {board}");
        }
    }

    cluster.kill("shed");
    let (status, text, _) = run(hall, "check perf");
    assert_eq!(status, 1, "{text}");
    assert!(text.contains(", median_ms ") && text.contains("\nshed: "), "{text}");

    cluster.kill("attic");
    let (status, blocked) = report(hall, "");
    assert!(
        status == 1 && blocked["put"]["error"].is_string() && blocked["get"]["error"].is_string(),
        "{blocked}"
    );
    assert!(board(&blocked, "hall")["rss_kb"].is_number(), "{blocked}");
    assert!(board(&blocked, "attic")["error"].is_string(), "{blocked}");
}

#[test]
fn earlier_syncs_do_not_hide_a_disk_that_has_stalled() {
    let (cluster, hold) = three("attic");
    hold.begin();
    cluster.put(0, "stalls", "1");
    hold.wait();
    let (_, report) = report(cluster.address("hall"), "");
    assert!(board(&report, "attic")["rss_kb"].is_number(), "{report}");
    assert!(board(&report, "attic")["sync_ms"].is_null(), "{report}");
    assert!(board(&report, "shed")["sync_ms"].is_number(), "{report}");
}

#[test]
fn a_failed_put_does_not_hide_the_latency_of_earlier_puts() {
    // This response is valid as a member list, a lease grant and a put.
    let success = Reply::Whole(200, json!({ "header": {}, "ID": "1", "TTL": "30" }).to_string());
    let failure = Reply::Whole(
        403,
        json!({ "code": 7, "message": "etcdserver: permission denied" }).to_string(),
    );
    let server = Scripted::new([vec![success; 10], vec![failure; 10]].concat());
    let (status, report) = report(server.address, "");
    let (put, get) = (&report["put"], &report["get"]);
    assert!(status == 1 && put["error"].is_string() && put["count"].as_u64() > Some(0), "{report}");
    assert!(put["median_ms"].is_number() && put["slowest_ms"].is_number(), "{report}");
    assert!(get["count"] == 0 && get.get("median_ms").is_none(), "{report}");
}

#[test]
fn the_check_writes_little_and_leaves_nothing() {
    let board = Board::new();
    board.ok(&["put", "solder-check-perf/mine", "old"]);
    let old = board.revision();
    board.ok(&["put", "solder-check-perf/mine", "new"]);
    board.ok(&["check", "perf"]);
    assert!((old + 3..=old + 102).contains(&board.revision()));
    assert_eq!(board.ok(&["get", "", "--prefix"]), "solder-check-perf/mine\nnew\n");
    assert_eq!(
        board.ok(&["get", "", "--prefix", &format!("--rev={old}")]),
        "solder-check-perf/mine\nold\n"
    );
    assert!(board.ok(&["lease", "list"]).starts_with("found 0 leases"));
}

#[test]
fn the_key_of_a_killed_check_has_a_short_lease() {
    let board = Board::new();
    let keys = || board.ok(&["get", "", "--prefix", "--keys-only"]).trim().to_owned();
    // The check may finish before it is killed. Then try again.
    until("a check is killed while its key exists", || {
        let mut check = spawn(board.0.address(), "check perf");
        let mut client = board.0.client();
        let all = json!({ "key": "AA==", "range_end": "AA==" });
        while check.try_wait().expect("a child").is_none()
            && client.call("/v3/kv/range", &all).expect("a range")["kvs"].is_null()
        {}
        check.kill().and_then(|()| check.wait()).expect("the check ends");

        // The check may have sent its revocation just before it died. A write waits for that.
        client.delete(b"missing").expect("a write");
        !keys().is_empty()
    });
    let lease = keys().replace("solder-check-perf/", "");
    let lease = board.ok(&["lease", "timetolive", "--keys", &lease]);
    assert!(lease.contains("TTL(30s)") && lease.contains(&keys()), "{lease}");
}

#[test]
fn missing_permissions_are_reported() {
    let board = Board(Server::new().args(["--bcrypt-cost=4"]).started());
    let at = board.0.address();
    for command in [
        "user add root:r",
        "user grant-role root root",
        "role add hall",
        "role grant-permission hall readwrite hall/ --prefix",
        "user add alice:secret",
        "user grant-role alice hall",
        "auth enable",
    ] {
        assert_eq!(run(at, command).0, 0, "{command}");
    }
    assert!(board.refused(&["check", "perf"]).contains("authentication is enabled"));
    let (status, denied) = report(at, " --user=alice:secret");
    assert!(
        status == 1 && denied["put"]["error"].to_string().contains("permission denied"),
        "{denied}"
    );
    let (status, allowed) = report(at, " --user=alice:secret --prefix=hall/");
    assert!(status == 0 && allowed["put"]["median_ms"].is_number(), "{allowed}");
    assert!(!format!("{denied}{allowed}").contains("secret"));
    assert!(board.ok(&["lease", "list", "--user=root:r"]).starts_with("found 0 leases"));
}

#[test]
fn similar_commands_get_advice() {
    let board = Board::new();
    for (command, advice) in [
        ("check config", "solder check-config"),
        ("check-conf", "check-config"),
        ("check datascale", "solder check perf"),
        ("check perf --load=s", "one light load"),
    ] {
        let (status, _, errors) = run(board.0.address(), command);
        assert!(status == 2 && errors.contains(advice), "{command}: {errors}");
    }
}
