//! Converts one of Consul's checks to Solder's definition.
//!
//! Such a check follows Consul's rules: it is not retried early, and flapping is not damped.
//! `TLSServerName`, `DisableRedirects` and `FailuresBeforeWarning` are newer than Consul 1.7.3,
//! with which the tests compare.

use std::time::Duration;

use serde_json::Value;
use solder_base::input::percent::decode_path;
use solder_base::input::url::UrlParts;
use solder_base::secret::Secret;
use solder_client::client::Endpoint;
use solder_client::rpc::base64_pieces;

use super::fields::{Fields, into_text};
use super::{RegistrationError, Result, invalid};
use crate::probe::escape_url;
use crate::{CheckDefinition, Status};

/// Consul's timeout for HTTP and TCP checks.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Longer notes are cut, because the notes of all checks must fit into the published value.
const NOTES_CHARS_MAX: usize = 256;

const PROGRAM_FIELDS: [&str; 5] = ["Args", "ScriptArgs", "Script", "Shell", "DockerContainerID"];

type Headers = Vec<(String, String)>;

pub(super) fn parse_check(mut fields: Fields) -> Result<CheckDefinition> {
    if PROGRAM_FIELDS.iter().any(|field| fields.take(field).is_some()) {
        return Err(RegistrationError::Program);
    }

    let mut headers = take_headers(&mut fields)?;
    let ttl = fields.duration("TTL")?;
    let target = match (fields.text("HTTP")?, fields.text("TCP")?, ttl) {
        (Some(url), None, None) => convert_url(&url, &mut headers)?,
        (None, Some(target), None) => format!("tcp:{target}"),
        (None, None, Some(_)) => "heartbeat".to_owned(),
        _ => return Err(RegistrationError::CheckKind),
    };

    let check = CheckDefinition {
        id: fields.text("CheckID")?.or(fields.text("ID")?).unwrap_or_default(),
        name: fields.text("Name")?.unwrap_or_default(),
        notes: fields.text("Notes")?.unwrap_or_default().chars().take(NOTES_CHARS_MAX).collect(),
        check: target.into(),
        timeout: Some(fields.duration("Timeout")?.unwrap_or(DEFAULT_TIMEOUT)),
        initial: Some(fields.status()?.unwrap_or(Status::Critical)),
        method: fields.text("Method")?.unwrap_or_default(),
        headers: Secret::new(headers),
        body: Secret::new(fields.text("Body")?.unwrap_or_default()),
        skips_tls_verify: fields.flag("TLSSkipVerify")?,
        tls_server_name: fields.text("TLSServerName")?,
        disables_redirects: fields.flag("DisableRedirects")?,
        deregister_after: fields.duration("DeregisterCriticalServiceAfter")?,
        ..take_interval_and_thresholds(&mut fields, ttl)?
    };
    fields.reject_rest()?;
    Ok(check)
}

fn take_interval_and_thresholds(
    fields: &mut Fields,
    ttl: Option<Duration>,
) -> Result<CheckDefinition> {
    let successes = fields.number("SuccessBeforePassing")?;
    let failures = fields.number("FailuresBeforeCritical")?.unwrap_or(1);
    let failures_before_warning = fields.number("FailuresBeforeWarning")?;
    if failures_before_warning.is_some_and(|count| count > failures) {
        return Err(invalid("FailuresBeforeWarning", "at most FailuresBeforeCritical"));
    }

    match (fields.duration("Interval")?, ttl) {
        (Some(interval), None) => Ok(CheckDefinition {
            interval: Some(interval),
            failures: Some(failures.into()),
            // Values without an effect are left out, so that equivalent definitions are equal.
            failures_before_warning: failures_before_warning.filter(|&count| count < failures),
            successes: successes.filter(|&count| count > 1),
            ..CheckDefinition::default()
        }),
        // As in Consul, the thresholds do not apply to a TTL check.
        (None, Some(_)) => {
            Ok(CheckDefinition { interval: ttl, failures: Some(1), ..CheckDefinition::default() })
        }
        (Some(_), Some(_)) => Err(invalid("Interval", "omitted from a check with a TTL")),
        (None, None) => Err(RegistrationError::Missing { field: "Interval" }),
    }
}

/// Converts a URL that Consul accepts to one that Solder accepts. A login moves to `headers`.
fn convert_url(url: &str, headers: &mut Headers) -> Result<String> {
    // Solder would read other text as another kind of check, such as `unit:ssh`.
    let url = UrlParts::split(url);
    let Some(scheme @ ("http" | "https")) = url.scheme.as_deref() else {
        return Err(invalid("HTTP", "an http:// or https:// URL"));
    };

    if let Some((user, password)) = url.login() {
        // The rest of the password would be published as the host and path.
        if url.path.contains('@') {
            return Err(invalid("the login in HTTP", "percent-encoded"));
        }
        if !headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization")) {
            headers.push(("Authorization".to_owned(), basic_authorization(user, password)?));
        }
    }

    let address = url.address();
    let default_host = if address.starts_with(':') { "localhost" } else { "" };
    let origin = format!("{scheme}://{default_host}{address}");
    // The error quotes nothing, because a `/` in a password makes its start look like a host.
    if origin.parse::<Endpoint>().is_err() {
        return Err(invalid(
            "HTTP",
            "a URL with a valid host and port. Percent-encode any password",
        ));
    }
    Ok(origin + &escape_url(url.path))
}

fn basic_authorization(user: &str, password: &str) -> Result<String> {
    let decoded = decode_path(&format!("{user}:{password}"))
        .map_err(|_| invalid("the login in HTTP", "percent-encoded"))?;

    let encoded: String = base64_pieces(&decoded).flatten().map(char::from).collect();
    Ok(format!("Basic {encoded}"))
}

fn take_headers(fields: &mut Fields) -> Result<Headers> {
    let mut headers = Vec::new();
    for (name, values) in fields.object("Header")? {
        let Value::Array(values) = values else {
            return Err(invalid("each header", "a list of strings"));
        };
        for value in values {
            headers.push((name.clone(), into_text("each value of a header", value)?));
        }
    }
    Ok(headers)
}
