//! Announces this member by multicast DNS, so that other boards can find its cluster.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future;
use solder_client::rpc::conditions;
use solder_config::Settings;
use solder_datadir::board::{PeerNetwork, mdns_source_addresses, source_address_for};
use solder_join::Discovery;
use solder_mdns::Announcer;
use solder_member::Member;

/// How often a new board checks whether it has a network to search. The check sends no packets.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(3);

/// Runs the board's mDNS responder, which also publishes the services, and announces the member.
pub(super) async fn advertise_mdns(
    announcer: Rc<Announcer>,
    member: Member,
    settings: Settings,
    is_first_start: bool,
) {
    future::zip(announcer.run(), announce_member(&announcer, member, settings, is_first_start))
        .await;
}

/// Announces this member by mDNS: always if it has joined by mDNS or its settings ask for it, and
/// otherwise while an invitation is open.
async fn announce_member(
    announcer: &Announcer,
    member: Member,
    settings: Settings,
    is_first_start: bool,
) {
    let network = settings.peers.network.as_ref();
    let port = network.map_or(0, PeerNetwork::port);
    let service = solder_mdns::MdnsService::member(&member.name(), &member.id().to_string(), port);

    if !member.joining().is_announced() {
        let address_can_change = network.is_some_and(|network| !network.has_fixed_urls());
        if address_can_change && settings.cluster.mdns_enabled {
            member.joining().announce_while_inviting(announcer, &service).await;
        }
        return;
    }

    let announcement = announcer.announce_member::<()>(&service);
    let url = settings.cluster.discovery.as_ref();
    if is_first_start && url.is_some_and(|url| url.discovery == Discovery::AnnounceOnly) {
        future::zip(announcement, warn_of_nearby_cluster(&member, port)).await;
    } else {
        announcement.await;
    }
}

/// Warns if another cluster is on the local network. A board that has just founded its own cluster
/// may have been meant to join that cluster.
async fn warn_of_nearby_cluster(member: &Member, port: u16) {
    while mdns_source_addresses().is_empty() {
        Timer::after(ADDRESS_POLL_INTERVAL).await;
    }

    let found = solder_mdns::browse(&mdns_source_addresses()).await.unwrap_or_default();
    let others: Vec<String> = found
        .iter()
        .filter(|address| !is_this_member(address, port))
        .map(ToString::to_string)
        .collect();
    if others.is_empty() {
        return;
    }

    let details = format!(
        "this board started as a single-board cluster, but another cluster has members on this \
         network at {}",
        others.join(", ")
    );
    member.health().warn(conditions::OTHER_CLUSTER_NEARBY.report(details));
}

fn is_this_member(address: &SocketAddr, own_port: u16) -> bool {
    // Packets to one of this board's own addresses have that address as their source too.
    address.port() == own_port && source_address_for(address.ip()) == Some(address.ip())
}
