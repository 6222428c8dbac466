//! Limits on gRPC connections, streams and the size of decoded requests.
//!
//! `ApiFixture` runs a server in the test's process. gRPC and HTTP/1.1 share its port and its limit
//! on connections. Each `GrpcClient` is one HTTP/2 connection, and each call on it is one stream.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use solder_client::rpc::{self, proto};
use solder_http::Limits;
use test_support::assert_contains;

use super::client::{Call, GrpcClient, Status, code, frame, run};
use super::requests::{PUT, TXN, WATCH, put_request, watch_request};
use crate::api::handlers::fixture::ApiFixture;

fn server_with_connection_limit(connections_max: usize) -> ApiFixture {
    ApiFixture::with_limits(Limits { connections_max, ..Limits::default() })
}

/// One connection in 64, rounded up, is reserved for HTTP/1.1. So gRPC may use 7 of these 8.
#[test]
fn grpc_may_use_all_connections_except_a_reserve_for_http() {
    let server = server_with_connection_limit(8);
    // Only a quarter of the connections get large buffers, with a flow-control window of 256 KiB.
    // This value exceeds even those, and must pass through both kinds of connection.
    let value = vec![b'x'; 300_000];

    run(async {
        let mut open_clients = Vec::new();
        for _ in 0..7 {
            let mut client = GrpcClient::connect(&server).await;
            client.put("a", value.clone()).await.unwrap();
            assert!(client.get("a").await.unwrap().kvs[0].value[..] == value[..]);
            open_clients.push(client);
        }

        assert_eq!(server.get("/version").status, 200);
    });
}

#[test]
fn a_connection_over_the_limit_gets_an_error_that_names_the_flag() {
    // One of the two connections is reserved for HTTP.
    let server = server_with_connection_limit(2);
    run(async {
        let mut first = GrpcClient::connect(&server).await;
        first.get("a").await.unwrap();

        let status = GrpcClient::connect(&server).await.get("a").await.unwrap_err();

        assert_eq!(status.code, code::RESOURCE_EXHAUSTED);
        assert_contains(&status.message, "--max-connections");
        first.get("a").await.unwrap();
    });
}

async fn open_watch_streams(client: &mut GrpcClient, count: usize) -> Vec<Call> {
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(client.open_stream(WATCH, &watch_request("a", 1)).await);
    }
    streams
}

#[test]
#[ignore = "slow"]
fn watches_of_all_connections_may_use_three_quarters_of_the_streams() {
    // The server allows 16 streams for each permitted connection, but at least 2048 in total. The
    // minimum applies here. One connection can carry only 1024 streams, so the test needs two.
    let server = server_with_connection_limit(16);
    let watch_streams_max = 2048 / 4 * 3;

    run(async {
        let mut first = GrpcClient::connect(&server).await;
        let _first_streams = open_watch_streams(&mut first, 1000).await;
        let mut second = GrpcClient::connect(&server).await;
        let second_streams = open_watch_streams(&mut second, 600).await;

        let rejections: Vec<_> = second_streams.iter().filter_map(Call::immediate_status).collect();
        assert_eq!(rejections.len(), 1000 + 600 - watch_streams_max);
        assert!(rejections.iter().all(|status| status.code == code::RESOURCE_EXHAUSTED));

        // The last quarter remains for other calls.
        second.get("a").await.unwrap();
    });
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

/// Sends a compressed put request, and returns the status code.
async fn put_compressed(client: &mut GrpcClient, encoding: &str, compressed: &[u8]) -> i32 {
    let mut message = frame(compressed).to_vec();
    // The first byte of the prefix marks the message as compressed.
    message[0] = 1;
    // Tracing libraries add large headers, which the server must accept too.
    let baggage = "x".repeat(20_000);
    let headers = [("grpc-encoding", encoding), ("baggage", &baggage)];

    match client.unary_raw::<rpc::PutResponse>(PUT, &headers, message.into()).await {
        Ok(_) => code::OK,
        Err(status) => status.code,
    }
}

#[test]
fn accepts_gzip_requests_up_to_the_size_limit() {
    let server = ApiFixture::start();
    let valid = gzip(&proto::encode(&put_request("a", vec![b'x'; 1_000_000])));
    let truncated = &valid[..valid.len() - 20];
    // This is small when compressed, but exceeds the limit of 2 MiB after decompression.
    let too_large = gzip(&vec![0; 10_000_000]);

    run(async {
        let client = &mut GrpcClient::connect(&server).await;
        assert_eq!(put_compressed(client, "gzip", &valid).await, code::OK);
        assert_eq!(put_compressed(client, "gzip", &too_large).await, code::RESOURCE_EXHAUSTED);
        assert_eq!(put_compressed(client, "gzip", truncated).await, code::INTERNAL);
        assert_eq!(put_compressed(client, "snappy", &valid).await, code::UNIMPLEMENTED);

        let stored = &client.get("a").await.unwrap().kvs[0];
        // Only the first put was applied.
        assert_eq!(stored.version, 1);
        assert_eq!(stored.value.len(), 1_000_000);
    });
}

/// Both requests have a malformed end. The error shows that the decoder stopped before reaching it.
#[test]
fn rejects_too_many_operations_while_decoding() {
    const TOO_MANY: &str = "etcdserver: too many operations in txn request";
    let server = ApiFixture::start();

    let json = format!(r#"{{"success":[{} oops"#, "{},".repeat(20_000));
    let response = server.try_call("/v3/kv/txn", json);
    assert_eq!(response.status, 400);
    assert_eq!(response.body["message"], TOO_MANY);

    // 0x12 is the tag of an operation in `success`, and the next byte is its length. So these are
    // 20,000 empty operations, and then one that announces 9 bytes but has none.
    let mut protobuf = [0x12, 0].repeat(20_000);
    protobuf.extend([0x12, 9]);
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let result = client.unary_raw::<rpc::TxnResponse>(TXN, &[], frame(&protobuf)).await;
        assert_eq!(result, Err(Status::new(code::INVALID_ARGUMENT, TOO_MANY)));
    });
}
