//! How etcd users log in: with passwords, auth tokens, JWTs and client certificates.
//!
//! The user alice may use the keys below `hall/`, but not the key `attic`.
//!
//! `enable_auth_for_hall` creates alice and root with the password `PASSWORD`, stores `attic`, and
//! enables authentication. `log_in` returns an auth token, and `basic` builds an HTTP Basic login.

use std::thread;
use std::time::{Duration, Instant};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair,
};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde_json::json;
use solder_auth::JwtKeys;
use solder_base::secret::Secret;
use solder_base::tls::{ClientPolicy, Trust};
use test_support::client::b64;
use test_support::golden;
use test_support::http::Response;
use test_support::tls_setup::{connect_tls_with, server_certificate};

use super::setup::{
    PASSWORD, basic, enable_auth_for_hall, fast_auth, log_in, server_with_auth_options,
};
use crate::api::handlers::client::items;
use crate::api::handlers::fixture::{ApiFixture, FixtureConfig};
use crate::api::handlers::https_client::send_over;

fn server_with_users(options: solder_auth::Options) -> ApiFixture {
    let server = server_with_auth_options(options);
    server.put("hall/lamp", "on");
    enable_auth_for_hall(&server);
    server
}

fn read_lamp(server: &ApiFixture, credential: &str) -> Response {
    server.send_as(credential, "GET", "/kv/hall/lamp", "")
}

/// An invitation lets a new board join the cluster and copy all data, whatever the permissions are.
#[test]
fn enabling_authentication_revokes_invitations() {
    let server = ApiFixture::with_invitation();

    // Without the user root, enabling fails and changes nothing.
    assert_eq!(server.try_call("/v3/auth/enable", "{}").status, 400);
    assert_eq!(items(&server.call("/v3/cluster/invite/list", "{}")["invites"]).len(), 1);

    enable_auth_for_hall(&server);
    let response = server.call_as(&basic("root", PASSWORD), "/v3/cluster/invite/list", json!({}));
    assert_eq!(items(&response["invites"]).len(), 0);
}

#[test]
fn accepts_a_token_alone_as_bearer_or_a_basic_login() {
    let server = server_with_users(fast_auth());
    let token = log_in(&server, "alice");

    for valid in [&token, &format!("Bearer {token}"), &basic("alice", PASSWORD)] {
        assert_eq!(read_lamp(&server, valid).status, 200, "{valid}");
        server.call_as(valid, "/v3/cluster/member/list", json!({}));
    }

    for invalid in ["x", "Bearer x.1", &basic("alice", "wrong"), &basic("bob", PASSWORD)] {
        let response = read_lamp(&server, invalid);
        assert_eq!(response.status, 401, "{invalid}");
        assert!(response.header("www-authenticate").is_some(), "{invalid}");
    }
}

#[test]
fn changing_a_password_invalidates_tokens_and_cached_logins() {
    let server = server_with_users(fast_auth());
    let old_credentials = [log_in(&server, "alice"), basic("alice", PASSWORD)];
    for credential in &old_credentials {
        assert_eq!(read_lamp(&server, credential).status, 200, "{credential}");
    }

    let change = json!({"name": "alice", "password": "new"});
    server.call_as(&basic("root", PASSWORD), "/v3/auth/user/changepw", change);

    for credential in &old_credentials {
        assert_eq!(read_lamp(&server, credential).status, 401, "{credential}");
    }
    assert_eq!(read_lamp(&server, &basic("alice", "new")).status, 200);
}

/// Checks that a response is a 429, and returns its text with the varying delay replaced.
#[track_caller]
fn assert_rate_limited(response: &Response) -> String {
    assert_eq!(response.status, 429, "{}", response.text());
    let delay_s: u64 = response.header("retry-after").unwrap().parse().unwrap();
    assert!((1..=600).contains(&delay_s), "{delay_s}");
    response.text().replace(&format!(" {delay_s} s"), " <Retry-After> s")
}

#[test]
#[ignore = "slow"]
fn rate_limits_wrong_passwords() {
    let server = server_with_users(fast_auth());
    let root = log_in(&server, "root");
    let cached_login = basic("alice", PASSWORD);
    assert_eq!(read_lamp(&server, &cached_login).status, 200);
    let guess = |password: &str| {
        let request = json!({"name": "alice", "password": password});
        server.send("POST", "/v3/auth/authenticate", &[], request.to_string())
    };

    // The first five wrong passwords are checked and get status 400. After that, the server
    // responds with 429. It allows one more attempt every 10 s, so the test tolerates a few later
    // guesses that get through.
    let statuses: Vec<u16> = (0..50).map(|number| guess(&number.to_string()).status).collect();
    assert_eq!(statuses[..5], [400; 5]);
    assert!(statuses[6..].iter().filter(|&&status| status == 429).count() >= 40, "{statuses:?}");

    golden::assert_message("authenticate", &assert_rate_limited(&guess("another")));
    let basic_guess = read_lamp(&server, &basic("alice", "wrong"));
    golden::assert_message("basic login", &assert_rate_limited(&basic_guess));

    // Logins that were already verified, and other users, are not affected.
    assert_eq!(read_lamp(&server, &cached_login).status, 200);
    server.call_as(&root, "/v3/auth/user/list", json!({}));
    log_in(&server, "root");
}

#[test]
#[ignore = "slow"]
fn a_token_expires_only_when_it_is_unused() {
    let server = server_with_users(solder_auth::Options {
        token_ttl: Duration::from_secs(2),
        ..fast_auth()
    });
    let token = log_in(&server, "alice");

    // Each use renews the token, so it outlives its TTL.
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(3) {
        let request_start = Instant::now();
        let status = read_lamp(&server, &token).status;
        let was_stalled = request_start.elapsed() > Duration::from_secs(1);
        assert!(status == 200 || was_stalled, "{status}");
        thread::sleep(Duration::from_millis(100));
    }

    // Polling for the expiry would renew the token.
    thread::sleep(Duration::from_millis(2500));
    assert_eq!(read_lamp(&server, &token).status, 401);
}

#[test]
fn accepts_a_jwt_alone_and_as_bearer() {
    let jwt = JwtKeys {
        method: "HS256".into(),
        private: Some(Secret::new(b"secret".into())),
        public: None,
        ttl: Duration::from_secs(60),
    };
    let server = server_with_users(solder_auth::Options { jwt: Some(jwt), ..fast_auth() });
    let token = log_in(&server, "alice");
    assert_eq!(token.split('.').count(), 3, "{token}");
    let range = json!({"key": b64(b"hall/lamp")}).to_string();
    let status =
        |credential: &str| server.send_as(credential, "POST", "/v3/kv/range", &range).status;

    assert_eq!(status(&token), 200);
    assert_eq!(status(&format!("Bearer {token}")), 200);
    assert_eq!(status(&token[1..]), 401);
}

/// A certificate authority that issues client certificates.
struct ClientCa {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl ClientCa {
    fn generate() -> ClientCa {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).unwrap().der().clone();
        ClientCa { certificate, issuer: Issuer::new(params, key) }
    }

    /// Returns a TLS config with a new client certificate.
    fn client_config(&self, common_name: &str) -> rustls::ClientConfig {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];

        let chain = vec![params.signed_by(&key, &self.issuer).unwrap().der().clone()];
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        Trust::Any.config(Some((chain, key))).unwrap()
    }
}

#[test]
fn a_client_certificate_identifies_a_user_unless_it_has_a_members_name() {
    let ca = ClientCa::generate();
    let policy = ClientPolicy { requires_certificate: true, ..ClientPolicy::default() };
    let mut config = FixtureConfig::default();
    config.api.auth = fast_auth();
    config.http.certificate = Some(server_certificate(vec![ca.certificate.clone()], policy));
    let server = ApiFixture::with_config(config);
    let get_as = |common_name, path| {
        let mut stream = connect_tls_with(server.address, ca.client_config(common_name));
        send_over(&mut stream, "GET", path, &[], "").status
    };

    // The member is also called `default`. Its certificate must not act as this user.
    server.call("/v3/auth/user/add", json!({"name": "default", "options": {"no_password": true}}));
    server.call("/v3/auth/user/grant", json!({"user": "default", "role": "root"}));

    // While authentication is disabled, any name may read. A 404 shows that the read was allowed.
    assert_eq!(get_as("unknown", "/kv/attic"), 404);

    enable_auth_for_hall(&server);
    // Now the certificate's common name selects the user. This server has no key `hall/lamp`.
    assert_eq!(get_as("alice", "/kv/hall/lamp"), 404);
    assert_eq!(get_as("alice", "/kv/attic"), 403);
    assert_eq!(get_as("root", "/kv/attic"), 200);
    assert_eq!(get_as("unknown", "/kv/attic"), 401);
    assert_eq!(get_as("default", "/kv/attic"), 401);
}
