//! The requests that root on a board may send without a login. Write access to the server's data
//! directory is the proof (see `prove_console`).

use solder_auth::{CONSOLE, prove_console, withdraw_console};
use solder_client::client::{Client, ClientError, Options};
use solder_client::rpc::Call;

use super::systemd;
use crate::sections;

/// Returns `None` if this user cannot write to the server's data directory.
pub(crate) async fn call<C: Call>(
    client: &Client,
    request: &C,
) -> Option<Result<C::Response, ClientError>> {
    let data_dir = systemd::settings::data_dir(sections()).ok()?;
    let authorization = Some(format!("{CONSOLE} {}", prove_console(&data_dir).ok()?));
    let client = Client::new(Options { authorization, ..client.options().clone() });

    let response = client.call(request).await;
    withdraw_console(&data_dir);
    Some(response)
}
