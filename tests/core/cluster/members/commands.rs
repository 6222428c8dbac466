//! The `member`, `endpoint`, `move-leader` and `cluster` commands, against three members.
//!
//! Scripts parse the default output of the commands that etcdctl also has, so it is checked
//! exactly.
//!
//! The members are called `m0` to `m2`. The tests can also run against a real etcd.

use std::time::Duration;

use serde_json::json;
use test_support::program::is_etcd;
use test_support::{Cli, Cluster, assert_contains, assert_fields, require, wait};

use crate::cluster::helpers::messages::assert_golden;
use crate::cluster::helpers::requests::post;
use crate::cluster::helpers::{cli_for_all, errors, unreachable_url};

// Columns of `member list`.
const STATE_COLUMN: usize = 1;
const CLIENT_URL_COLUMN: usize = 4;

// Columns of `endpoint status` and `endpoint hashkv`.
const IS_LEADER_COLUMN: usize = 4;
const HASH_COLUMN: usize = 1;

const EXIT_BAD_ARGUMENTS: i32 = 128;

/// Returns one column of comma-separated output, sorted.
fn column(output: &str, index: usize) -> Vec<&str> {
    let mut cells: Vec<_> = output.lines().map(|row| row.split(", ").nth(index).unwrap()).collect();
    cells.sort_unstable();
    cells
}

/// Returns the state that `member list` shows for a member, such as `started`.
fn member_state(cli: &Cli, name: &str) -> String {
    let list = cli.ok("member list");
    let row = list.lines().find(|row| row.contains(&format!(", {name}, "))).unwrap();
    column(row, STATE_COLUMN).concat()
}

#[test]
#[ignore = "slow"]
fn list_and_endpoint_commands_cover_all_members() {
    let cluster = Cluster::with_voters(3);
    let cli = cli_for_all(&cluster);

    let mut urls: Vec<_> =
        cluster.addresses().iter().map(|address| format!("http://{address}")).collect();
    urls.sort();
    assert_eq!(column(&cli.ok("member list"), CLIENT_URL_COLUMN), urls);

    // With `--cluster`, one endpoint is enough.
    let health = cli.ok(format!("endpoint health --cluster --endpoints {}", cluster.address(0)));
    // This is etcdctl's wording.
    let healthy = "is healthy: successfully committed proposal";
    assert_eq!(health.matches(healthy).count(), 3, "{health}");

    let status = cli.ok("endpoint status --cluster");
    assert_eq!(column(&status, IS_LEADER_COLUMN), ["false", "false", "true"]);

    if !is_etcd() {
        let output = cli.ok("endpoint hashkv --cluster");
        let hashes = column(&output, HASH_COLUMN);
        assert_eq!(hashes, [hashes[0]; 3]);
    }
}

/// Members of a static cluster are not identified by keys, so there is no CA for a new board to
/// trust. A static cluster is one that was created with `--initial-cluster`. `solder invite` works
/// only in clusters whose boards join by URL.
#[test]
#[ignore = "slow"]
fn invite_suggests_member_add_for_a_static_cluster() {
    require::solder();
    let cluster = Cluster::with_voters(3);

    let output = cli_for_all(&cluster).run("invite");

    assert!(!output.is_success() && output.stdout.is_empty(), "{output:?}");
    assert_contains(&output.stderr, "solder member add");
}

#[test]
#[ignore = "slow"]
fn move_leader_finds_the_leader_and_accepts_an_id_or_a_name() {
    let cluster = Cluster::with_voters(3);
    let cli = cli_for_all(&cluster);
    let follower = cluster.follower();
    let old_id = cluster.id(cluster.leader());
    let new_id = cluster.id(follower);

    let output = cli.ok(format!("move-leader {new_id:x}"));
    assert_eq!(output, format!("Leadership transferred from {old_id:x} to {new_id:x}\n"));
    assert_eq!(cluster.leader(), follower);

    if is_etcd() {
        return;
    }
    let next = (follower + 1) % 3;
    cli.ok(format!("move-leader m{next}"));
    assert_eq!(cluster.leader(), next);

    // The error lists the valid names.
    let unknown = cli.run("move-leader m9");
    assert_eq!(unknown.code, Some(EXIT_BAD_ARGUMENTS));
    for name in ["\"m9\"", "m0", "m1", "m2"] {
        assert_contains(&unknown.stderr, name);
    }
}

#[test]
#[ignore = "slow"]
fn commands_skip_and_name_a_dead_member() {
    let mut cluster = Cluster::with_voters(3);
    let cli = cli_for_all(&cluster);
    cluster.move_leader_to(1);

    cluster.kill(0);

    let health = cli.run("endpoint health");
    assert_eq!(health.code, Some(1));
    assert_eq!(health.stdout.lines().count(), 2, "{health:?}");
    assert_contains(&health.stderr, "is unhealthy");
    assert!(health.stderr.ends_with("Error: unhealthy cluster\n"), "{health:?}");
    assert_eq!(cli.ok("put key value"), "OK\n");

    if is_etcd() {
        return;
    }
    wait::until("m0 is listed as unreachable", || member_state(&cli, "m0") == "unreachable");
    assert_eq!(member_state(&cli, "m1"), "started");
    assert_contains(&cluster.log(1), "connection with member m0 (");

    // Commands that need m0 fail, and name it with its peer address.
    let peer_address = cluster.peer_url(0).trim_start_matches("http://");
    let missing_voter = format!("not all voters are reached: m0 ({peer_address}, ");
    let add = format!("member add m9 --peer-urls={}", unreachable_url());
    for command in ["move-leader m0", "member remove m2", &add] {
        assert_contains(&cli.fails(command), &missing_voter);
    }

    let status = cli.run("endpoint status --cluster");
    assert_contains(&status.stderr, &format!("m0 ({:x})", cluster.member_ids(1)["m0"]));
    assert_contains(&status.stderr, &missing_voter);

    // The error for a duplicate peer URL names the member that has the URL.
    let error = cli.fails(format!("member update m2 --peer-urls={}", cluster.peer_url(0)));
    assert_contains(&error, &format!("{}: m0 (", errors::PEER_URL_EXISTS.message));
}

#[test]
#[ignore = "slow"]
fn adds_updates_and_removes_a_member() {
    let cluster = Cluster::with_voters(3);
    let cli = cli_for_all(&cluster);
    let url = unreachable_url();

    // A new cluster rejects this for a few seconds.
    let added = cli.retry(format!("member add m3 --peer-urls={url} --learner"));
    let id = added.split_whitespace().nth(1).unwrap();
    assert_golden("add", &sort_initial_cluster(&added));
    assert_contains(&added, &format!("SOLDER_INITIAL_ADVERTISE_PEER_URLS=\"{url}\"\n"));
    // The columns are ID, state, name, peer URLs, client URLs and whether the member is a learner.
    assert_contains(&cli.ok("member list"), &format!("{id}, unstarted, , {url}, , true\n"));

    let updated = cli.ok(format!("member update {id} --peer-urls={}", unreachable_url()));
    assert_golden("update", &collapse_spaces(&updated));

    let remove = format!("member remove {id}");
    assert_golden("remove", &collapse_spaces(&cli.ok(&remove)));
    assert_eq!(cli.fails(&remove), format!("Error: {}\n", errors::MEMBER_NOT_FOUND.message));
}

/// Sorts the members in the output of `member add` by name. The command sorts them by random ID.
fn sort_initial_cluster(output: &str) -> String {
    let (_, rest) = output.split_once("SOLDER_INITIAL_CLUSTER=\"").unwrap();
    let (list, _) = rest.split_once('"').unwrap();
    let mut members: Vec<&str> = list.split(',').collect();
    members.sort_unstable();
    collapse_spaces(&output.replace(list, &members.join(",")))
}

/// Removes the spaces that pad a short ID to 16 characters.
fn collapse_spaces(output: &str) -> String {
    output.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "slow"]
fn cluster_set_changes_the_timeouts_of_all_members() {
    require::solder();
    let mut cluster = Cluster::with_voters(3);
    let cli = cli_for_all(&cluster);
    assert_eq!(cli.ok("cluster get"), "heartbeat-interval 100 ms\nelection-timeout 1000 ms\n");

    let output = cli.ok("cluster set --heartbeat-interval 40 --election-timeout 400");
    assert_eq!(output, "heartbeat-interval 40 ms\nelection-timeout 400 ms\n");

    // An omitted setting keeps its value.
    cli.ok("cluster set --election-timeout 500");
    let expected = json!({"heartbeatInterval": 40, "electionTimeout": 500});
    for address in cluster.addresses() {
        let settings = post(address, "/v3/cluster/settings", &json!({})).ok();
        assert_fields(&settings, &expected);
        assert!(settings["header"]["cluster_id"].is_string(), "{settings}");
    }

    // A restarted member uses the cluster's timeouts and ignores its flags.
    let follower = cluster.follower();
    cluster.kill(follower);
    cluster.spawn(follower);
    assert_fields(&cluster.call(follower, "/v3/cluster/settings", &json!({})), &expected);

    // Failover works with the new timeouts.
    let leader = cluster.leader();
    cluster.kill(leader);
    let mut client = cluster.client((leader + 1) % 3);
    wait::until_ok(Duration::from_secs(10), || client.put(b"key", b"value"));
}

#[test]
fn cluster_set_rejects_invalid_settings() {
    const INVALID_ARGUMENT: i64 = 3;
    require::solder();
    let cluster = Cluster::single_member(&["--election-timeout=500"]);

    // The election timeout must be at least five heartbeat intervals.
    let error = cluster.cli(0).fails("cluster set --heartbeat-interval 101");
    assert_golden("heartbeat interval is too long", &error);

    let empty = post(cluster.address(0), "/v3/cluster/settings/set", &json!({}));
    assert_eq!(empty.status, 400);
    assert_eq!(empty.error().grpc_code, INVALID_ARGUMENT);
}
