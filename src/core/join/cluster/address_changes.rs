//! Handles address changes, for example by DHCP. A member is identified by its key, so it can
//! publish its new URLs itself.
//!
//! When this board's address changes, it proposes `UpdateMember`. Otherwise, URLs that an operator
//! has set are kept.
//!
//! Without a leader, the board looks for the other members instead (see `member_search`).

use std::time::Duration;

use async_io::Timer;
use solder_base::types::Command;
use solder_datadir::board::PeerNetwork;
use solder_peer::PeerUrl;

use super::Joining;
use super::member_search::{LeaderOutage, is_host_name};

/// How often to check the system's addresses. The check sends no packets.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

impl Joining {
    /// Background task that publishes this board's URLs when they change, and searches for members
    /// while there is no leader.
    pub(super) async fn track_addresses(&self) {
        let mut outage = None;
        let mut previous_urls = None;

        loop {
            Timer::after(CHECK_INTERVAL).await;
            // Only a board that is identified by its own certified key can prove that it is the
            // same member at a new address.
            let Some(network) = &self.engine.options().membership.peer_network else { continue };
            if !self.certificates.has_certificate() {
                continue;
            }

            if self.engine.status().has_leader() {
                outage = None;
                self.publish_if_moved(network, &mut previous_urls).await;
            } else {
                let outage = outage.get_or_insert_with(LeaderOutage::new);
                self.search_and_warn(network, outage).await;
            }
        }
    }

    /// Publishes this board's URLs if they have changed. `previous` holds the URLs from the
    /// previous check.
    async fn publish_if_moved(&self, network: &PeerNetwork, previous: &mut Option<Vec<String>>) {
        let me = self.engine.id();
        let Some(address) = self.membership().own_address() else { return };
        if network.has_fixed_urls() {
            return;
        }
        let Some(listed) = self.engine.member_row(me) else {
            return;
        };

        let urls = network.urls(address);
        if !should_publish(previous.as_deref(), &urls, &listed.peer_urls) {
            *previous = Some(urls);
            return;
        }

        let url_list = urls.join(",");
        let update = Command::UpdateMember { member: me, peer_urls: urls.clone() };
        match self.engine.propose(&update).await {
            Ok(_) => {
                let old_list = listed.peer_urls.join(",");
                log::info!("this board's peer URLs have changed from {old_list} to {url_list}");
                *previous = Some(urls);
            }
            Err(error) => {
                log::debug!("cannot publish this board's new peer URLs {url_list} yet: {error}")
            }
        }
    }
}

/// Whether to publish `urls`. A board publishes only if its own address has changed. If the member
/// table differs for another reason, an operator set those URLs. After a restart the previous
/// address is unknown, so only URLs with a host name are assumed to be an operator's.
///
/// `previous` and `urls` are this board's URLs at the previous check and now. `listed` are its URLs
/// in the member table.
fn should_publish(previous: Option<&[String]>, urls: &[String], listed: &[String]) -> bool {
    let has_moved = match previous {
        Some(previous) => previous != urls,
        None => !listed.iter().any(|url| has_host_name(url)),
    };
    has_moved && listed != urls
}

/// Whether the URL has a host name other than localhost, rather than an IP address.
pub(super) fn has_host_name(url: &str) -> bool {
    PeerUrl::parse(url).is_ok_and(|url| !url.is_loopback() && is_host_name(&url.host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_set_by_an_operator_are_kept() {
        let urls = |host: &str| vec![format!("https://{host}:2380")];
        let publishes = |previous: Option<&str>, now: &str, listed: &str| {
            should_publish(previous.map(urls).as_deref(), &urls(now), &urls(listed))
        };

        assert!(publishes(Some("10.0.0.1"), "10.0.0.2", "10.0.0.1"), "it has moved");
        assert!(publishes(Some("10.0.0.1"), "10.0.0.2", "kitchen"), "a move overrides any URL");
        assert!(!publishes(Some("10.0.0.1"), "10.0.0.1", "10.0.0.9"), "an operator set the URL");
        assert!(!publishes(Some("10.0.0.1"), "10.0.0.2", "10.0.0.2"), "it is listed");

        assert!(publishes(None, "10.0.0.2", "10.0.0.1"), "it has moved while it was off");
        assert!(!publishes(None, "10.0.0.2", "kitchen.local"), "only an operator sets host names");
        assert!(publishes(None, "10.0.0.2", "localhost"), "that is a default");
    }
}
