//! Access tokens in gRPC calls from the board itself.

use serde_json::json;
use solder_client::rpc;
use test_support::client::b64;

use super::client::{GrpcClient, code, encode, run};
use super::requests::{PUT, put_request};
use crate::api::handlers::fixture::ApiFixture;

/// Returns the status code of a put. etcd's clients use the header `token`.
async fn put(client: &mut GrpcClient, header: &str, token: &str, key: &str) -> i32 {
    let request = encode(&put_request(key, "1"));
    let result = client.unary_raw::<rpc::PutResponse>(PUT, &[(header, token)], request).await;
    result.map_or_else(|status| status.code, |_| code::OK)
}

#[test]
#[ignore = "slow"]
fn a_presented_token_applies_on_the_board_itself() {
    let server = ApiFixture::with_https();
    let (narrow, invalid) = server.create_narrow_and_invalid_tokens();

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        for header in ["token", "authorization"] {
            assert_eq!(put(&mut client, header, &narrow, "app/a").await, code::OK);
            assert_eq!(put(&mut client, header, &narrow, "other").await, code::PERMISSION_DENIED);
            for token in &invalid {
                let code = put(&mut client, header, token, "other").await;
                assert_eq!(code, code::UNAUTHENTICATED, "{token}");
            }
        }

        // The connection is not what has been authenticated.
        server.call("/v3/cluster/access/revoke", json!({"name": "app"}));
        assert_eq!(put(&mut client, "token", &narrow, "app/a").await, code::UNAUTHENTICATED);
    });
    assert!(server.keys_with_prefix("other").is_empty());
}

#[test]
fn a_token_can_write_while_authentication_is_enabled() {
    let server = ApiFixture::with_https();
    let token = server.create_access_token(json!({"name": "app", "prefix": b64(b"app/")}));
    server.call("/v3/auth/user/add", json!({"name": "root", "options": {"no_password": true}}));
    server.call("/v3/auth/user/grant", json!({"user": "root", "role": "root"}));
    server.call("/v3/auth/enable", "{}");

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        assert_eq!(put(&mut client, "token", &token, "app/a").await, code::OK);
        assert_eq!(put(&mut client, "token", &token, "other").await, code::PERMISSION_DENIED);
    });
}
