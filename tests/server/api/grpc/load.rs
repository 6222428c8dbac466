//! gRPC under load: many streams, large messages, stalled clients, and the limits.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use smol::{LocalExecutor, Timer};

use super::*;

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

const RESOURCE_EXHAUSTED: i32 = 8;

fn get(key: &str) -> rpc::RangeRequest {
    rpc::RangeRequest { key: key.into(), ..Default::default() }
}

/// Runs `count` calls concurrently on one connection.
async fn together<T>(
    connection: &Connection,
    count: usize,
    call: impl AsyncFn(Connection, usize) -> T,
) -> Vec<T> {
    let executor = LocalExecutor::new();
    let tasks: Vec<_> =
        (0..count).map(|number| executor.spawn(call(connection.clone(), number))).collect();
    let mut results = Vec::new();
    for task in tasks {
        results.push(executor.run(task).await);
    }
    results
}

fn put_and_get(key: &str) -> rpc::TxnRequest {
    let success = vec![rpc::RequestOp::Put(put(key, "1")), rpc::RequestOp::Range(get("large"))];
    rpc::TxnRequest { success, ..Default::default() }
}

#[test]
fn clients_that_read_get_all_large_responses() {
    let server = Server::start();
    json::<rpc::PutResponse>(&server, "/v3/kv/put", &put("large", vec![b'x'; 1_000_000]));
    run(&server, async |connection| {
        let txn = async |mut connection: Connection, number: usize| {
            connection
                .unary::<rpc::TxnResponse>(TXN, &put_and_get(&number.to_string()))
                .await
                .map(drop)
        };
        assert_eq!(together(&connection, 40, txn).await, vec![Ok(()); 40]);
    });
}

#[test]
fn all_watchers_get_a_large_event() {
    let server = Server::start();
    run(&server, async |mut connection| {
        let mut watches = Vec::new();
        for _ in 0..50 {
            watches.push(
                connection.call(WATCH, &[], framed(&proto::encode(&watch("a", 1))), false).await,
            );
        }
        connection.unary::<rpc::PutResponse>(PUT, &put("a", vec![b'x'; 1_000_000])).await.unwrap();
        for mut watch in watches {
            assert!(watch.response::<rpc::WatchResponse>().await.unwrap().created);
            let message: rpc::WatchResponse = watch.response().await.unwrap();
            assert_eq!(message.events[0].kv.as_ref().unwrap().value.len(), 1_000_000);
        }
    });
}

/// Requests that wait for memory must not use up the window that the admitted requests need.
#[test]
fn large_puts_on_one_connection_do_not_block_each_other() {
    // No stream is given up in time to resolve a deadlock.
    let limits =
        Limits { bodies_bytes_max: 500_000, body_timeout: 10 * PATIENCE, ..Limits::default() };
    let server = Server::with_limits(limits);
    run(&server, async |connection| {
        let put = async |mut connection: Connection, number: usize| {
            connection
                .unary::<rpc::PutResponse>(PUT, &put(&number.to_string(), vec![b'x'; 100_000]))
                .await
                .map(drop)
        };
        // The second round starts after the windows have been narrow.
        for _ in 0..2 {
            assert_eq!(together(&connection, 60, put).await, vec![Ok(()); 60]);
        }
    });
}

/// A stream that is not read stays open until others need its memory. Then it ends with a code that
/// clients do not retry.
#[test]
fn a_stalled_write_is_aborted_only_for_others_and_not_as_refused() {
    let body_timeout = Duration::from_millis(500);
    let server = Server::with_limits(Limits { body_timeout, ..Limits::default() });
    run(&server, async |mut connection| {
        // Over HTTP/1.1, the short timeout would also apply to this request.
        let large = put("large", vec![b'x'; 1_500_000]);
        connection.unary::<rpc::PutResponse>(PUT, &large).await.unwrap();

        let request = framed(&proto::encode(&put_and_get("a")));
        let mut paused = connection.call(TXN, &[], request.clone(), true).await;
        Timer::after(3 * body_timeout).await;
        assert!(paused.response::<rpc::TxnResponse>().await.is_ok());

        // Their responses need more than all the memory, so the last ones begin only after some
        // were aborted.
        let mut stalled = Vec::new();
        for _ in 0..14 {
            stalled.push(connection.call(TXN, &[], request.clone(), true).await);
        }
        let mut errors = Vec::new();
        for call in &mut stalled {
            errors.extend(call.response::<rpc::TxnResponse>().await.err());
        }
        errors.dedup();
        assert_eq!(errors, [(-1, h2::Reason::INTERNAL_ERROR.to_string())]);
    });
}

#[test]
fn bursts_of_cancelled_calls_and_tiny_messages_keep_the_connection() {
    let server = Server::start();
    run(&server, async |mut connection| {
        let lease = rpc::LeaseGrantRequest { ttl: 600, id: 7 };
        connection
            .unary::<rpc::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", &lease)
            .await
            .unwrap();
        let renewal = framed(&proto::encode(&rpc::LeaseKeepAliveRequest { id: 7 }));
        let mut renewals = connection
            .call("/etcdserverpb.Lease/LeaseKeepAlive", &[], renewal.clone(), false)
            .await;
        for _ in 0..4000 {
            renewals.requests.send_data(renewal.clone(), false).unwrap();
        }
        for _ in 0..3000 {
            poll_fn(|cx| connection.requests.poll_ready(cx)).await.unwrap();
            let request = Request::post(format!("http://board{RANGE}")).body(()).unwrap();
            connection
                .requests
                .send_request(request, false)
                .unwrap()
                .1
                .send_reset(h2::Reason::CANCEL);
        }
        for _ in 0..=4000 {
            assert_eq!(renewals.response::<rpc::LeaseKeepAliveResponse>().await.unwrap().id, 7);
        }
        connection.unary::<rpc::RangeResponse>(RANGE, &get("a")).await.unwrap();
    });
}

#[test]
fn gzip_requests_are_served_up_to_the_size_limit() {
    let gzip = |message: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(message).unwrap();
        encoder.finish().unwrap()
    };
    let server = Server::start();
    run(&server, async |mut connection| {
        let mut send = async |encoding: &str, compressed: &[u8]| {
            let mut bytes = framed(compressed).to_vec();
            bytes[0] = 1;
            let headers = [("grpc-encoding", encoding), ("baggage", &*"x".repeat(20_000))];
            connection
                .unary_with::<rpc::PutResponse>(PUT, &headers, bytes.into())
                .await
                .map(drop)
                .map_err(|end| end.0)
        };
        let request = gzip(&proto::encode(&put("a", vec![b'x'; 1_000_000])));
        assert_eq!(send("gzip", &request).await, Ok(()));
        assert_eq!(send("gzip", &gzip(&vec![0; 10_000_000])).await, Err(RESOURCE_EXHAUSTED));
        assert_eq!(send("gzip", &request[..request.len() - 20]).await, Err(13));
        assert_eq!(send("snappy", &request).await, Err(12));
    });
    let stored: rpc::RangeResponse = json(&server, "/v3/kv/range", &get("a"));
    assert_eq!((stored.kvs[0].version, stored.kvs[0].value.len()), (1, 1_000_000));
}

/// The malformed end of each request is never reached.
#[test]
fn long_lists_are_rejected_while_they_are_decoded() {
    const TOO_MANY: &str = "etcdserver: too many operations in txn request";
    let server = Server::start();
    let (status, error) =
        server.post("/v3/kv/txn", &format!(r#"{{"success":[{} oops"#, "{},".repeat(20_000)));
    assert_eq!((status, error["message"].as_str()), (400, Some(TOO_MANY)));
    run(&server, async |mut connection| {
        let request = [&[0x12, 0].repeat(20_000)[..], &[0x12, 9]].concat();
        let end = connection.unary_with::<rpc::TxnResponse>(TXN, &[], framed(&request)).await;
        assert_eq!(end, Err((3, TOO_MANY.to_owned())));
    });
}

#[test]
fn a_connection_too_many_is_told_why() {
    let server = Server::with_limits(Limits { connections_max: 2, ..Limits::default() });
    let ask = async |mut connection: Connection| {
        connection.unary::<rpc::RangeResponse>(RANGE, &get("a")).await
    };
    run(&server, async |first| {
        ask(first.clone()).await.unwrap();
        let (code, message) =
            std::thread::scope(|scope| scope.spawn(|| run(&server, ask)).join().unwrap())
                .unwrap_err();
        assert!(
            code == RESOURCE_EXHAUSTED && message.contains("--max-connections"),
            "{code} {message}"
        );
        ask(first).await.unwrap();
    });
}

/// The limit is for all connections together, and watches cannot use all of it.
#[test]
fn the_number_of_watch_streams_is_bounded() {
    let server = Server::with_limits(Limits { connections_max: 16, ..Limits::default() });
    let open = async |connection: &mut Connection, count| {
        let mut watches = Vec::new();
        for _ in 0..count {
            watches.push(
                connection.call(WATCH, &[], framed(&proto::encode(&watch("a", 1))), false).await,
            );
        }
        watches
    };
    run(&server, async |mut first| {
        let _watches = open(&mut first, 1000).await;
        let second = async |mut second: Connection| {
            let watches = open(&mut second, 600).await;
            let ends = Vec::from_iter(watches.iter().filter_map(|watch| end_of(&watch.headers)));
            assert_eq!(ends.len(), 1600 - 2048 / 4 * 3);
            assert!(ends.iter().all(|(code, _)| *code == RESOURCE_EXHAUSTED));
            second.unary::<rpc::RangeResponse>(RANGE, &get("a")).await.unwrap();
        };
        std::thread::scope(|scope| scope.spawn(|| run(&server, second)).join().unwrap());
    });
}
