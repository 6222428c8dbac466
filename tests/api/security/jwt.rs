//! Login tokens with `--auth-token=jwt`: the formats of the signing key, and the checks on a token.
//! In flags, `DIR` stands for the test's directory.
//!
//! `Pki` serves only as that temporary directory here. A JSON Web Token (JWT) is
//! `HEADER.CLAIMS.SIGNATURE`, each in base64. Its claim `nbf` ("not before") is the Unix time from
//! which it is valid.

use std::net::TcpStream;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use rcgen::KeyPair;
use ring::hmac;
use serde_json::json;
use solder_base::tls::pem;
use test_support::Cluster;

use super::pki::{Pki, leaf_params};
use super::requests::get_status;

/// Starts a member with authentication, and returns it with a token for root.
fn start_with_jwt(pki: &Pki, options: &str) -> (Cluster, String) {
    let flags = pki.flags(&format!("--auth-token=jwt,{options}"));
    let mut cluster = Cluster::named(&["a"]);
    // This is the first start of member 0, with only itself in the member list. The lowest bcrypt
    // cost keeps password hashing fast.
    cluster.spawn_with_members(0, &[0], &[&flags[0], "--bcrypt-cost=4"]);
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
    match get_status(stream, "/kv/missing", &format!("Authorization: {token}\r\n")) {
        Some(404) => true,
        Some(401) => false,
        status => panic!("unexpected status {status:?}"),
    }
}

#[test]
fn reads_sec1_and_ed25519_keys_and_certificates() {
    // rcgen writes keys as PKCS #8. Without the first `header_bytes`, an EC key is in SEC 1 format.
    for (method, algorithm, label, header_bytes) in [
        ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256, "EC PRIVATE KEY", 29),
        ("ES384", &rcgen::PKCS_ECDSA_P384_SHA384, "EC PRIVATE KEY", 27),
        ("EdDSA", &rcgen::PKCS_ED25519, "PRIVATE KEY", 0),
    ] {
        let pki = Pki::new(&[]);
        let key = KeyPair::generate_for(algorithm).unwrap();
        pki.write("jwt.key", pem(label, &key.serialized_der()[header_bytes..]));
        pki.write("jwt.crt", leaf_params("jwt").self_signed(&key).unwrap().pem());

        let options = format!("sign-method={method},priv-key=DIR/jwt.key,pub-key=DIR/jwt.crt");
        let (cluster, token) = start_with_jwt(&pki, &options);
        assert!(accepts(&cluster, &token), "{method}");
    }
}

#[test]
fn checks_the_algorithm_and_the_start_time() {
    const YEAR_2100: u64 = 4_102_444_800;

    let pki = Pki::new(&[]);
    pki.write("secret", "shared");
    let (cluster, real_token) = start_with_jwt(&pki, "sign-method=HS256,priv-key=DIR/secret");

    // Reuse the claims of a real token, and sign variants of it with the same secret.
    let claims = BASE64.decode(real_token.split('.').nth(1).unwrap()).unwrap();
    let mut claims: serde_json::Value = serde_json::from_slice(&claims).unwrap();

    // A token is valid only if it names the configured algorithm, and its start time has passed.
    for (header, not_before, is_valid) in [
        (r#"{"alg":"HS256"}"#, 1, true),
        (r#"{"alg":"HS256"}"#, YEAR_2100, false),
        (r#"{"alg":"HS512"}"#, 1, false),
        (r#"{"alg":"none"}"#, 1, false),
        ("{}", 1, false),
    ] {
        claims["nbf"] = not_before.into();
        let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims.to_string()));
        let signature =
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"shared"), message.as_bytes());

        let token = format!("{message}.{}", BASE64.encode(signature));
        assert_eq!(accepts(&cluster, &token), is_valid, "{header} {not_before}");
    }
}
