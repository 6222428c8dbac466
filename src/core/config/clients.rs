//! Resolves where clients connect, and what the API allows them to do.
//!
//! `record` and `record_derived` note a key's effective value and origin for `solder check-config`.
//! `discovery_only` is set if the process is a standalone discovery service instead of a member.

use std::path::Path;
use std::time::Duration;

use solder_base::input::url::UrlParts;
use solder_base::types::limits;

use crate::client_url::{ClientUrl, client_urls, listen_urls};
use crate::error::{ConfigError, ValueError};
use crate::reader::SettingsReader;
use crate::{ApiSettings, ClientSettings, authentication, tls};

pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
    data_dir: &Path,
) -> Result<ClientSettings, ConfigError> {
    const KEY: &str = "listen-client-urls";
    const METRICS_KEY: &str = "listen-metrics-urls";

    let mut urls = listen_urls(reader, KEY)?;
    if urls.is_empty() {
        return Err(reader.error(KEY, ValueError::NoClientUrl));
    }
    urls.extend(listen_urls(reader, "listen-client-http-urls")?);

    let (client_tls, tls_policy) = tls::client_tls(reader, data_dir)?;
    let listen_metrics = listen_urls(reader, METRICS_KEY)?;
    if client_tls.is_none() && listen_metrics.iter().any(|url| url.is_tls) {
        return Err(reader.error(METRICS_KEY, ValueError::MetricsWithoutCertificate));
    }

    let clients = ClientSettings {
        listen_client: urls.iter().filter_map(|url| url.address.tcp()).collect(),
        listen_urls: urls,
        client_tls,
        tls_policy,
        listen_metrics,
        advertise_client_urls: advertise_client_urls(reader)?,
    };
    tls::check_plain_urls(reader, &clients)?;
    Ok(clients)
}

/// etcd has no upper limit, and operators set huge values to mean that. Such a value is lowered.
fn txn_ops_max(reader: &mut SettingsReader<'_>) -> Result<usize, ConfigError> {
    let requested = reader.number("max-txn-ops", 1..=i32::MAX.into())? as usize;
    let supported = limits::LARGE_TXN_OPS_MAX;
    if requested > supported {
        reader.warnings.push(format!(
            "max-txn-ops is {requested}, but a transaction can have at most {supported} operations"
        ));
    }
    Ok(requested.min(supported))
}

pub(crate) fn api_settings(reader: &mut SettingsReader<'_>) -> Result<ApiSettings, ConfigError> {
    warn_about_patterns(reader);

    let request_bytes =
        reader.bytes("max-request-bytes", 1..=limits::LARGE_COMMAND_BYTES_MAX as i64)?;
    let txn_ops = txn_ops_max(reader)?;

    Ok(ApiSettings {
        request_bytes_max: request_bytes as usize,
        txn_ops_max: txn_ops,
        auth: authentication::settings(reader)?,
        cors: cors_origins(reader)?,
        host_whitelist: reader.list("host-whitelist"),
        watch_progress_interval: watch_progress_interval(reader)?,
        discovery_public: reader.parse_bool("discovery-public")?,
        discovery_only: reader.raw.discovery_only,
        slow_request: reader.duration("warning-unary-request-duration", Duration::ZERO)?,
    })
}

/// Defaults to the listen addresses, whereas etcd requires --advertise-client-urls for non-default
/// listen addresses. `http://0.0.0.0:2379` is kept as is. The member replaces it with its current
/// address, which may change.
fn advertise_client_urls(reader: &mut SettingsReader<'_>) -> Result<Vec<String>, ConfigError> {
    const KEY: &str = "advertise-client-urls";
    let urls = client_urls(reader, KEY)?;
    if !urls.is_empty() {
        return Ok(urls.into_iter().map(ClientUrl::into_advertised).collect());
    }

    // With the default listen address, a member advertises etcd's default.
    if !reader.is_explicit("listen-client-urls") && !reader.raw.discovery_only {
        let urls = vec!["http://localhost:2379".to_string()];
        reader.record_derived(KEY, urls.clone(), "default");
        return Ok(urls);
    }

    // Other boards cannot use a loopback address or a unix socket.
    let mut listen = client_urls(reader, "listen-client-urls")?;
    if listen.iter().any(|url| !url.is_local()) {
        listen.retain(|url| !url.is_local());
    }

    // Clients on other machines cannot use a unix socket, and may fail if a member advertises one.
    let is_tcp = |url: &ClientUrl| matches!(url, ClientUrl::Tcp(_));
    if listen.iter().any(is_tcp) {
        listen.retain(is_tcp);
    }

    let urls: Vec<String> = listen.into_iter().map(ClientUrl::into_advertised).collect();
    reader.record_derived(KEY, urls.clone(), "listen-client-urls");
    Ok(urls)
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

    let url = UrlParts::split_without_path(origin);
    url.is_http_or_https() && !url.authority.is_empty() && !url.authority.contains('/')
}

/// Warns about patterns such as `*.local` and `10.0.0.0/24`, which match no host. They are not
/// errors, because etcd accepts them.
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
    let host = UrlParts::split_without_path(entry).authority;
    entry != "*" && host.contains(['*', '/'])
}

/// As in etcd, 0 selects the default.
fn watch_progress_interval(reader: &mut SettingsReader<'_>) -> Result<Duration, ConfigError> {
    const KEY: &str = "watch-progress-notify-interval";
    const DEFAULT: Duration = Duration::from_mins(10);

    let interval = reader.duration(KEY, Duration::ZERO)?;
    if !interval.is_zero() {
        return Ok(interval);
    }

    reader.record_derived(KEY, "10m", "default");
    Ok(DEFAULT)
}
