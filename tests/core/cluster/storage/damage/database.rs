//! One of three voters has a damaged database.

use std::fs;

use serde_json::json;
use test_support::client::b64;
use test_support::fault::{CRASH_AT, SmallDisk};
use test_support::http::{Connection, Request, Stream};
use test_support::program::write_script;
use test_support::{Cluster, assert_contains, wait};

use super::card::{self, Card};
use super::fixture::{
    CARD_FAILING, DAMAGED, NOTE, REPAIRED, SETTINGS_PREFIX, assert_never_damaged, assert_writable,
    card_of, check_store, compact, damage_and_check, hold_copies, read_local, start_cluster,
    start_cluster_with, wait_until_intact, wait_until_repaired,
};
use crate::cluster::helpers::disks::{MIB, stop_and_move_data};
use crate::cluster::helpers::metrics::wait_for_metric;
use crate::cluster::helpers::requests::{get, next_message, open_watch, post};
use crate::devices::fixture::{read_lines, restart};

const VICTIM: usize = 0;
const INTACT: usize = 1;

/// The gRPC code that makes clients try another board.
const UNAVAILABLE: i64 = 14;

const NOTIFY_SCRIPT: &str =
    "#!/bin/sh\necho $SOLDER_ALERT_STATE $SOLDER_ALERT_CODE $SOLDER_ALERT_SUBJECT >>$0.log\n";

#[track_caller]
fn wait_until_all_boards_report(cluster: &Cluster, code: &str) {
    let heading = format!("[{code}] m{VICTIM}: ");
    for member in cluster.all() {
        wait::until_ok(wait::TIMEOUT, || {
            let output = cluster.cli(member).run("status");
            if output.stdout.contains(&heading) { Ok(()) } else { Err(output) }
        });
    }
}

#[test]
fn a_damaged_leader_repairs_itself_without_a_restart() {
    let mut cluster = start_cluster();
    let leader = cluster.leader();

    damage_and_check(&cluster, leader);
    wait_until_repaired(&cluster, leader);

    // Without another voter, a write needs the repaired member.
    let other = cluster.all_but(leader)[0];
    cluster.kill(other);
    assert_writable(&cluster, leader);
}

#[test]
#[ignore = "slow"]
fn status_and_alerts_report_a_repair_and_then_advise_a_new_card() {
    let mut cluster = start_cluster_with(|cluster| {
        let program = cluster.scratch.path().join("notify");
        write_script(&program, NOTIFY_SCRIPT);
        for member in cluster.all() {
            cluster.set_env(member, "SOLDER_ON_ALERT", program.to_str().unwrap());
        }
    });
    let alerts = cluster.scratch.path().join("notify.log");
    let wait_for_alert = |code: &str| {
        let alert = format!("firing {code} m{VICTIM}");
        wait::until(&alert, || read_lines(&alerts).contains(&alert));
    };

    damage_and_check(&cluster, VICTIM);
    wait_until_all_boards_report(&cluster, REPAIRED);
    wait_for_metric(&cluster, VICTIM, "solder_storage_repairs_total", 1.0);
    wait_for_metric(&cluster, VICTIM, "solder_storage_damaged", 0.0);
    wait_for_alert(REPAIRED);

    restart(&mut cluster, VICTIM);
    assert_eq!(cluster.server(VICTIM).wait_for_condition(REPAIRED)["severity"], "warning");

    damage_and_check(&cluster, VICTIM);
    wait_until_all_boards_report(&cluster, CARD_FAILING);
    wait_for_alert(CARD_FAILING);
    let condition = cluster.server(VICTIM).wait_for_condition(CARD_FAILING);
    assert_contains(condition["fix"].as_str().unwrap(), "card");
    assert!(cluster.server(VICTIM).conditions(REPAIRED).is_empty());
    assert_never_damaged(cluster.address(INTACT));
}

#[test]
#[ignore = "slow"]
fn backups_defragmentation_and_compaction_notice_hidden_rows() {
    let cluster = start_cluster();
    let backup = cluster.scratch.path().join("backup");
    for member in cluster.all() {
        // Otherwise, the check after the start could find the damage first.
        wait::until("the first check has finished", || {
            cluster.server(member).metric("solder_storage_checks_total") >= Some(1.0)
        });
    }

    for (member, command) in [(0, format!("backup {}", backup.display())), (1, "defrag".into())] {
        card_of(&cluster, member).hide_rows_near(NOTE);
        cluster.cli(member).fails(command);
        wait_until_repaired(&cluster, member);
    }
    assert!(!backup.exists());

    card_of(&cluster, 2).hide_rows_near(NOTE);
    compact(&cluster, 0);
    wait_until_repaired(&cluster, 2);
    assert_writable(&cluster, 2);
}

#[test]
#[ignore = "slow"]
fn hashkv_does_not_check_the_store_but_hash_does() {
    let cluster = start_cluster();
    let hash_kv =
        |member| cluster.call(member, "/v3/maintenance/hashkv", &json!({}))["hash"].take();
    wait::until("the first check has finished", || {
        cluster.server(VICTIM).metric("solder_storage_checks_total") >= Some(1.0)
    });

    card_of(&cluster, VICTIM).hide_rows_near(NOTE);
    assert_ne!(hash_kv(VICTIM), hash_kv(INTACT));
    assert_never_damaged(cluster.address(VICTIM));

    assert!(check_store(cluster.address(VICTIM)).is_err());
    wait_until_repaired(&cluster, VICTIM);
    assert_eq!(hash_kv(VICTIM), hash_kv(INTACT));
}

#[test]
#[ignore = "slow"]
fn a_board_starts_with_an_unusable_database_and_replaces_it() {
    type Fault = fn(&Card);
    let faults: [(&str, Fault); 5] = [
        ("deleted", |card| fs::remove_file(card.database()).unwrap()),
        ("emptied", |card| fs::write(card.database(), "").unwrap()),
        ("without a header", |card| card::overwrite(&card.database(), 0, &[0; 512])),
        ("without its directory", |card| fs::remove_dir_all(card.0.join("db")).unwrap()),
        ("cut in half", |card| {
            let bytes = fs::read(card.database()).unwrap();
            fs::write(card.database(), &bytes[..bytes.len() / 2]).unwrap();
        }),
    ];
    let mut cluster = start_cluster();
    let ids = cluster.member_ids(0);

    for (round, (name, inject)) in faults.into_iter().enumerate() {
        let member = round % cluster.size();
        println!("the database of m{member} is {name}");
        cluster.stop(member);
        inject(&card_of(&cluster, member));
        cluster.spawn(member);

        wait_until_repaired(&cluster, member);
        assert_writable(&cluster, member);
        assert_eq!(cluster.member_ids(member), ids);
    }
}

#[test]
#[ignore = "slow"]
fn a_repair_survives_a_crash_at_each_step_and_counts_once() {
    let mut cluster = start_cluster();
    let card = card_of(&cluster, VICTIM);
    cluster.stop(VICTIM);
    card.flip_in_database(NOTE);

    for point in ["database created", "database set aside"] {
        cluster.set_env(VICTIM, CRASH_AT, point);
        cluster.spawn(VICTIM);
        assert_eq!(cluster.server_mut(VICTIM).wait_for_exit().code(), None, "at {point}");
    }
    cluster.set_env(VICTIM, CRASH_AT, "");
    let damaged = fs::read(card.set_aside_database()).unwrap();

    let hold = hold_copies(&mut cluster, VICTIM);
    for _ in 0..2 {
        cluster.spawn(VICTIM);
        hold.wait();
        cluster.server(VICTIM).wait_for_condition(DAMAGED);
        assert_writable(&cluster, INTACT);
        cluster.kill(VICTIM);
        assert!(fs::read(card.set_aside_database()).unwrap() == damaged, "the file has changed");
    }

    hold.release();
    cluster.spawn(VICTIM);
    wait_until_repaired(&cluster, VICTIM);
    assert!(cluster.server(VICTIM).conditions(CARD_FAILING).is_empty());
}

#[test]
#[ignore = "needs root"]
fn repairs_a_database_that_does_not_fit_on_the_disk_twice() {
    let disk = SmallDisk::mount(64 * MIB);
    let mut cluster = start_cluster();
    for number in 0..6 {
        cluster.put(VICTIM, &format!("large/{number}"), &"x".repeat(MIB as usize));
    }
    stop_and_move_data(&mut cluster, VICTIM, &disk);
    cluster.start_all();
    assert_writable(&cluster, VICTIM);

    disk.fill(5 * MIB);
    damage_and_check(&cluster, VICTIM);

    wait_until_repaired(&cluster, VICTIM);
    assert_writable(&cluster, VICTIM);
}

fn start_without_auto_repair() -> Cluster {
    start_cluster_with(|cluster| cluster.set_env(VICTIM, "SOLDER_AUTO_REPAIR", "false"))
}

#[test]
#[ignore = "slow"]
fn without_auto_repair_a_board_serves_nothing_and_keeps_its_database() {
    let mut cluster = start_without_auto_repair();
    let card = card_of(&cluster, VICTIM);
    cluster.call(VICTIM, "/v3/lease/grant", &json!({"ID": "7", "TTL": "600"}));
    cluster.move_leader_to(VICTIM);

    damage_and_check(&cluster, VICTIM);
    wait_until_all_boards_report(&cluster, DAMAGED);
    let damaged = fs::read(card.database()).unwrap();

    // The second round shows that the board remembers the damage.
    for _ in 0..2 {
        let condition = cluster.server(VICTIM).wait_for_condition(DAMAGED);
        assert_eq!(condition["severity"], "error");
        assert_contains(&condition.to_string(), "auto-repair");
        assert_writable(&cluster, INTACT);
        assert_only_victim_rejects_requests(&cluster);
        wait_for_metric(&cluster, VICTIM, "solder_storage_damaged", 1.0);

        cluster.stop(VICTIM);
        assert!(fs::read(card.database()).unwrap() == damaged, "the database has changed");
        cluster.spawn(VICTIM);
    }

    cluster.kill(VICTIM);
    cluster.set_env(VICTIM, "SOLDER_AUTO_REPAIR", "true");
    cluster.spawn(VICTIM);
    wait_until_repaired(&cluster, VICTIM);
}

fn assert_only_victim_rejects_requests(cluster: &Cluster) {
    let victim = cluster.address(VICTIM);
    for (path, request) in [
        ("/v3/kv/range", json!({"key": b64(b"tick")})),
        ("/v3/kv/put", json!({"key": b64(b"tick")})),
        ("/v3/lease/keepalive", json!({"ID": "7"})),
        ("/v3/lease/timetolive", json!({"ID": "7"})),
    ] {
        assert_eq!(post(victim, path, &request).error().grpc_code, UNAVAILABLE, "{path}");
        cluster.call(INTACT, path, &request);
    }

    assert!(read_local(victim, SETTINGS_PREFIX).is_err());
    for path in ["/health", "/readyz"] {
        assert_eq!(get(victim, path).status, 503, "{path}");
    }
    assert_eq!(get(victim, "/livez").status, 200, "a restart would interrupt the devices");
    wait_until_intact(cluster, INTACT);
}

#[test]
#[ignore = "slow"]
fn a_damaged_board_ends_its_watches() {
    let cluster = start_without_auto_repair();
    let victim = cluster.address(VICTIM);
    let create = json!({"key": b64(b"watched")});
    let mut watch = open_watch(victim, &create);
    let mut intact_watch = open_watch(cluster.address(INTACT), &create);

    // This is Solder's REST form of a watch. It sends server-sent events, after an initial message.
    let connection = Connection::open(victim).unwrap();
    let mut event_stream = Stream::open(connection, &Request::get("/kv/watched?watch")).unwrap();
    assert!(event_stream.message().unwrap().is_some());

    damage_and_check(&cluster, VICTIM);

    let error = next_message(&mut watch)["error"].take();
    assert_eq!(error["code"], UNAVAILABLE);
    assert_eq!(watch.message().unwrap(), None);
    assert_eq!(post(victim, "/v3/watch", &json!({"create_request": create})).status, 503);

    // Server-sent events report the error as a comment.
    let comment = format!(": {}", error["message"].as_str().unwrap());
    assert_eq!(event_stream.message().unwrap(), Some(comment.into_bytes()));
    assert_eq!(event_stream.message().unwrap(), None);

    cluster.put(INTACT, "watched", "1");
    assert!(next_message(&mut intact_watch)["result"]["events"].is_array());
}
