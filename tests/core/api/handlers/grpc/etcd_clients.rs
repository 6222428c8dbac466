//! What Kubernetes and etcd 3.6's tools expect of a gRPC server.
//!
//! `ApiFixture` runs a server with default settings in the test's process, and `GrpcClient` is a
//! minimal gRPC client.

use solder_client::rpc::{self, v3_6};

use super::client::{GrpcClient, Status, code, run};
use crate::api::handlers::fixture::ApiFixture;

#[test]
fn serves_the_standard_health_service() {
    const CHECK: &str = "/grpc.health.v1.Health/Check";
    let server = ApiFixture::start();
    let whole_server = rpc::HealthCheckRequest::default();
    let unknown_service = rpc::HealthCheckRequest { service: "x".into() };
    let serving = Ok(rpc::HealthCheckResponse { status: rpc::ServingStatus::Serving });

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        assert_eq!(client.unary(CHECK, &whole_server).await, serving);

        let result = client.unary::<rpc::HealthCheckResponse>(CHECK, &unknown_service).await;
        assert_eq!(result, Err(Status::new(code::NOT_FOUND, "unknown service")));

        let mut watch = client.send_request("/grpc.health.v1.Health/Watch", &whole_server).await;
        assert_eq!(watch.receive().await, serving);
    });
}

#[test]
fn status_has_the_fields_of_etcd_3_6() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;

        let status: v3_6::StatusResponse = client
            .unary("/etcdserverpb.Maintenance/Status", &v3_6::StatusRequest {})
            .await
            .unwrap();

        // Solder reports the storage version of etcd 3.5, the default quota of 2 GiB, and no
        // downgrade.
        assert_eq!(status.storage_version, "3.5.0");
        assert_eq!(status.db_size_quota, 2 << 30);
        assert_eq!(status.downgrade_info, Some(v3_6::DowngradeInfo::default()));
    });
}
