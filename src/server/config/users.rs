//! Parses the authentication settings: the bcrypt cost, and the type and lifetime of login tokens.
//!
//! ```text
//!   --auth-token simple
//!   --auth-token jwt,pub-key=FILE,priv-key=FILE,sign-method=ES256,ttl=5m
//! ```

use std::time::Duration;

use rustls::pki_types::pem::SectionKind;
use solder_base::{
    input,
    tls::{public_key, signing_key},
};
use solder_node::auth::{self, Jwt, JwtKeys, password};

use super::{Surroundings, reading::Reading};

/// The longest token lifetime. A longer one would give no protection against a leaked token.
const TTL_S_MAX: i64 = 30 * 86_400;

/// etcd's default for `ttl=`.
const JWT_TTL: Duration = Duration::from_secs(300);

const TOKEN: &str = "auth-token";

pub(super) fn settings(reading: &mut Reading<'_>) -> Result<auth::Options, String> {
    let cost = reading.number("bcrypt-cost", password::COST_MIN.into()..=password::COST_MAX.into())?;
    let ttl = reading.number("auth-token-ttl", 1..=TTL_S_MAX)?;
    let jwt = jwt(&reading.text(TOKEN), reading.surroundings).map_err(|error| reading.error(TOKEN, error))?;
    Ok(auth::Options { bcrypt_cost: cost as u32, token_ttl: Duration::from_secs(ttl as u64), jwt })
}

fn jwt(text: &str, surroundings: &Surroundings) -> Result<Option<JwtKeys>, String> {
    let mut words = text.split(',').map(str::trim);
    match words.next().map(str::to_ascii_lowercase).as_deref() {
        Some("" | "simple") => return Ok(None),
        Some("jwt") => {}
        _ => return Err(format!("{text:?} is neither 'simple' nor 'jwt,...'")),
    }
    let mut keys = JwtKeys { method: String::new(), private: None, public: None, ttl: JWT_TTL };
    let (mut private, mut public) = (None, None);
    for word in words {
        let (name, value) = word.split_once('=').ok_or_else(|| format!("{word:?} has no value"))?;
        match name {
            "sign-method" => keys.method = value.to_ascii_uppercase(),
            "priv-key" => private = Some(surroundings.path(value)?),
            "pub-key" => public = Some(surroundings.path(value)?),
            "ttl" => keys.ttl = input::duration(value, input::SECOND)?,
            _ => {
                return Err(format!(
                    "unknown word {name:?}: there are pub-key, priv-key, sign-method and ttl"
                ));
            }
        }
    }
    if keys.method.starts_with("HS") {
        // The whole file is the secret, as in etcd.
        let path = private.ok_or("priv-key is missing: it names a file with the secret")?;
        let secret = std::fs::read(&path);
        keys.private = Some(secret.map_err(|error| format!("cannot read {}: {error}", path.display()))?);
    } else {
        keys.private = private.map(|path| signing_key(&path)).transpose()?.map(|(_, der)| der);
        keys.public = match public.map(|path| signing_key(&path)).transpose()? {
            Some((SectionKind::PublicKey, der)) => {
                Some(public_key(&der).ok_or("pub-key is no public key")?.to_vec())
            }
            Some(_) if keys.private.is_none() => return Err("pub-key names a private key".into()),
            _ => None,
        };
    }
    Jwt::new(&keys).map(|_| Some(keys))
}
