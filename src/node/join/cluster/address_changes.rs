//! Handles address changes, for example by DHCP. A member is identified by its key, so it can
//! publish its new URLs itself.
//!
//! ```text
//!   this board's address changed    --> propose UpdateMember; URLs that an operator has set since are kept
//!   no contact with a leader        --> query the hosts of the join URL, the members' old URLs and names, and the
//!                                       hosts found by mDNS; if a member proves its key, use that address from now
//!                                       on. Addresses and names are tried in parallel, because DNS may be down too
//!     this board has just joined
//!     and knows no other member     --> also connect to the members in the response, which may not find this board
//!     a member reports that this
//!     board was removed             --> exit
//!     still no leader               --> log a rate-limited warning
//! ```

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use futures_lite::future::{or, zip};
use solder_base::logging::RateLimit;
use solder_base::signal::{join_all, within};
use solder_base::types::Command;

use super::Joining;
use crate::board::addresses::{is_advertisable, mdns_source_addresses, urls_for_name};
use crate::board::options::PeerNetwork;
use crate::mdns;
use crate::peer::{MemberListClient, PeerUrl, Tls};

/// How often to check the system's addresses. The check sends no packets.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// A search asks every host and name, and takes long on a network that does not answer.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The most names that are looked up in a search. Voters come first, and one of them leads.
const NAMES_MAX: usize = 32;

/// The time without a leader before the first log line. Elections are over long before.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// The most addresses in one log line.
const LOGGED_URLS_MAX: usize = 4;

/// A period without contact with a leader.
struct LeaderOutage {
    since: Instant,
    searched_at: Option<Instant>,
    /// Limits the rate of warnings. The flag is `knows_no_members`, which selects the warning's
    /// text.
    warnings: RateLimit<bool>,
}

impl LeaderOutage {
    fn new() -> LeaderOutage {
        let since = Instant::now();
        let warnings = RateLimit::backing_off().not_before(since + WARN_AFTER);
        LeaderOutage { since, searched_at: None, warnings }
    }
}

impl Joining {
    /// Background task that publishes this board's URLs when they change, and searches for members
    /// while there is no leader.
    pub(super) async fn publish_addresses(&self) {
        let mut outage = None;
        let mut previous = None;
        loop {
            Timer::after(CHECK_INTERVAL).await;
            let Some(network) = &self.engine.options().membership.peer_network else { continue };
            if !self.certificates.has_certificate() {
                continue;
            }

            if self.engine.has_leader() {
                outage = None;
                self.publish_if_moved(network, &mut previous).await;
            } else {
                self.search_and_warn(network, outage.get_or_insert_with(LeaderOutage::new)).await;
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
        let Some(known) = self.engine.member_row(me) else {
            return;
        };
        let urls = network.urls(address);
        if !should_publish(previous.as_deref(), &urls, &known.peer_urls) {
            *previous = Some(urls);
            return;
        }
        let url_list = urls.join(",");
        match self
            .engine
            .propose(&Command::UpdateMember { member: me, peer_urls: urls.clone() })
            .await
        {
            Ok(_) => {
                let old_list = known.peer_urls.join(",");
                log::info!("this board's peer URLs have changed from {old_list} to {url_list}");
                *previous = Some(urls);
            }
            Err(error) => {
                log::debug!("cannot publish this board's new peer URLs {url_list} yet: {error}")
            }
        }
    }

    async fn search_and_warn(&self, network: &PeerNetwork, outage: &mut LeaderOutage) {
        if outage.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
            outage.searched_at = Some(Instant::now());
            self.search(network).await;
        }
        let (knows_no_members, waited) = (self.knows_no_members(), outage.since.elapsed());
        if !self.engine.has_leader()
            && outage.warnings.try_acquire_for(knows_no_members, Instant::now()).is_some()
        {
            let urls = self.candidates(network).into_iter().take(LOGGED_URLS_MAX);
            let urls: Vec<String> = urls.map(|url| url.to_string()).collect();
            log::warn!(
                "{} for {} s, trying {}. Check that those members are running and reachable. If this board \
                 has been removed, clear its whole data directory and start it with a URL from `solder \
                 invite` on a member",
                if knows_no_members {
                    "this board was admitted to the cluster, but no member has connected to it"
                } else {
                    "this board has had no contact with a leader"
                },
                waited.as_secs(),
                urls.join(", ")
            );
        }
    }

    /// Whether this board has joined but does not know any other member yet.
    fn knows_no_members(&self) -> bool {
        self.engine.membership().is_unknown()
    }

    /// Asks all candidate hosts for their member ID, and uses the addresses of the members that it
    /// finds.
    async fn search(&self, network: &PeerNetwork) {
        let tls = Tls::Board(self.engine.tls_dir());
        let client = match MemberListClient::new(Some(tls), SystemTime::now) {
            Ok(client) => client,
            Err(why) => return log::warn!("cannot search for members: {why}"),
        };
        // Run the searches in parallel. Each can take long if the members or a DNS server are no
        // longer at their addresses.
        let (named, known): (Vec<_>, _) =
            self.candidates(network).into_iter().partition(|url| is_host_name(&url.host));
        let by_mdns = async { self.query_urls(&client, browse_mdns().await).await };
        let by_name =
            join_all(named.into_iter().take(NAMES_MAX).map(|url| self.query_host(&client, url)));
        let searched =
            async { drop(zip(zip(self.query_urls(&client, known), by_mdns), by_name).await) };
        let found = self.engine.wait_until(|| self.engine.has_leader());
        within(SEARCH_TIMEOUT, or(searched, found)).await;
    }

    /// Resolves a host name and queries its addresses. A `.local` name is also resolved by mDNS,
    /// because the system resolver may depend on an unreachable DNS server.
    async fn query_host(&self, client: &MemberListClient, url: PeerUrl) {
        let by_system = async {
            match client.resolve(&url).await {
                Ok(found) => {
                    self.query_urls(client, found.into_iter().map(PeerUrl::from_address).collect())
                        .await
                }
                Err(why) => log::debug!("searching for members: {why}"),
            }
        };
        let by_mdns = async {
            if url.host.ends_with(".local") {
                let found = mdns::resolve(&url.host, &mdns_source_addresses()).await;
                let found = found.into_iter().filter(is_advertisable);
                let urls =
                    found.map(|address| PeerUrl::from_address(SocketAddr::new(address, url.port)));
                self.query_urls(client, urls.collect()).await;
            }
        };
        zip(by_system, by_mdns).await;
    }

    /// Fetches the member list from each URL in turn, until there is a leader again. The first rule
    /// that applies wins:
    ///
    /// 1. A response from this board itself is ignored.
    /// 2. If a voter now belongs to another cluster, this board connects to the voters to find out
    ///    why.
    /// 3. If the list says that this board was removed, the board exits.
    /// 4. A board that knows no members yet adopts the list.
    /// 5. Otherwise the URL is remembered as an address of the member that responded.
    async fn query_urls(&self, client: &MemberListClient, urls: Vec<PeerUrl>) {
        let me = self.engine.id();
        for url in urls {
            if self.engine.has_leader() {
                return;
            }
            match client.fetch(std::slice::from_ref(&url), QUERY_TIMEOUT).await {
                Ok(list) if list.member == me => {}
                // Connect to find out whether that member was recovered into a new cluster. A
                // learner would not connect otherwise.
                Ok(list) if list.cluster != self.engine.identity().cluster => {
                    if self.engine.is_voter(list.member) {
                        self.engine.test_voters();
                    }
                }
                Ok(list) if list.removed.contains(&me) => {
                    return self.engine.exit_as_removed(list.member);
                }
                Ok(list) if self.knows_no_members() => self.engine.set_initial_members(list, url),
                Ok(list) => self.engine.add_url_hint(list.member, url),
                Err(why) => log::debug!("searching for members: {why}"),
            }
        }
    }

    /// Returns the hosts of the join URL, the members' old URLs (this board may be the one that
    /// moved), and the members' names. A member's name is its host name unless the operator chose
    /// another. Voters come before learners, because one of them is the leader.
    fn candidates(&self, network: &PeerNetwork) -> Vec<PeerUrl> {
        let mut found = network.hints.clone();
        let mut infos: Vec<_> = self.membership().others().collect();
        infos.sort_by_key(|info| info.is_learner);
        for info in infos {
            let urls = || info.peer_urls.iter().filter_map(|url| PeerUrl::parse(url).ok());
            let port = urls().map(|url| url.port).next().unwrap_or(network.port());
            found.extend(urls());
            found.extend(urls_for_name(&info.name, port));
        }
        found
    }
}

/// The hosts in this network that claim by mDNS to be members.
async fn browse_mdns() -> Vec<PeerUrl> {
    let from = mdns_source_addresses();
    if from.is_empty() {
        return Vec::new();
    }
    let found = mdns::browse(&from).await.unwrap_or_else(|error| {
        log::debug!("cannot search the local network by mDNS: {error}");
        Vec::new()
    });
    found.into_iter().map(PeerUrl::from_address).collect()
}

/// Whether to publish `urls`. A board publishes only if its own address has changed. If the member
/// table differs for another reason, an operator set those URLs. After a restart the previous
/// address is unknown, so only URLs with a host name are assumed to be an operator's.
///
/// `previous` and `urls` are this board's URLs at the previous check and now. `known` are its URLs
/// in the member table.
fn should_publish(previous: Option<&[String]>, urls: &[String], known: &[String]) -> bool {
    let has_moved = match previous {
        Some(previous) => previous != urls,
        None => !known.iter().any(|url| has_host_name(url)),
    };
    has_moved && known != urls
}

/// Whether the URL has a host name other than localhost, rather than an IP address.
pub(super) fn has_host_name(url: &str) -> bool {
    PeerUrl::parse(url).is_ok_and(|url| !url.is_loopback() && is_host_name(&url.host))
}

fn is_host_name(host: &str) -> bool {
    host.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_set_by_an_operator_are_kept() {
        let urls = |host: &str| vec![format!("https://{host}:2380")];
        let publishes = |previous: Option<&str>, now: &str, known: &str| {
            should_publish(previous.map(urls).as_deref(), &urls(now), &urls(known))
        };
        assert!(publishes(Some("10.0.0.1"), "10.0.0.2", "10.0.0.1"), "it has moved");
        assert!(
            publishes(Some("10.0.0.1"), "10.0.0.2", "kitchen"),
            "it has moved, whatever was said before"
        );
        assert!(!publishes(Some("10.0.0.1"), "10.0.0.1", "10.0.0.9"), "an operator set the URL");
        assert!(!publishes(Some("10.0.0.1"), "10.0.0.2", "10.0.0.2"), "it is known");
        assert!(publishes(None, "10.0.0.2", "10.0.0.1"), "it has moved while it was off");
        assert!(!publishes(None, "10.0.0.2", "kitchen.local"), "only an operator sets host names");
        assert!(publishes(None, "10.0.0.2", "localhost"), "that is a default");
    }
}
