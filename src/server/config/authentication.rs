//! Parses the authentication settings: the bcrypt cost, and the type and lifetime of login tokens.
//!
//! ```text
//!   --auth-token simple
//!   --auth-token jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m
//! ```

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use rustls::pki_types::pem::SectionKind;
use solder_base::input::{self, DurationError, PathError};
use solder_base::tls::{TlsFileError, public_key, read_signing_key};
use solder_node::auth::{self, Jwt, JwtError, JwtKeys, password};

use super::HostInfo;
use super::error::ConfigError;
use super::reader::SettingsReader;

/// The longest token lifetime. A longer one would give no protection against a leaked token.
const TTL_S_MAX: i64 = 30 * 86_400;

/// etcd's default for `ttl=`.
const JWT_TTL: Duration = Duration::from_secs(300);

const TOKEN_KEY: &str = "auth-token";

/// What is wrong with `--auth-token`, or with the key files that it names.
#[derive(Debug, thiserror::Error)]
pub enum TokenOptionError {
    #[error("{text:?} is neither 'simple' nor 'jwt,...'")]
    UnknownType { text: String },
    #[error("{option:?} has no value")]
    NoValue { option: String },
    #[error("unknown option {option:?}. Valid options are pub-key, priv-key, sign-method and ttl")]
    UnknownOption { option: String },
    #[error(transparent)]
    Path(#[from] PathError),
    #[error(transparent)]
    Ttl(#[from] DurationError),
    #[error("priv-key is missing. Set it to the file that contains the secret")]
    NoSecret,
    #[error("cannot read {}: {source}", path.display())]
    ReadSecret { path: PathBuf, source: io::Error },
    #[error(transparent)]
    ReadKey(#[from] TlsFileError),
    #[error("pub-key is not a public key")]
    InvalidPublicKey,
    #[error("pub-key is a private key, not a public key")]
    PublicKeyIsPrivate,
    #[error(transparent)]
    Jwt(#[from] JwtError),
}

pub(super) fn settings(reader: &mut SettingsReader<'_>) -> Result<auth::Options, ConfigError> {
    let cost =
        reader.number("bcrypt-cost", password::COST_MIN.into()..=password::COST_MAX.into())?;
    let ttl = reader.number("auth-token-ttl", 1..=TTL_S_MAX)?;
    let jwt = jwt(&reader.text(TOKEN_KEY), reader.host)
        .map_err(|error| reader.error(TOKEN_KEY, error))?;
    Ok(auth::Options { bcrypt_cost: cost as u32, token_ttl: Duration::from_secs(ttl as u64), jwt })
}

/// Parses `--auth-token`, reads the key files, and checks that they are usable. Returns `None` for
/// simple tokens.
fn jwt(text: &str, host: &HostInfo) -> Result<Option<JwtKeys>, TokenOptionError> {
    let mut options = text.split(',').map(str::trim);
    match options.next().map(str::to_ascii_lowercase).as_deref() {
        Some("" | "simple") => return Ok(None),
        Some("jwt") => {}
        _ => return Err(TokenOptionError::UnknownType { text: text.into() }),
    }
    let mut keys = JwtKeys { method: String::new(), private: None, public: None, ttl: JWT_TTL };
    let (mut private, mut public) = (None, None);
    for option in options {
        let (name, value) = option
            .split_once('=')
            .ok_or_else(|| TokenOptionError::NoValue { option: option.into() })?;
        match name {
            "sign-method" => keys.method = value.to_ascii_uppercase(),
            "priv-key" => private = Some(host.resolve_path(value)?),
            "pub-key" => public = Some(host.resolve_path(value)?),
            "ttl" => keys.ttl = input::parse_duration(value, input::SECOND)?,
            _ => return Err(TokenOptionError::UnknownOption { option: name.into() }),
        }
    }
    if keys.method.starts_with("HS") {
        // The whole file is the secret, as in etcd.
        let path = private.ok_or(TokenOptionError::NoSecret)?;
        let secret =
            fs::read(&path).map_err(|source| TokenOptionError::ReadSecret { path, source })?;
        keys.private = Some(secret);
    } else {
        keys.private = private.map(|path| read_signing_key(&path)).transpose()?.map(|(_, der)| der);
        keys.public = match public.map(|path| read_signing_key(&path)).transpose()? {
            Some((SectionKind::PublicKey, der)) => {
                Some(public_key(&der).ok_or(TokenOptionError::InvalidPublicKey)?.to_vec())
            }
            // A `pub-key` file that holds a private key is ignored if `priv-key` is set, and an
            // error otherwise.
            Some(_) if keys.private.is_none() => {
                return Err(TokenOptionError::PublicKeyIsPrivate);
            }
            _ => None,
        };
    }

    Jwt::new(&keys)?;
    Ok(Some(keys))
}
