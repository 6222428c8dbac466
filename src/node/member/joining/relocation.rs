//! Handles address changes, for example by DHCP. A member is identified by its key, so it can publish its new URLs
//! itself.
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

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use async_io::Timer;
use futures_lite::future::{or, zip};
use solder_base::{
    logging::Reminder,
    signal::{join_all, within},
    types::{Command, NodeId},
};

use crate::{
    mdns,
    member::{
        board::{
            addresses::{
                address_outward, address_towards, addresses_towards_neighbours, can_be_told, places_by_name,
            },
            options::Reach,
        },
        engine::handle::{JoiningHandle, Member},
    },
    peer::{Asker, MemberList, PeerUrl, Tls},
};

/// How often to check the system's addresses. The check sends no packets.
const LOOK_EVERY: Duration = Duration::from_secs(3);

const ANSWER_MAX: Duration = Duration::from_secs(3);

/// A search asks every host and name, and takes long on a network that does not answer.
const SEARCH_EVERY: Duration = Duration::from_secs(10);
const SEARCH_MAX: Duration = Duration::from_secs(30);

/// The most names that are looked up in a search. Voters come first, and one of them leads.
const NAMES_MAX: usize = 32;

/// The time without a leader before the first log line. Elections are over long before.
const SILENT_FOR: Duration = Duration::from_secs(30);

/// The most addresses in one log line.
const PLACES_TOLD: usize = 4;

/// A period without contact with a leader.
struct Silence {
    since: Instant,
    searched_at: Option<Instant>,
    reminder: Reminder<bool>,
}

/// Background task that publishes this board's URLs when they change, and searches for members while there is no
/// leader.
pub(crate) async fn publish_addresses<T>(member: Member) -> T {
    let (mut silence, mut was) = (None::<Silence>, None);
    loop {
        Timer::after(LOOK_EVERY).await;
        let Some(reach) = member.engine.options.reach.clone() else { continue };
        if !member.joining().is_joined() {
            continue;
        }
        if member.health().has_leader() {
            silence = None;
            member.joining().tell_if_moved(&reach, &mut was).await;
        } else {
            member.joining().look_around(&reach, silence.get_or_insert_with(Silence::begins)).await;
        }
    }
}

impl Silence {
    fn begins() -> Silence {
        Silence { since: Instant::now(), searched_at: None, reminder: Reminder::after(SILENT_FOR) }
    }
}

impl JoiningHandle<'_> {
    /// Do its peers know this member by its key?
    fn is_joined(self) -> bool {
        self.engine.trust.borrow().as_ref().is_some_and(|tls| tls.has_certificate())
    }

    /// Publishes this board's URLs if they have changed. `was` holds the URLs from the previous check.
    async fn tell_if_moved(self, reach: &Reach, was: &mut Option<Vec<String>>) {
        let me = self.member.id();
        let Some(address) = self.own_address() else { return };
        if reach.is_settled() {
            return;
        }
        let (urls, known) =
            (reach.urls(address), self.engine.look(|core| core.member_table.row(me).cloned()));
        let Some(known) = known else { return };
        if !is_to_be_told(was.as_deref(), &urls, &known.peer_urls) {
            *was = Some(urls);
            return;
        }
        let said = urls.join(",");
        match self.engine.propose(&Command::UpdateMember { member: me, peer_urls: urls.clone() }).await {
            Ok(_) => {
                log::info!(
                    "this board's peer URLs have changed from {} to {said}",
                    known.peer_urls.join(",")
                );
                *was = Some(urls);
            }
            Err(error) => log::debug!("cannot publish this board's new peer URLs {said} yet: {error}"),
        }
    }

    /// This board's address as another member sees it.
    pub(crate) fn own_address(self) -> Option<IpAddr> {
        let others = self.member.membership().others();
        let hosts = others.flat_map(|info| info.peer_urls).filter_map(|url| PeerUrl::parse(&url).ok());
        let addresses = hosts.filter_map(|url| url.host.parse::<IpAddr>().ok());
        // The route to a member's old address may leave the local network. The source address is the same for all such
        // routes, so it is still useful.
        let seen = addresses.filter_map(address_towards).find(|address| !address.is_loopback());
        seen.or_else(address_outward)
    }

    async fn look_around(self, reach: &Reach, silence: &mut Silence) {
        if silence.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_EVERY) {
            silence.searched_at = Some(Instant::now());
            self.search(reach).await;
        }
        let (is_blank, waited) = (self.is_blank(), silence.since.elapsed());
        if !self.member.health().has_leader() && silence.reminder.is_due(is_blank, waited) {
            let places = self.candidates(reach).into_iter().take(PLACES_TOLD);
            let places: Vec<String> = places.map(|url| url.to_string()).collect();
            log::warn!(
                "{} for {} s; trying {}. Check that they run and can be reached from here. If this board was removed meanwhile, \
                 clear its whole data directory and start it with a URL that `solder invite` prints on a member",
                if is_blank {
                    "this board was admitted to the cluster, but no member has connected to it"
                } else {
                    "this board has had no contact with a leader"
                },
                waited.as_secs(),
                places.join(", ")
            );
        }
    }

    /// Whether this board has joined but does not know any other member yet.
    fn is_blank(self) -> bool {
        self.engine.look(|core| core.membership().is_blank())
    }

    /// Asks all candidate hosts for their member ID, and uses the addresses of the members that it finds.
    async fn search(self, reach: &Reach) {
        let asker = match Asker::new(Some(Tls::Board(self.engine.tls_dir())), std::time::SystemTime::now) {
            Ok(asker) => asker,
            Err(why) => return log::warn!("cannot search for members: {why}"),
        };
        // Run the searches in parallel. Each can take long if the members or a DNS server are no longer at their
        // addresses.
        let (named, known): (Vec<_>, _) =
            self.candidates(reach).into_iter().partition(|url| is_name(&url.host));
        let near = async { self.ask_all(&asker, neighbours().await).await };
        let by_name = join_all(named.into_iter().take(NAMES_MAX).map(|url| self.ask_host(&asker, url)));
        let searched = async { drop(zip(zip(self.ask_all(&asker, known), near), by_name).await) };
        let found = self.engine.until(|core| core.leader().is_some());
        within(SEARCH_MAX, or(searched, found)).await;
    }

    /// Resolves a host name and queries its addresses. A `.local` name is also resolved by mDNS, because the system
    /// resolver may depend on an unreachable DNS server.
    async fn ask_host(self, asker: &Asker, url: PeerUrl) {
        let by_system = async {
            match asker.look_up(&url).await {
                Ok(found) => self.ask_all(asker, found.into_iter().map(PeerUrl::at).collect()).await,
                Err(why) => log::debug!("searching for members: {why}"),
            }
        };
        let by_mdns = async {
            if url.host.ends_with(".local") {
                let found = mdns::addresses_of(&url.host, &addresses_towards_neighbours()).await;
                let found = found.into_iter().filter(can_be_told);
                let places = found.map(|address| PeerUrl::at(SocketAddr::new(address, url.port)));
                self.ask_all(asker, places.collect()).await;
            }
        };
        zip(by_system, by_mdns).await;
    }

    async fn ask_all(self, asker: &Asker, places: Vec<PeerUrl>) {
        let me = self.member.id();
        for url in places {
            if self.member.health().has_leader() {
                return;
            }
            match asker.ask(std::slice::from_ref(&url), ANSWER_MAX).await {
                Ok(told) if told.member == me => {}
                // Connect to find out whether that member was recovered into a new cluster. A learner would not connect
                // otherwise.
                Ok(told) if told.cluster != self.engine.identity.cluster => self.engine.look(|core| {
                    if core.is_voter(told.member) {
                        core.try_voters();
                    }
                }),
                Ok(told) if told.removed.contains(&me) => {
                    return self.engine.look(|core| core.is_removed_by(told.member));
                }
                Ok(told) if self.is_blank() => self.heard_of_all(told, url),
                Ok(told) => self.heard_of(told.member, url),
                Err(why) => log::debug!("searching for members: {why}"),
            }
        }
    }

    fn heard_of(self, id: NodeId, url: PeerUrl) {
        let is_news = self.engine.look(|core| core.heard_of(id, url.clone()));
        if is_news {
            log::info!("member {id} was found at {url}");
            self.engine.nudge();
        }
    }

    fn heard_of_all(self, told: MemberList, url: PeerUrl) {
        let by = told.member;
        if self.engine.look(|core| core.heard_of_all(told, url.clone())) {
            log::info!("member {by} was found at {url} and has sent the list of members: connecting to them");
            self.engine.nudge();
        }
    }

    /// Returns the hosts of the join URL, the members' old URLs (this board may be the one that moved), and the
    /// members' names. A member's name is its host name unless the operator chose another. Voters come before learners,
    /// because one of them is the leader.
    fn candidates(self, reach: &Reach) -> Vec<PeerUrl> {
        let mut found = reach.hints.clone();
        let mut infos: Vec<_> = self.member.membership().others().collect();
        infos.sort_by_key(|info| info.is_learner);
        for info in infos {
            let urls = || info.peer_urls.iter().filter_map(|url| PeerUrl::parse(url).ok());
            let port = urls().map(|url| url.port).next().unwrap_or(reach.port());
            found.extend(urls());
            found.extend(places_by_name(&info.name, port));
        }
        found
    }
}

/// The hosts in this network that claim by mDNS to be members.
async fn neighbours() -> Vec<PeerUrl> {
    let from = addresses_towards_neighbours();
    if from.is_empty() {
        return Vec::new();
    }
    let found = mdns::browse(&from).await.unwrap_or_else(|error| {
        log::debug!("cannot search the local network by mDNS: {error}");
        Vec::new()
    });
    found.into_iter().map(PeerUrl::at).collect()
}

/// Whether to publish `urls`. A board publishes only if its own address has changed. If the member table differs for
/// another reason, an operator set those URLs. After a restart the previous address is unknown, so only URLs with a
/// host name are assumed to be an operator's.
fn is_to_be_told(was: Option<&[String]>, urls: &[String], known: &[String]) -> bool {
    let has_moved = match was {
        Some(was) => was != urls,
        None => !known.iter().any(|url| has_name(url)),
    };
    has_moved && known != urls
}

/// Whether the URL has a host name other than localhost, rather than an IP address.
pub(super) fn has_name(url: &str) -> bool {
    PeerUrl::parse(url).is_ok_and(|url| !url.is_loopback() && is_name(&url.host))
}

fn is_name(host: &str) -> bool {
    host.parse::<IpAddr>().is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_word_stays() {
        let urls = |host: &str| vec![format!("https://{host}:2380")];
        let is_told = |was: Option<&str>, now: &str, known: &str| {
            is_to_be_told(was.map(urls).as_deref(), &urls(now), &urls(known))
        };
        assert!(is_told(Some("10.0.0.1"), "10.0.0.2", "10.0.0.1"), "it has moved");
        assert!(is_told(Some("10.0.0.1"), "10.0.0.2", "kitchen"), "it has moved, whatever was said before");
        assert!(!is_told(Some("10.0.0.1"), "10.0.0.1", "10.0.0.9"), "somebody has said so");
        assert!(!is_told(Some("10.0.0.1"), "10.0.0.2", "10.0.0.2"), "it is known");
        assert!(is_told(None, "10.0.0.2", "10.0.0.1"), "it has moved while it was off");
        assert!(!is_told(None, "10.0.0.2", "kitchen.local"), "nobody but an operator says names");
        assert!(is_told(None, "10.0.0.2", "localhost"), "that is a default");
    }
}
