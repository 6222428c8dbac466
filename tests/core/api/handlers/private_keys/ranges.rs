//! Reads, compares and deletes of ranges that span the private keys below `/_solder/`.
//!
//! The server splits such a range into the parts before and after the private keys. The result must
//! look like that of a single range.
//!
//! Private keys hold Solder's own data, which clients must not see. `server_with_private_key`
//! stores one at revision 2: an invitation to join the cluster, as JSON with a lease. It then
//! stores six public keys with one-digit values: `/A`, `/_solder` and `/_solder.` sort before the
//! private key, and `/_solder0`, `a` and `b` after it. `/_solder0` is the first key after the
//! private range.

use serde_json::{Value, json};
use test_support::client::b64;

use super::{PUBLIC_KEYS, all_keys, invitation_is_intact, key_range, server_with_private_key};
use crate::api::handlers::client::{decode_text, int64, items, with_fields};
use crate::api::handlers::fixture::ApiFixture;

/// Each pair of these is tested as a range.
const BOUNDS: [&str; 8] =
    ["\0", "/", "/_solder", "/_solder/", "/_solder/z", "/_solder0", "/_soldes", "b"];

#[derive(Debug)]
struct RangeQuery {
    start: &'static str,
    end: &'static str,
    sort_target: &'static str,
    sort_order: &'static str,
    /// 0 means no limit.
    limit: usize,
}

impl RangeQuery {
    fn all_variants(start: &'static str, end: &'static str) -> Vec<RangeQuery> {
        let mut queries = Vec::new();
        for sort_target in ["KEY", "VERSION", "CREATE", "MOD", "VALUE"] {
            for (sort_order, limit) in
                [("ASCEND", 0), ("DESCEND", 0), ("ASCEND", 2), ("DESCEND", 2), ("DESCEND", 100)]
            {
                queries.push(RangeQuery { start, end, sort_target, sort_order, limit });
            }
        }
        queries
    }

    fn to_json(&self) -> Value {
        let options = json!({"sort_target": self.sort_target, "sort_order": self.sort_order, "limit": self.limit});
        with_fields(key_range(self.start, self.end), options)
    }

    fn contains(&self, key: &str) -> bool {
        key >= self.start && (self.end == "\0" || key < self.end)
    }

    fn has_only_private_keys(&self) -> bool {
        "/_solder/" <= self.start && self.start < self.end && self.end <= "/_solder0"
    }

    /// The model: filters and sorts the public keys, without applying the limit.
    fn expected_matches(&self, public_kvs: &[Value]) -> Vec<Value> {
        let mut kvs = public_kvs.to_vec();
        kvs.retain(|kv| self.contains(&decode_text(&kv["key"])));
        match self.sort_target {
            "KEY" => kvs.sort_by_key(|kv| decode_text(&kv["key"])),
            "VERSION" => kvs.sort_by_key(|kv| int64(&kv["version"])),
            "CREATE" => kvs.sort_by_key(|kv| int64(&kv["create_revision"])),
            "MOD" => kvs.sort_by_key(|kv| int64(&kv["mod_revision"])),
            "VALUE" => kvs.sort_by_key(|kv| decode_text(&kv["value"])),
            other => panic!("unknown sort target {other}"),
        }
        if self.sort_order == "DESCEND" {
            kvs.reverse();
        }
        kvs
    }
}

fn check_query(server: &ApiFixture, query: &RangeQuery, public_kvs: &[Value]) {
    let response = server.try_call("/v3/kv/range", query.to_json());
    let body = &response.body;
    if query.has_only_private_keys() {
        assert_eq!(response.status, 403, "{query:?}: {body}");
        // 7 is gRPC's PERMISSION_DENIED.
        assert_eq!(body["code"], 7, "{query:?}: {body}");
        return;
    }

    let mut expected = query.expected_matches(public_kvs);
    let count = expected.len();
    if query.limit > 0 {
        expected.truncate(query.limit);
    }
    assert_eq!(items(&body["kvs"]), expected, "{query:?}");
    assert_eq!(int64(&body["count"]), count as i64, "{query:?}");
    assert_eq!(body.get("more").is_some(), count > expected.len(), "{query:?}");
}

#[test]
#[ignore = "slow"]
fn reads_omit_private_keys_with_any_bounds_order_and_limit() {
    let server = server_with_private_key();
    let everything = server.call("/v3/kv/range", all_keys());
    let public_kvs = items(&everything["kvs"]);
    assert_eq!(public_kvs.len(), PUBLIC_KEYS.len());
    assert_eq!(everything["count"], "6");

    for start in BOUNDS {
        for end in BOUNDS {
            for query in RangeQuery::all_variants(start, end) {
                check_query(&server, &query, public_kvs);
            }
        }
    }
}

/// Returns whether a transaction's condition holds for all keys in `range`.
fn holds(server: &ApiFixture, range: &Value, condition: Value) -> bool {
    let compare = with_fields(range.clone(), condition);
    server.call("/v3/kv/txn", json!({"compare": [compare]})).get("succeeded").is_some()
}

fn exists() -> Value {
    json!({"target": "VERSION", "result": "GREATER", "version": "0"})
}

fn is_missing() -> Value {
    json!({"target": "VERSION", "result": "EQUAL", "version": "0"})
}

fn value_is(result: &str, value: &str) -> Value {
    json!({"target": "VALUE", "result": result, "value": b64(value.as_bytes())})
}

/// Ranges that have public keys on both sides of the private key, only before it, and only after
/// it.
fn spanning_ranges() -> [Value; 3] {
    [all_keys(), key_range("/_solder", "/_solder/~"), key_range("/_solder/", "\0")]
}

#[test]
fn compares_ignore_private_keys() {
    let server = server_with_private_key();

    // The private key would fail this condition: it was created at revision 2.
    let is_newer = json!({"target": "CREATE", "result": "GREATER", "create_revision": "2"});
    for range in &spanning_ranges() {
        assert!(holds(&server, range, is_newer.clone()), "{range}");
        assert!(holds(&server, range, exists()), "{range}");
        assert!(!holds(&server, range, is_missing()), "{range}");
    }

    // It would fail these too: it has a lease, and its value starts with `{`.
    let has_no_lease = json!({"target": "LEASE", "result": "EQUAL", "lease": "0"});
    assert!(holds(&server, &key_range("/_solder", "/_solder/~"), has_no_lease));
    assert!(holds(&server, &all_keys(), value_is("LESS", "A")));
}

#[test]
fn a_compare_treats_a_range_as_missing_only_if_it_has_no_public_key() {
    let server = server_with_private_key();

    assert_eq!(server.call("/v3/kv/deleterange", all_keys())["deleted"], "6");
    for range in &spanning_ranges() {
        assert!(holds(&server, range, is_missing()), "{range}");
        assert!(!holds(&server, range, exists()), "{range}");
        assert!(!holds(&server, range, value_is("GREATER", "")), "{range}");
    }

    // The only public key is before or after the private key. The empty side must not count.
    for key in ["/A", "z"] {
        server.put(key, "1");
        assert!(holds(&server, &all_keys(), exists()), "{key}");
        assert!(holds(&server, &all_keys(), value_is("EQUAL", "1")), "{key}");
        assert!(!holds(&server, &all_keys(), value_is("EQUAL", "2")), "{key}");
        server.call("/v3/kv/deleterange", all_keys());
    }
}

#[test]
fn a_delete_skips_private_keys_and_uses_one_revision() {
    let server = server_with_private_key();
    let before = server.call("/v3/kv/range", all_keys());

    let response =
        server.call("/v3/kv/deleterange", with_fields(all_keys(), json!({"prev_kv": true})));

    assert_eq!(response["deleted"], "6");
    assert_eq!(response["prev_kvs"], before["kvs"]);
    assert_eq!(int64(&response["header"]["revision"]), int64(&before["header"]["revision"]) + 1);
    assert!(invitation_is_intact(&server));
}

#[test]
fn a_delete_in_a_nested_transaction_skips_private_keys_and_has_one_response() {
    let server = server_with_private_key();
    let before = server.call("/v3/kv/range", all_keys());
    let delete = with_fields(key_range("\0", "z"), json!({"prev_kv": true}));
    let txn = json!({"success": [
        {"request_put": {"key": b64(b"zzz")}},
        {"request_txn": {"success": [{"request_delete_range": delete}]}},
    ]});

    let response = server.call("/v3/kv/txn", txn);

    let result = &response["responses"][1]["response_txn"]["responses"][0]["response_delete_range"];
    assert_eq!(result["deleted"], "6");
    assert_eq!(result["prev_kvs"], before["kvs"]);
    assert_eq!(int64(&response["header"]["revision"]), int64(&before["header"]["revision"]) + 1);
    assert!(invitation_is_intact(&server));
}
