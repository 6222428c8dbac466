//! The flags that all client commands accept: endpoints, TLS, credentials, output and timeouts.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::{Args, ValueEnum as _};
use solder_auth::AccessUrl;
use solder_base::input;
use solder_base::secret::{Secret, SecretUrl};
use solder_base::tls::{self, Trust};
use solder_client::client::{Endpoint, Keepalive, Options, Security};

use super::login::{self, Login, LoginError};
use super::prompt;
use crate::output::help::CLIENT_OPTIONS as HEADING;
use crate::output::print::Style;
use crate::{CliError, CliResult, Format, Status, values};

/// etcdctl's global flags, and `--login`. No argument of a command may have the name of one of
/// these fields: it would replace the flag's value.
#[derive(Args)]
pub struct GlobalArgs {
    /// Client addresses of the members to connect to, tried in order
    /// [default: 127.0.0.1:2379, or the address of this board's server].
    #[arg(long, global = true, env = "SOLDER_ENDPOINTS", help_heading = HEADING)]
    pub(crate) endpoints: Vec<Endpoints>,
    /// The saved login to use instead of the selected login. See 'solder login --list'.
    #[arg(long = "login", global = true, env = "SOLDER_LOGIN", value_name = "NAME", help_heading = HEADING)]
    pub(crate) login_name: Option<String>,
    /// CA certificate for verifying HTTPS servers.
    #[arg(long, global = true, env = "SOLDER_CACERT", value_name = "FILE", help_heading = HEADING)]
    cacert: Option<PathBuf>,
    /// Client certificate, for servers that request one.
    #[arg(long = "cert", global = true, env = "SOLDER_CERT", value_name = "FILE", requires = "tls_key", help_heading = HEADING)]
    tls_cert: Option<PathBuf>,
    /// Private key for --cert.
    #[arg(long = "key", global = true, env = "SOLDER_KEY", value_name = "FILE", requires = "tls_cert", help_heading = HEADING)]
    tls_key: Option<PathBuf>,
    /// Do not verify the server's certificate. Anyone on the network path can then read and change
    /// everything.
    #[arg(long, global = true, env = "SOLDER_INSECURE_SKIP_TLS_VERIFY", help_heading = HEADING)]
    #[arg(value_parser = values::boolean)]
    insecure_skip_tls_verify: bool,
    /// A user's name and password, or an access token as NAME:SECRET or NAME.SECRET (the content of
    /// a token file). If you omit the password, Solder prompts for it.
    #[arg(long = "user", global = true, env = "SOLDER_USER", value_name = "NAME:PASSWORD", help_heading = HEADING)]
    credential: Option<Secret>,
    /// The password, if --user does not include it.
    #[arg(long, global = true, env = "SOLDER_PASSWORD", value_name = "PASSWORD", help_heading = HEADING)]
    #[arg(requires = "credential")]
    password: Option<Secret>,
    /// Output format: simple, json, table or fields.
    #[arg(short, long, global = true, env = "SOLDER_WRITE_OUT", default_value = "simple")]
    #[arg(value_name = "FORMAT", help_heading = HEADING)]
    write_out: String,
    /// Print keys and values in hexadecimal.
    #[arg(long, global = true, env = "SOLDER_HEX", value_parser = values::boolean, help_heading = HEADING)]
    hex: bool,
    /// Maximum time to wait for a response, excluding the time to connect.
    #[arg(
        long,
        global = true,
        env = "SOLDER_COMMAND_TIMEOUT",
        default_value = "5s",
        value_name = "TIME"
    )]
    #[arg(value_parser = values::nonzero_duration, help_heading = HEADING)]
    command_timeout: Duration,
    /// Maximum time to connect to one endpoint.
    #[arg(
        long,
        global = true,
        env = "SOLDER_DIAL_TIMEOUT",
        default_value = "2s",
        value_name = "TIME"
    )]
    #[arg(value_parser = values::nonzero_duration, help_heading = HEADING)]
    dial_timeout: Duration,
    /// Idle time after which a watch sends a keepalive check to the server.
    #[arg(
        long,
        global = true,
        env = "SOLDER_KEEPALIVE_TIME",
        default_value = "2s",
        value_name = "TIME"
    )]
    #[arg(value_parser = values::duration, help_heading = HEADING)]
    keepalive_time: Duration,
    /// Time to wait for a keepalive response before treating the connection as lost.
    #[arg(
        long,
        global = true,
        env = "SOLDER_KEEPALIVE_TIMEOUT",
        default_value = "6s",
        value_name = "TIME"
    )]
    #[arg(value_parser = values::duration, help_heading = HEADING)]
    keepalive_timeout: Duration,
}

/// The value of one endpoints flag or variable: a list of addresses, or an access token's URL.
/// Errors in a URL are reported later, because clap would print the value, which contains a secret.
#[derive(Clone)]
pub struct Endpoints(pub Result<Vec<Endpoint>, LoginError>);

#[derive(Debug, thiserror::Error)]
pub enum EndpointsError {
    #[error("no endpoint given. Use host:port or http://host:port")]
    Empty,
    #[error("{0:?} contains a user name or password. Pass them with --user or --remote-user")]
    HasLogin(SecretUrl),
    /// Holds the client library's message.
    #[error("{0}")]
    Invalid(String),
}

impl FromStr for Endpoints {
    type Err = EndpointsError;

    fn from_str(list: &str) -> Result<Endpoints, EndpointsError> {
        if list.contains("/access/") || list.contains('#') {
            let url = AccessUrl::parse(list).map_err(LoginError::Url);
            return Ok(Endpoints(url.and_then(|url| login::endpoints(&url))));
        }

        // Splitting the list could cut a password into parts that nothing recognizes as secret.
        let url = SecretUrl::from(list);
        if url.has_login() {
            return Err(EndpointsError::HasLogin(url));
        }

        let endpoints: Vec<Endpoint> = input::split_words(list)
            .map(Endpoint::parse_with_unix_sockets)
            .collect::<Result<_, _>>()
            .map_err(EndpointsError::Invalid)?;
        if endpoints.is_empty() {
            return Err(EndpointsError::Empty);
        }
        Ok(Endpoints(Ok(endpoints)))
    }
}

impl GlobalArgs {
    /// The output format that `--write-out` and `--hex` select.
    pub(crate) fn style(&self) -> CliResult<Style> {
        let format = Format::from_str(input::unquote(&self.write_out), true).map_err(|_| {
            let what = "unsupported output format. Use simple, json, table or fields";
            CliError::new(Status::BadFeature, what)
        })?;
        Ok(Style { format, hex: self.hex, value_only: false })
    }

    /// The output format of a local command. Only client commands reject an unknown format.
    pub(crate) fn format(&self) -> Format {
        self.style().map_or(Format::Simple, |style| style.format)
    }

    /// Builds the client options for these endpoints from the timeout flags.
    pub fn options(&self, endpoints: Vec<Endpoint>) -> Options {
        Options {
            dial_timeout: self.dial_timeout,
            command_timeout: self.command_timeout,
            keepalive: Keepalive { time: self.keepalive_time, timeout: self.keepalive_timeout },
            ..Options::new(endpoints)
        }
    }

    /// Returns the endpoints from `--endpoints`. HTTPS endpoints use the TLS flags, or else the
    /// saved login.
    pub(super) fn resolve_endpoints(&self, login: Option<Login>) -> CliResult<Vec<Endpoint>> {
        let mut endpoints = Vec::new();
        for Endpoints(list) in &self.endpoints {
            endpoints.extend_from_slice(list.as_ref().map_err(CliError::usage)?);
        }
        if !endpoints.iter().any(Endpoint::lacks_security) {
            return Ok(endpoints);
        }

        let security = match (self.trust()?, login) {
            (Some(trust), _) => self.security(&trust, None)?,
            (None, Some(login)) => login.security()?,
            (None, None) => return Ok(endpoints),
        };

        let security = Arc::new(security);
        let secured = |endpoint: Endpoint| {
            if endpoint.lacks_security() { endpoint.secured(&security) } else { endpoint }
        };
        Ok(endpoints.into_iter().map(secured).collect())
    }

    /// Builds the `Authorization` header for `--user`. Prompts for the password if none was given.
    pub(super) fn authorization(&self) -> CliResult<Option<String>> {
        let Some(user) = &self.credential else { return Ok(None) };
        let password = self.password.as_ref().map(|password| password.expose().as_str());
        let credential = prompt::credential(user.expose(), password)?;
        Ok(Some(format!("Basic {}", BASE64_STANDARD.encode(credential))))
    }

    /// Builds the TLS settings. `identity` is a client certificate and key that override `--cert`
    /// and `--key`.
    pub fn security(&self, trust: &Trust, identity: Option<(&Path, &Path)>) -> CliResult<Security> {
        let from_flags = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        let identity = match identity.or(from_flags) {
            Some((cert, key)) => Some((tls::read_certificates(cert)?, tls::read_private_key(key)?)),
            None => None,
        };
        Security::new(trust, identity, None).map_err(CliError::other)
    }

    /// Which servers the TLS flags trust. `--insecure-skip-tls-verify` wins over `--cacert`.
    /// `None`: neither is given.
    pub fn trust(&self) -> CliResult<Option<Trust>> {
        if self.insecure_skip_tls_verify {
            return Ok(Some(Trust::Any));
        }

        let Some(path) = &self.cacert else { return Ok(None) };
        Ok(Some(Trust::Authorities(tls::read_certificates(path)?)))
    }
}
