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
use ring::error::KeyRejected;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self as sig, EcdsaKeyPair, KeyPair as _, RsaKeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::clock::{self, BootInstant};

/// The configuration for signing and verifying tokens.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
// The keys must never appear in a log.
#[debug("JwtKeys({method}, {ttl:?})")]
pub struct JwtKeys {
    /// etcd's `sign-method`, such as ES256.
    pub method: String,
    /// The shared secret for HS256 to HS512, otherwise a DER key in PKCS #8 or PKCS #1 format.
    /// `None` if only other members issue tokens.
    pub private: Option<Vec<u8>>,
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
}

#[derive(Clone, Copy)]
enum Method {
    Hmac(hmac::Algorithm),
    Ecdsa(&'static sig::EcdsaSigningAlgorithm, &'static sig::EcdsaVerificationAlgorithm),
    Rsa(&'static dyn sig::RsaEncoding, &'static sig::RsaParameters),
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The auth revision under which the password was checked.
    revision: u64,
    /// Unix seconds.
    exp: u64,
    #[serde(default)]
    solder_ends: Option<BootInstant>,
}

/// The claims of a token with a valid signature. The token may have expired.
#[derive(Clone, Debug)]
pub struct VerifiedJwt {
    pub user: String,
    pub auth_revision: u64,
    pub ends_at_uptime: Duration,
}

/// Why the keys are unusable, or a token cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    #[error("sign-method is missing. {METHOD_ADVICE}")]
    MissingMethod,
    #[error("unknown sign-method {name:?}. {METHOD_ADVICE}")]
    UnknownMethod { name: String },
    #[error("priv-key is missing. Set it to the file that contains the secret")]
    MissingSecret,
    #[error("priv-key is empty. Write the secret to that file")]
    EmptySecret,
    #[error("pub-key is missing. Set it to the file that contains the public key")]
    MissingPublicKey,
    #[error("this board has no priv-key to sign tokens. Log in to another member")]
    MissingPrivateKey,
    #[error("priv-key is not a usable RSA key: {0}")]
    InvalidRsaKey(KeyRejected),
    #[error(
        "priv-key is not a PKCS #8 key for this sign-method: {0}. Convert it with `openssl pkcs8 \
         -topk8 -nocrypt`"
    )]
    InvalidEcdsaKey(KeyRejected),
    #[error("the RSA key is too small")]
    RsaKeyTooSmall,
    #[error("priv-key and pub-key do not match")]
    KeyMismatch,
    /// Signing a test token has failed.
    #[error("cannot sign with priv-key: {0}")]
    SelfTest(Box<JwtError>),
    #[error("cannot generate random numbers")]
    Random,
    #[error(transparent)]
    Claims(#[from] serde_json::Error),
}

impl Jwt {
    /// Checks the keys. With a private key, this includes signing and verifying a test token.
    pub fn new(keys: &JwtKeys) -> Result<Jwt, JwtError> {
        let method = Method::parse(&keys.method)?;
        let private = keys.private.as_deref();
        let verifying_key = if let Method::Hmac(_) = method {
            let secret = private.ok_or(JwtError::MissingSecret)?;
            if secret.is_empty() {
                return Err(JwtError::EmptySecret);
            }
            secret.to_vec()
        } else {
            let derived = private.map(|private| method.public_key(private)).transpose()?;
            let public = keys.public.clone().or(derived);
            public.ok_or(JwtError::MissingPublicKey)?
        };
        let jwt = Jwt { keys: keys.clone(), method, verifying_key };
        if private.is_some() {
            let token = jwt
                .issue("", 0, Duration::ZERO)
                .map_err(|error| JwtError::SelfTest(Box::new(error)))?;
            jwt.verify(&token, Duration::ZERO).ok_or(JwtError::KeyMismatch)?;
        }
        Ok(jwt)
    }

    /// Issues a token. `now` is the Unix time. With an RSA key, this is slow on a small board.
    pub fn issue(&self, user: &str, revision: u64, now: Duration) -> Result<String, JwtError> {
        let key = self.keys.private.as_ref().ok_or(JwtError::MissingPrivateKey)?;
        let claims = Claims {
            username: user.to_owned(),
            revision,
            exp: (now + self.keys.ttl).as_secs(),
            solder_ends: Some(BootInstant::after(self.keys.ttl)),
        };
        let claims = serde_json::to_vec(&claims)?;
        let header = format!(r#"{{"typ":"JWT","alg":"{}"}}"#, self.keys.method);
        let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
        let signature = self.method.sign(key, message.as_bytes())?;
        Ok(format!("{message}.{}", BASE64.encode(signature)))
    }

    /// Verifies a token's signature and returns its claims. `now` is the Unix time.
    pub fn verify(&self, token: &str, now: Duration) -> Option<VerifiedJwt> {
        let (message, signature) = token.rsplit_once('.')?;
        self.method
            .verify(&self.verifying_key, message.as_bytes(), &BASE64.decode(signature).ok()?)
            .ok()?;

        let (_header, claims) = message.split_once('.')?;
        let claims: Claims = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
        let ends_at_uptime = match claims.solder_ends.and_then(|ends| ends.uptime()) {
            Some(uptime) => uptime,
            None => {
                clock::uptime().saturating_add(Duration::from_secs(claims.exp)).saturating_sub(now)
            }
        };
        Some(VerifiedJwt { user: claims.username, auth_revision: claims.revision, ends_at_uptime })
    }
}

const METHOD_ADVICE: &str = "Use ES256, ES384, or RS, PS or HS followed by 256, 384 or 512";

impl Method {
    fn parse(name: &str) -> Result<Method, JwtError> {
        Ok(match name {
            "HS256" => Method::Hmac(hmac::HMAC_SHA256),
            "HS384" => Method::Hmac(hmac::HMAC_SHA384),
            "HS512" => Method::Hmac(hmac::HMAC_SHA512),
            "ES256" => {
                Method::Ecdsa(&sig::ECDSA_P256_SHA256_FIXED_SIGNING, &sig::ECDSA_P256_SHA256_FIXED)
            }
            "ES384" => {
                Method::Ecdsa(&sig::ECDSA_P384_SHA384_FIXED_SIGNING, &sig::ECDSA_P384_SHA384_FIXED)
            }
            "RS256" => Method::Rsa(&sig::RSA_PKCS1_SHA256, &sig::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => Method::Rsa(&sig::RSA_PKCS1_SHA384, &sig::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => Method::Rsa(&sig::RSA_PKCS1_SHA512, &sig::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => Method::Rsa(&sig::RSA_PSS_SHA256, &sig::RSA_PSS_2048_8192_SHA256),
            "PS384" => Method::Rsa(&sig::RSA_PSS_SHA384, &sig::RSA_PSS_2048_8192_SHA384),
            "PS512" => Method::Rsa(&sig::RSA_PSS_SHA512, &sig::RSA_PSS_2048_8192_SHA512),
            "" => return Err(JwtError::MissingMethod),
            _ => return Err(JwtError::UnknownMethod { name: name.to_owned() }),
        })
    }

    fn public_key(self, private: &[u8]) -> Result<Vec<u8>, JwtError> {
        Ok(match self {
            Method::Ecdsa(algorithm, _) => {
                ecdsa_key_pair(algorithm, private)?.public_key().as_ref().to_vec()
            }
            _ => rsa_key_pair(private)?.public_key().as_ref().to_vec(),
        })
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Result<Vec<u8>, JwtError> {
        let random = SystemRandom::new();
        match self {
            Method::Hmac(algorithm) => {
                Ok(hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec())
            }
            Method::Ecdsa(algorithm, _) => {
                let signature = ecdsa_key_pair(algorithm, key)?.sign(&random, message);
                Ok(signature.map_err(|_| JwtError::Random)?.as_ref().to_vec())
            }
            Method::Rsa(padding, _) => {
                let key = rsa_key_pair(key)?;
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(padding, &random, message, &mut signature)
                    .map_err(|_| JwtError::RsaKeyTooSmall)?;
                Ok(signature)
            }
        }
    }

    fn verify(
        self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), ring::error::Unspecified> {
        match self {
            Method::Hmac(algorithm) => {
                hmac::verify(&hmac::Key::new(algorithm, key), message, signature)
            }
            Method::Ecdsa(_, algorithm) => {
                UnparsedPublicKey::new(algorithm, key).verify(message, signature)
            }
            Method::Rsa(_, parameters) => {
                UnparsedPublicKey::new(parameters, key).verify(message, signature)
            }
        }
    }
}

fn rsa_key_pair(private: &[u8]) -> Result<RsaKeyPair, JwtError> {
    RsaKeyPair::from_pkcs8(private)
        .or_else(|_| RsaKeyPair::from_der(private))
        .map_err(JwtError::InvalidRsaKey)
}

fn ecdsa_key_pair(
    method: &'static sig::EcdsaSigningAlgorithm,
    key: &[u8],
) -> Result<EcdsaKeyPair, JwtError> {
    EcdsaKeyPair::from_pkcs8(method, key, &SystemRandom::new()).map_err(JwtError::InvalidEcdsaKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(3_999_999_000);

    impl Jwt {
        fn login_at(&self, token: &str, now: Duration) -> Option<(String, u64)> {
            let verified = self.verify(token, now)?;
            (verified.ends_at_uptime > clock::uptime())
                .then_some((verified.user, verified.auth_revision))
        }

        fn login(&self, token: &str) -> Option<(String, u64)> {
            self.login_at(token, NOW)
        }
    }

    fn keys(method: &str, private: Option<&[u8]>, public: Option<Vec<u8>>) -> JwtKeys {
        let private = private.map(<[u8]>::to_vec);
        JwtKeys { method: method.into(), private, public, ttl: Duration::from_secs(60) }
    }

    #[test]
    fn the_public_key_verifies_a_token() {
        let algorithm = &sig::ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new());
        let private = pkcs8.expect("a key").as_ref().to_vec();
        let issuer = Jwt::new(&keys("ES256", Some(&private), None)).expect("a good key");
        let token = issuer.issue("alice", 7, NOW).expect("a token");
        let public = issuer.method.public_key(&private).expect("it follows");
        let verifier = Jwt::new(&keys("ES256", None, Some(public))).expect("a good key");
        assert_eq!(verifier.login(&token), Some(("alice".into(), 7)));
        assert!(verifier.issue("alice", 7, NOW).is_err(), "it has no private key");
        let brief = Jwt::new(&JwtKeys { ttl: Duration::ZERO, ..issuer.keys }).expect("a good key");
        let expired = brief.issue("alice", 7, NOW * 2).expect("a token");
        assert_eq!(verifier.login(&expired), None, "it has expired");
        let (body, _) = token.rsplit_once('.').expect("three parts");
        assert_eq!(verifier.login(&format!("{body}.AAAA")), None);
        assert_eq!(verifier.login(""), None);
        assert!(
            verifier.login_at(&token, NOW * 2).is_some(),
            "the issuing board ignores its clock"
        );
    }

    #[test]
    fn a_secret_shared_by_all_members() {
        let jwt = Jwt::new(&keys("HS256", Some(b"secret"), None)).expect("a secret");
        assert_eq!(jwt.login(&jwt.issue("a", 1, NOW).expect("a token")), Some(("a".into(), 1)));
        let other = Jwt::new(&keys("HS256", Some(b"other"), None)).expect("a secret");
        assert_eq!(other.login(&jwt.issue("a", 1, NOW).expect("a token")), None);
        let more = Jwt::new(&keys("HS512", Some(b"secret"), None)).expect("a secret");
        assert_eq!(more.login(&jwt.issue("a", 1, NOW).expect("a token")), None, "another method");
    }

    /// PyJWT issued this token.
    #[test]
    fn only_an_unchanged_token_is_accepted() {
        let jwt = Jwt::new(&keys("HS256", Some(b"secret"), None)).expect("a secret");
        let header = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9";
        let claims = "eyJleHAiOjQwMDAwMDAwMDAsInJldmlzaW9uIjo3LCJ1c2VybmFtZSI6ImFsaWNlIn0";
        let token = format!("{header}.{claims}.zZkOhntXpsSD-EGqARdfTSr7WQpwgeesIEGap1woZJM");
        assert_eq!(jwt.login(&token), Some(("alice".into(), 7)));
        assert_eq!(
            jwt.login_at(&token, Duration::from_secs(4_000_000_000)),
            None,
            "it has expired"
        );
        for at in 0..token.len() {
            let (before, after) = (&token[..at], &token[at + 1..]);
            assert_eq!(jwt.login(before), None, "cut at {at}");
            for other in ["", ".", "A", "N"].map(|other| format!("{before}{other}{after}")) {
                assert!(other == token || jwt.login(&other).is_none(), "{other}");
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
