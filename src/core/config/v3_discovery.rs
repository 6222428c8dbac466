//! Resolves the settings of etcd's v3 discovery.

use solder_base::secret::Secret;
use solder_client::client::Endpoint;
use solder_join::V3Discovery;

use crate::error::{ConfigError, ConflictError};
use crate::reader::SettingsReader;

const TOKEN: &str = "discovery-token";
const ENDPOINTS: &str = "discovery-endpoints";
const CERT: &str = "discovery-cert";
const KEY: &str = "discovery-key";
const USER: &str = "discovery-user";
const PASSWORD: &str = "discovery-password";

/// What `solder check-config` shows instead of a password.
const HIDDEN: &str = "***";

pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
) -> Result<Option<V3Discovery>, ConfigError> {
    for (key, other) in [(TOKEN, ENDPOINTS), (ENDPOINTS, TOKEN), (CERT, KEY), (KEY, CERT)] {
        if reader.is_empty(key) && !reader.is_empty(other) {
            return Err(ConflictError::Missing { key, required_by: other }.into());
        }
    }
    if reader.is_empty(TOKEN) {
        return Ok(None);
    }
    for other in ["discovery", "initial-cluster"] {
        if !reader.is_empty(other) {
            return Err(ConflictError::Exclusive { key: TOKEN, other }.into());
        }
    }

    let ca_file = reader.optional_path("discovery-cacert")?;
    let identity = reader.optional_path(CERT)?.zip(reader.optional_path(KEY)?);
    let skips_verification = reader.parse_bool("discovery-insecure-skip-tls-verify")?;
    let allows_plain = reader.parse_bool("discovery-insecure-transport")?;
    let prefers_tls =
        ca_file.is_some() || identity.is_some() || skips_verification || !allows_plain;

    Ok(Some(V3Discovery {
        token: reader.text(TOKEN),
        endpoints: endpoints(reader, prefers_tls)?,
        ca_file,
        identity,
        skips_verification,
        login: login(reader)?,
    }))
}

/// As in etcd, the TLS settings decide the scheme of an endpoint that has none.
fn endpoints(
    reader: &mut SettingsReader<'_>,
    prefers_tls: bool,
) -> Result<Vec<Endpoint>, ConfigError> {
    let mut endpoints = Vec::new();
    for text in reader.list(ENDPOINTS) {
        let url =
            if prefers_tls && !text.contains("://") { format!("https://{text}") } else { text };
        endpoints.push(url.parse().map_err(|reason: String| reader.error(ENDPOINTS, reason))?);
    }

    if endpoints.is_empty() {
        return Err(ConflictError::Missing { key: ENDPOINTS, required_by: TOKEN }.into());
    }
    Ok(endpoints)
}

/// The password follows the user's name after a colon, unless it has its own setting.
fn login(reader: &mut SettingsReader<'_>) -> Result<Option<(String, Secret)>, ConfigError> {
    let user = reader.raw.value(USER).text;
    let password = reader.raw.value(PASSWORD).text;

    let (name, password) = match user.split_once(':') {
        _ if user.is_empty() => return Ok(None),
        _ if !password.is_empty() => (user.as_str(), password.as_str()),
        Some(pair) => pair,
        None => return Err(ConflictError::Missing { key: PASSWORD, required_by: USER }.into()),
    };
    reader.record(USER, name);
    reader.record(PASSWORD, HIDDEN);
    Ok(Some((name.to_owned(), Secret::new(password.to_owned()))))
}
