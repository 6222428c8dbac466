//! JSON Web Tokens with etcd's claims: `{"username":"alice","revision":7,"exp":1793500000}`. Any
//! member that has the key can verify a token, so tokens are not stored. The additional claim
//! `solder_ends` lets the issuing board tell the age of a token after its clock has been corrected.
//!
//! A token is `HEADER.CLAIMS.SIGNATURE`, each part in base64url (RFC 7515). The settings choose the
//! signature algorithm, never the token, and nothing in a token is parsed before `ring` has
//! verified its signature.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::Number;
use solder_base::secret::Secret;
use solder_base::types::hex;
use solder_datadir::clock::{self, BootInstant};

use super::jwt_error::JwtError;
use super::jwt_method::Method;

/// The configuration for signing and verifying tokens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JwtKeys {
    /// etcd's `sign-method`, such as ES256.
    pub method: String,
    /// The shared secret for HS256 to HS512, otherwise a DER key in PKCS #8, PKCS #1 or SEC 1
    /// format. `None` if only other members issue tokens.
    pub private: Option<Secret<Vec<u8>>>,
    /// The raw public key, in ring's format. If `None`, it is derived from the private key.
    pub public: Option<Vec<u8>>,
    pub ttl: Duration,
}

/// Issues and verifies tokens.
pub struct Jwt {
    keys: JwtKeys,
    method: Method,
    /// The public key, or the shared secret.
    verifying_key: Vec<u8>,
    fingerprint: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The revision of the users and roles at the time when the password was checked.
    revision: u64,
    /// Unix seconds. Other issuers may add a fraction (RFC 7519, section 2). Solder does not,
    /// because some of its releases accept only integers.
    exp: Number,
    /// "Not before", in Unix seconds. Only other issuers set it.
    #[serde(default, skip_serializing)]
    nbf: f64,
    /// The expiry time by the uptime of the issuing board.
    #[serde(default)]
    solder_ends: Option<BootInstant>,
}

impl Claims {
    /// This board's uptime at which the token expires. `now` is the Unix time.
    fn ends_at_uptime(&self, now: Duration) -> Duration {
        // The issuing board does not need its clock, unless it has rebooted.
        if let Some(ends) = &self.solder_ends
            && let Some(uptime) = ends.uptime()
        {
            return uptime;
        }

        let seconds = self.exp.as_f64().unwrap_or_default().max(0.0);
        let expires_at = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        clock::uptime().saturating_add(expires_at).saturating_sub(now)
    }
}

/// The claims of a token with a valid signature. The token may have expired.
#[derive(Clone, Debug)]
pub struct VerifiedJwt {
    pub user: String,
    pub auth_revision: u64,
    pub ends_at_uptime: Duration,
}

impl Jwt {
    /// Checks the keys. With a private key, this includes signing and verifying a test token.
    pub fn new(keys: &JwtKeys) -> Result<Jwt, JwtError> {
        let method = Method::parse(&keys.method)?;
        let private_key = keys.private.as_ref().map(|key| key.expose().as_slice());
        let verifying_key = method.verifying_key(private_key, keys.public.as_deref())?;
        let fingerprint = hex(digest(&SHA256, &verifying_key));
        let jwt = Jwt { keys: keys.clone(), method, verifying_key, fingerprint };

        if keys.private.is_some() {
            jwt.self_test()?;
        }
        Ok(jwt)
    }

    /// Identifies the key. It is the same on boards that have only the public key.
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Checks that a token signed with the private key is accepted.
    fn self_test(&self) -> Result<(), JwtError> {
        let token = self
            .issue("", 0, Duration::ZERO)
            .map_err(|error| JwtError::SelfTest(Box::new(error)))?;
        self.verify(&token, Duration::ZERO).ok_or(JwtError::KeyMismatch)?;
        Ok(())
    }

    /// Issues a token. `now` is the Unix time. With an RSA key, this is slow on a small board.
    pub fn issue(&self, user: &str, revision: u64, now: Duration) -> Result<String, JwtError> {
        let key = self.keys.private.as_ref().ok_or(JwtError::MissingPrivateKey)?.expose();

        let claims = Claims {
            username: user.to_owned(),
            revision,
            exp: now.saturating_add(self.keys.ttl).as_secs().into(),
            nbf: 0.0,
            solder_ends: Some(BootInstant::after(self.keys.ttl)),
        };
        let claims = serde_json::to_vec(&claims)?;
        let header = format!(r#"{{"typ":"JWT","alg":"{}"}}"#, self.keys.method);

        let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
        let signature = self.method.sign(key, message.as_bytes())?;
        Ok(format!("{message}.{}", BASE64.encode(signature)))
    }

    /// Verifies a token's signature, algorithm and start time, and returns its claims. `now` is the
    /// Unix time.
    pub fn verify(&self, token: &str, now: Duration) -> Option<VerifiedJwt> {
        let (message, signature) = token.rsplit_once('.')?;
        let signature = BASE64.decode(signature).ok()?;
        self.method.verify(&self.verifying_key, message.as_bytes(), &signature).ok()?;

        let (header, claims) = message.split_once('.')?;
        let header: Header = serde_json::from_slice(&BASE64.decode(header).ok()?).ok()?;
        let claims: Claims = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
        if header.alg != self.keys.method || now.as_secs_f64() < claims.nbf {
            return None;
        }

        let ends_at_uptime = claims.ends_at_uptime(now);
        Some(VerifiedJwt { user: claims.username, auth_revision: claims.revision, ends_at_uptime })
    }
}

#[cfg(test)]
mod tests {
    use ring::rand::SystemRandom;
    use ring::signature::{self as sig, EcdsaKeyPair};

    use super::*;

    const NOW: Duration = Duration::from_secs(3_999_999_000);

    impl Jwt {
        fn login_at(&self, token: &str, now: Duration) -> Option<(String, u64)> {
            let verified = self.verify(token, now)?;
            if verified.ends_at_uptime <= clock::uptime() {
                return None;
            }
            Some((verified.user, verified.auth_revision))
        }

        fn login(&self, token: &str) -> Option<(String, u64)> {
            self.login_at(token, NOW)
        }
    }

    fn keys(method: &str, private: Option<&[u8]>, public: Option<Vec<u8>>) -> JwtKeys {
        let private = private.map(|key| Secret::new(key.to_vec()));
        JwtKeys { method: method.into(), private, public, ttl: Duration::from_secs(60) }
    }

    /// Returns an issuer with a new private key, and a verifier that has only the public key.
    fn issuer_and_verifier() -> (Jwt, Jwt) {
        let algorithm = &sig::ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new());
        let private = pkcs8.expect("a key").as_ref().to_vec();
        let issuer = Jwt::new(&keys("ES256", Some(&private), None)).expect("a valid key");

        let public = issuer.verifying_key.clone();
        let verifier = Jwt::new(&keys("ES256", None, Some(public))).expect("a valid key");
        (issuer, verifier)
    }

    #[test]
    fn the_public_key_verifies_a_token() {
        let (issuer, verifier) = issuer_and_verifier();

        let token = issuer.issue("alice", 7, NOW).expect("a token");
        assert_eq!(verifier.login(&token), Some(("alice".into(), 7)));
        assert!(verifier.issue("alice", 7, NOW).is_err(), "the verifier has no private key");

        let (body, _) = token.rsplit_once('.').expect("three parts");
        assert_eq!(verifier.login(&format!("{body}.AAAA")), None);
        assert_eq!(verifier.login(""), None);
    }

    #[test]
    fn the_issuing_board_ignores_its_clock() {
        let (issuer, verifier) = issuer_and_verifier();

        let token = issuer.issue("alice", 7, NOW).expect("a token");
        assert!(verifier.login_at(&token, NOW * 2).is_some());

        let without_ttl = JwtKeys { ttl: Duration::ZERO, ..issuer.keys };
        let issuer = Jwt::new(&without_ttl).expect("a valid key");
        let expired = issuer.issue("alice", 7, NOW * 2).expect("a token");
        assert_eq!(verifier.login(&expired), None);
    }

    #[test]
    fn hmac_requires_the_same_secret_and_method() {
        let jwt = Jwt::new(&keys("HS256", Some(b"secret"), None)).expect("a secret");
        let other_secret = Jwt::new(&keys("HS256", Some(b"other"), None)).expect("a secret");
        let other_method = Jwt::new(&keys("HS512", Some(b"secret"), None)).expect("a secret");

        let token = jwt.issue("a", 1, NOW).expect("a token");

        assert_eq!(jwt.login(&token), Some(("a".into(), 1)));
        assert_eq!(other_secret.login(&token), None);
        assert_eq!(other_method.login(&token), None);
    }

    /// PyJWT issued this token.
    #[test]
    fn only_an_unchanged_token_is_accepted() {
        let jwt = Jwt::new(&keys("HS256", Some(b"secret"), None)).expect("a secret");
        let header = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
        let claims = "eyJleHAiOjQwMDAwMDAwMDAsInJldmlzaW9uIjo3LCJ1c2VybmFtZSI6ImFsaWNlIn0";
        let token = format!("{header}.{claims}.zZkOhntXpsSD-EGqARdfTSr7WQpwgeesIEGap1woZJM");

        assert_eq!(jwt.login(&token), Some(("alice".into(), 7)));
        let expires_at = Duration::from_secs(4_000_000_000);
        assert_eq!(jwt.login_at(&token, expires_at), None);

        for index in 0..token.len() {
            let before = &token[..index];
            let after = &token[index + 1..];
            assert_eq!(jwt.login(before), None, "cut at {index}");

            for replacement in ["", ".", "A", "N"] {
                let changed = format!("{before}{replacement}{after}");
                assert!(changed == token || jwt.login(&changed).is_none(), "{changed}");
            }
        }

        let unsigned = format!("{}.{claims}.", BASE64.encode(r#"{"alg":"none"}"#));
        assert_eq!(jwt.login(&unsigned), None);
    }

    #[test]
    fn invalid_keys_are_rejected() {
        let error = |keys: JwtKeys| Jwt::new(&keys).err().expect("invalid keys").to_string();

        assert!(error(keys("none", None, None)).contains("sign-method"));
        assert!(error(keys("HS256", None, None)).contains("priv-key"));
        assert!(error(keys("HS256", Some(b""), None)).contains("empty"));
        assert!(error(keys("RS256", None, None)).contains("pub-key"));
        assert!(error(keys("RS256", Some(b"x"), None)).contains("RSA"));
        assert!(error(keys("ES256", Some(b"x"), Some(vec![4]))).contains("PKCS #8"));
    }
}
