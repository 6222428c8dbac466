//! Connects to the remote cluster of a mirror: addresses, certificates and login.
//!
//! The remote cluster is the one whose URL is the command's argument. It is the source of the keys,
//! or the target with `--to`.

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use solder_base::secret::Secret;
use solder_base::tls::{self, Trust};
use solder_base::types::AuthError;
use solder_client::client::{Client, Endpoint, ErrorKind, Options, Security};
use solder_client::rpc::AuthenticateRequest;

use super::{MirrorResult, OnSide as _, Side};
use crate::support::globals::Endpoints;
use crate::support::prompt;
use crate::{CliError, CliResult, GlobalArgs};

#[derive(Args)]
#[group(id = "remote")]
pub(super) struct RemoteArgs {
    /// The other Solder or etcd cluster: comma-separated client URLs, or a URL from 'solder access
    /// new'.
    url: Endpoints,
    /// CA certificate for verifying the other cluster [default: --cacert, or the system's CA
    /// certificates].
    #[arg(long, value_name = "FILE")]
    remote_cacert: Option<PathBuf>,
    /// Client certificate to present to the other cluster [default: --cert].
    #[arg(long, value_name = "FILE", requires = "remote_key")]
    remote_cert: Option<PathBuf>,
    /// Private key for --remote-cert.
    #[arg(long, value_name = "FILE", requires = "remote_cert")]
    remote_key: Option<PathBuf>,
    /// Log in to the other cluster as this user. If you omit the password, Solder prompts for it.
    /// The user needs permission for the prefix and for solder/mirror/.
    #[arg(long, value_name = "NAME:PASSWORD", env = "SOLDER_REMOTE_USER")]
    remote_user: Option<Secret>,
}

/// Returns advice for an error from the remote cluster. `has_responded` means that an earlier
/// request to it has succeeded.
pub(super) fn advice(kind: ErrorKind, has_responded: bool) -> Option<&'static str> {
    let advice = match kind {
        ErrorKind::UnknownAuthority => {
            "Use an access token URL, or pass the CA with --remote-cacert"
        }
        ErrorKind::ClientCertificateRequired => "Pass --remote-cert and --remote-key",
        ErrorKind::Auth(AuthError::UserNameEmpty) => {
            "Log in to that cluster with --remote-user NAME:PASSWORD"
        }
        ErrorKind::Auth(AuthError::Denied) | ErrorKind::PrivateKeys => {
            "The access token or --remote-user needs permission for the keys under --prefix"
        }
        ErrorKind::HttpStatus(404) => {
            "If this is etcd 3.4 or newer, its JSON gateway is turned off: start it with \
             --enable-grpc-gateway=true. Otherwise check that this is the client port"
        }
        ErrorKind::CommonNameRejected => {
            "etcd's JSON gateway rejects certificates that have a common name (CN). Use one \
             without a CN, and log in with --remote-user"
        }
        // A server that serves only gRPC ends every HTTP/1.1 connection.
        ErrorKind::NoHttpResponse if !has_responded => {
            "If this is an etcd that serves only gRPC on this port, give the URL of its JSON \
             gateway, which --listen-client-http-urls sets (port 2382 in k3s)"
        }
        _ => return None,
    };
    Some(advice)
}

/// The settings for connecting to the remote cluster. Each attempt of the mirror connects again.
pub(super) struct Remote {
    options: Options,
    login: Option<AuthenticateRequest>,
}

impl Remote {
    pub(super) fn new(args: &RemoteArgs, globals: &GlobalArgs) -> CliResult<Remote> {
        let mut endpoints = args.url.0.clone().map_err(CliError::usage)?;
        if endpoints.iter().any(Endpoint::lacks_security) {
            let security = Arc::new(security(args, globals)?);
            endpoints = endpoints.into_iter().map(|endpoint| endpoint.secured(&security)).collect();
        }

        let login = login_request(args)?;
        Ok(Remote { options: globals.options(endpoints), login })
    }

    pub(super) fn name(&self) -> String {
        self.options.endpoints[0].to_string()
    }

    /// Creates the client. With `--remote-user`, logs in first, because etcd accepts only tokens.
    /// `role` is "source" or "target", and names the cluster in messages.
    pub(super) async fn connect(&self, role: &str) -> MirrorResult<Side> {
        let side = Side { is_remote: true, ..Side::new(role, self.options.clone()) };
        let Some(login) = &self.login else { return Ok(side) };

        let token = side.client.call(login).await.on(&side)?.token;
        let options = Options { authorization: Some(token), ..side.client.options().clone() };
        Ok(Side { client: Client::new(options).for_bulk_transfers(), ..side })
    }
}

/// Builds the login for `--remote-user`, and prompts for the password if it is missing.
fn login_request(args: &RemoteArgs) -> CliResult<Option<AuthenticateRequest>> {
    let Some(user) = &args.remote_user else { return Ok(None) };

    let credential = prompt::credential(user.expose(), None)?;
    let Some((name, password)) = credential.split_once(':') else { return Ok(None) };
    Ok(Some(AuthenticateRequest { name: name.into(), password: password.into() }))
}

/// Loads the TLS settings. The `--remote-` flags take precedence over the global flags.
fn security(args: &RemoteArgs, globals: &GlobalArgs) -> CliResult<Security> {
    let trust = match (&args.remote_cacert, globals.trust()?) {
        (Some(path), _) => Trust::Authorities(tls::read_certificates(path)?),
        (None, Some(trust)) => trust,
        (None, None) => Trust::Authorities(tls::system_authorities()?),
    };

    let identity = match (&args.remote_cert, &args.remote_key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        _ => None,
    };
    globals.security(&trust, identity)
}
