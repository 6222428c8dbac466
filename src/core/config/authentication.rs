//! Parses the authentication settings: the bcrypt cost, and the type and lifetime of login tokens.
//!
//! ```text
//!   --auth-token simple
//!   --auth-token jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m
//! ```

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use solder_auth::{Jwt, JwtError, JwtKeys, password};
use solder_base::input::{self, DurationError, PathError};
use solder_base::secret::Secret;
use solder_base::tls::{TlsFileError, read_private_key, read_public_key};

use crate::HostInfo;
use crate::error::ConfigError;
use crate::reader::SettingsReader;

/// The largest `--auth-token-ttl`. A longer lifetime would give no protection against a leaked
/// token. A longer `ttl=` only causes a warning, because etcd accepts it.
const TTL_S_MAX: i64 = 30 * 86_400;

/// etcd's default for `ttl=`.
const JWT_TTL: Duration = Duration::from_secs(300);

const TOKEN_KEY: &str = "auth-token";

/// What is wrong with `--auth-token`, or with the key files that it names.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenOptionError {
    /// The value is not quoted, because the setting's name invites giving it a secret token.
    #[error("the value is neither 'simple' nor 'jwt,...'")]
    UnknownType,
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
    #[error("pub-key is a private key, not a public key")]
    PublicKeyIsPrivate,
    #[error(transparent)]
    Jwt(#[from] JwtError),
}

pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
) -> Result<solder_auth::Options, ConfigError> {
    let cost_range = password::COST_MIN.into()..=password::COST_MAX.into();
    let bcrypt_cost = reader.number("bcrypt-cost", cost_range)? as u32;
    let ttl_s = reader.number("auth-token-ttl", 1..=TTL_S_MAX)? as u64;

    let token_text = reader.text(TOKEN_KEY);
    let jwt = jwt(&token_text, reader.host).map_err(|error| reader.error(TOKEN_KEY, error))?;
    if jwt.as_ref().is_some_and(|keys| keys.ttl.as_secs() > TTL_S_MAX as u64) {
        let location = reader.location(TOKEN_KEY);
        reader.warnings.push(format!(
            "{location}: a leaked token would stay valid for more than 30 days. Use a shorter ttl"
        ));
    }

    Ok(solder_auth::Options { bcrypt_cost, token_ttl: Duration::from_secs(ttl_s), jwt })
}

/// Parses `--auth-token`, reads the key files, and checks that they are usable. Returns `None` for
/// simple tokens.
fn jwt(text: &str, host: &HostInfo) -> Result<Option<JwtKeys>, TokenOptionError> {
    let mut options = text.split(',').map(str::trim);
    let token_type = options.next().unwrap_or_default().to_ascii_lowercase();

    match token_type.as_str() {
        "" | "simple" => Ok(None),
        "jwt" => {
            let keys = JwtOptions::parse(options, host)?.read_keys()?;
            // Only check that the keys suit the signing method.
            Jwt::new(&keys)?;
            Ok(Some(keys))
        }
        _ => Err(TokenOptionError::UnknownType),
    }
}

/// The options that follow `jwt` in `--auth-token`.
struct JwtOptions {
    method: String,
    private_key: Option<PathBuf>,
    public_key: Option<PathBuf>,
    ttl: Duration,
}

impl JwtOptions {
    fn parse<'a>(
        options: impl Iterator<Item = &'a str>,
        host: &HostInfo,
    ) -> Result<JwtOptions, TokenOptionError> {
        let mut parsed =
            JwtOptions { method: String::new(), private_key: None, public_key: None, ttl: JWT_TTL };

        for option in options {
            let Some((name, value)) = option.split_once('=') else {
                return Err(TokenOptionError::NoValue { option: option.into() });
            };

            match name {
                "priv-key" | "pub-key" | "ttl" if value.is_empty() => {}
                "sign-method" if value.eq_ignore_ascii_case("EdDSA") => {
                    parsed.method = "EdDSA".into()
                }
                "sign-method" => parsed.method = value.to_ascii_uppercase(),
                "priv-key" => parsed.private_key = Some(host.resolve_path(value)?),
                "pub-key" => parsed.public_key = Some(host.resolve_path(value)?),
                "ttl" => parsed.ttl = input::parse_duration(value, input::SECOND)?,
                _ => return Err(TokenOptionError::UnknownOption { option: name.into() }),
            }
        }
        Ok(parsed)
    }

    fn read_keys(self) -> Result<JwtKeys, TokenOptionError> {
        let mut keys = JwtKeys { method: self.method, private: None, public: None, ttl: self.ttl };

        // The HMAC methods have no key pair. The whole file is the secret, as in etcd.
        if keys.method.starts_with("HS") {
            let path = self.private_key.ok_or(TokenOptionError::NoSecret)?;
            let secret = input::read_settings_file(&path)
                .map_err(|source| TokenOptionError::ReadSecret { path, source })?;
            keys.private = Some(Secret::new(secret));
            return Ok(keys);
        }

        if let Some(path) = &self.private_key {
            keys.private = Some(Secret::new(read_private_key(path)?.secret_der().to_vec()));
        }

        if let Some(path) = &self.public_key {
            match read_public_key(path) {
                Ok(key) => keys.public = Some(key),
                // A `pub-key` file that holds a private key is ignored if `priv-key` is set.
                Err(_) if read_private_key(path).is_ok() => {
                    if keys.private.is_none() {
                        return Err(TokenOptionError::PublicKeyIsPrivate);
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(keys)
    }
}
