//! Login tokens with `--auth-token=jwt`: the formats of the signing key, and the checks on a token.
//! A JSON Web Token (JWT) is `HEADER.CLAIMS.SIGNATURE`, each in base64.
//!
//! In flags, `DIR` is the test's temporary directory.

use std::net::TcpStream;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rcgen::KeyPair;
use ring::hmac;
use serde_json::{Value, json};
use solder_base::tls::pem;
use test_support::Cluster;
use test_support::client::b64;
use test_support::http::Connection;

use super::pki::{Pki, leaf_params};
use super::requests::Outcome::Status;
use super::requests::get_with_token;

const SHARED_SECRET: &str = "shared";

/// Starts a member with authentication, and returns it with a token for root.
fn start_with_jwt(pki: &Pki, options: &str) -> (Cluster, String) {
    let flags = pki.flags(&format!("--auth-token=jwt,{options}"));
    let mut cluster = Cluster::named(&["a"]);
    // The lowest bcrypt cost keeps password hashing fast.
    cluster.spawn_with_members(0, &cluster.all(), &[&flags[0], "--bcrypt-cost=4"]);
    cluster.wait_until_serving(0);

    let root = json!({"name": "root", "password": "secret"});
    cluster.call(0, "/v3/auth/user/add", &root);
    cluster.call(0, "/v3/auth/user/grant", &json!({"user": "root", "role": "root"}));
    cluster.call(0, "/v3/auth/enable", &json!({}));

    let response = cluster.call(0, "/v3/auth/authenticate", &root);
    (cluster, response["token"].as_str().unwrap().to_owned())
}

/// Reads a missing key with the token. Status 404 shows that the request was authenticated.
fn accepts(cluster: &Cluster, token: &str) -> bool {
    let stream = TcpStream::connect(cluster.address(0)).unwrap();
    match get_with_token(stream, "/kv/missing", token) {
        Status(404) => true,
        Status(401) => false,
        outcome => panic!("unexpected outcome {outcome:?}"),
    }
}

#[test]
#[ignore = "slow"]
fn reads_sec1_and_ed25519_keys_and_certificates() {
    // rcgen writes keys as PKCS #8. Without the first `header_bytes`, an EC key is in SEC 1 format.
    for (method, algorithm, label, header_bytes) in [
        ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256, "EC PRIVATE KEY", 29),
        ("ES384", &rcgen::PKCS_ECDSA_P384_SHA384, "EC PRIVATE KEY", 27),
        ("EdDSA", &rcgen::PKCS_ED25519, "PRIVATE KEY", 0),
    ] {
        let pki = Pki::new();
        let key = KeyPair::generate_for(algorithm).unwrap();
        pki.write("jwt.key", pem(label, &key.serialized_der()[header_bytes..]));
        pki.write("jwt.crt", leaf_params("jwt").self_signed(&key).unwrap().pem());

        let options = format!("sign-method={method},priv-key=DIR/jwt.key,pub-key=DIR/jwt.crt");
        let (cluster, token) = start_with_jwt(&pki, &options);
        assert!(accepts(&cluster, &token), "{method}");
    }
}

#[test]
#[ignore = "slow"]
fn the_key_on_a_stolen_card_signs_no_logins() {
    let pki = Pki::new();
    pki.write("secret", SHARED_SECRET);
    let options = "sign-method=HS256,priv-key=DIR/secret";
    let (mut cluster, stolen_token) = start_with_jwt(&pki, options);
    let as_root = |cluster: &Cluster, path: &str, body: Value| {
        let header = format!("Authorization: Basic {}", b64(b"root:secret"));
        let mut connection = Connection::open(cluster.address(0)).unwrap();
        connection.send("POST", path, &[&header], body.to_string().as_bytes()).ok_json()
    };
    let log_in = |cluster: &Cluster| {
        let root = json!({"name": "root", "password": "secret"});
        cluster.call(0, "/v3/auth/authenticate", &root)["token"].as_str().unwrap().to_owned()
    };

    let mut watch = Connection::open(cluster.address(0)).unwrap();
    watch.request("GET", "/kv/a?watch", &[&format!("Authorization: {stolen_token}")], b"");
    assert_eq!(watch.head().0, 200);

    let learner = json!({"peerURLs": ["http://127.0.0.1:9"], "isLearner": true});
    let id = as_root(&cluster, "/v3/cluster/member/add", learner)["member"]["ID"].take();
    as_root(&cluster, "/v3/cluster/member/remove", json!({"ID": id, "stolen": true}));

    assert!(!accepts(&cluster, &stolen_token));
    // This fails after a timeout unless the watch has ended.
    watch.read_to_end();
    assert!(accepts(&cluster, &log_in(&cluster)), "users can still log in");

    // With a new key, the board issues JWTs again.
    pki.write("secret", "another secret");
    cluster.stop(0);
    cluster.start_all();
    let new_token = log_in(&cluster);
    assert_eq!(new_token.split('.').count(), 3);
    assert!(accepts(&cluster, &new_token));
}

#[test]
fn checks_the_algorithm_and_the_times() {
    const YEAR_1970: u64 = 1;
    const YEAR_2100: u64 = 4_102_444_800;

    let pki = Pki::new();
    pki.write("secret", SHARED_SECRET);
    let (cluster, real_token) = start_with_jwt(&pki, "sign-method=HS256,priv-key=DIR/secret");

    // Reuse the claims of a real token, and sign variants of it with the same secret.
    let claims = BASE64.decode(real_token.split('.').nth(1).unwrap()).unwrap();
    let mut claims: Value = serde_json::from_slice(&claims).unwrap();

    // The claim `nbf` ("not before") is the Unix time from which a token is valid.
    let mut accepts_variant = |header: &str, not_before: u64| {
        claims["nbf"] = not_before.into();
        accepts(&cluster, &sign_token(header, &claims))
    };

    assert!(accepts_variant(r#"{"alg":"HS256"}"#, YEAR_1970));
    assert!(!accepts_variant(r#"{"alg":"HS256"}"#, YEAR_2100));
    for wrong_algorithm in [r#"{"alg":"HS512"}"#, r#"{"alg":"none"}"#, "{}"] {
        assert!(!accepts_variant(wrong_algorithm, YEAR_1970), "{wrong_algorithm}");
    }

    // Another issuer's token has no uptime, and its times may have a fraction.
    claims.as_object_mut().unwrap().remove("solder_ends");
    claims["nbf"] = 1.5.into();
    for (expiry, is_valid) in [(4_102_444_800.5, true), (1e300, true), (2.5, false), (-1.0, false)]
    {
        claims["exp"] = expiry.into();
        let token = sign_token(r#"{"alg":"HS256"}"#, &claims);
        assert_eq!(accepts(&cluster, &token), is_valid, "{expiry}");
    }
}

/// Signs a token with HS256, whatever algorithm its header names.
fn sign_token(header: &str, claims: &Value) -> String {
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims.to_string()));
    let key = hmac::Key::new(hmac::HMAC_SHA256, SHARED_SECRET.as_bytes());
    let signature = hmac::sign(&key, message.as_bytes());
    format!("{message}.{}", BASE64.encode(signature))
}
