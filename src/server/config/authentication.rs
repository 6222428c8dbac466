//! Parses the authentication settings: the bcrypt cost, and the type and lifetime of login tokens.
//!
//! ```text
//!   --auth-token simple
//!   --auth-token jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m
//! ```

use std::time::Duration;

use rustls::pki_types::pem::SectionKind;
use solder_base::input;
use solder_base::tls::{public_key, read_signing_key};
use solder_node::auth::{self, Jwt, JwtKeys, password};

use super::HostInfo;
use super::reader::SettingsReader;

/// The longest token lifetime. A longer one would give no protection against a leaked token.
const TTL_S_MAX: i64 = 30 * 86_400;

/// etcd's default for `ttl=`.
const JWT_TTL: Duration = Duration::from_secs(300);

const TOKEN_KEY: &str = "auth-token";

pub(super) fn settings(reader: &mut SettingsReader<'_>) -> Result<auth::Options, String> {
    let cost =
        reader.number("bcrypt-cost", password::COST_MIN.into()..=password::COST_MAX.into())?;
    let ttl = reader.number("auth-token-ttl", 1..=TTL_S_MAX)?;
    let jwt = jwt(&reader.text(TOKEN_KEY), reader.host)
        .map_err(|error| reader.error(TOKEN_KEY, error))?;
    Ok(auth::Options { bcrypt_cost: cost as u32, token_ttl: Duration::from_secs(ttl as u64), jwt })
}

/// Parses `--auth-token`, reads the key files, and checks that they are usable. Returns `None` for
/// simple tokens.
fn jwt(text: &str, host: &HostInfo) -> Result<Option<JwtKeys>, String> {
    let mut options = text.split(',').map(str::trim);
    match options.next().map(str::to_ascii_lowercase).as_deref() {
        Some("" | "simple") => return Ok(None),
        Some("jwt") => {}
        _ => return Err(format!("{text:?} is neither 'simple' nor 'jwt,...'")),
    }
    let mut keys = JwtKeys { method: String::new(), private: None, public: None, ttl: JWT_TTL };
    let (mut private, mut public) = (None, None);
    for option in options {
        let (name, value) =
            option.split_once('=').ok_or_else(|| format!("{option:?} has no value"))?;
        match name {
            "sign-method" => keys.method = value.to_ascii_uppercase(),
            "priv-key" => private = Some(host.resolve_path(value)?),
            "pub-key" => public = Some(host.resolve_path(value)?),
            "ttl" => keys.ttl = input::parse_duration(value, input::SECOND)?,
            _ => {
                let known = "pub-key, priv-key, sign-method and ttl";
                return Err(format!("unknown option {name:?}. Valid options are {known}"));
            }
        }
    }
    if keys.method.starts_with("HS") {
        // The whole file is the secret, as in etcd.
        let path =
            private.ok_or("priv-key is missing. Set it to the file that contains the secret")?;
        let secret = std::fs::read(&path);
        keys.private =
            Some(secret.map_err(|error| format!("cannot read {}: {error}", path.display()))?);
    } else {
        keys.private = private.map(|path| read_signing_key(&path)).transpose()?.map(|(_, der)| der);
        keys.public = match public.map(|path| read_signing_key(&path)).transpose()? {
            Some((SectionKind::PublicKey, der)) => {
                Some(public_key(&der).ok_or("pub-key is not a public key")?.to_vec())
            }
            // A `pub-key` file that holds a private key is ignored if `priv-key` is set, and an
            // error otherwise.
            Some(_) if keys.private.is_none() => {
                return Err("pub-key is a private key, not a public key".into());
            }
            _ => None,
        };
    }
    Jwt::new(&keys).map(|_| Some(keys))
}
