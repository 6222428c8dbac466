//! Connects to the remote cluster of a mirror, and logs in.
//!
//! The remote cluster is the one whose URL is the command's argument. It is the source of the keys,
//! or the target with `--to`.

use solder_base::types::AuthError;
use solder_client::client::{Client, Options};
use solder_client::internal::ErrorKind;
use solder_client::rpc::AuthenticateRequest;

use super::{MirrorResult, OnSide as _, Side};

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
pub(crate) struct Remote {
    pub(crate) options: Options,
    pub(crate) login: Option<AuthenticateRequest>,
}

impl Remote {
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
