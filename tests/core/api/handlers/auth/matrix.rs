//! Checks a permission table: sends each request with each credential, and checks the outcome.
//!
//! "Allowed" only means that the request passes the permission check. Many requests then fail for
//! another reason, on purpose, so that they do not change the server.
//!
//! A credential is an access token or a user's auth token, with the name by which the tables refer
//! to it. An access token has the form `NAME.SECRET`. The server requires a credential over HTTPS,
//! but not over the plain HTTP with which the tests create the tokens.

use serde_json::{Value, json};

use crate::api::handlers::client::{encode_placeholders, with_fields};
use crate::api::handlers::fixture::ApiFixture;
use crate::api::handlers::https_client::HttpsResponse;

/// The names of the credentials that may send a request.
pub(super) type Allowed = &'static [&'static str];

/// One row of a permission table.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: String,
    pub(super) allowed: Allowed,
}

impl Rule {
    /// A JSON call. `<text>` in the body stands for the base64 of `text`.
    pub(super) fn call(path: &str, body: &str, allowed: Allowed) -> Rule {
        Rule { method: "POST", path: path.to_owned(), body: encode_placeholders(body), allowed }
    }

    /// A request without a body.
    pub(super) fn route(method: &'static str, path: &str, allowed: Allowed) -> Rule {
        Rule { method, path: path.to_owned(), body: String::new(), allowed }
    }

    fn allows(&self, credential: &Credential) -> bool {
        self.allowed.contains(&credential.name)
    }
}

pub(super) struct Credential {
    pub(super) name: &'static str,
    pub(super) token: String,
}

impl Credential {
    /// Creates an access token. `limits` has the fields `prefix` and `readOnly`, if they apply.
    pub(super) fn access_token(
        server: &ApiFixture,
        name: &'static str,
        limits: Value,
    ) -> Credential {
        let token = server.create_access_token(with_fields(limits, json!({"name": name})));
        Credential { name, token }
    }
}

/// Checks over HTTPS that exactly the allowed credentials may send the request.
pub(super) fn check_rule(server: &ApiFixture, credentials: &[Credential], rule: &Rule) {
    let send = |token| server.send_https_as(token, rule.method, &rule.path, &rule.body);
    let (allowed, denied): (Vec<_>, Vec<_>) =
        credentials.iter().partition(|credential| rule.allows(credential));

    // The denied credentials go first, because an allowed request may change what is permitted.
    for Credential { name, token } in denied {
        let response = send(token);
        assert!(is_denied(&response), "{name} was allowed: {rule:?}: {response:?}");
    }
    for Credential { name, token } in allowed {
        let response = send(token);
        assert!(
            !is_denied(&response) && response.status != 401,
            "{name} was denied: {rule:?}: {response:?}"
        );
    }
}

/// Checks that the request is rejected over HTTPS without a valid access token. The server must
/// have a token named `full`.
pub(super) fn check_requires_token(server: &ApiFixture, rule: &Rule) {
    // A login has its credential in the body.
    let expected = if rule.path == "/v3/auth/authenticate" { 400 } else { 401 };
    let wrong_secret = "Authorization: full.00000000000000000000000000000000";
    // `Og==` is the base64 of `:`, which is an empty user name and password.
    let empty_login = "Authorization: Basic Og==";

    for headers in [&[][..], &[wrong_secret], &[empty_login]] {
        let response = server.send_https(rule.method, &rule.path, headers, &rule.body);
        assert_eq!(response.status, expected, "{headers:?}: {rule:?}: {response:?}");
    }
}

/// Streams and locks do not use status 403, but their error has etcd's text.
fn is_denied(response: &HttpsResponse) -> bool {
    response.status == 403 || response.body.contains("permission denied")
}
