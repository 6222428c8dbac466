//! Checks an invite URL before `solder join` stops the server, which would interrupt its outputs.

use std::time::Duration;

use solder_base::signal::join_all;
use solder_base::types::CallTimeouts;
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_config::Sections;
use solder_join::{Discovery, JoinUrl};
use solder_peer::{JoinClient, JoinCredentials, JoinError, JoinErrorKind};

use crate::data_dir;
use crate::server::Server;

/// The server retries a slower member, so the check need not wait for it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Fails if a member of the URL's cluster rejects the invitation, and no member accepts it. The
/// server decides all other cases, because it can wait for the cluster and search for it.
pub fn check(url: &JoinUrl) -> CliResult {
    let Discovery::Members { hosts, .. } = &url.discovery else { return Ok(()) };
    let client = JoinClient::new(CallTimeouts::default()).map_err(CliError::other)?;
    let credentials = JoinCredentials {
        token: url.token.clone(),
        secret: url.secret,
        ca_fingerprint: url.ca_fingerprint().cloned(),
    };

    let checks = hosts.iter().map(|host| client.check(host, &credentials, RESPONSE_TIMEOUT));
    let results = async_io::block_on(join_all(checks));
    if results.iter().any(Result::is_ok) {
        return Ok(());
    }

    match results.into_iter().filter_map(Result::err).find(is_rejection) {
        Some(error) => {
            Err(CliError::other(format!("{error}\nNothing was changed"))
                .with_code(ErrorCode::Rejected))
        }
        None => Ok(()),
    }
}

fn is_rejection(error: &JoinError) -> bool {
    matches!(error.kind(), JoinErrorKind::Refused | JoinErrorKind::BadProof)
}

/// A member that keeps its data uses only the URL's addresses, so its invitation may have expired.
pub fn may_be_member(server: &Server, sections: Sections, url: &JoinUrl) -> bool {
    let Ok(settings) = server.settings(sections) else { return true };
    let keys = data_dir::keys(&settings.data_dir);
    keys.is_some_and(|keys| keys.ca_fingerprint().as_ref() == url.ca_fingerprint())
}
