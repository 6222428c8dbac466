//! Empty stores while the data is elsewhere: in a cluster, or in another directory.

use serde_json::{Value, json};
use test_support::server::Server;
use test_support::wait::until;

/// An invitation with a host that refuses connections.
fn invitation() -> String {
    format!(
        "--discovery=https://127.0.0.1:1/join/{}#{}.{}",
        "8".repeat(16),
        "9".repeat(32),
        "a".repeat(64)
    )
}

/// Checks that both the condition and the log contain `fact`.
#[track_caller]
fn assert_reports(server: &Server, condition: &Value, fact: &str) {
    assert!(condition.to_string().contains(fact), "{condition} lacks {fact:?}");
    assert!(server.log().contains(fact), "the log lacks {fact:?}");
}

#[test]
fn an_unused_store_gives_way_to_a_cluster() {
    let mut board = Server::new().started();
    let member = board.data_dir().join("member.toml");
    board.kill();
    board.set_args(&[&invitation()]);
    board.spawn();
    until("the board gives up its empty store", || {
        board.log().contains("deleted the single-board store")
    });
    until("the empty store is removed", || {
        !member.exists() && !board.data_dir().join("db").exists()
    });
    // Without the URL it serves its old store again.
    board.kill();
    board.set_args(&[]);
    board.start();
    assert!(member.exists());
}

#[test]
fn a_store_with_history_ignores_another_clusters_url() {
    let mut board = Server::new().started();
    let mut client = board.client();
    client.put(b"k", b"v").expect("room");
    client.call("/v3/kv/deleterange", &json!({"key": "aw=="})).expect("it is there");
    board.kill();
    board.set_args(&[&invitation()]);
    board.start();
    let condition = board.wait_for_condition("discovery-ignored");
    for fact in ["--discovery is ignored", "written keys (revision 3)", "another --data-dir"] {
        assert_reports(&board, &condition, fact);
    }
    let range = json!({"key": "aw==", "revision": "2"});
    let found = board.client().call("/v3/kv/range", &range).expect("it is all there");
    assert_eq!(found["kvs"][0]["value"], "dg==");
}

#[test]
fn a_new_store_beside_one_with_data() {
    let home = tempfile::TempDir::new().expect("a temporary directory");
    let old = home.path().join("default.solder");
    let mut board = Server::in_dir(home.path()).args(["--name=kitchen"]);
    board.start();
    board.client().put(b"old", b"v").expect("room");
    board.kill();
    std::fs::rename(board.data_dir(), &old).expect("it is not in use");
    board.set_args(&["--name=hall"]);
    board.start();
    let condition = board.wait_for_condition("other-data-dir");
    assert_reports(&board, &condition, "member kitchen");
    assert_reports(&board, &condition, &format!("--data-dir={}", old.display()));
    // Once the new store has been used, it is the one that counts.
    board.client().put(b"k", b"v").expect("room");
    board.kill();
    board.start();
    assert!(board.conditions("other-data-dir").is_empty());
}

#[test]
fn a_missing_listen_address_delays_nothing() {
    let board = Server::new().args(["--listen-metrics-urls=http://192.0.2.20:2381"]).started();
    assert_reports(
        &board,
        &board.wait_for_condition("address-missing"),
        "not serving at 192.0.2.20:2381",
    );
}

#[test]
fn a_store_with_users_ignores_another_clusters_url() {
    let mut board = Server::new().started();
    let user = json!({"name": "alice", "options": {"no_password": true}});
    board.client().call("/v3/auth/user/add", &user).expect("the user is added");

    board.kill();
    board.set_args(&[&invitation()]);
    board.start();

    assert_reports(&board, &board.wait_for_condition("discovery-ignored"), "it has users or roles");
}
