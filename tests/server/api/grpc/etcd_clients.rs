//! What Kubernetes and etcd 3.6's tools expect of a gRPC server.

use solder_client::rpc::v3_6;

use super::*;

/// Opens `count` connections that stay open together. Each writes and reads a value that is larger
/// than its buffers. Then calls `at_limit`.
fn with_connections(server: &Server, count: usize, at_limit: &(dyn Fn() + Sync)) {
    if count == 0 {
        return at_limit();
    }

    run(server, async |mut connection| {
        let value = vec![b'x'; 300_000];
        let write = put("a", value.clone());
        connection.unary::<rpc::PutResponse>("/etcdserverpb.KV/Put", &write).await.unwrap();

        let read = rpc::RangeRequest { key: "a".into(), ..Default::default() };
        let found: rpc::RangeResponse =
            connection.unary("/etcdserverpb.KV/Range", &read).await.unwrap();
        assert!(found.kvs[0].value[..] == value[..]);

        std::thread::scope(|scope| {
            scope.spawn(|| with_connections(server, count - 1, at_limit));
        });
    });
}

#[test]
fn grpc_may_use_all_connections_except_a_reserve_for_http() {
    let server = Server::with_limits(Limits { connections_max: 8, ..Limits::default() });

    with_connections(&server, 7, &|| {
        assert_eq!(server.send("GET", "/version", &[], b"").status, 200);
    });
}

#[test]
fn status_has_the_fields_of_etcd_3_6() {
    let server = Server::start();

    let status: v3_6::StatusResponse = run(&server, async |mut connection| {
        connection.unary("/etcdserverpb.Maintenance/Status", &v3_6::StatusRequest {}).await.unwrap()
    });

    assert_eq!(status.storage_version, "3.5.0");
    assert_eq!(status.db_size_quota, 2 << 30);
    assert_eq!(status.downgrade_info, Some(v3_6::DowngradeInfo::default()));
}
