//! `RangeStream`, which returns a range in chunks.

use solder_client::rpc::{RangeRequest, RangeResponse, RangeStreamResponse, SortOrder};

use super::client::{Call, GrpcClient, Status, code, run};
use super::requests::{RANGE, get_request};
use crate::api::handlers::fixture::ApiFixture;

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

fn all_keys() -> RangeRequest {
    RangeRequest { range_end: "l".into(), ..get_request("k") }
}

/// Returns the remaining chunks of a stream, which must succeed.
async fn chunks(stream: &mut Call) -> Vec<RangeResponse> {
    let mut chunks = Vec::new();
    loop {
        match stream.receive::<RangeStreamResponse>().await {
            Ok(chunk) => chunks.push(chunk.range_response.unwrap()),
            Err(status) => {
                assert_eq!(status.code, code::OK, "{status:?}");
                return chunks;
            }
        }
    }
}

/// Joins the chunks, and checks which fields each may have.
fn merge(mut chunks: Vec<RangeResponse>) -> RangeResponse {
    assert!(chunks.len() == 1 || chunks.iter().all(|chunk| !chunk.kvs.is_empty()));
    let kvs = chunks.iter().flat_map(|chunk| chunk.kvs.clone()).collect();

    let last = chunks.pop().unwrap();
    assert!(chunks.iter().all(|chunk| chunk.header.is_none() && !chunk.more && chunk.count == 0));
    RangeResponse { kvs, ..last }
}

#[test]
fn the_chunks_add_up_to_the_response_of_a_range() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for (index, bytes) in [10, 30_000, 30_000, 30_000, 0, 200_000, 70_000].iter().enumerate() {
            client.put(&format!("k{index}"), vec![b'v'; *bytes]).await.unwrap();
        }

        let mut stream = client.send_request(RANGE_STREAM, &all_keys()).await;
        assert!(chunks(&mut stream).await.len() > 2);

        let limited = (-1..=8).map(|limit| RangeRequest { limit, ..all_keys() });
        for request in limited.chain([
            RangeRequest { keys_only: true, ..all_keys() },
            RangeRequest { count_only: true, ..all_keys() },
            RangeRequest { revision: 7, serializable: true, ..all_keys() },
            RangeRequest { sort_order: SortOrder::Ascend, ..all_keys() },
            get_request("k5"),
            get_request("missing"),
        ]) {
            let expected: RangeResponse = client.unary(RANGE, &request).await.unwrap();
            let mut stream = client.send_request(RANGE_STREAM, &request).await;
            assert!(merge(chunks(&mut stream).await) == expected, "{request:?}");
        }
    });
}

#[test]
fn rejects_what_etcd_rejects() {
    let server = ApiFixture::start();
    let cases = [
        (get_request(""), code::INVALID_ARGUMENT, "etcdserver: key is not provided"),
        (
            RangeRequest { sort_order: SortOrder::Unknown(7), ..all_keys() },
            code::INVALID_ARGUMENT,
            "etcdserver: invalid sort option",
        ),
        (
            RangeRequest { sort_order: SortOrder::Descend, ..all_keys() },
            code::UNIMPLEMENTED,
            "RangeStream does not support custom sort orders",
        ),
        (
            RangeRequest { max_create_revision: 1, ..all_keys() },
            code::UNIMPLEMENTED,
            "RangeStream does not support revision filters",
        ),
    ];

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for (request, code, message) in cases {
            let mut stream = client.send_request(RANGE_STREAM, &request).await;
            let result = stream.receive::<RangeStreamResponse>().await;
            assert_eq!(result, Err(Status::new(code, message)));
        }
    });
}
