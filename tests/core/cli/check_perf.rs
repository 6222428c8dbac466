//! `solder check perf`, which times a few puts and gets, and reports measurements of each board.
//!
//! The check writes one temporary key, which has a lease. In its JSON report, `through` is the
//! board that received the requests, `sync_ms` is a board's time for a WAL sync during the check,
//! and `rss_kb` is a board's memory use.

use serde_json::{Value, json};
use test_support::golden::assert_message;
use test_support::server::free_address;
use test_support::{Cli, Cluster, Server, assert_contains, wait};

use super::helpers::EXIT_PARSE_ERROR;
use super::inspect::current_revision;
use super::mock_server::{MockServer, Reply};
use super::trace::cluster_with_blockable_wal;

const BOARDS: [&str; 3] = ["hall", "attic", "shed"];

/// The prefix of the key that the check writes. The rest of the key is the ID of its lease.
const KEY_PREFIX: &str = "solder-check-perf/";

/// Runs a check that must exit with status 1, and returns its JSON report.
#[track_caller]
fn failed_report(cli: &Cli) -> Value {
    let output = cli.run("check perf -w json");
    assert_eq!(output.code, Some(1), "{output:?}");
    output.json()
}

/// Returns the part of a report that describes one board.
#[track_caller]
fn board<'a>(report: &'a Value, name: &str) -> &'a Value {
    let boards = report["boards"].as_array().unwrap();
    boards.iter().find(|board| board["name"] == name).unwrap()
}

/// Repeats the check until it has measured a round trip to `attic`, and a sync on every board.
fn wait_for_complete_report(cli: &Cli) -> Value {
    wait::until("round trips are measured", || {
        let report = cli.run("check perf -w json").json();
        !board(&report, "hall")["round_trip_ms"]["attic"].is_null()
    });

    // A quorum can commit all puts of a check during a single slow sync of the third board. That
    // board then has no `sync_ms`, so try again.
    wait::until_ok(wait::TIMEOUT, || {
        let report = cli.json("check perf");
        let all_synced = BOARDS.iter().all(|name| !board(&report, name)["sync_ms"].is_null());
        if all_synced { Ok(report) } else { Err(report) }
    })
}

fn assert_describes_healthy_cluster(report: &Value) {
    assert_eq!(report["through"], "hall", "{report}");

    for operation in ["put", "get"] {
        let median = report[operation]["median_ms"].as_f64().unwrap();
        let slowest = report[operation]["slowest_ms"].as_f64().unwrap();
        assert!(0.0 < median && median <= slowest, "{report}");
    }

    for (name, role) in [("hall", "leader"), ("attic", "voter"), ("shed", "voter")] {
        let board = board(report, name);
        assert_eq!(board["role"], role);
        assert_eq!(board["version"], env!("CARGO_PKG_VERSION"));
        assert_eq!(board["arch"], std::env::consts::ARCH);
        assert!(board["rss_kb"].is_number(), "{board}");
        assert!(board["sync_ms"].is_number(), "{board}");
    }
}

#[test]
#[ignore = "slow"]
fn reports_every_board_even_without_a_quorum() {
    let mut cluster = Cluster::named(&BOARDS).bootstrap();
    let hall = 0;
    cluster.move_leader_to(hall);
    let cli = cluster.cli("hall");
    assert_describes_healthy_cluster(&wait_for_complete_report(&cli));

    // With one board offline, the check fails but still measures the latency.
    cluster.kill("shed");
    let output = cli.run("check perf");
    assert_eq!(output.code, Some(1), "{output:?}");
    assert_contains(&output.stdout, ", median_ms ");
    assert_contains(&output.stdout, "\nshed: ");

    // Without a quorum, only the local board's own measurements remain.
    cluster.kill("attic");
    let report = failed_report(&cli);
    assert!(report["put"]["error"].is_string(), "{report}");
    assert!(report["get"]["error"].is_string(), "{report}");
    assert!(board(&report, "hall")["rss_kb"].is_number(), "{report}");
    assert!(board(&report, "attic")["error"].is_string(), "{report}");
}

#[test]
#[ignore = "slow"]
fn earlier_syncs_do_not_hide_a_stalled_disk() {
    // Each disk has already synced the fixture's key. Now block the next WAL sync of `attic`.
    let (cluster, wal_block) = cluster_with_blockable_wal("attic");
    wal_block.begin();
    cluster.put("hall", "stalls", "1");
    wal_block.wait();

    let report = cluster.cli("hall").run("check perf -w json").json();

    assert!(board(&report, "attic")["rss_kb"].is_number(), "{report}");
    // `sync_ms` covers only syncs that finish during the check, and `attic` has finished none.
    assert!(board(&report, "attic")["sync_ms"].is_null(), "{report}");
    assert!(board(&report, "shed")["sync_ms"].is_number(), "{report}");
}

#[test]
fn a_failed_put_does_not_hide_the_latency_of_earlier_puts() {
    // The mock server sends its replies in order, whatever the request. `success` is valid as a
    // member list, a lease grant and a put. Ten replies cover the check's setup and its first puts.
    // The later requests fail.
    let success = json!({ "header": {}, "ID": "1", "TTL": "30" });
    let failure = json!({ "code": 7, "message": "etcdserver: permission denied" });
    let mut replies = vec![Reply::ok(success); 10];
    replies.extend(vec![Reply::error(403, failure); 10]);
    let server = MockServer::with_replies(replies);

    let report = failed_report(&server.cli());

    let put = &report["put"];
    assert!(put["error"].is_string(), "{report}");
    assert!(put["count"].as_u64().unwrap() > 0, "{report}");
    assert!(put["median_ms"].is_number() && put["slowest_ms"].is_number(), "{report}");
    assert_eq!(report["get"]["count"], 0);
    assert_eq!(report["get"].get("median_ms"), None);
}

#[test]
fn writes_little_and_leaves_no_key_or_lease() {
    let server = Server::new().started();
    let cli = server.cli();
    let user_key = format!("{KEY_PREFIX}mine");
    cli.ok(["put", &user_key, "old"]);
    let old_revision = current_revision(&cli);
    cli.ok(["put", &user_key, "new"]);
    let revision_before = current_revision(&cli);

    cli.ok("check perf");

    // The check makes up to 100 puts and one delete.
    let writes = current_revision(&cli) - revision_before;
    assert!((2..=101).contains(&writes), "{writes} writes");
    assert_eq!(cli.ok("lease list"), "found 0 leases\n");

    // It neither deletes the user's key nor compacts the history.
    assert_eq!(cli.ok("get '' --prefix"), format!("{user_key}\nnew\n"));
    let history = cli.ok(format!("get '' --prefix --rev={old_revision}"));
    assert_eq!(history, format!("{user_key}\nold\n"));
}

/// Starts a check, and kills it as soon as its key exists. Returns the key if it was left behind.
fn kill_running_check(server: &Server) -> Option<String> {
    let mut client = server.client();
    let mut check = server.cli().spawn("check perf");
    // The check finishes so quickly that this loop must not sleep. Dropping the process kills it.
    while check.is_running() && client.get_prefix(KEY_PREFIX.as_bytes()).unwrap().kvs.is_empty() {}
    drop(check);

    // The check may have sent a request to revoke its lease just before it died. Writes are applied
    // in order, so that request has taken effect when this dummy delete returns.
    client.delete(b"missing").unwrap();
    let keys = server.cli().ok("get '' --prefix --keys-only");
    keys.lines().next().map(str::to_owned)
}

#[test]
fn the_key_of_a_killed_check_has_a_short_lease() {
    let server = Server::new().started();

    let key = wait::until_ok(wait::TIMEOUT, || {
        kill_running_check(&server).ok_or("the check finished before it was killed")
    });

    let lease_id = key.strip_prefix(KEY_PREFIX).unwrap();
    let lease = server.cli().ok(["lease", "timetolive", "--keys", lease_id]);
    assert_contains(&lease, "TTL(30s)");
    assert_contains(&lease, &key);
}

#[test]
#[ignore = "slow"]
fn reports_missing_permissions() {
    let server = Server::new().args("--bcrypt-cost=4").started();
    let cli = server.cli();
    cli.ok("user add root:r");
    cli.ok("user grant-role root root");
    cli.ok("role add hall");
    cli.ok("role grant-permission hall readwrite hall/ --prefix");
    cli.ok("user add alice:secret");
    cli.ok("user grant-role alice hall");
    cli.ok("auth enable");

    assert_message("no login", &cli.fails("check perf"));

    // Alice may write only below `hall/`.
    let alice = server.cli().env("SOLDER_USER", "alice:secret");
    let denied = failed_report(&alice);
    assert_contains(denied["put"]["error"].as_str().unwrap(), "permission denied");
    let allowed = alice.json("check perf --prefix=hall/");
    assert!(allowed["put"]["median_ms"].is_number(), "{allowed}");

    assert!(!format!("{denied}{allowed}").contains("secret"));
    assert_eq!(cli.ok("lease list --user=root:r"), "found 0 leases\n");
}

/// Users may confuse `check perf` with `check-config`, or try a subcommand or flag of `etcdctl
/// check` that Solder lacks.
#[test]
fn similar_commands_get_advice() {
    let cli = Cli::new().endpoint(free_address());

    for command in ["check config", "check-conf", "check datascale", "check perf --load=s"] {
        assert_message(command, &cli.fails_with(EXIT_PARSE_ERROR, command));
    }
}
