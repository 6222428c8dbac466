//! Announces this member by multicast DNS, so that other boards can find its cluster.

use std::net::SocketAddr;

use futures_lite::future;
use solder_client::rpc::conditions;
use solder_node::board::{PeerNetwork, mdns_source_addresses, source_address_for};
use solder_node::join::{Discovery, JoinUrl};
use solder_node::mdns;
use solder_node::member::Member;

use crate::config::Settings;

/// Announces this member by mDNS: always if the discovery URL asks for it, and otherwise while an
/// invitation is open.
pub(super) async fn advertise_mdns(member: Member, settings: Settings, is_first_start: bool) {
    let port = settings.peers.network.as_ref().map_or(0, PeerNetwork::port);
    let service = mdns::MdnsService::new(&member.name(), &member.id().to_string(), port);
    let Some(url) = settings.cluster.discovery.as_ref().filter(|url| JoinUrl::uses_mdns(url))
    else {
        let can_move =
            settings.peers.network.as_ref().is_some_and(|network| !network.has_fixed_urls());
        if can_move && settings.services.mdns_enabled {
            member.joining().announce_while_inviting(&service).await;
        }
        return;
    };

    let announcement = mdns::announce(&service);
    if is_first_start && url.discovery == Discovery::AnnounceOnly {
        future::zip(announcement, warn_of_nearby_cluster(&member, port)).await.0
    } else {
        announcement.await
    }
}

/// Warns if another cluster is on the local network. A board that has just founded its own cluster
/// may have been meant to join that cluster.
async fn warn_of_nearby_cluster(member: &Member, port: u16) {
    let found = mdns::browse(&mdns_source_addresses()).await.unwrap_or_default();
    let is_local = |address: &SocketAddr| source_address_for(address.ip()) == Some(address.ip());
    let is_other = |address: &&SocketAddr| address.port() != port || !is_local(address);
    let others: Vec<String> = found.iter().filter(is_other).map(ToString::to_string).collect();
    if !others.is_empty() {
        member.health().warn(conditions::OTHER_CLUSTER_NEARBY.with(
            format!(
                "this board started as a single-board cluster, but another cluster has members on this \
                 network at {}",
                others.join(", ")
            ),
            "to join that cluster, run `solder invite` on a member, and start this board with --discovery \
             and the printed mdns:///join/... URL. This board then discards its own store, provided that no \
             client has written to it",
        ));
    }
}
