//! Parses the value of `check`. The forms are tried in this order:
//!
//! 1. `off` or `heartbeat`.
//! 2. A check of the service's own address and port: `tcp`, `http`, `https`, a path such as
//!    `/health`, `dns` or `dns:NAME`.
//! 3. A systemd unit: `unit:nginx` or `nginx.service`.
//! 4. An explicit target: `tcp:HOST:PORT`, or an HTTP or HTTPS URL.
//! 5. A target without a scheme. With a path it is an HTTP check, and without one a TCP check.

use solder_base::input;
use solder_base::secret::SecretUrl;
use solder_client::client::Endpoint;

use super::ProbeKind;
use super::http::HttpCheck;
use super::network::{NetworkCheck, Protocol};
use super::url::HttpUrl;
use crate::ServiceValueError;
use crate::definition::parse_port;

const DNS_PORT: u16 = 53;

/// A DNS server resolves this name itself, so an internet outage does not fail the check.
const DEFAULT_DNS_NAME: &str = "localhost";

/// Limits the memory for a check's URL.
const CHECK_BYTES_MAX: usize = 4096;

/// The limits of DNS (RFC 1035, section 2.3.4).
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;

/// `port` is the service's own port, or 0 if it has none.
pub(super) fn parse(text: &str, port: u16) -> Result<ProbeKind, ServiceValueError> {
    if text.len() > CHECK_BYTES_MAX {
        return Err(ServiceValueError::TooLong { max: CHECK_BYTES_MAX });
    }
    let text = input::unquote(text);
    let lower = text.to_ascii_lowercase();

    match lower.as_str() {
        "off" | "none" | "no" | "false" => return Ok(ProbeKind::Off),
        "heartbeat" => return Ok(ProbeKind::Heartbeat),
        _ => {}
    }

    if let Some(protocol) = parse_own_protocol(text, &lower)? {
        let port = match (port, &protocol) {
            (0, Protocol::Dns { .. }) => DNS_PORT,
            (0, _) if text.starts_with('/') => {
                return Err(ServiceValueError::PathWithoutPort { path: text.into() });
            }
            (0, _) => return Err(ServiceValueError::NoPort),
            _ => port,
        };
        return Ok(ProbeKind::Network(NetworkCheck { host: None, port, protocol }));
    }

    if lower.starts_with("unit:") {
        return parse_unit(&text["unit:".len()..]).map(ProbeKind::Unit);
    }
    if lower.ends_with(".service") {
        return parse_unit(text).map(ProbeKind::Unit);
    }

    // Check the whole text, because a `/` in the password would split it between host and path.
    let target = SecretUrl::from(text);
    parse_target(text, &lower)
        .map_err(|error| {
            if target.has_login() {
                ServiceValueError::CheckWithLogin { url: target }
            } else {
                error
            }
        })
        .map(ProbeKind::Network)
}

/// Parses a check of the service's own address. `lower` is `text` in lower case.
fn parse_own_protocol(text: &str, lower: &str) -> Result<Option<Protocol>, ServiceValueError> {
    let protocol = match lower {
        "tcp" | "port" => Protocol::Tcp,
        "http" | "https" => Protocol::Http(HttpCheck::get("/", lower == "https")?),
        "dns" => Protocol::Dns { name: DEFAULT_DNS_NAME.to_owned() },
        _ if text.starts_with('/') => Protocol::Http(HttpCheck::get(text, false)?),
        // `dns:53` is a port of the host `dns`.
        _ => match lower.strip_prefix("dns:").filter(|name| is_host_name(name)) {
            Some(name) => Protocol::Dns { name: name.to_owned() },
            None => return Ok(None),
        },
    };
    Ok(Some(protocol))
}

/// Parses a check that names its target, with or without a scheme.
fn parse_target(text: &str, lower: &str) -> Result<NetworkCheck, ServiceValueError> {
    let invalid = || ServiceValueError::InvalidCheck { text: text.into() };

    if let Some(target) = lower.strip_prefix("tcp:") {
        return parse_tcp(target.trim_start_matches('/')).ok_or_else(invalid);
    }
    if lower.starts_with("http://") || lower.starts_with("https://") {
        return parse_url(text);
    }
    if text.contains("://") {
        return Err(invalid());
    }

    let Some((host, _path)) = text.split_once('/') else {
        return parse_tcp(text).ok_or_else(invalid);
    };
    let looks_like_host = host.contains([':', '.']) || host.eq_ignore_ascii_case("localhost");
    if !looks_like_host {
        return Err(invalid());
    }

    parse_url(text)
}

fn parse_url(url: &str) -> Result<NetworkCheck, ServiceValueError> {
    let HttpUrl { is_tls, host, port, path } = HttpUrl::parse(url)?;
    let protocol = Protocol::Http(HttpCheck::get(path.expose(), is_tls)?);
    Ok(NetworkCheck { host: Some(host), port, protocol })
}

/// Parses the target of a TCP check, such as `localhost:5432`. A bare port means localhost.
fn parse_tcp(target: &str) -> Option<NetworkCheck> {
    let tcp = |host: &str, port| NetworkCheck {
        host: Some(host.to_owned()),
        port,
        protocol: Protocol::Tcp,
    };
    if let Ok(port) = parse_port(target) {
        return Some(tcp("localhost", port));
    }

    let endpoint: Endpoint = target.parse().ok()?;
    let port = endpoint.explicit_port().filter(|&port| port > 0)?;
    Some(tcp(endpoint.name(), port))
}

/// Returns true for a name such as `nas.lan`, but not for a mistyped address such as `10.0.0.300`.
pub(crate) fn is_host_name(text: &str) -> bool {
    let name = text.trim_suffix('.');
    let is_label = |label: &str| {
        (1..=LABEL_BYTES_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let last_label = name.rsplit('.').next().unwrap_or_default();

    name.len() <= HOST_BYTES_MAX
        && name.split('.').all(is_label)
        && !last_label.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses the name of a systemd unit. A name without a suffix means a service.
fn parse_unit(text: &str) -> Result<String, ServiceValueError> {
    let text = text.trim();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err(ServiceValueError::InvalidUnit { text: text.into() });
    }

    if text.contains('.') { Ok(text.to_owned()) } else { Ok(format!("{text}.service")) }
}
