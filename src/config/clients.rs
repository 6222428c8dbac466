//! Resolves where clients connect, and what the API allows them to do.
//!
//! `record` and `record_derived` note a key's effective value and origin for `solder check-config`.
//! `discovery_only` is set if the process is a standalone discovery service instead of a member.

use std::net::SocketAddr;
use std::time::Duration;

use solder_base::input::Url;
use solder_base::tls::ClientPolicy;
use solder_base::types::limits;

use crate::error::{ConfigError, ConflictError, ValueError};
use crate::reader::SettingsReader;
use crate::{ApiSettings, ClientSettings, ClientTls, authentication};

pub(crate) fn settings(reader: &mut SettingsReader<'_>) -> Result<ClientSettings, ConfigError> {
    const KEY: &str = "listen-client-urls";
    let urls = reader.urls(KEY)?;
    let listen_client = reader.bind_addresses(KEY, &urls)?;
    let (client_tls, tls_policy) = client_tls(reader)?;
    if listen_client.is_empty() {
        return Err(reader.error(KEY, ValueError::NoClientUrl));
    }

    let mut https_only = Vec::new();
    for (url, address) in urls.iter().zip(&listen_client) {
        if url.is_tls {
            https_only.push(*address);
        }
    }

    Ok(ClientSettings {
        listen_client,
        https_only,
        client_tls,
        tls_policy,
        listen_metrics: listen_metrics(reader)?,
        advertise_client_urls: advertise_client_urls(reader, urls)?,
    })
}

pub(crate) fn api_settings(reader: &mut SettingsReader<'_>) -> Result<ApiSettings, ConfigError> {
    warn_about_patterns(reader);

    let request_bytes = reader.bytes("max-request-bytes", 1..=limits::COMMAND_BYTES_MAX as i64)?;
    let txn_ops = reader.number("max-txn-ops", 1..=limits::TXN_OPS_MAX as i64)?;

    Ok(ApiSettings {
        request_bytes_max: request_bytes as usize,
        txn_ops_max: txn_ops as usize,
        auth: authentication::settings(reader)?,
        cors: cors_origins(reader)?,
        host_whitelist: reader.list("host-whitelist"),
        watch_progress_interval: watch_progress_interval(reader)?,
        discovery_public: reader.parse_bool("discovery-public")?,
        discovery_only: reader.raw.discovery_only,
        slow_request: reader.duration("warning-unary-request-duration", Duration::ZERO)?,
    })
}

fn listen_metrics(reader: &mut SettingsReader<'_>) -> Result<Vec<SocketAddr>, ConfigError> {
    const KEY: &str = "listen-metrics-urls";
    let urls = reader.urls(KEY)?;
    if let Some(url) = urls.iter().find(|url| url.is_tls) {
        return Err(reader.error(KEY, ValueError::MetricsOverTls { url: url.clone() }));
    }

    reader.bind_addresses(KEY, &urls)
}

/// Defaults to the listen addresses, whereas etcd requires --advertise-client-urls for non-default
/// listen addresses. `http://0.0.0.0:2379` is kept as is. The member replaces it with its current
/// address, which may change.
fn advertise_client_urls(
    reader: &mut SettingsReader<'_>,
    mut listen: Vec<Url>,
) -> Result<Vec<String>, ConfigError> {
    const KEY: &str = "advertise-client-urls";
    let urls = reader.urls(KEY)?;
    if !urls.is_empty() {
        return Ok(urls.into_iter().map(format_wildcard_url).collect());
    }

    // With the default listen address, a member advertises etcd's default.
    if !reader.is_explicit("listen-client-urls") && !reader.raw.discovery_only {
        let urls = vec!["http://localhost:2379".to_string()];
        reader.record_derived(KEY, urls.clone(), "default");
        return Ok(urls);
    }

    // Other boards cannot use a loopback address.
    if listen.iter().any(|url| !url.is_loopback()) {
        listen.retain(|url| !url.is_loopback());
    }

    let urls: Vec<String> = listen.into_iter().map(format_wildcard_url).collect();
    reader.record_derived(KEY, urls.clone(), "listen-client-urls");
    Ok(urls)
}

/// Formats a URL, and rewrites `http://:2379` as `http://0.0.0.0:2379`. Both mean all IPv4
/// addresses.
fn format_wildcard_url(url: Url) -> String {
    if url.host.is_empty() {
        Url { host: "0.0.0.0".into(), ..url }.to_string()
    } else {
        url.to_string()
    }
}

/// Requires both the certificate and its key, or neither. Without them, a board that joined by URL
/// generates its own.
fn client_tls(
    reader: &mut SettingsReader<'_>,
) -> Result<(Option<ClientTls>, ClientPolicy), ConfigError> {
    let requires_certificate = reader.parse_bool("client-cert-auth")?;
    let cert = reader.optional_path("cert-file")?;
    let key = reader.optional_path("key-file")?;
    let trusted_ca = reader.optional_path("trusted-ca-file")?;
    let requires_tls13 = requires_tls13(reader)?;

    if cert.is_none() && trusted_ca.is_some() {
        let warning = "--trusted-ca-file is ignored without --cert-file and --key-file";
        reader.warnings.push(warning.to_owned());
    }

    let files = match (cert, key) {
        (Some(cert), Some(key)) => Some(ClientTls { cert, key, trusted_ca }),
        (None, None) => None,
        (None, Some(_)) => return Err(missing("cert-file", "key-file")),
        (Some(_), None) => return Err(missing("key-file", "cert-file")),
    };

    if requires_certificate {
        let Some(files) = &files else { return Err(missing("cert-file", "client-cert-auth")) };
        if files.trusted_ca.is_none() {
            return Err(missing("trusted-ca-file", "client-cert-auth"));
        }
    }

    Ok((files, ClientPolicy { requires_certificate, requires_tls13 }))
}

fn missing(key: &'static str, required_by: &'static str) -> ConfigError {
    ConflictError::Missing { key, required_by }.into()
}

fn requires_tls13(reader: &mut SettingsReader<'_>) -> Result<bool, ConfigError> {
    const KEY: &str = "tls-min-version";
    let is_required = reader.parse(KEY, |text| match text.to_ascii_uppercase().as_str() {
        "" | "TLS1.2" | "1.2" => Ok(false),
        "TLS1.3" | "1.3" => Ok(true),
        _ => Err(ValueError::InvalidTlsVersion { text: text.into() }),
    })?;

    reader.record(KEY, if is_required { "TLS1.3" } else { "TLS1.2" });
    Ok(is_required)
}

fn cors_origins(reader: &mut SettingsReader<'_>) -> Result<Vec<String>, ConfigError> {
    let origins = reader.list("cors");
    if let Some(invalid) = origins.iter().find(|origin| !is_valid_origin(origin)) {
        return Err(reader.error("cors", ValueError::InvalidCorsOrigin { text: invalid.clone() }));
    }
    Ok(origins)
}

/// Accepts `*`, or an HTTP or HTTPS URL without a path.
fn is_valid_origin(origin: &str) -> bool {
    if origin == "*" {
        return true;
    }

    let normalized = origin.trim_end_matches('/').to_ascii_lowercase();
    match normalized.split_once("://") {
        Some(("http" | "https", host)) => !host.is_empty() && !host.contains('/'),
        _ => false,
    }
}

/// Warns about patterns such as `*.local` and `10.0.0.0/24`, which match no host. They are not
/// errors, because version 0.1 accepted them.
fn warn_about_patterns(reader: &mut SettingsReader<'_>) {
    for key in ["cors", "host-whitelist"] {
        let location = reader.location(key);
        for entry in reader.list(key) {
            if is_pattern(&entry) {
                reader.warnings.push(format!(
                    "{location}: {entry:?} matches no host, because patterns are not supported. \
                     List each name, or use * for all"
                ));
            }
        }
    }
}

fn is_pattern(entry: &str) -> bool {
    let without_scheme = entry.split_once("://").map_or(entry, |(_, rest)| rest);
    let host = without_scheme.trim_end_matches('/');
    entry != "*" && host.contains(['*', '/'])
}

/// As in etcd, 0 selects the default.
fn watch_progress_interval(reader: &mut SettingsReader<'_>) -> Result<Duration, ConfigError> {
    const KEY: &str = "watch-progress-notify-interval";
    const DEFAULT: Duration = Duration::from_secs(10 * 60);

    let interval = reader.duration(KEY, Duration::ZERO)?;
    if !interval.is_zero() {
        return Ok(interval);
    }

    reader.record_derived(KEY, "10m", "default");
    Ok(DEFAULT)
}
