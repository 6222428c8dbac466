//! gRPC and JSON have separate encoders. These tests make the same calls through both, and compare
//! the decoded responses.
//!
//! They use `assert!` instead of `assert_eq!`, which would print megabytes of values.

use solder_client::rpc::{self, Message, RequestOp};

use super::client::{GrpcClient, run};
use super::requests::{DELETE_RANGE, PUT, RANGE, TXN, get_request, put_request};
use crate::api::handlers::fixture::ApiFixture;

fn call_json<M: Message + rpc::Value>(
    server: &ApiFixture,
    path: &str,
    request: &impl rpc::Value,
) -> M {
    rpc::decode(server.send_ok("POST", path, rpc::encode(request)).as_bytes()).unwrap()
}

/// Returns a request for the keys from `start` up to, but excluding, `end`. The character `0`
/// follows `/`, so `a/` to `a0` selects the prefix `a/`. The end `\0` means no upper bound.
fn range(start: &str, end: &str) -> rpc::RangeRequest {
    rpc::RangeRequest { range_end: end.into(), ..get_request(start) }
}

fn all_keys() -> rpc::RangeRequest {
    range("\0", "\0")
}

fn small_keys_by(sort_target: rpc::SortTarget) -> rpc::RangeRequest {
    rpc::RangeRequest {
        sort_target,
        sort_order: rpc::SortOrder::Descend,
        ..range("small/", "small0")
    }
}

fn range_ops(requests: &[rpc::RangeRequest]) -> Vec<RequestOp> {
    requests.iter().cloned().map(RequestOp::Range).collect()
}

/// Protobuf puts a message's length before its content, so the gRPC encoder has two paths. It
/// encodes a small result immediately. It only measures a large result, and reads it a second time
/// to send it. A range is large if the store returns it in several slices, each of about 64 KiB or
/// 1000 keys. In a transaction, a range above 16 KiB is large too. The values here lie on both
/// sides of both sizes, and the 1500 small keys need several slices.
#[test]
fn reads_return_the_same_responses() {
    let server = ApiFixture::start();
    for (index, bytes) in [1, 10, 3000, 20_000, 70_000, 200_000, 1_500_000].into_iter().enumerate()
    {
        server.put(&format!("large/{index}"), &"x".repeat(bytes));
    }
    server.put_all((0..1500).map(|index| format!("small/{index:04}")), &"0123456789".repeat(8));
    let requests = [
        range("large/0", "large/00"),
        range("large/", "large0"),
        range("small/", "small0"),
        rpc::RangeRequest { limit: 500, ..small_keys_by(rpc::SortTarget::Mod) },
        small_keys_by(rpc::SortTarget::Value),
        all_keys(),
        rpc::RangeRequest { limit: 1200, ..all_keys() },
        rpc::RangeRequest { keys_only: true, sort_order: rpc::SortOrder::Descend, ..all_keys() },
        rpc::RangeRequest { count_only: true, ..all_keys() },
        // The first put created revision 2, so revision 5 has the first four values. Their 23 KB
        // fit into one slice, but count as large in a transaction.
        rpc::RangeRequest { revision: 5, ..all_keys() },
        get_request("large/6"),
        get_request("none"),
    ];

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for request in &requests {
            let expected: rpc::RangeResponse = call_json(&server, "/v3/kv/range", request);
            let actual: rpc::RangeResponse = client.unary(RANGE, request).await.unwrap();
            assert!(actual == expected, "{request:?}");
        }

        // The same reads in a transaction. A nested transaction repeats those from `all_keys()` on.
        let nested = rpc::TxnRequest { success: range_ops(&requests[5..]), ..Default::default() };
        let mut txn = rpc::TxnRequest { success: range_ops(&requests), ..Default::default() };
        txn.success.push(RequestOp::Txn(nested));
        let expected: rpc::TxnResponse = call_json(&server, "/v3/kv/txn", &txn);
        let actual: rpc::TxnResponse = client.unary(TXN, &txn).await.unwrap();
        assert!(actual == expected);
    });
}

/// The ranges of a transaction are read together if they are small. With these sizes, the result
/// needs no share of the memory budget, needs one, or is read again after waiting for one.
#[test]
fn gets_in_a_transaction_return_the_same_as_separate_gets() {
    let server = ApiFixture::start();
    server.put("b", "2");
    let requests = [get_request("a"), get_request("none"), range("b", "c")];
    let txn = rpc::TxnRequest { success: range_ops(&requests), ..Default::default() };

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for bytes in [1, 20_000, 200_000] {
            server.put("a", &"x".repeat(bytes));
            let actual: rpc::TxnResponse = client.unary(TXN, &txn).await.unwrap();
            assert!(actual == call_json(&server, "/v3/kv/txn", &txn), "{bytes} bytes");
            assert_eq!(actual.responses.len(), requests.len());

            for (request, response) in requests.iter().zip(actual.responses) {
                let rpc::ResponseOp::Range(part) = response else { panic!("expected a range") };
                let alone: rpc::RangeResponse = client.unary(RANGE, request).await.unwrap();
                assert!(part.kvs == alone.kvs && part.count == alone.count, "{request:?}");
            }
        }
    });
}

fn put_with_prev_kv(key: &str, value: impl Into<Vec<u8>>) -> rpc::PutRequest {
    rpc::PutRequest { prev_kv: true, ..put_request(key, value) }
}

/// Deletes `start` and all keys after it.
fn delete_from(start: &str) -> rpc::DeleteRangeRequest {
    rpc::DeleteRangeRequest { key: start.into(), range_end: b"\0".into(), prev_kv: true }
}

/// Clears the IDs in two response headers, because they differ between servers.
fn clear_ids(headers: [&mut Option<rpc::ResponseHeader>; 2]) {
    for header in headers {
        let header = header.as_mut().unwrap();
        assert!(header.cluster_id != 0 && header.member_id != 0);
        header.cluster_id = 0;
        header.member_id = 0;
    }
}

#[test]
fn writes_return_the_same_responses() {
    let grpc_server = ApiFixture::start();
    let json_server = ApiFixture::start();
    // A previous value above 16 KiB takes the gRPC encoder's path for large results. The third put
    // returns such a value (100,000 bytes), and so does the final delete (30,000 bytes).
    let puts = [
        put_request("a", "1"),
        put_with_prev_kv("a", vec![b'y'; 100_000]),
        put_with_prev_kv("a", "3"),
        put_with_prev_kv("b", "4"),
    ];
    // The puts above write `a` three times, so this comparison succeeds.
    let operand = rpc::CompareOperand::Version(3);
    let txn = rpc::TxnRequest {
        compare: vec![rpc::Compare { key: b"a".into(), operand, ..Default::default() }],
        success: vec![
            RequestOp::Put(put_with_prev_kv("a", vec![b'z'; 30_000])),
            RequestOp::DeleteRange(delete_from("b")),
        ],
        ..Default::default()
    };
    let delete = delete_from("\0");

    run(async {
        let mut client = GrpcClient::connect(&grpc_server).await;
        for put in &puts {
            let mut expected: rpc::PutResponse = call_json(&json_server, "/v3/kv/put", put);
            let mut actual: rpc::PutResponse = client.unary(PUT, put).await.unwrap();
            clear_ids([&mut expected.header, &mut actual.header]);
            assert!(actual == expected, "{:?}", put.key);
        }

        let mut expected: rpc::TxnResponse = call_json(&json_server, "/v3/kv/txn", &txn);
        let mut actual: rpc::TxnResponse = client.unary(TXN, &txn).await.unwrap();
        clear_ids([&mut expected.header, &mut actual.header]);
        assert!(actual == expected);
        assert!(actual.succeeded);
        assert_eq!(actual.responses.len(), 2);

        let mut expected: rpc::DeleteRangeResponse =
            call_json(&json_server, "/v3/kv/deleterange", &delete);
        let mut actual: rpc::DeleteRangeResponse =
            client.unary(DELETE_RANGE, &delete).await.unwrap();
        clear_ids([&mut expected.header, &mut actual.header]);
        assert!(actual == expected);
        // Only `a` was left, because the transaction has deleted `b`.
        assert_eq!(actual.deleted, 1);
    });
}
