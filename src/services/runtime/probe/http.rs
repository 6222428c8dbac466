//! Sends the requests of HTTP checks. It never reads the body of a response.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use solder_base::blocking::unblock;
use solder_base::input::url::join_port;
use solder_base::secret::SecretUrl;
use solder_base::system::local_server::HEALTH_CHECK_HEADER;
use solder_base::tls::{self, Trust};
use solder_client::client::{Endpoint, Security};
use solder_client::internal::{PlainHead, send_for_head};

use super::CheckError;
use super::consul::ConsulHttpOptions;
use super::url::HttpUrl;
use crate::ServiceValueError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpCheck {
    is_tls: bool,
    /// Starts with a slash, and includes the query.
    path: SecretUrl,
    /// Set if the check follows Consul's rules.
    pub(super) consul: Option<Box<ConsulHttpOptions>>,
}

impl HttpCheck {
    pub(super) fn get(path: &str, is_tls: bool) -> Result<HttpCheck, ServiceValueError> {
        if !path.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ServiceValueError::InvalidPath { path: path.into() });
        }
        Ok(HttpCheck { is_tls, path: path.into(), consul: None })
    }

    pub(super) fn url(&self, host: &str, port: u16) -> HttpUrl {
        HttpUrl { is_tls: self.is_tls, host: host.to_owned(), port, path: self.path.clone() }
    }
}

/// Runs a check by Solder's own rules. A redirect passes. Certificates are not verified, because
/// local services often sign their own. `server_name` is for the `Host` header and TLS.
pub(super) async fn run(
    url: HttpUrl,
    server_name: &str,
    addresses: Vec<SocketAddr>,
    timeout: Duration,
) -> Result<(), CheckError> {
    let request = HttpRequest {
        label: url.without_query(),
        default_host: join_port(server_name, url.port),
        url,
        method: "GET",
        headers: Vec::new(),
        body: "",
        verifies_tls: false,
        tls_server_name: Some(server_name),
    };

    match request.send(addresses, timeout).await?.status {
        200..400 => Ok(()),
        status => Err(CheckError::HttpStatus { url: request.label, status }),
    }
}

pub(super) struct HttpRequest<'a> {
    pub(super) url: HttpUrl,
    /// Names the request in error messages.
    pub(super) label: String,
    pub(super) method: &'a str,
    pub(super) headers: Vec<(&'a str, &'a str)>,
    /// The `Host` header, unless `headers` has one.
    pub(super) default_host: String,
    pub(super) body: &'a str,
    pub(super) verifies_tls: bool,
    /// The default is the URL's host.
    pub(super) tls_server_name: Option<&'a str>,
}

impl HttpRequest<'_> {
    /// Sends the request to one of `addresses`.
    pub(super) async fn send(
        &self,
        addresses: Vec<SocketAddr>,
        timeout: Duration,
    ) -> Result<PlainHead, CheckError> {
        let HttpRequest { url, method, body, .. } = self;
        let failed = |reason| CheckError::Http { url: self.label.clone(), reason };

        let server = join_port(self.tls_server_name.unwrap_or(&url.host), url.port);
        let mut endpoint: Endpoint =
            format!("{}://{server}", url.scheme()).parse().map_err(failed)?;
        endpoint = endpoint.at(addresses);
        if url.is_tls {
            endpoint = endpoint.secured(&Arc::new(self.security().await?));
        }

        let length = body.len().to_string();
        let headers = self.all_headers(&length);
        let path = url.path.expose();
        let sending = send_for_head(&endpoint, method, path, &headers, body.as_bytes(), timeout);
        Box::pin(sending).await.map_err(failed)
    }

    fn all_headers<'a>(&'a self, content_length: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut headers = vec![("Connection", "close"), (HEALTH_CHECK_HEADER, "1")];
        if !self.body.is_empty() || !matches!(self.method, "GET" | "HEAD" | "OPTIONS") {
            headers.push(("Content-Length", content_length));
        }

        // The client sends only the first `Host`.
        headers.extend_from_slice(&self.headers);
        headers.push(("Host", &self.default_host));
        headers
    }

    async fn security(&self) -> Result<Security, CheckError> {
        let trust = if self.verifies_tls {
            unblock(tls::system_authorities)
                .await
                .map(Trust::Authorities)
                .map_err(|error| CheckError::Tls { reason: error.to_string() })?
        } else {
            Trust::Any
        };
        Security::new(&trust, None, None).map_err(|reason| CheckError::Tls { reason })
    }
}
