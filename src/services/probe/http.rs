//! Sends the request of an HTTP check. It follows no redirect and never reads the body.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use solder_base::blocking::unblock;
use solder_base::secret::{Secret, SecretUrl};
use solder_base::system::local_server::HEALTH_CHECK_HEADER;
use solder_base::tls::{self, Trust};
use solder_client::client::{Endpoint, Security, send_for_status};

use super::CheckError;
use crate::{CheckDefinition, ServiceValueError};

/// A check must not change anything, but some health endpoints accept only POST.
const METHODS: [&str; 4] = ["GET", "HEAD", "OPTIONS", "POST"];

/// The headers that a definition cannot set, because they determine where the request ends.
const FRAMING_HEADERS: [&str; 3] = ["connection", "content-length", "transfer-encoding"];

/// Limits the memory for a check's headers.
const HEADERS_BYTES_MAX: usize = 4096;

const TOO_MANY_REQUESTS: u16 = 429;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpCheck {
    is_tls: bool,
    /// Includes the query.
    path: SecretUrl,
    method: &'static str,
    headers: Secret<Vec<(String, String)>>,
    rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rules {
    /// A redirect passes. Certificates are not verified, because local services often sign their
    /// own.
    Solder,
    Consul {
        verifies_tls: bool,
    },
}

impl HttpCheck {
    pub(super) fn get(path: &str, is_tls: bool) -> Result<HttpCheck, ServiceValueError> {
        if !path.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ServiceValueError::InvalidPath { path: path.into() });
        }

        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(HttpCheck {
            is_tls,
            path: path.into(),
            method: "GET",
            headers: Secret::default(),
            rules: Rules::Solder,
        })
    }

    pub(super) fn set_options(&mut self, check: &CheckDefinition) -> Result<(), ServiceValueError> {
        if !check.method.is_empty() {
            self.method = METHODS
                .into_iter()
                .find(|method| method.eq_ignore_ascii_case(&check.method))
                .ok_or_else(|| ServiceValueError::InvalidMethod { method: check.method.clone() })?;
        }

        let mut headers = check.headers.expose().clone();
        validate_headers(&headers)?;
        headers.retain(|(name, _)| !FRAMING_HEADERS.contains(&&*name.to_ascii_lowercase()));
        self.headers = Secret::new(headers);

        if check.initial.is_some() {
            self.rules = Rules::Consul { verifies_tls: !check.skips_tls_verify };
        }
        Ok(())
    }

    /// Sends the request to one of `addresses`. `host` is the `HOST:PORT` for the `Host` header and
    /// TLS, and `target` is the one for error messages.
    pub(super) async fn run(
        &self,
        host: &str,
        target: &str,
        addresses: &[SocketAddr],
        timeout: Duration,
    ) -> Result<(), CheckError> {
        let scheme = if self.is_tls { "https" } else { "http" };
        let url = format!("{scheme}://{target}{}", self.path.without_query());
        let failed = |reason| CheckError::Http { url: url.clone(), reason };

        let mut endpoint: Endpoint = format!("{scheme}://{host}").parse().map_err(failed)?;
        endpoint = endpoint.at(addresses.to_vec());
        if self.is_tls {
            endpoint = endpoint.secured(&Arc::new(self.security().await?));
        }

        let headers = self.request_headers();
        let request =
            send_for_status(&endpoint, self.method, self.path.expose(), &headers, timeout);
        match (Box::pin(request).await.map_err(failed)?, self.rules) {
            (200..300, _) | (300..400, Rules::Solder) => Ok(()),
            (TOO_MANY_REQUESTS, Rules::Consul { .. }) => Err(CheckError::Busy { url }),
            (status, _) => Err(CheckError::HttpStatus { url, status }),
        }
    }

    fn request_headers(&self) -> Vec<(&str, &str)> {
        let mut headers = vec![("Connection", "close"), (HEALTH_CHECK_HEADER, "1")];
        if self.method == "POST" {
            // Older boards know only `Via` as a reason to distrust a client. A GET omits it,
            // because they would also refuse `/health`.
            headers.extend([("Via", "1.1 solder"), ("Content-Length", "0")]);
        }

        headers.extend(
            self.headers.expose().iter().map(|(name, value)| (name.as_str(), value.as_str())),
        );
        headers
    }

    async fn security(&self) -> Result<Security, CheckError> {
        let trust = match self.rules {
            Rules::Consul { verifies_tls: true } => unblock(tls::system_authorities)
                .await
                .map(Trust::Authorities)
                .map_err(|error| CheckError::Tls { reason: error.to_string() })?,
            _ => Trust::Any,
        };
        Security::new(&trust, None, None).map_err(|reason| CheckError::Tls { reason })
    }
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
