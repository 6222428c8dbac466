//! JSON Web Tokens with etcd's claims: `{"username":"alice","revision":7,"exp":1793500000}`. Any member that has the
//! key can verify a token, so tokens are not stored. `jsonwebtoken` handles the format, and `ring` the signatures.

use std::{sync::Once, time::Duration};

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::Error;
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation, decode, encode,
};
use ring::signature::{EcdsaKeyPair, KeyPair as _, RsaKeyPair, UnparsedPublicKey};
use ring::{hmac, rand::SystemRandom, signature as ring_signature};
use serde::{Deserialize, Serialize};
use signature::{Signer, Verifier};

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
    method: Algorithm,
    encoding_key: Option<EncodingKey>,
    decoding_key: DecodingKey,
    ttl: Duration,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    username: String,
    /// The auth revision under which the password was checked.
    revision: u64,
    /// Unix seconds.
    exp: u64,
}

impl Jwt {
    /// The error is one line that says what is wrong with the keys.
    pub fn new(keys: &JwtKeys) -> Result<Jwt, String> {
        static INSTALLED: Once = Once::new();
        INSTALLED.call_once(|| RING.install_default().expect("nothing else in this process uses the crate"));
        let method = parse_method(&keys.method)?;
        let private = keys.private.as_deref();
        let (encoding_key, decoding_key) = match method.family() {
            AlgorithmFamily::Hmac => {
                let secret =
                    private.ok_or("priv-key is missing. Set it to the file that contains the secret")?;
                let text = |error: Error| error.to_string();
                let encoding_key = EncodingKey::from_secret(secret).map_err(text)?;
                (Some(encoding_key), DecodingKey::from_secret(secret).map_err(text)?)
            }
            family => {
                let derived = private.map(|private| derive_public_key(method, private)).transpose()?;
                let public = keys.public.clone().or(derived);
                let public =
                    public.ok_or("pub-key is missing. Set it to the file that contains the public key")?;
                match family {
                    AlgorithmFamily::Rsa => {
                        (private.map(EncodingKey::from_rsa_der), DecodingKey::from_rsa_der(&public))
                    }
                    _ => (private.map(EncodingKey::from_ec_der), DecodingKey::from_ec_der(&public)),
                }
            }
        };
        let jwt = Jwt { method, encoding_key, decoding_key, ttl: keys.ttl };
        if jwt.encoding_key.is_some() {
            let far_future = Duration::from_secs(u64::from(u32::MAX));
            let token = jwt
                .issue("", 0, far_future)
                .map_err(|error| format!("cannot sign with priv-key: {error}"))?;
            jwt.verify(&token).ok_or("priv-key and pub-key do not match")?;
        }
        Ok(jwt)
    }

    /// Issues a token. `now` is the Unix time. With an RSA key, this is slow on a small board.
    pub fn issue(&self, user: &str, revision: u64, now: Duration) -> Result<String, String> {
        let key = self.encoding_key.as_ref();
        let key = key.ok_or("this board has no priv-key to sign tokens. Log in to another member")?;
        let claims = Claims { username: user.to_owned(), revision, exp: (now + self.ttl).as_secs() };
        encode(&Header::new(self.method), &claims, key).map_err(|error| error.to_string())
    }

    /// Verifies a token and returns its user and auth revision. Returns `None` if it is invalid or has expired.
    pub fn verify(&self, token: &str) -> Option<(String, u64)> {
        let validation = Validation { leeway: 0, ..Validation::new(self.method) };
        let claims = decode::<Claims>(token, &self.decoding_key, &validation).ok()?.claims;
        Some((claims.username, claims.revision))
    }

    /// Like `verify`, but skips the signature check, which takes a small board milliseconds.
    /// Use it only for a token that `verify` has already verified.
    pub fn decode_verified(token: &str, now: Duration) -> Option<(String, u64)> {
        let claims: Claims = insecure_decode_claims(token).ok()?;
        (claims.exp > now.as_secs()).then_some((claims.username, claims.revision))
    }
}

const METHOD_ADVICE: &str = "Use ES256, ES384, or RS, PS or HS followed by 256, 384 or 512";

fn parse_method(name: &str) -> Result<Algorithm, String> {
    match name.parse() {
        Ok(method) if method != Algorithm::EdDSA => Ok(method),
        _ if name.is_empty() => Err(format!("sign-method is missing. {METHOD_ADVICE}")),
        _ => Err(format!("unknown sign-method {name:?}. {METHOD_ADVICE}")),
    }
}

fn rsa_key_pair(private: &[u8]) -> Result<RsaKeyPair, String> {
    RsaKeyPair::from_pkcs8(private)
        .or_else(|_| RsaKeyPair::from_der(private))
        .map_err(|error| format!("priv-key is not a usable RSA key: {error}"))
}

fn ecdsa_key_pair(method: Algorithm, private: &[u8]) -> Result<EcdsaKeyPair, String> {
    let algorithm = match method {
        Algorithm::ES256 => &ring_signature::ECDSA_P256_SHA256_FIXED_SIGNING,
        _ => &ring_signature::ECDSA_P384_SHA384_FIXED_SIGNING,
    };
    EcdsaKeyPair::from_pkcs8(algorithm, private, &SystemRandom::new()).map_err(|error| {
        format!(
            "priv-key is not an {method:?} key in PKCS #8 format: {error}. Convert it with `openssl \
            pkcs8 -topk8 -nocrypt`"
        )
    })
}

fn derive_public_key(method: Algorithm, private: &[u8]) -> Result<Vec<u8>, String> {
    Ok(match method.family() {
        AlgorithmFamily::Rsa => rsa_key_pair(private)?.public_key().as_ref().to_vec(),
        _ => ecdsa_key_pair(method, private)?.public_key().as_ref().to_vec(),
    })
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |method, key| Ok(Box::new(RingSigner(*method, key.clone()))),
    verifier_factory: |method, key| Ok(Box::new(RingVerifier(*method, key.try_get_as_bytes()?.to_vec()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingSigner(Algorithm, EncodingKey);

impl RingSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        let (method, key) = (self.0, self.1.as_bytes());
        let random = SystemRandom::new();
        let padding: &dyn ring_signature::RsaEncoding = match method {
            Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
                let key = hmac::Key::new(hmac_algorithm(method), key);
                return Ok(hmac::sign(&key, message).as_ref().to_vec());
            }
            Algorithm::ES256 | Algorithm::ES384 => {
                let signed = ecdsa_key_pair(method, key)?.sign(&random, message);
                return signed
                    .map(|signed| signed.as_ref().to_vec())
                    .map_err(|_| "cannot generate random numbers".into());
            }
            Algorithm::RS256 => &ring_signature::RSA_PKCS1_SHA256,
            Algorithm::RS384 => &ring_signature::RSA_PKCS1_SHA384,
            Algorithm::RS512 => &ring_signature::RSA_PKCS1_SHA512,
            Algorithm::PS256 => &ring_signature::RSA_PSS_SHA256,
            Algorithm::PS384 => &ring_signature::RSA_PSS_SHA384,
            Algorithm::PS512 => &ring_signature::RSA_PSS_SHA512,
            method => return Err(format!("{method:?} is not supported")),
        };
        let key = rsa_key_pair(key)?;
        let mut signed = vec![0; key.public().modulus_len()];
        key.sign(padding, &random, message, &mut signed).map_err(|_| "the RSA key is too small")?;
        Ok(signed)
    }
}

fn hmac_algorithm(method: Algorithm) -> hmac::Algorithm {
    match method {
        Algorithm::HS384 => hmac::HMAC_SHA384,
        Algorithm::HS512 => hmac::HMAC_SHA512,
        _ => hmac::HMAC_SHA256,
    }
}

impl Signer<Vec<u8>> for RingSigner {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, signature::Error> {
        self.sign(message).map_err(signature::Error::from_source)
    }
}

impl JwtSigner for RingSigner {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

struct RingVerifier(Algorithm, Vec<u8>);

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), signature::Error> {
        let algorithm: &'static dyn ring_signature::VerificationAlgorithm = match self.0 {
            method @ (Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) => {
                let key = hmac::Key::new(hmac_algorithm(method), &self.1);
                return hmac::verify(&key, message, signed).map_err(|_| signature::Error::new());
            }
            Algorithm::ES256 => &ring_signature::ECDSA_P256_SHA256_FIXED,
            Algorithm::ES384 => &ring_signature::ECDSA_P384_SHA384_FIXED,
            Algorithm::RS256 => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
            Algorithm::RS384 => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
            Algorithm::RS512 => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
            Algorithm::PS256 => &ring_signature::RSA_PSS_2048_8192_SHA256,
            Algorithm::PS384 => &ring_signature::RSA_PSS_2048_8192_SHA384,
            Algorithm::PS512 => &ring_signature::RSA_PSS_2048_8192_SHA512,
            _ => return Err(signature::Error::new()),
        };
        let key = UnparsedPublicKey::new(algorithm, &self.1);
        key.verify(message, signed).map_err(|_| signature::Error::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(4_000_000_000);

    fn keys(method: &str, private: Option<&[u8]>, public: Option<Vec<u8>>) -> JwtKeys {
        let private = private.map(<[u8]>::to_vec);
        JwtKeys { method: method.into(), private, public, ttl: Duration::from_secs(60) }
    }

    #[test]
    fn the_public_key_verifies_a_token() {
        let algorithm = &ring_signature::ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new());
        let private = pkcs8.expect("a key").as_ref().to_vec();
        let issuer = Jwt::new(&keys("ES256", Some(&private), None)).expect("a good key");
        let token = issuer.issue("alice", 7, NOW).expect("a token");
        let public = derive_public_key(Algorithm::ES256, &private).expect("it follows");
        let verifier = Jwt::new(&keys("ES256", None, Some(public))).expect("a good key");
        assert_eq!(verifier.verify(&token), Some(("alice".into(), 7)));
        assert!(verifier.issue("alice", 7, NOW).is_err(), "it has no private key");
        let expired = issuer.issue("alice", 7, Duration::ZERO).expect("a token");
        assert_eq!(verifier.verify(&expired), None, "it has expired");
        let (body, _) = token.rsplit_once('.').expect("three parts");
        assert_eq!(verifier.verify(&format!("{body}.AAAA")), None);
        assert_eq!(verifier.verify(""), None);
        assert_eq!(Jwt::decode_verified(&token, NOW), Some(("alice".into(), 7)));
        assert_eq!(Jwt::decode_verified(&token, NOW + Duration::from_secs(60)), None);
    }

    #[test]
    fn a_secret_shared_by_all_members() {
        let jwt = Jwt::new(&keys("HS256", Some(b"secret"), None)).expect("a secret");
        assert_eq!(jwt.verify(&jwt.issue("a", 1, NOW).expect("a token")), Some(("a".into(), 1)));
        let other = Jwt::new(&keys("HS256", Some(b"other"), None)).expect("a secret");
        assert_eq!(other.verify(&jwt.issue("a", 1, NOW).expect("a token")), None);
        let more = Jwt::new(&keys("HS512", Some(b"secret"), None)).expect("a secret");
        assert_eq!(more.verify(&jwt.issue("a", 1, NOW).expect("a token")), None, "another method");
    }

    #[test]
    fn invalid_keys_are_rejected() {
        let error = |keys: JwtKeys| Jwt::new(&keys).err().unwrap_or_default();
        assert!(error(keys("none", None, None)).contains("sign-method"));
        assert!(error(keys("HS256", None, None)).contains("priv-key"));
        assert!(error(keys("RS256", None, None)).contains("pub-key"));
        assert!(error(keys("RS256", Some(b"x"), None)).contains("RSA"));
        assert!(error(keys("ES256", Some(b"x"), Some(vec![4]))).contains("PKCS #8"));
    }
}
