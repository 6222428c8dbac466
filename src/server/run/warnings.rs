//! Collects the warnings about this board's setup that `solder status` shows.

use std::net::SocketAddr;

use solder_client::rpc::{Condition, conditions};
use solder_node::board::Bootstrap;
use solder_node::member::Member;

use super::{abandoned_outputs, profile, storage, stray_data_dir};
use crate::config::Settings;

/// Returns warnings about the data directory and the settings.
pub(super) fn startup_warnings(settings: &Settings, start: &Bootstrap) -> Vec<Condition> {
    let starts_alone = *start == Bootstrap::Alone && !settings.api.discovery_only;
    let forced = settings.cluster.force_new_cluster_source.as_ref().map(|source| {
        let details = format!(
            "force-new-cluster is still set ({source}). It was applied once and is now ignored"
        );
        conditions::FORCE_NEW_CLUSTER_SET
            .with(details, "remove the setting, then run `sudo systemctl restart solder`")
    });
    let other_data = || starts_alone.then(|| stray_data_dir::warning(settings)).flatten();
    [
        storage::warning(&settings.data_dir),
        other_data(),
        profile::warning(settings),
        abandoned_outputs::warning(),
        forced,
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns a warning if other machines can reach this board over plain HTTP.
pub(super) fn plain_http_warning(settings: &Settings) -> Option<Condition> {
    let is_open = |address: &&SocketAddr| {
        !address.ip().is_loopback() && !settings.clients.https_only.contains(address)
    };
    let address = settings
        .clients
        .listen_client
        .iter()
        .find(is_open)
        .filter(|_| !settings.api.discovery_only)?;
    Some(conditions::HTTP_OPEN.with(
        format!(
            "any machine that can reach http://{address} can read and change all data without a password"
        ),
        "remove that address from --listen-client-urls, and create an access token for each machine with \
         `solder access new NAME`",
    ))
}

/// Reports the plain HTTP warning whenever authentication is disabled. While it is enabled, clients
/// must log in.
pub(super) async fn warn_while_auth_disabled(member: Member, warning: Condition) {
    loop {
        let is_enabled = member.auth().users().is_enabled;
        if is_enabled {
            member.health().clear(conditions::HTTP_OPEN)
        } else {
            member.health().warn(warning.clone())
        }
        member.auth().wait_while_users(|users| users.is_enabled == is_enabled).await;
    }
}
