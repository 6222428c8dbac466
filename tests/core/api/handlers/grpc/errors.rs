//! Invalid gRPC requests get the status codes and messages that etcd sends.
//!
//! `ApiFixture` runs a server in the test's process. A gRPC message has a prefix of five bytes: a
//! flag for compression, and the length as a big-endian `u32`. `frame` adds a correct prefix, so
//! `frame(b"")` is a valid message with all fields empty.

use bytes::Bytes;
use http::Request;
use solder_client::rpc;
use test_support::assert_contains;

use super::client::{GrpcClient, Status, code, frame, run};
use super::requests::RANGE;
use crate::api::handlers::fixture::ApiFixture;

async fn error_of(
    client: &mut GrpcClient,
    path: &str,
    headers: &[(&str, &str)],
    body: Bytes,
) -> Status {
    client.unary_raw::<rpc::RangeResponse>(path, headers, body).await.unwrap_err()
}

#[test]
fn rejects_invalid_calls_and_keeps_the_connection() {
    let server = ApiFixture::start();
    run(async {
        let client = &mut GrpcClient::connect(&server).await;

        let status = error_of(client, RANGE, &[], frame(b"")).await;
        assert_eq!(status, Status::new(code::INVALID_ARGUMENT, "etcdserver: key is not provided"));

        let status = error_of(client, RANGE, &[("grpc-timeout", "5x")], frame(b"")).await;
        assert_eq!(status.code, code::INVALID_ARGUMENT);

        for unknown_path in ["/etcdserverpb.KV/Rage", "/rage"] {
            let status = error_of(client, unknown_path, &[], frame(b"")).await;
            assert_eq!(status.code, code::UNIMPLEMENTED);
        }

        client.get("a").await.unwrap();
    });
}

#[test]
fn rejects_malformed_messages_and_keeps_the_connection() {
    let server = ApiFixture::start();
    run(async {
        let client = &mut GrpcClient::connect(&server).await;

        // The protobuf field and the gRPC prefix each announce nine bytes, but fewer follow.
        let status = error_of(client, RANGE, &[], frame(b"\x0a\x09a")).await;
        assert_eq!(
            status,
            Status::new(code::INTERNAL, "grpc: error unmarshalling request: unexpected EOF")
        );
        let status = error_of(client, RANGE, &[], Bytes::from_static(b"\0\0\0\0\x09abc")).await;
        assert_eq!(status, Status::new(code::INTERNAL, "unexpected EOF"));

        // A compressed message needs a `grpc-encoding` that the server supports.
        let compressed = Bytes::from_static(b"\x01\0\0\0\x03abc");
        let status =
            error_of(client, RANGE, &[("grpc-encoding", "snappy")], compressed.clone()).await;
        assert_eq!(status.code, code::UNIMPLEMENTED);
        assert_eq!(error_of(client, RANGE, &[], compressed).await.code, code::INTERNAL);

        // As in etcd, a message may have 2 MiB: the request limit of 1.5 MiB, plus room for
        // overhead.
        let status = error_of(client, RANGE, &[], frame(&vec![0; 2_200_000])).await;
        let message = "grpc: received message larger than max (2200000 vs. 2097152)";
        assert_eq!(status, Status::new(code::RESOURCE_EXHAUSTED, message));

        client.get("a").await.unwrap();
    });
}

/// `curl --http2-prior-knowledge` sends such a request.
#[test]
fn rejects_http2_requests_that_are_not_grpc() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let request = Request::get("http://127.0.0.1/version").body(()).unwrap();
        let end_of_stream = true;

        let (response, _) = client.http2.send_request(request, end_of_stream).unwrap();

        let response = response.await.unwrap();
        assert_eq!(response.status(), 415);
        let body = response.into_body().data().await.unwrap().unwrap();
        assert_contains(str::from_utf8(&body).unwrap(), "--http1.1");
    });
}
