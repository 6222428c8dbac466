//! Stores the settings, and observes a board's repair. The functions that return a `Result` also
//! work while the board is down.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use test_support::client::{CallError, b64, prefix_end};
use test_support::fault::Hold;
use test_support::http::{Connection, Request};
use test_support::wait::{self, TIMEOUT};
use test_support::{Client, Cluster, Server, require};

use super::card::{self, Card};
use crate::cluster::helpers::requests::elements;

pub(super) const DAMAGED: &str = "storage-damaged";
pub(super) const REPAIRED: &str = "storage-repaired";
pub(super) const CARD_FAILING: &str = "card-failing";

pub(super) const REPAIR_TIMEOUT: Duration = Duration::from_secs(120);

/// The gRPC code for a revision that is compacted already.
const OUT_OF_RANGE: i64 = 11;

pub(super) const SETTINGS_PREFIX: &str = "house/settings/";
/// A setting in the middle, whose page later writes do not move.
pub(super) const NOTE_KEY: &str = "house/settings/150";
pub(super) const NOTE: &str = "nobody-reads-this";

pub(super) type Keys = BTreeMap<String, String>;

/// Returns the settings, which are numbered from 000 to 299.
pub(super) fn settings() -> Keys {
    let mut keys = Keys::new();
    for number in 0..300 {
        keys.insert(format!("{SETTINGS_PREFIX}{number:03}"), format!("setting-{number:03}"));
    }
    keys.insert(NOTE_KEY.to_owned(), NOTE.to_owned());
    keys
}

/// Starts three voters that have the settings in their databases.
pub(super) fn start_cluster() -> Cluster {
    start_cluster_with(|_| {})
}

/// Like [`start_cluster`]. `prepare` runs before the first start.
pub(super) fn start_cluster_with(prepare: impl FnOnce(&mut Cluster)) -> Cluster {
    require::solder();
    let mut cluster = Cluster::named(&["m0", "m1", "m2"]);
    prepare(&mut cluster);

    let cluster = cluster.bootstrap();
    store_settings(&cluster);
    cluster
}

pub(super) fn card_of(cluster: &Cluster, member: usize) -> Card {
    Card(cluster.data_dir(member))
}

/// Waits until a new board's `past/saved-access` has the board's own row. The file is written in
/// the background, and its first version may be from before the board has published that row.
pub(super) fn wait_for_saved_access(server: &Server) {
    let client_url = format!("http://{}", server.address());
    wait::until("the access rules are saved", || {
        let text = fs::read_to_string(server.data_dir().join("past/saved-access"));
        let text = text.unwrap_or_default();
        let rules = BASE64_STANDARD.decode(text.lines().last().unwrap_or_default()).unwrap();
        String::from_utf8_lossy(&rules).contains(&client_url)
    });
}

pub(super) fn store_settings(cluster: &Cluster) {
    put_settings(cluster.address(0));
    for member in cluster.all() {
        flush_settings(cluster.address(member), &card_of(cluster, member));
    }
}

pub(super) fn put_settings(board: SocketAddr) {
    let mut puts = Vec::new();
    for (key, value) in settings() {
        let put = json!({"key": b64(key.as_bytes()), "value": b64(value.as_bytes())});
        puts.push(json!({"request_put": put}));
    }

    for batch in puts.chunks(50) {
        let txn = json!({"success": batch});
        Client::new(board).retry(TIMEOUT, |client| client.call("/v3/kv/txn", &txn));
    }

    // This removes no history. A repeated attempt is rejected if the first has succeeded.
    Client::new(board).retry(TIMEOUT, |client| {
        match client.call("/v3/kv/compaction", &json!({"revision": "1"})) {
            Err(CallError::Rejected { code: OUT_OF_RANGE, .. }) => Ok(()),
            result => result.map(drop),
        }
    });
}

/// Moves the settings to the database. A defragmentation does that after a compaction.
pub(super) fn flush_settings(board: SocketAddr, card: &Card) {
    let (_, last_value) = settings().pop_last().unwrap();
    wait::until("the database has the settings", || {
        let result = Client::new(board).call("/v3/maintenance/defragment", &json!({}));
        result.is_ok() && !card::find(&card.database(), &last_value).is_empty()
    });
}

/// Makes the member's next process wait in the middle of copying the store.
pub(super) fn hold_copies(cluster: &mut Cluster, member: usize) -> Hold {
    let hold = Hold::new(cluster.server_mut(member), "store copy");
    hold.begin();
    hold
}

/// Damages the database of a running member, and makes the member notice.
#[track_caller]
pub(super) fn damage_and_check(cluster: &Cluster, member: usize) {
    card_of(cluster, member).flip_in_database(NOTE);
    // This succeeds only if the check after the start has already led to a repair.
    let _ = check_store(cluster.address(member));
}

pub(super) fn check_store(board: SocketAddr) -> Result<Value, CallError> {
    Client::new(board).call("/v3/maintenance/hash", &json!({}))
}

/// Reads keys from the board's own store.
pub(super) fn read_local(board: SocketAddr, prefix: &str) -> Result<Keys, CallError> {
    let prefix = prefix.as_bytes();
    let end = prefix_end(prefix);
    let request = json!({"key": b64(prefix), "range_end": b64(&end), "serializable": true});
    let result = Client::new(board).range(&request)?;

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(result.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect())
}

/// Returns the board's own conditions with one of these codes.
pub(super) fn conditions(board: SocketAddr, codes: &[&str]) -> Result<Vec<Value>, CallError> {
    let response = Client::new(board).call("/v3/maintenance/conditions", &json!({}))?;
    let mut found = elements(&response["conditions"]).to_vec();
    found.retain(|condition| codes.iter().any(|code| condition["code"] == *code));
    Ok(found)
}

/// Succeeds if the board passes its check, and takes part in the cluster.
pub(super) fn check_in_service(board: SocketAddr) -> Result<(), CallError> {
    check_store(board)?;
    if let Some(condition) = conditions(board, &[DAMAGED])?.pop() {
        return Err(CallError::Unknown(condition.to_string()));
    }

    let request = Request::get("/readyz?exclude=non_learner");
    match Connection::open(board).and_then(|mut connection| connection.call(&request)) {
        Ok(response) if response.status == 200 => Ok(()),
        Ok(response) => Err(CallError::Unknown(response.text().to_owned())),
        Err(error) => Err(CallError::Unknown(error.to_string())),
    }
}

/// Waits until the member is in service. It must then have all settings.
#[track_caller]
pub(super) fn wait_until_intact(cluster: &Cluster, member: usize) {
    let board = cluster.address(member);
    wait::until_ok(REPAIR_TIMEOUT, || check_in_service(board));
    assert_eq!(read_local(board, SETTINGS_PREFIX).unwrap(), settings(), "at m{member}");
}

/// Waits until the member reports a repair, is intact, and has deleted its damaged database.
#[track_caller]
pub(super) fn wait_until_repaired(cluster: &Cluster, member: usize) {
    wait::until("the member reports a repair", || {
        let reported = conditions(cluster.address(member), &[REPAIRED, CARD_FAILING]);
        reported.is_ok_and(|reported| !reported.is_empty())
    });
    wait_until_intact(cluster, member);

    let set_aside = card_of(cluster, member).set_aside_database();
    wait::until("the damaged database is deleted", || !set_aside.exists());
}

/// Asserts that the member accepts a write, and that the cluster has no alarm.
#[track_caller]
pub(super) fn assert_writable(cluster: &Cluster, member: usize) {
    cluster.put(member, "tick", "1");
    assert_eq!(cluster.call(member, "/v3/maintenance/alarm", &json!({})).get("alarms"), None);
}

#[track_caller]
pub(super) fn assert_never_damaged(board: SocketAddr) {
    let reported = conditions(board, &[DAMAGED, REPAIRED, CARD_FAILING]).unwrap();
    assert!(reported.is_empty(), "{reported:?}");
}

/// Compacts the history, which makes all members check and compare their stores.
pub(super) fn compact(cluster: &Cluster, member: usize) {
    cluster.client(member).retry(TIMEOUT, |client| {
        let revision = client.put(b"tick", b"1")?;
        client.call("/v3/kv/compaction", &json!({"revision": revision.to_string()}))
    });
}
