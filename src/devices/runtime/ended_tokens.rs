//! Keeps this board from executing what an access token has left behind.
//!
//! Every board withdraws a token's waiting commands when it sees the token end. That is too late
//! for a board that returns at the same moment, as after a power cut. So the device's own board
//! checks the token before its controller sees the command.
//!
//! Likewise, every board deletes the rules of a token for single devices by revoking their
//! [lease](lease_of_token), and the output's own board drops them without waiting for that.

use std::collections::BTreeSet;
use std::time::Duration;

use solder_base::types::{Bytes, Error, LeaseId, Revision};
use solder_device_logic::controller::Controller;
use solder_device_logic::{
    DeviceName, KeyPart, KeyRow, is_token_lease, lease_of_token, token_of_client,
};
use solder_member::Cluster;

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

/// Tells whether the keys on this lease have ended with their access token.
pub(super) fn has_ended(cluster: &Cluster, lease: LeaseId) -> bool {
    is_token_lease(lease)
        && !cluster.auth().single_device_tokens().values().any(|it| lease_of_token(it) == lease)
}

/// Tells whether these changes include a rule or a command whose token has ended.
pub(super) fn has_any_ended(cluster: &Cluster, rows: &[KeyRow]) -> bool {
    let is_startup = false;
    rows.iter().any(|row| has_ended(cluster, row.lease))
        || !find_commands(cluster, rows, is_startup).is_empty()
}

/// Deletes the rules of the tokens for single devices that have ended, on all boards.
pub async fn delete_rules_of_ended_tokens(cluster: &Cluster) -> Result<(), Error> {
    // A lease is younger than its token, so this board knows that token after the barrier.
    let mut leases = cluster.lease_ids();
    leases.retain(|&lease| has_ended(cluster, lease));
    if !leases.is_empty() {
        cluster.read_barrier().await?;
    }

    for lease in leases.into_iter().filter(|&lease| has_ended(cluster, lease)) {
        match cluster.revoke_lease(lease).await {
            Ok(()) => log::info!("deleted the rules of an access token that has ended"),
            // Another board was faster.
            Err(Error::LeaseNotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Ends what the controller is doing for a token when that token ends. This needs no quorum.
#[derive(Default)]
pub(super) struct TokenMonitor {
    /// The last seen result of `Access::change_count`.
    change_count: Option<u64>,
    /// The names of the tokens for single devices, including those that have just ended.
    for_single_devices: BTreeSet<String>,
    /// Those of them that were valid after the last change.
    valid: BTreeSet<String>,
}

impl TokenMonitor {
    pub(super) fn enforce(
        &mut self,
        now: Duration,
        cluster: &Cluster,
        controller: &mut Controller,
    ) {
        let auth = cluster.auth();
        if self.change_count.replace(auth.change_count()) != Some(auth.change_count()) {
            self.update_names(cluster);
            controller.edit_rules(now, |row| has_ended(cluster, row.lease).then(|| deletion(row)));
        }

        for (output, token) in controller.returns_of_tokens() {
            if !auth.is_token_valid(&token) {
                log::info!("device {output} stays off, because access token {token} has ended");
                controller.cancel_return(&output);
            }
        }

        for (output, token) in controller.overrides_of_tokens() {
            if self.for_single_devices.contains(&token) && !auth.is_token_valid(&token) {
                log::info!("the override of {output} has ended with access token {token}");
                controller.cancel_override(&output);
            }
        }
    }

    /// An ended token no longer has rights, so its name is kept until the next change.
    fn update_names(&mut self, cluster: &Cluster) {
        let valid: BTreeSet<String> = cluster.auth().single_device_tokens().into_keys().collect();
        if valid != self.valid {
            self.for_single_devices = &valid | &self.valid;
            self.valid = valid;
        }
    }

    /// Waits until `enforce` may have something to do. Cancel-safe.
    pub(super) async fn changed(&self, cluster: &Cluster) {
        let auth = cluster.auth();
        auth.wait_for(|| (self.change_count != Some(auth.change_count())).then_some(())).await;
    }
}

fn deletion(row: &KeyRow) -> KeyRow {
    KeyRow { value: Bytes::new(), lease: LeaseId::NONE, tombstone: true, ..row.clone() }
}
