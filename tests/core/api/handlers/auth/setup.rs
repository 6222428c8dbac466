//! Creates etcd users, and sends requests with their credentials.
//!
//! These helpers serve the tests of etcd's users and roles. `ApiFixture` is a single-member cluster
//! in the test's process. A credential is the value of an `Authorization` header: either an auth
//! token from `log_in`, or the result of `basic`.

use serde_json::{Value, json};
use test_support::client::b64;
use test_support::http::Response;

use crate::api::handlers::client::{prefix_range, with_fields};
use crate::api::handlers::fixture::ApiFixture;

/// The password of every user.
pub(super) const PASSWORD: &str = "secret";

/// Uses the lowest bcrypt cost, so that logins are fast.
pub(crate) fn fast_auth() -> solder_auth::Options {
    solder_auth::Options { bcrypt_cost: 4, ..solder_auth::Options::default() }
}

pub(crate) fn server_with_auth_options(auth: solder_auth::Options) -> ApiFixture {
    ApiFixture::with_options(solder_api::Options { auth, ..solder_api::Options::default() })
}

/// Adds the users `root` and `alice`, and enables authentication. Alice has the role `limited`,
/// which may read and write `ranges`.
pub(crate) fn enable_auth(server: &ApiFixture, ranges: &[Value]) {
    server.call("/v3/auth/role/add", json!({"name": "limited"}));
    for range in ranges {
        let permission = with_fields(range.clone(), json!({"permType": "READWRITE"}));
        server.call("/v3/auth/role/grant", json!({"name": "limited", "perm": permission}));
    }

    for (user, role) in [("root", "root"), ("alice", "limited")] {
        server.call("/v3/auth/user/add", json!({"name": user, "password": PASSWORD}));
        server.call("/v3/auth/user/grant", json!({"user": user, "role": role}));
    }
    server.call("/v3/auth/enable", "{}");
}

/// Enables authentication so that alice may use the keys below `hall/`. Also stores the key
/// `attic`, which she may not use, with lease 7.
pub(super) fn enable_auth_for_hall(server: &ApiFixture) {
    server.grant_lease(7, 1000);
    server.call("/v3/kv/put", json!({"key": b64(b"attic"), "lease": 7}));
    enable_auth(server, &[prefix_range("hall/")]);
}

/// Returns an auth token for the user.
pub(crate) fn log_in(server: &ApiFixture, user: &str) -> String {
    let response =
        server.call("/v3/auth/authenticate", json!({"name": user, "password": PASSWORD}));
    response["token"].as_str().unwrap().to_owned()
}

/// Returns the credential for HTTP Basic authentication.
pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", b64(format!("{user}:{password}").as_bytes()))
}

pub(super) fn authorization(credential: &str) -> String {
    format!("Authorization: {credential}")
}

impl ApiFixture {
    pub(super) fn send_as(
        &self,
        credential: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> Response {
        self.send(method, path, &[&authorization(credential)], body)
    }

    /// Makes a JSON call that must succeed.
    #[track_caller]
    pub(super) fn call_as(&self, credential: &str, path: &str, body: Value) -> Value {
        let response = self.send_as(credential, "POST", path, &body.to_string());
        assert_eq!(response.status, 200, "{path}: {}", response.text());
        response.json()
    }
}
