//! The signature algorithms of JSON Web Tokens, which etcd calls *sign methods*, and their keys.

use ring::error::Unspecified;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self as sig, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair, UnparsedPublicKey,
};

use super::jwt_error::JwtError;

/// The modulus of the smallest RSA key that `ring` accepts.
const RSA_MODULUS_BYTES_MIN: usize = 2048 / 8;

const DER_OCTET_STRING: u8 = 0x04;
const DER_SEQUENCE: u8 = 0x30;

/// A signature algorithm. RSA has parameters for signing and for verifying.
#[derive(Clone, Copy)]
pub(super) enum Method {
    Hmac(hmac::Algorithm),
    Ecdsa(&'static Curve),
    Ed25519,
    Rsa(&'static dyn sig::RsaEncoding, &'static sig::RsaParameters),
}

pub(super) struct Curve {
    signing: &'static sig::EcdsaSigningAlgorithm,
    verification: &'static sig::EcdsaVerificationAlgorithm,
    public_key_bytes: usize,
    /// The object identifier, in DER.
    oid: &'static [u8],
}

static P256: Curve = Curve {
    signing: &sig::ECDSA_P256_SHA256_FIXED_SIGNING,
    verification: &sig::ECDSA_P256_SHA256_FIXED,
    public_key_bytes: 65,
    oid: b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07",
};

static P384: Curve = Curve {
    signing: &sig::ECDSA_P384_SHA384_FIXED_SIGNING,
    verification: &sig::ECDSA_P384_SHA384_FIXED,
    public_key_bytes: 97,
    oid: b"\x06\x05\x2b\x81\x04\x00\x22",
};

impl Method {
    pub(super) fn parse(name: &str) -> Result<Method, JwtError> {
        Ok(match name {
            "HS256" => Method::Hmac(hmac::HMAC_SHA256),
            "HS384" => Method::Hmac(hmac::HMAC_SHA384),
            "HS512" => Method::Hmac(hmac::HMAC_SHA512),
            "ES256" => Method::Ecdsa(&P256),
            "ES384" => Method::Ecdsa(&P384),
            "EdDSA" => Method::Ed25519,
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
    pub(super) fn verifying_key(
        self,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
    ) -> Result<Vec<u8>, JwtError> {
        // An invalid private key is an error even if the public key is configured.
        let derived = private.map(|key| self.derive_verifying_key(key)).transpose()?;

        match (self, public) {
            (Method::Hmac(_), _) => derived.ok_or(JwtError::MissingSecret),
            (_, None) => derived.ok_or(JwtError::MissingPublicKey),
            (_, Some(public)) if self.suits_public_key(public) => Ok(public.to_vec()),
            (_, Some(_)) => Err(JwtError::InvalidPublicKey),
        }
    }

    fn derive_verifying_key(self, private: &[u8]) -> Result<Vec<u8>, JwtError> {
        Ok(match self {
            Method::Hmac(_) if private.is_empty() => return Err(JwtError::EmptySecret),
            Method::Hmac(_) => private.to_vec(),
            Method::Ecdsa(curve) => curve.key_pair(private)?.public_key().as_ref().to_vec(),
            Method::Ed25519 => ed25519_key_pair(private)?.public_key().as_ref().to_vec(),
            Method::Rsa(..) => rsa_key_pair(private)?.public_key().as_ref().to_vec(),
        })
    }

    /// Detects a key of another type by its size. Such a key would reject every token.
    fn suits_public_key(self, public: &[u8]) -> bool {
        match self {
            Method::Hmac(_) => false,
            Method::Ecdsa(curve) => public.len() == curve.public_key_bytes,
            Method::Ed25519 => public.len() == sig::ED25519_PUBLIC_KEY_LEN,
            Method::Rsa(..) => public.len() > RSA_MODULUS_BYTES_MIN,
        }
    }

    pub(super) fn sign(self, key: &[u8], message: &[u8]) -> Result<Vec<u8>, JwtError> {
        let random = SystemRandom::new();
        match self {
            Method::Hmac(algorithm) => {
                let key = hmac::Key::new(algorithm, key);
                Ok(hmac::sign(&key, message).as_ref().to_vec())
            }
            Method::Ecdsa(curve) => {
                let key = curve.key_pair(key)?;
                let signature = key.sign(&random, message).map_err(|_| JwtError::Random)?;
                Ok(signature.as_ref().to_vec())
            }
            Method::Ed25519 => Ok(ed25519_key_pair(key)?.sign(message).as_ref().to_vec()),
            Method::Rsa(padding, _) => {
                let key = rsa_key_pair(key)?;
                let mut signature = vec![0; key.public().modulus_len()];
                key.sign(padding, &random, message, &mut signature)
                    .map_err(|_| JwtError::RsaKeyTooSmall)?;
                Ok(signature)
            }
        }
    }

    pub(super) fn verify(
        self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Unspecified> {
        match self {
            Method::Hmac(algorithm) => {
                hmac::verify(&hmac::Key::new(algorithm, key), message, signature)
            }
            Method::Ecdsa(curve) => {
                UnparsedPublicKey::new(curve.verification, key).verify(message, signature)
            }
            Method::Ed25519 => {
                UnparsedPublicKey::new(&sig::ED25519, key).verify(message, signature)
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

fn ed25519_key_pair(private: &[u8]) -> Result<Ed25519KeyPair, JwtError> {
    // OpenSSL omits the public key, which `from_pkcs8` requires.
    Ed25519KeyPair::from_pkcs8_maybe_unchecked(private).map_err(JwtError::InvalidCurveKey)
}

impl Curve {
    /// Reads a private key in PKCS #8 or SEC 1 format.
    fn key_pair(&self, private: &[u8]) -> Result<EcdsaKeyPair, JwtError> {
        let parse =
            |pkcs8: &[u8]| EcdsaKeyPair::from_pkcs8(self.signing, pkcs8, &SystemRandom::new());

        if let Some(pkcs8) = self.sec1_to_pkcs8(private)
            && let Ok(key_pair) = parse(&pkcs8)
        {
            return Ok(key_pair);
        }
        parse(private).map_err(JwtError::InvalidCurveKey)
    }

    /// `ring` reads only PKCS #8, which is a SEC 1 key in an envelope (RFC 5915):
    ///
    /// ```text
    ///   SEQUENCE { version 0, SEQUENCE { ecPublicKey, curve }, OCTET STRING { SEC 1 key } }
    /// ```
    fn sec1_to_pkcs8(&self, sec1: &[u8]) -> Option<Vec<u8>> {
        const VERSION_0: &[u8] = b"\x02\x01\x00";
        const EC_PUBLIC_KEY_OID: &[u8] = b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01";

        let algorithm = der_value(DER_SEQUENCE, &[EC_PUBLIC_KEY_OID, self.oid].concat())?;
        let key = der_value(DER_OCTET_STRING, sec1)?;
        der_value(DER_SEQUENCE, &[VERSION_0, &algorithm, &key].concat())
    }
}

/// Encodes a tag, a length and the content. Returns `None` above 255 bytes, which no key on these
/// curves needs.
fn der_value(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    const ONE_LENGTH_BYTE_FOLLOWS: u8 = 0x81;

    let mut der = match u8::try_from(content.len()).ok()? {
        length @ 0..128 => vec![tag, length],
        length => vec![tag, ONE_LENGTH_BYTE_FOLLOWS, length],
    };
    der.extend_from_slice(content);
    Some(der)
}
