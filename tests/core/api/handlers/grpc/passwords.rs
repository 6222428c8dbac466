//! Password hashes in gRPC calls.

use serde_json::json;
use solder_client::rpc;
use test_support::client::b64;

use super::client::{GrpcClient, frame, run};
use crate::api::handlers::auth::setup::{enable_auth, fast_auth, server_with_auth_options};

const HASH_OF_ABC: &str = "$2a$06$If6bvum7DFjUnE9p2uDeDu0YHzrHM6tf.iqN8.yx.jNN1ILEf7h0i";

/// Encodes a short protobuf string without Solder's codec, whose field numbers are under test.
fn string_field(number: u8, text: &str) -> Vec<u8> {
    [&[number << 3 | 2, text.len() as u8], text.as_bytes()].concat()
}

#[test]
fn reads_a_hash_from_the_fields_that_etcd_uses() {
    let server = server_with_auth_options(fast_auth());
    server.call("/v3/auth/user/add", json!({"name": "changed", "password": "old"}));
    let hash = b64(HASH_OF_ABC.as_bytes());

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for (method, user, number) in
            [("UserAdd", "added", 4), ("UserChangePassword", "changed", 3)]
        {
            let path = format!("/etcdserverpb.Auth/{method}");
            let request = frame(&[string_field(1, user), string_field(number, &hash)].concat());
            client.unary_raw::<rpc::AuthChangeResponse>(&path, &[], request).await.unwrap();
        }
    });

    enable_auth(&server, &[]);
    for user in ["added", "changed"] {
        server.call("/v3/auth/authenticate", json!({"name": user, "password": "abc"}));
    }
}
