//! Errors from loading the keys of JSON Web Tokens, and from issuing a token.

use ring::error::KeyRejected;

const METHOD_ADVICE: &str = "Use ES256, ES384, EdDSA, or RS, PS or HS followed by 256, 384 or 512";

/// Why the keys are unusable, or a token cannot be issued.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    #[error("sign-method is missing. {METHOD_ADVICE}")]
    MissingMethod,
    #[error("unsupported sign-method {name:?}. {METHOD_ADVICE}")]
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
    #[error("priv-key is not a PKCS #8 or SEC 1 key for this sign-method: {0}")]
    InvalidCurveKey(KeyRejected),
    #[error("pub-key is not a key for this sign-method. An RSA key needs at least 2048 bits")]
    InvalidPublicKey,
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
