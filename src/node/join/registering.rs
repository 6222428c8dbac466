//! Joins through a discovery service. The board registers, then either founds the cluster or sends join requests to the
//! other registered boards.
//!
//! The `decision` module decides which board founds the cluster, and `search` sends the join requests.

use std::net::{IpAddr, Ipv4Addr};

use super::{
    Begun, Board, Founding, Registered, Turn,
    asking::Place,
    id_of,
    newcomer::{Joining, NO_ADDRESS, Round, Wait},
    service::{Service, ServiceError},
    turn::turn,
};
use crate::{
    member::{Formation, Start, address_outward, address_towards, places_by_name},
    peer::BoardTls,
};

const HAS_FOUNDED: &str = "this board founded the cluster of this token before, and has lost its data: clear its whole data \
     directory, tls/ in it too, and start it with a URL that `solder invite` prints on another member; if there is no other \
     member, make a new token";

impl Joining<'_> {
    pub(super) async fn by_service(&mut self, tls: &mut BoardTls) -> Result<Round, String> {
        let id = id_of(&self.newcomer.url.secret, &self.newcomer.url.token, &tls.key_hash());
        let mut registered = match self.service().registered().await {
            Ok(registered) => registered,
            Err(error) => return self.without_service(error, tls).await,
        };
        if turn(&registered, &id, tls.has_certificate()) == Turn::Register {
            let Some(urls) = self.urls_for_service().await else {
                return Ok(Round::Wait(Wait::Network, NO_ADDRESS.into()));
            };
            let refused = match self.register(&registered, &id, &urls).await? {
                Ok(()) => None,
                Err(ServiceError::Useless(why)) => Some(why),
                Err(error) => return self.without_service(error, tls).await,
            };
            registered = match self.service().registered().await {
                Ok(registered) => registered,
                Err(error) => return self.without_service(error, tls).await,
            };
            match refused {
                // A rejection matters only if the token still has a free slot. If other boards filled it first, they
                // can admit this board.
                Some(why) if turn(&registered, &id, tls.has_certificate()) == Turn::Register => {
                    let why = format!("{why}{}", besides(&registered.strangers));
                    return self.without_service(ServiceError::Useless(why), tls).await;
                }
                Some(why) => log::debug!("{why}"),
                None => log::info!(
                    "registered with the discovery service: {} of {} boards",
                    registered.boards.len().min(registered.size as usize),
                    registered.size
                ),
            }
        }
        self.check_own(&registered, &id).await?;
        match turn(&registered, &id, tls.has_certificate()) {
            Turn::Found(me) => self.found(me, registered.size, tls).map(Round::Done),
            Turn::HasFounded => Err(HAS_FOUNDED.into()),
            Turn::Doubt => Ok(Round::Wait(Wait::Strangers, doubt(&registered))),
            Turn::Ask(others) => {
                let others: Vec<Board> = others.into_iter().cloned().collect();
                match self.by_members(self.places(&others), tls).await? {
                    Round::Wait(_, why) => {
                        let why = format!("{why}{}", besides(&registered.strangers));
                        Ok(self.waiting_for(registered.boards.first(), why).await)
                    }
                    done => Ok(done),
                }
            }
            Turn::Register => Ok(Round::Wait(
                Wait::Service,
                "the discovery service has lost this board's registration".into(),
            )),
        }
    }

    fn service(&self) -> &Service<'_> {
        self.service.as_ref().expect("the URL names a service")
    }

    /// Persists the registration before sending it, because the power may fail in between. If the service already has
    /// this ID and this is the board's first attempt, another board registered it, and the record is rolled back.
    async fn register(
        &mut self,
        registered: &Registered,
        id: &str,
        urls: &[String],
    ) -> Result<Result<(), ServiceError>, String> {
        let has_asked = self.origin.has_registered(&self.newcomer.url.token);
        self.note(registered, id)?;
        let is_new = match self.service().register(id, self.newcomer.name, urls).await {
            Ok(is_new) => is_new,
            Err(error) => return Ok(Err(error)),
        };
        if !is_new && !has_asked {
            self.origin.take_back(self.newcomer.folder)?;
        }
        Ok(Ok(()))
    }

    /// Persists that this board has registered, along with the other registered boards.
    fn note(&mut self, registered: &Registered, id: &str) -> Result<(), String> {
        let others: Vec<&Board> = registered.boards.iter().filter(|board| board.id != id).collect();
        self.origin.note(self.newcomer.folder, &self.newcomer.url.token, &others)
    }

    /// Checks that this board itself made the registration under its ID. Otherwise two boards could each consider
    /// themselves first and found two clusters. If the response to the registration was lost, the address identifies
    /// it.
    async fn check_own(&mut self, registered: &Registered, id: &str) -> Result<(), String> {
        let Some(own) = registered.boards.iter().find(|board| board.id == id) else { return Ok(()) };
        let is_ours = self.origin.has_registered(&self.newcomer.url.token)
            || self.urls_for_service().await.is_some_and(|urls| own.is_at_one_of(&urls));
        if is_ours {
            return self.note(registered, id);
        }
        Err(format!(
            "another board has registered with this board's key, as {} at {}: this card is a copy of that one's; clear this board's \
             whole data directory, tls/ in it too, and start it again",
            own.name,
            own.urls.first().map(ToString::to_string).unwrap_or_default()
        ))
    }

    /// Returns candidate URLs for the registered boards: the URLs that they registered (which may be stale), the hosts
    /// of the discovery URL, and their host names. Guessing is safe, because a candidate must prove that it knows the
    /// secret.
    fn places(&self, others: &[Board]) -> Vec<Place> {
        let urls = || others.iter().flat_map(|board| &board.urls).filter(|url| url.is_tls);
        let hosts = self.newcomer.url.member_hosts();
        let by_name = others.iter().flat_map(|board| {
            let port = board.urls.iter().find(|url| url.is_tls).map(|url| url.port);
            port.map_or_else(Vec::new, |port| places_by_name(&board.name, port))
        });
        urls().cloned().map(Place::told).chain(hosts.into_iter().chain(by_name).map(Place::guessed)).collect()
    }

    /// Tries to join after the service failed, using the boards that it listed earlier and the hosts of the discovery
    /// URL. The service's error is not fatal while any of them may still admit this board.
    async fn without_service(&mut self, error: ServiceError, tls: &mut BoardTls) -> Result<Round, String> {
        let others = self.origin.others(&self.newcomer.url.token);
        let nobody = match self.ask(self.places(&others), tls).await? {
            Ok(begun) => return Ok(Round::Done(begun)),
            Err(nobody) => nobody,
        };
        let (why, is_final) = match error {
            ServiceError::Useless(why) => (why, nobody.troubles.is_empty()),
            ServiceError::Unreachable(why) => {
                let advice = "check that its host is running and in this network";
                (format!("the discovery service cannot be reached: {why}: {advice}"), false)
            }
        };
        let names = Vec::from_iter(others.iter().map(|board| &*board.name)).join(", ");
        let said = match (others.is_empty(), nobody.explain()) {
            (true, said) if said.is_empty() => said,
            (true, said) => format!("; and no member at the URL's hosts admits this board: {said}"),
            (false, _) => {
                format!("; and none of the boards that had registered ({names}) admits this one now")
            }
        };
        let why = why + &said;
        if is_final { Err(why) } else { Ok(Round::Wait(Wait::Service, why)) }
    }

    /// Explains why no member has admitted this board yet. Until a second board has joined, only the founder can admit
    /// it.
    async fn waiting_for(&self, founder: Option<&Board>, why: String) -> Round {
        let Some(founder) = founder else { return Round::Wait(Wait::Members, why) };
        let name = &founder.name;
        let is_here = self.urls_for_service().await.is_some_and(|urls| founder.is_at_one_of(&urls));
        let text = if is_here {
            format!(
                "{name} registered first and so founds this cluster, but it had this board's address and another key: if this board \
                 has lost its data and the cluster has no other member, this token is of no use: make a new one with `solder \
                 discovery new` for all boards; otherwise no member can be reached: {why}"
            )
        } else {
            format!(
                "waiting for board {name}, which founds this cluster, or for another member to admit this board: {why}; switch \
                 {name} on, or, if its data is lost, make a new token with `solder discovery new` for all boards"
            )
        };
        Round::Wait(Wait::Founder, text)
    }

    /// Returns this board's URLs as the service's host would see them. If the service runs on this machine, the outward
    /// address replaces loopback.
    async fn urls_for_service(&self) -> Option<Vec<String>> {
        let reach = self.newcomer.reach;
        for host in self.service().hosts {
            let addresses = host.resolve().await.unwrap_or_default();
            let seen = addresses.iter().find_map(|address| address_towards(address.ip()));
            if let Some(address) = seen.filter(|address| !address.is_loopback()).or_else(address_outward) {
                return Some(reach.urls(address));
            }
        }
        reach.is_settled().then(|| reach.urls(IpAddr::V4(Ipv4Addr::LOCALHOST)))
    }

    /// This board registered first, so it founds the cluster.
    fn found(&self, me: &Board, size: u32, tls: &mut BoardTls) -> Result<Begun, String> {
        let newcomer = self.newcomer;
        let formation = Formation {
            token: newcomer.url.token.clone(),
            size,
            key: tls.key_hash(),
            board: newcomer.hardware.mark(newcomer.reach.port()),
        };
        Founding { formation: formation.clone(), secret: newcomer.url.secret }.keep(newcomer.folder)?;
        tls.found()?;
        let peer_urls = me.urls.iter().map(ToString::to_string).collect();
        log::info!("this board founds the cluster, which waits for {size} boards");
        let start = Start::Formed(formation);
        Ok(Begun { name: newcomer.name.into(), peer_urls, start, hints: Vec::new() })
    }
}

/// Returns a note about foreign registrations to append to an error, or an empty string if there are none.
fn besides(strangers: &[Board]) -> String {
    match strangers.len() {
        0 => String::new(),
        count => format!(
            "; besides, {count} others have registered with this token, either with another secret than this board's URL has or \
             as etcd members"
        ),
    }
}

/// Explains why this board does not found the cluster yet, although it was the first to register with its secret.
fn doubt(registered: &Registered) -> String {
    let Registered { size, boards, strangers } = registered;
    let way = match registered.needed() {
        needed if needed <= *size as usize => {
            format!(
                "this board founds the cluster once {needed} boards with its URL have registered ({} so far)",
                boards.len()
            )
        }
        _ => "make a new token with `solder discovery new`".to_owned(),
    };
    format!(
        "{} others have registered with this token, either with another secret than this board's URL has or as etcd members; if \
         they belong to this cluster, start this board with their complete URL; if not, {way}",
        strangers.len()
    )
}
