//! gRPC under load. All streams share a memory budget for large messages, and must neither deadlock
//! nor fail while they wait for it.
//!
//! `bodies_bytes_max` limits the memory for large requests, and `body_timeout` limits how long a
//! client may stall while it sends or reads. A `GrpcClient` and its clones share one HTTP/2
//! connection. `send_request` waits for the response headers, but leaves the response unread.
//!
//! Large responses have a separate, fixed budget of 16 MiB. A response keeps its part of that
//! budget until it is sent, and HTTP/2 flow control stops the sending while the client does not
//! read.

use std::time::Duration;

use http::Request;
use solder_client::rpc::{self, RequestOp};
use solder_http::Limits;

use super::client::{GrpcClient, Status, code, run, spawn};
use super::requests::{
    LEASE_KEEP_ALIVE, RANGE, TXN, WATCH, get_request, put_request, watch_request,
};
use crate::api::handlers::fixture::ApiFixture;

/// Returns a small write request whose response includes the value of the key `large`.
fn put_and_read_large(key: &str) -> rpc::TxnRequest {
    let success =
        vec![RequestOp::Put(put_request(key, "1")), RequestOp::Range(get_request("large"))];
    rpc::TxnRequest { success, ..Default::default() }
}

#[test]
fn concurrent_calls_all_receive_their_large_responses() {
    let server = ApiFixture::start();
    server.put("large", &"x".repeat(1_000_000));

    run(async {
        let client = GrpcClient::connect(&server).await;
        let mut calls = Vec::new();
        // 40 MB of responses exceed the budget, so calls have to wait for each other.
        for index in 0..40 {
            let mut client = client.clone();
            let txn = put_and_read_large(&index.to_string());
            calls.push(spawn(async move { client.unary::<rpc::TxnResponse>(TXN, &txn).await }));
        }

        for call in calls {
            call.await.unwrap();
        }
    });
}

#[test]
fn all_watchers_receive_a_large_event() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let mut streams = Vec::new();
        for _ in 0..50 {
            // Each stream has one watch on the key `a`, with the watch ID 1.
            streams.push(client.open_stream(WATCH, &watch_request("a", 1)).await);
        }

        client.put("a", vec![b'x'; 1_000_000]).await.unwrap();

        for mut stream in streams {
            assert!(stream.receive::<rpc::WatchResponse>().await.unwrap().created);
            let response: rpc::WatchResponse = stream.receive().await.unwrap();
            assert_eq!(response.events[0].kv.as_ref().unwrap().value.len(), 1_000_000);
        }
    });
}

/// Requests that wait for memory must not use up the flow-control window that the admitted requests
/// need.
///
/// The server does not read a request until it has memory for it. Each waiting request can still
/// send 64 KiB, and all streams share the connection's window of 256 KiB. So four waiting requests
/// could block the rest of an admitted request forever, unless the server enlarges that window.
#[test]
#[ignore = "slow"]
fn large_puts_on_one_connection_do_not_block_each_other() {
    // The timeout is so long that it cannot resolve a deadlock during the test.
    let body_timeout = Duration::from_secs(200);
    let server = ApiFixture::with_limits(Limits {
        bodies_bytes_max: 500_000,
        body_timeout,
        ..Limits::default()
    });

    run(async {
        let client = GrpcClient::connect(&server).await;
        // When waiting requests hold 1 MiB, the server shrinks each stream's window to 8 KiB. The
        // first round causes that, and the second round starts after it.
        for _round in 0..2 {
            let mut calls = Vec::new();
            for index in 0..60 {
                let mut client = client.clone();
                let key = index.to_string();
                calls.push(spawn(async move { client.put(&key, vec![b'x'; 100_000]).await }));
            }
            for call in calls {
                call.await.unwrap();
            }
        }
    });
}

/// The server resets a stream only if it has stalled for `body_timeout` and other calls wait for
/// its memory. The transaction's put has been applied by then, so the reset must not use
/// REFUSED_STREAM, which clients retry.
#[test]
#[ignore = "slow"]
fn an_unread_response_is_reset_only_when_others_need_its_memory() {
    let body_timeout = Duration::from_millis(500);
    let server = ApiFixture::with_limits(Limits { body_timeout, ..Limits::default() });
    let txn = put_and_read_large("a");

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        // Over HTTP/1.1, the short timeout would also apply to this request.
        client.put("large", vec![b'x'; 1_500_000]).await.unwrap();

        // A single unread response survives the timeout.
        let mut unread = client.send_request(TXN, &txn).await;
        smol::Timer::after(3 * body_timeout).await;
        unread.receive::<rpc::TxnResponse>().await.unwrap();

        // 14 responses of 1.5 MB are 21 MB, and the budget is 16 MiB.
        // These responses exceed the budget, so the last ones only start after others were reset.
        let mut calls = Vec::new();
        for _ in 0..14 {
            calls.push(client.send_request(TXN, &txn).await);
        }
        let mut errors = Vec::new();
        for call in &mut calls {
            errors.extend(call.receive::<rpc::TxnResponse>().await.err());
        }
        errors.dedup();
        assert_eq!(
            errors,
            [Status::new(code::STREAM_RESET, &h2::Reason::INTERNAL_ERROR.to_string())]
        );
    });
}

/// The flood protection of HTTP/2 must not mistake a busy client for an attack.
#[test]
#[ignore = "slow"]
fn bursts_of_tiny_messages_and_canceled_calls_keep_the_connection() {
    let server = ApiFixture::start();
    server.grant_lease(7, 600);
    let renewal = rpc::LeaseKeepAliveRequest { id: 7 };

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let mut renewals = client.open_stream(LEASE_KEEP_ALIVE, &renewal).await;
        for _ in 0..4000 {
            renewals.queue(&renewal);
        }
        for _ in 0..3000 {
            start_and_cancel_call(&mut client).await;
        }

        // `open_stream` has sent one renewal too.
        for _ in 0..1 + 4000 {
            assert_eq!(renewals.receive::<rpc::LeaseKeepAliveResponse>().await.unwrap().id, 7);
        }
        client.get("a").await.unwrap();
    });
}

async fn start_and_cancel_call(client: &mut GrpcClient) {
    client.wait_until_ready().await;
    let request = Request::post(format!("http://board{RANGE}")).body(()).unwrap();
    let end_of_stream = false;
    let (_response, mut stream) = client.http2.send_request(request, end_of_stream).unwrap();
    stream.send_reset(h2::Reason::CANCEL);
}
