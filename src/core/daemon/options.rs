//! Converts the settings into the options of the peer transport, the HTTP server and the API.

use solder_config::Settings;
use solder_engine::options::MemberIds;

use super::storage;

/// The options for connections to peers.
pub(super) fn peer_options(
    tls: Option<solder_peer::Tls>,
    opened: &solder_event_loop::OpenedMember,
) -> solder_peer::Options {
    let MemberIds { cluster, member, incarnation } = opened.ids();
    solder_peer::Options {
        tls,
        start: opened.start_mark(),
        former_incarnations: opened.former_incarnations(),
        ancestor_incarnations: opened.ancestor_incarnations(),
        ..solder_peer::Options::new(cluster, member, incarnation)
    }
}

/// Returns the options of an HTTP server. Without `certificate`, it never accepts TLS.
pub(super) fn http_options(
    settings: &Settings,
    certificate: Option<solder_http::CertificateSlot>,
) -> solder_http::Options {
    let connections_max = crate::resources::connections_max(settings);
    solder_http::Options {
        limits: solder_http::Limits { connections_max, ..solder_http::Limits::default() },
        host_whitelist: settings.api.host_whitelist.clone(),
        cors: settings.api.cors.clone(),
        certificate,
        ..solder_http::Options::default()
    }
}

/// Returns the options of the API: request limits, the discovery service, authentication and SD
/// card wear.
pub(super) fn api_options(settings: &Settings) -> solder_api::Options {
    // Valid settings have at least one client URL.
    let first_client_url =
        solder_member::client_urls(&settings.clients.advertise_client_urls).swap_remove(0);

    solder_api::Options {
        request_bytes_max: settings.api.request_bytes_max,
        txn_ops_max: settings.api.txn_ops_max,
        watches_max: solder_api::watches_max(settings.resources.connections_max),
        watch_progress_interval: settings.api.watch_progress_interval,
        discovery: solder_api::DiscoveryOptions {
            public: settings.api.discovery_public,
            standalone: settings.api.discovery_only,
            url: first_client_url,
            ..solder_api::DiscoveryOptions::default()
        },
        auth: settings.api.auth.clone(),
        wear: wear_options(settings),
        client_addresses: settings.clients.listen_client.clone(),
    }
}

/// Returns the options for SD card wear. Writes are not counted if the data directory is in memory.
fn wear_options(settings: &Settings) -> solder_api::WearOptions {
    let mut options = solder_api::WearOptions {
        card_endurance_bytes: settings.board.card_endurance_bytes,
        ..solder_api::WearOptions::default()
    };

    if storage::is_in_memory(&settings.data_dir) {
        // Replace the function that reads how many bytes have been written to the disk.
        options.sample = |_| None;
    }
    options
}
