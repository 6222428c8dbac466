//! Keeps this board from executing what an access token has left behind.
//!
//! Every board withdraws a token's waiting commands when it sees the token end. That is too late
//! for a board that returns at the same moment, as after a power cut. So the device's own board
//! checks the token before its controller sees the command.

use solder_base::types::Revision;
use solder_cluster::member::Cluster;
use solder_device_logic::controller::Controller;
use solder_device_logic::{DeviceName, KeyPart, KeyRow, token_of_client};

use super::gateway::{Previous, restore_previous};

/// A command that this board has not acknowledged, from a client with an access token.
pub(super) struct TokenCommand {
    device: DeviceName,
    revision: Revision,
    token: String,
}

/// Finds the commands in `rows` whose token has ended. With `is_startup`, that includes the tokens
/// of which the board cannot tell it.
pub(super) fn find_commands(
    cluster: &Cluster,
    rows: &[KeyRow],
    is_startup: bool,
) -> Vec<TokenCommand> {
    let auth = cluster.auth();
    let has_ended = |token: &str| {
        !auth.is_token_valid(token) || (is_startup && auth.may_have_expired_unseen(token))
    };

    let commands = rows.iter().filter_map(TokenCommand::from_asked);
    commands
        .filter(|command| command.device.board == cluster.name() && has_ended(&command.token))
        .filter(|command| command.is_waiting(rows))
        .collect()
}

impl TokenCommand {
    fn from_asked(row: &KeyRow) -> Option<TokenCommand> {
        let token = token_of_client(str::from_utf8(&row.value).ok()?)?;
        let (device, KeyPart::Asked) = DeviceName::from_key(&row.key)? else { return None };
        Some(TokenCommand { device, revision: row.rev.main, token: token.to_owned() })
    }

    /// A command is written together with `asked`. The board acknowledges it by writing `reason`.
    fn is_waiting(&self, rows: &[KeyRow]) -> bool {
        let set = self.device.key(&KeyPart::Set);
        let reason = self.device.key(&KeyPart::Reason);
        rows.iter().any(|row| row.key == set && row.rev.main == self.revision)
            && !rows.iter().any(|row| row.key == reason && row.rev.main >= self.revision)
    }

    /// Returns whether this has changed the store.
    pub(super) async fn withdraw(&self, cluster: &Cluster) -> bool {
        let TokenCommand { device, revision, token } = self;
        log::info!("dropping a command for {device}, because access token {token} may have ended");

        let result = restore_previous(cluster, device, *revision, Previous::Acknowledged).await;
        result.unwrap_or_else(|error| {
            log::debug!("cannot withdraw the command for {device}: {error}");
            false
        })
    }

    pub(super) fn remove_from(&self, rows: &mut Vec<KeyRow>) {
        let set = self.device.key(&KeyPart::Set);
        rows.retain(|row| row.key != set);
    }
}

/// Lets the outputs stay off that would come on again only because of a token that has ended.
pub(super) fn cancel_returns(cluster: &Cluster, controller: &mut Controller) {
    for (output, token) in controller.returns_of_tokens() {
        if !cluster.auth().is_token_valid(&token) {
            log::info!("device {output} stays off, because access token {token} has ended");
            controller.cancel_return(&output);
        }
    }
}

/// Waits until `cancel_returns` has something to do. Cancel-safe.
pub(super) async fn wait_for_ended_return(cluster: &Cluster, controller: &Controller) {
    let returns = controller.returns_of_tokens();
    let tokens: Vec<String> = returns.into_values().collect();
    if tokens.is_empty() {
        return std::future::pending().await;
    }
    cluster.auth().wait_any_ended(&tokens).await;
}
