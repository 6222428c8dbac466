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
use ring::error::{KeyRejected, Unspecified};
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

/// A signature algorithm. The asymmetric algorithms have parameters for signing and for verifying.
#[derive(Clone, Copy)]
enum Method {
    Hmac(hmac::Algorithm),
    Ecdsa(&'static sig::EcdsaSigningAlgorithm, &'static sig::EcdsaVerificationAlgorithm),
    Rsa(&'static dyn sig::RsaEncoding, &'static sig::RsaParameters),
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The revision of the users and roles at the time when the password was checked.
    revision: u64,
    /// Unix seconds.
    exp: u64,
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

        let expires_at = Duration::from_secs(self.exp);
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

const METHOD_ADVICE: &str = "Use ES256, ES384, or RS, PS or HS followed by 256, 384 or 512";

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
        let verifying_key = method.verifying_key(keys)?;
        let jwt = Jwt { keys: keys.clone(), method, verifying_key };

        if keys.private.is_some() {
            jwt.self_test()?;
        }
        Ok(jwt)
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
        let signature = BASE64.decode(signature).ok()?;
        self.method.verify(&self.verifying_key, message.as_bytes(), &signature).ok()?;

        let (_header, encoded_claims) = message.split_once('.')?;
        let json = BASE64.decode(encoded_claims).ok()?;
        let claims: Claims = serde_json::from_slice(&json).ok()?;

        let ends_at_uptime = claims.ends_at_uptime(now);
        Some(VerifiedJwt { user: claims.username, auth_revision: claims.revision, ends_at_uptime })
    }
}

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

    /// Returns the shared secret or the public key, whichever this method verifies with.
    fn verifying_key(self, keys: &JwtKeys) -> Result<Vec<u8>, JwtError> {
        if let Method::Hmac(_) = self {
            return match &keys.private {
                None => Err(JwtError::MissingSecret),
                Some(secret) if secret.is_empty() => Err(JwtError::EmptySecret),
                Some(secret) => Ok(secret.clone()),
            };
        }

        // An invalid private key is an error even if the public key is configured.
        let derived = match &keys.private {
            Some(private) => Some(self.public_key(private)?),
            None => None,
        };
        keys.public.clone().or(derived).ok_or(JwtError::MissingPublicKey)
    }

    /// Derives the public key from an ECDSA or RSA private key.
    fn public_key(self, private: &[u8]) -> Result<Vec<u8>, JwtError> {
        if let Method::Ecdsa(algorithm, _) = self {
            let key_pair = ecdsa_key_pair(algorithm, private)?;
            return Ok(key_pair.public_key().as_ref().to_vec());
        }

        let key_pair = rsa_key_pair(private)?;
        Ok(key_pair.public_key().as_ref().to_vec())
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Result<Vec<u8>, JwtError> {
        let random = SystemRandom::new();
        match self {
            Method::Hmac(algorithm) => {
                let key = hmac::Key::new(algorithm, key);
                Ok(hmac::sign(&key, message).as_ref().to_vec())
            }
            Method::Ecdsa(algorithm, _) => {
                let key = ecdsa_key_pair(algorithm, key)?;
                let signature = key.sign(&random, message).map_err(|_| JwtError::Random)?;
                Ok(signature.as_ref().to_vec())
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

    fn verify(self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), Unspecified> {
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
        let private = private.map(<[u8]>::to_vec);
        JwtKeys { method: method.into(), private, public, ttl: Duration::from_secs(60) }
    }

    /// Returns an issuer with a new private key, and a verifier that has only the public key.
    fn issuer_and_verifier() -> (Jwt, Jwt) {
        let algorithm = &sig::ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new());
        let private = pkcs8.expect("a key").as_ref().to_vec();
        let issuer = Jwt::new(&keys("ES256", Some(&private), None)).expect("a valid key");

        let public = issuer.method.public_key(&private).expect("a valid key");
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
