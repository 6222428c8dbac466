//! Finds the other members after their addresses have changed, for example by DHCP.
//!
//! While the board has no contact with a leader, it *searches*: it queries the hosts of the join
//! URL, the members' old URLs and names, and the hosts found by mDNS. Addresses and names are tried
//! in parallel, because DNS may be down too. A cluster on loopback cannot move, so its boards
//! send no DNS or mDNS queries.
//!
//! - If a member proves its key, the board uses that address from now on.
//! - A board that has just joined and knows no other member also connects to the members in the
//!   response, which may not find this board.
//! - If a member reports that this board was removed, the board exits.
//! - If there is still no leader, the board logs a rate-limited warning, unless its data is the
//!   cause.

use std::net::{IpAddr, SocketAddr};
use std::slice;
use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use futures_lite::future::{or, zip};
use solder_base::blocking::unblock;
use solder_base::logging::RateLimit;
use solder_base::signal::{join_all, within};
use solder_base::types::scaled_timeout;
use solder_datadir::board::{PeerNetwork, is_advertisable, mdns_source_addresses, urls_for_name};
use solder_engine::Control;
use solder_peer::{MemberListClient, MemberListResponse, PeerUrl, Tls};

use super::Joining;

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
pub(super) struct LeaderOutage {
    since: Instant,
    searched_at: Option<Instant>,
    /// Limits the rate of warnings. The flag is `knows_no_members`, which selects the warning's
    /// text.
    warnings: RateLimit<bool>,
}

impl LeaderOutage {
    pub(super) fn new() -> LeaderOutage {
        let since = Instant::now();
        let warnings = RateLimit::backing_off().not_before(since + scaled_timeout(WARN_AFTER));
        LeaderOutage { since, searched_at: None, warnings }
    }
}

impl Joining {
    pub(super) async fn search_and_warn(&self, network: &PeerNetwork, outage: &mut LeaderOutage) {
        if self.engine.status().storage.has_failed {
            return;
        }

        let is_search_due = outage.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL);
        if is_search_due {
            outage.searched_at = Some(Instant::now());
            self.search(network).await;
        }

        // These problems have their own advice, and this board may have the only copy of a write.
        let has_data_problem =
            self.engine.status().data.is_in_conflict || self.health.damage_condition().is_some();
        if !self.engine.status().has_leader() && !has_data_problem {
            self.warn_about_outage(network, outage);
        }
    }

    /// Asks all candidate hosts for their member ID, and uses the addresses of the members that it
    /// finds.
    async fn search(&self, network: &PeerNetwork) {
        let tls = Tls::Board(self.engine.dir.tls_dir());
        let client = match unblock(move || MemberListClient::new(Some(tls), SystemTime::now)).await
        {
            Ok(client) => client,
            Err(error) => {
                log::warn!("cannot search for members: {error}");
                return;
            }
        };

        let candidates = self.candidates(network);
        let may_move = candidates.is_empty() || !candidates.iter().all(PeerUrl::is_loopback);
        let (names, addresses): (Vec<_>, Vec<_>) =
            candidates.into_iter().partition(|url| is_host_name(&url.host));
        let by_address = || self.query_addresses(&client, &addresses, may_move);
        let by_name =
            join_all(names.into_iter().take(NAMES_MAX).map(|url| self.query_host(&client, url)));

        // Run the searches in parallel. Each can take long if the members or a DNS server are no
        // longer at their addresses.
        let all_searches = async {
            zip(by_address(), by_name).await;
        };
        // Names that do not resolve must not postpone the next query of the addresses.
        let repeats = async {
            loop {
                Timer::after(SEARCH_INTERVAL).await;
                by_address().await;
            }
        };
        let leader_found = self.engine.wait_until(|| self.engine.status().has_leader());
        within(SEARCH_TIMEOUT, or(or(all_searches, repeats), leader_found)).await;
    }

    /// Queries `known`, and the hosts found by mDNS if the members may have moved.
    async fn query_addresses(&self, client: &MemberListClient, known: &[PeerUrl], may_move: bool) {
        let by_mdns = async {
            if may_move {
                self.query_urls(client, browse_mdns().await).await;
            }
        };
        zip(self.query_urls(client, known.to_vec()), by_mdns).await;
    }

    /// Returns the hosts of the join URL, the members' old URLs (this board may be the one that
    /// moved), and the members' names. A member's name is its host name unless the operator chose
    /// another. Voters come before learners, because one of them is the leader.
    fn candidates(&self, network: &PeerNetwork) -> Vec<PeerUrl> {
        let mut members: Vec<_> = self.membership().others().collect();
        members.sort_by_key(|member| member.is_learner);

        let mut candidates = network.hints.clone();
        for member in members {
            let urls: Vec<_> =
                member.peer_urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).collect();
            let port = urls.first().map_or(network.port(), |url| url.port);
            let may_move = urls.is_empty() || !urls.iter().all(PeerUrl::is_loopback);
            candidates.extend(urls);
            if may_move {
                candidates.extend(urls_for_name(&member.name, port));
            }
        }
        candidates
    }

    /// Resolves a host name and queries its addresses. A `.local` name is also resolved by mDNS,
    /// because the system resolver may depend on an unreachable DNS server.
    async fn query_host(&self, client: &MemberListClient, url: PeerUrl) {
        let by_system = async {
            let urls = resolve_by_system(client, &url).await;
            self.query_urls(client, urls).await;
        };
        let by_mdns = async {
            let urls = resolve_by_mdns(&url).await;
            self.query_urls(client, urls).await;
        };

        zip(by_system, by_mdns).await;
    }

    /// Fetches the member list from each URL in turn, until there is a leader again. The first rule
    /// that applies wins:
    ///
    /// 1. A response from this board itself is ignored.
    /// 2. If a voter now belongs to another cluster, this board connects to the voters to find out
    ///    why.
    /// 3. A response that may come from a thief is ignored.
    /// 4. If the list says that this board was removed, the board exits.
    /// 5. A board that knows no members yet adopts the list.
    /// 6. Otherwise the URL is remembered as an address of the member that responded.
    async fn query_urls(&self, client: &MemberListClient, urls: Vec<PeerUrl>) {
        let me = self.engine.id();
        for url in urls {
            if self.engine.status().has_leader() {
                return;
            }

            let timeout = self.engine.timing().calls().query;
            let response = match client.probe(slice::from_ref(&url), timeout).await {
                Ok(response) => response,
                Err(error) => {
                    log::debug!("searching for members: {error}");
                    continue;
                }
            };

            let is_trusted = self.is_trusted(&response);
            match response.list {
                list if list.member == me => {}
                // An operator may have made a new cluster from that voter's data. A peer connection
                // detects and reports that, but a learner does not connect to voters by itself.
                list if list.cluster != self.engine.identity().cluster => {
                    if self.engine.status().is_voter(list.member) {
                        self.engine.control(Control::TestVoters);
                    }
                }
                _ if !is_trusted => log::debug!("searching for members: {url} has an unknown key"),
                list if list.removed.contains(&me) => {
                    self.engine.control(Control::RemovedAccordingTo(list.member));
                    return;
                }
                list if self.knows_no_members() => {
                    self.engine.control(Control::FoundCluster(list, url))
                }
                list => self.engine.control(Control::FoundMember(list.member, url)),
            }
        }
    }

    /// After a theft, a certificate proves nothing, so the sender needs its key in the member table.
    fn is_trusted(&self, response: &MemberListResponse) -> bool {
        let table = self.engine.member_table();
        let sender = table.latest_row(response.list.member);
        !table.has_guest_secrets() || sender.is_some_and(|row| response.is_from_key(&row.key))
    }

    fn warn_about_outage(&self, network: &PeerNetwork, outage: &mut LeaderOutage) {
        let knows_no_members = self.knows_no_members();
        let permit = outage.warnings.try_acquire_for(knows_no_members, Instant::now());
        if permit.is_none() {
            return;
        }

        let problem = if knows_no_members {
            "this board was admitted to the cluster, but no member has connected to it"
        } else {
            "this board has had no contact with a leader"
        };
        let candidates = self.candidates(network);
        let urls: Vec<_> =
            candidates.iter().take(LOGGED_URLS_MAX).map(PeerUrl::to_string).collect();
        log::warn!(
            "{problem} for {} s, trying {}. Check that those members are running and reachable. If \
             this board has been removed, {}",
            outage.since.elapsed().as_secs(),
            urls.join(", "),
            self.engine.status().rejoin_advice()
        );
    }

    /// Whether this board has joined but does not know any other member yet.
    fn knows_no_members(&self) -> bool {
        self.engine.membership().is_unknown()
    }
}

async fn resolve_by_system(client: &MemberListClient, url: &PeerUrl) -> Vec<PeerUrl> {
    match client.resolve(url).await {
        Ok(addresses) => addresses.into_iter().map(PeerUrl::from_address).collect(),
        Err(error) => {
            log::debug!("searching for members: {error}");
            Vec::new()
        }
    }
}

async fn resolve_by_mdns(url: &PeerUrl) -> Vec<PeerUrl> {
    if !url.host.ends_with(".local") {
        return Vec::new();
    }

    let addresses = solder_mdns::resolve(&url.host, &mdns_source_addresses()).await;
    addresses
        .into_iter()
        .filter(is_advertisable)
        .map(|address| PeerUrl::from_address(SocketAddr::new(address, url.port)))
        .collect()
}

/// The hosts in this network that claim by mDNS to be members.
async fn browse_mdns() -> Vec<PeerUrl> {
    let sources = mdns_source_addresses();
    if sources.is_empty() {
        return Vec::new();
    }

    let found = solder_mdns::browse(&sources).await.unwrap_or_else(|error| {
        log::debug!("cannot search the local network by mDNS: {error}");
        Vec::new()
    });
    found.into_iter().map(PeerUrl::from_address).collect()
}

pub(super) fn is_host_name(host: &str) -> bool {
    host.parse::<IpAddr>().is_err()
}
