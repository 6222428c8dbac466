//! Collects the warnings about this board's setup that `solder status` shows.

use solder_client::rpc::{Condition, conditions};
use solder_config::Settings;
use solder_datadir::board::Bootstrap;
use solder_member::Member;

use super::{Components, profile, storage, stray_data_dir};

/// Returns warnings about the data directory and the settings, followed by `ignored_url`.
pub(super) fn startup_warnings(
    settings: &Settings,
    components: Components,
    start: &Bootstrap,
    ignored_url: Option<Condition>,
) -> Vec<Condition> {
    let starts_alone = *start == Bootstrap::Alone && !settings.api.discovery_only;

    let mut warnings = vec![
        storage::warning(&settings.data_dir),
        if starts_alone { stray_data_dir::warning(settings) } else { None },
        profile::warning(settings),
    ];
    warnings.extend(components.iter().map(|component| component.startup_warning(settings)));
    warnings.extend([force_new_cluster_warning(settings), ignored_url]);
    warnings.into_iter().flatten().collect()
}

/// Returns a warning if the config file or an environment variable sets `force-new-cluster`.
fn force_new_cluster_warning(settings: &Settings) -> Option<Condition> {
    let source = settings.cluster.force_new_cluster_source.as_ref()?;

    let details = format!(
        "force-new-cluster is still set ({source}). It was applied once and is now ignored"
    );
    Some(conditions::FORCE_NEW_CLUSTER_SET.report(details))
}

/// Returns a warning if other machines can reach this board over plain HTTP, or over HTTPS that is
/// equally open.
pub(super) fn plain_http_warning(settings: &Settings) -> Option<Condition> {
    if settings.api.discovery_only {
        return None;
    }

    let clients = &settings.clients;
    let url = clients.listen_urls.iter().find(|url| {
        let is_public = url.address.tcp().is_some_and(|address| !address.ip().is_loopback());
        is_public && (!url.is_tls || clients.is_https_open(settings.dialect))
    })?;

    let scheme = if url.is_tls { "https" } else { "http" };
    let details = format!(
        "any machine that can reach {scheme}://{} can read and change all data without a password",
        url.address
    );
    Some(conditions::HTTP_OPEN.report(details))
}

/// Reports the plain HTTP warning whenever authentication is disabled. While it is enabled, clients
/// must log in.
pub(super) async fn warn_while_auth_disabled(member: Member, warning: Condition) {
    loop {
        let is_enabled = member.auth().users().is_enabled;
        if is_enabled {
            member.health().clear(conditions::HTTP_OPEN);
        } else {
            member.health().warn(warning.clone());
        }

        member.auth().wait_while_users(|users| users.is_enabled == is_enabled).await;
    }
}
