//! Deadlines that pass while the server is sending a response.

use solder_client::rpc;

use super::client::{GrpcClient, run};
use super::requests::{RANGE, TXN, WATCH, get_request};
use crate::api::handlers::fixture::ApiFixture;

const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";

/// Clients report CANCEL after their deadline as `DeadlineExceeded`.
#[test]
#[ignore = "slow"]
fn a_deadline_in_the_middle_of_a_message_cancels_the_stream() {
    let server = ApiFixture::start();
    let range = get_request("large");
    let txn = rpc::TxnRequest {
        success: vec![rpc::RequestOp::Range(range.clone())],
        ..Default::default()
    };
    let history =
        rpc::WatchCreateRequest { key: "large".into(), start_revision: 1, ..Default::default() };

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        // The value exceeds a stream's flow-control window, so each unread response stalls.
        client.put("large", vec![b'x'; 500_000]).await.unwrap();

        let calls = [
            client.open_with_timeout(RANGE, &range, "3S").await,
            client.open_with_timeout(TXN, &txn, "3S").await,
            client.open_with_timeout(WATCH, &rpc::WatchRequest::Create(history), "3S").await,
            client.open_with_timeout(SNAPSHOT, &rpc::SnapshotRequest::default(), "3S").await,
        ];
        for mut call in calls {
            assert_eq!(call.reset_reason().await, h2::Reason::CANCEL);
        }

        client.get("large").await.unwrap();
    });
}
