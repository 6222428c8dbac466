//! Runs an HTTP check by Consul's rules, which are mostly those of Go's HTTP client.
//!
//! The request can have any method, headers and body. Redirects are followed, but only to addresses
//! that the check may reach. The final status decides: 2xx passes, and 429 is a warning.
//!
//! Unlike Consul, the check uses HTTP/1.1 without a proxy, sends its method in upper case, and
//! sends no `Referer`. A redirect to another host also drops headers such as `X-Api-Key`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use solder_base::secret::Secret;

use super::http::HttpRequest;
use super::network::reachable_addresses;
use super::url::{HttpUrl, has_scheme};
use super::{CheckError, Reach, is_host_name};
use crate::{CheckDefinition, ServiceValueError};

/// Consul's limit for one run of a check, including the first request.
const REQUESTS_MAX: usize = 10;

/// Limits the memory for a check's headers, and for its body.
const HEADERS_BYTES_MAX: usize = 4096;
const BODY_BYTES_MAX: usize = 4096;

/// Longer than any registered method.
const METHOD_BYTES_MAX: usize = 32;

const DEFAULT_HEADERS: [(&str, &str); 2] =
    [("User-Agent", "Consul Health Check"), ("Accept", "text/plain, text/*, */*")];

/// The headers that a definition cannot set, because they determine where the request ends.
const FRAMING_HEADERS: [&str; 3] = ["connection", "content-length", "transfer-encoding"];

/// The headers that Consul does not send to another port.
const LOGIN_HEADERS: [&str; 4] = ["authorization", "cookie", "cookie2", "www-authenticate"];

/// The only headers that are sent to another host. Any other header may hold a credential.
const PUBLIC_HEADERS: [&str; 3] = ["accept", "content-type", "user-agent"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConsulHttpOptions {
    method: String,
    headers: Secret<Vec<(String, String)>>,
    body: Secret,
    verifies_tls: bool,
    tls_server_name: Option<String>,
    follows_redirects: bool,
}

impl ConsulHttpOptions {
    pub(super) fn new(check: &CheckDefinition) -> Result<Self, ServiceValueError> {
        validate(check)?;

        let method = if check.method.is_empty() { "GET" } else { &check.method };
        let mut headers = check.headers.expose().clone();
        headers.retain(|(name, value)| {
            let selects_default =
                value.is_empty() && is_among(name, &["accept", "host", "user-agent"]);
            !selects_default && !is_among(name, &FRAMING_HEADERS)
        });

        Ok(ConsulHttpOptions {
            method: method.to_ascii_uppercase(),
            headers: Secret::new(headers),
            body: check.body.clone(),
            verifies_tls: !check.skips_tls_verify,
            tls_server_name: check.tls_server_name.clone(),
            follows_redirects: !check.disables_redirects,
        })
    }

    /// Requests `url` at one of `addresses`. `timeout` applies to each request.
    pub(super) async fn run(
        &self,
        url: HttpUrl,
        mut addresses: Vec<SocketAddr>,
        reach: &Reach,
        timeout: Duration,
    ) -> Result<(), CheckError> {
        let first_url = url.without_query();
        let mut request = self.first_request(url);

        for _ in 0..REQUESTS_MAX {
            let head = request.send(addresses, timeout).await?;
            let location = match (head.status, head.location) {
                (200..=299, _) => return Ok(()),
                (301..=303 | 307 | 308, Some(location)) if self.follows_redirects => location,
                (429, _) => return Err(CheckError::Busy { url: request.label }),
                (status, _) => return Err(CheckError::HttpStatus { url: request.label, status }),
            };

            redirect(&mut request, head.status, location.expose())?;
            // The new path is not published, because it may hold a session's secret.
            request.label = format!("{first_url} (redirected to {})", request.url.origin());
            addresses = reachable_addresses(&request.url.host, request.url.port, reach).await?;
        }
        Err(CheckError::TooManyRedirects { url: first_url, max: REQUESTS_MAX })
    }

    fn first_request(&self, url: HttpUrl) -> HttpRequest<'_> {
        let own_headers = self.headers.expose().iter();
        let mut headers: Vec<_> =
            own_headers.map(|(name, value)| (name.as_str(), value.as_str())).collect();
        for (name, value) in DEFAULT_HEADERS {
            if !headers.iter().any(|(own, _)| own.eq_ignore_ascii_case(name)) {
                headers.push((name, value));
            }
        }

        HttpRequest {
            label: url.without_query(),
            default_host: url.host_header(),
            url,
            method: &self.method,
            headers,
            body: self.body.expose(),
            verifies_tls: self.verifies_tls,
            tls_server_name: self.tls_server_name.as_deref(),
        }
    }
}

/// Turns `request` into the request that follows a redirect.
fn redirect(request: &mut HttpRequest<'_>, status: u16, location: &str) -> Result<(), CheckError> {
    let from = &request.url;
    let Some(to) = from.join(location) else {
        return Err(CheckError::InvalidRedirect { url: request.label.clone() });
    };

    let loses_tls = from.is_tls && !to.is_tls;
    if loses_tls || !to.host.eq_ignore_ascii_case(&from.host) {
        request.headers.retain(|(name, _)| is_among(name, &PUBLIC_HEADERS));
    } else if to.port != from.port {
        request.headers.retain(|(name, _)| !is_among(name, &LOGIN_HEADERS));
    }
    if has_scheme(location) {
        request.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("host"));
    }

    // Only these two statuses ask for the same request again.
    if !matches!(status, 307 | 308) {
        request.method = if request.method == "HEAD" { "HEAD" } else { "GET" };
        request.body = "";
    }

    request.default_host = to.host_header();
    request.url = to;
    Ok(())
}

fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|other| other.eq_ignore_ascii_case(name))
}

fn validate(check: &CheckDefinition) -> Result<(), ServiceValueError> {
    let is_method_char = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if check.method.len() > METHOD_BYTES_MAX || !check.method.chars().all(is_method_char) {
        return Err(ServiceValueError::InvalidMethod { method: check.method.clone() });
    }
    if let Some(name) = &check.tls_server_name
        && !is_host_name(name)
        && name.parse::<IpAddr>().is_err()
    {
        return Err(ServiceValueError::InvalidAddress { text: name.as_str().into() });
    }
    if check.body.expose().len() > BODY_BYTES_MAX {
        return Err(ServiceValueError::BodyTooLong { max: BODY_BYTES_MAX });
    }
    validate_headers(check.headers.expose())
}

fn validate_headers(headers: &[(String, String)]) -> Result<(), ServiceValueError> {
    for (name, value) in headers {
        let is_name = name.bytes().all(|byte| byte.is_ascii_graphic() && byte != b':');
        if name.is_empty() || !is_name || value.contains(char::is_control) {
            // The name may be a whole header line, with a token in its value.
            let name = name.split(':').next().unwrap_or_default().to_owned();
            return Err(ServiceValueError::InvalidHeader { name });
        }
    }

    let bytes: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > HEADERS_BYTES_MAX {
        return Err(ServiceValueError::TooLong { max: HEADERS_BYTES_MAX });
    }
    Ok(())
}
