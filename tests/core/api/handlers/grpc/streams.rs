//! Long-running gRPC calls: watches, lease renewals and locks.
//!
//! `ApiFixture` runs a server in the test's process. Its empty store is at revision 1.
//! `watch_request(key, id)` creates a watch with that ID, whose events include the previous value.

use std::time::Duration;

use futures_lite::future;
use serde_json::json;
use solder_client::rpc::{self, WatchResponse};
use test_support::client::b64;
use test_support::wait;

use super::client::{Call, GrpcClient, Status, code, encode, run};
use super::requests::{LEASE_GRANT, LEASE_KEEP_ALIVE, WATCH, watch_request};
use crate::api::handlers::client::int64;
use crate::api::handlers::fixture::ApiFixture;

#[test]
#[ignore = "slow"]
fn one_stream_carries_thousands_of_watches() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let mut stream = client.open_stream(WATCH, &watch_request("w/1", 1)).await;
        assert_created(&mut stream, 1).await;
        for id in 2..=3000 {
            stream.send(&watch_request(&format!("w/{id}"), id)).await;
            assert_created(&mut stream, id).await;
        }

        for value in ["1", "2"] {
            client.put("w/2999", value).await.unwrap();
            let response: WatchResponse = stream.receive().await.unwrap();
            assert_eq!(response.watch_id, 2999);
            let [event] = &response.events[..] else { panic!("{response:?}") };
            assert_eq!(&*event.kv.as_ref().unwrap().value, value.as_bytes());
            assert_eq!(event.prev_kv.is_some(), value == "2");
        }

        stream.send(&rpc::WatchRequest::Progress(rpc::WatchProgressRequest {})).await;
        let progress: WatchResponse = stream.receive().await.unwrap();
        // As in etcd, the ID -1 means that the response applies to all watches of the stream.
        assert_eq!(progress.watch_id, -1);
        assert_eq!(progress.header.unwrap().revision, 3);

        stream.send(&rpc::WatchRequest::Cancel(rpc::WatchCancelRequest { watch_id: 7 })).await;
        let response: WatchResponse = stream.receive().await.unwrap();
        assert!(response.canceled);
        assert_eq!(response.watch_id, 7);
    });
}

async fn assert_created(stream: &mut Call, watch_id: i64) {
    let response: WatchResponse = stream.receive().await.unwrap();
    assert!(response.created && response.events.is_empty(), "{response:?}");
    assert_eq!(response.watch_id, watch_id);
}

/// Only Go's client reassembles fragments. Other clients would resume after the revision, and miss
/// the rest of it.
#[test]
#[ignore = "slow"]
fn a_revision_is_one_message_unless_fragments_are_requested() {
    let server = ApiFixture::start();
    // One delete of all these keys creates a revision with over 2 MiB of previous values.
    let mut sizes = vec![1_200_000, 10, 9000, 1_200_000];
    sizes.extend([300; 400]);
    for (index, &bytes) in sizes.iter().enumerate() {
        server.put(&format!("a/{index:03}"), &"x".repeat(bytes));
    }
    server.put("unwatched", "1");
    let deleted =
        server.call("/v3/kv/deleterange", json!({"key": b64(b"\0"), "range_end": b64(b"\0")}));
    server.put("a/later", "1");

    let plain = rpc::WatchCreateRequest {
        key: b"a/".into(),
        range_end: b"a0".into(),
        start_revision: int64(&deleted["header"]["revision"]),
        ..Default::default()
    };
    let with_prev_kv = rpc::WatchCreateRequest { prev_kv: true, ..plain.clone() };
    let fragmented = rpc::WatchCreateRequest { fragment: true, ..with_prev_kv.clone() };

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for watch in [with_prev_kv, plain, fragmented] {
            let expected: Vec<_> =
                sizes.iter().map(|&bytes| watch.prev_kv.then_some(bytes)).collect();
            assert_eq!(sizes_of_deleted_values(&mut client, watch).await, expected);
        }
    });
}

/// Reads the first response of a watch, with all its fragments. Returns the size of the previous
/// value in each delete event, if the event has a previous value.
async fn sizes_of_deleted_values(
    client: &mut GrpcClient,
    watch: rpc::WatchCreateRequest,
) -> Vec<Option<usize>> {
    let wants_fragments = watch.fragment;
    let mut stream = client.open_stream(WATCH, &rpc::WatchRequest::Create(watch)).await;
    assert!(stream.receive::<WatchResponse>().await.unwrap().created);

    let mut response: WatchResponse = stream.receive().await.unwrap();
    assert_eq!(response.fragment, wants_fragments);
    let mut events = std::mem::take(&mut response.events);
    while response.fragment {
        response = stream.receive().await.unwrap();
        events.append(&mut response.events);
    }

    events.retain(|event| event.kind == rpc::EventType::Delete);
    events.into_iter().map(|event| Some(event.prev_kv?.value.len())).collect()
}

/// etcd's clients retry on another member after UNAVAILABLE, and give up after any other status.
#[test]
fn streams_end_with_unavailable_when_the_server_stops() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let mut stream = client.open_stream(WATCH, &watch_request("a", 1)).await;
        assert_created(&mut stream, 1).await;

        server.signal_stop();

        let status = stream.receive::<WatchResponse>().await.unwrap_err();
        assert_eq!(status, Status::new(code::UNAVAILABLE, "etcdserver: server stopped"));
    });
}

#[test]
fn a_keep_alive_stream_renews_until_the_client_closes_it() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let grant = rpc::LeaseGrantRequest { id: 7, ttl: 60 };
        client.unary::<rpc::LeaseGrantResponse>(LEASE_GRANT, &grant).await.unwrap();

        let renewal = rpc::LeaseKeepAliveRequest { id: 7 };
        let mut stream = client.open_stream(LEASE_KEEP_ALIVE, &renewal).await;
        for _ in 0..3 {
            let response: rpc::LeaseKeepAliveResponse = stream.receive().await.unwrap();
            assert_eq!(response.id, 7);
            assert_eq!(response.ttl, 60);
            stream.send(&renewal).await;
        }
        // This is the response to the last renewal of the loop.
        stream.receive::<rpc::LeaseKeepAliveResponse>().await.unwrap();

        stream.close_requests();
        let status = stream.receive::<rpc::LeaseKeepAliveResponse>().await.unwrap_err();
        assert_eq!(status, Status::new(code::OK, ""));
    });
}

/// Waits for the lock `door`. With lease 0, the server grants a new lease for each call. Each
/// holder or waiter has one key below `door/`.
async fn lock(
    client: &mut GrpcClient,
    headers: &[(&str, &str)],
) -> Result<rpc::LockResponse, Status> {
    let request = rpc::LockRequest { name: b"door".into(), lease: 0 };
    client.unary_raw("/v3lockpb.Lock/Lock", headers, encode(&request)).await
}

#[test]
fn a_lock_call_that_times_out_or_is_canceled_leaves_the_queue() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let held = lock(&mut client, &[]).await.unwrap();

        // `100m` means 100 milliseconds.
        let status = lock(&mut client, &[("grpc-timeout", "100m")]).await.unwrap_err();
        assert_eq!(status, Status::new(code::DEADLINE_EXCEEDED, "context deadline exceeded"));

        // After 200 ms, the blocked call is dropped, which resets its HTTP/2 stream.
        let blocked_call = async {
            let result = lock(&mut client, &[]).await;
            panic!("the call did not block: {result:?}");
        };
        future::or(blocked_call, smol::Timer::after(Duration::from_millis(200))).await;

        wait::until_async("only the holder is queued", || {
            server.keys_with_prefix("door/").len() == 1
        })
        .await;
        let unlock = rpc::UnlockRequest { key: held.key };
        client.unary::<rpc::UnlockResponse>("/v3lockpb.Lock/Unlock", &unlock).await.unwrap();
        lock(&mut client, &[]).await.unwrap();
    });
}
