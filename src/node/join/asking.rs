//! Sends join requests to candidate members, one at a time. Members may redirect to others, which are tried too.
//!
//! ```text
//!   candidates --connect; start the next after STAGGER--> the first to connect gets the join request
//!                 |                                         Welcome or Refused: done
//!                 '-- failed: record the error              Later or Elsewhere: try the next candidate
//! ```
//!
//! - A dead member delays the search by `STAGGER`, not by a whole connect timeout.
//! - Only one join request is in flight, because two members that admit the same board concurrently would conflict.

use std::{
    collections::VecDeque,
    future::poll_fn,
    net::{IpAddr, Ipv4Addr},
    task::Poll,
    time::Duration,
};

use solder_base::{
    signal::within,
    types::{Command, MemberRow, NodeId},
};

use super::{Begun, Newcomer, newcomer::Joining};
use crate::{
    member::{Start, address_outward, can_be_told},
    peer::{
        BoardTls, JoinAnswer, JoinError, JoinRequest, Joiner, LocalBoxFuture, MemberList, Pass, PeerUrl,
        Reached,
    },
};

/// Timeout for a member's response. The member waits for a Raft commit, and possibly for boards that asked earlier.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Delay before the next candidate is tried in parallel. It is longer than a successful connect takes.
const STAGGER: Duration = Duration::from_millis(250);

/// The most candidates in one search. It bounds chains of redirects, and is enough for a cluster.
const ASKED_MAX: usize = 64;

/// The most member URLs to keep as hints. A few are enough, because the first member that responds lists the others.
const HINTS_MAX: usize = 16;

/// The error if members redirect to each other and none of them can sign a certificate.
const NO_KEY: &str = "no reachable voter has the CA key";

/// A candidate URL at which a member may be listening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) url: PeerUrl,
    /// The URL was guessed, not given. A failure to connect to it is not reported to the user.
    pub(super) is_guess: bool,
}

impl Place {
    pub(super) fn told(url: PeerUrl) -> Place {
        Place { url, is_guess: false }
    }

    pub(super) fn guessed(url: PeerUrl) -> Place {
        Place { url, is_guess: true }
    }
}

/// The errors collected by a search in which no member admitted this board.
#[derive(Debug, Default)]
pub(super) struct Nobody {
    /// One line for each member that cannot be reached, or may admit the board later.
    pub(super) troubles: Vec<String>,
    /// Errors of guessed peers that do not trust this board: they may belong to other clusters.
    pub(super) strangers: Vec<String>,
    /// The first trust error of a peer whose URL was given. The peer may be an impostor, or a member that lags behind.
    pub(super) distrust: Option<String>,
    /// A member redirected this board to other members.
    is_sent_on: bool,
    /// A member may admit the board later.
    may_later: bool,
}

type Connecting<'a> = LocalBoxFuture<'a, (Place, Result<Reached, JoinError>)>;

/// The state of one pass over the candidates.
struct Search<'a> {
    newcomer: &'a Newcomer<'a>,
    joiner: &'a Joiner,
    pass: Pass,
    tls: &'a mut BoardTls,
    /// The candidates that were not tried yet.
    ahead: VecDeque<Place>,
    tried: Vec<PeerUrl>,
    connecting: Vec<Connecting<'a>>,
    nobody: Nobody,
}

impl Joining<'_> {
    /// Tries the candidates in turn until a member admits this board. The outer error means that an authenticated
    /// member rejected the board permanently.
    pub(super) async fn ask(
        &self,
        places: Vec<Place>,
        tls: &mut BoardTls,
    ) -> Result<Result<Begun, Nobody>, String> {
        let url = self.newcomer.url;
        let mut search = Search {
            newcomer: self.newcomer,
            joiner: &self.joiner,
            pass: Pass { token: url.token.clone(), secret: url.secret, pin: url.pin().cloned() },
            tls,
            ahead: places.into(),
            tried: Vec::new(),
            connecting: Vec::new(),
            nobody: Nobody::default(),
        };
        loop {
            if search.connecting.is_empty() && !search.connect_next() {
                return Ok(Err(search.nobody));
            }
            match within(STAGGER, first(&mut search.connecting)).await {
                None => {
                    search.connect_next();
                }
                Some((place, Err(error))) => {
                    search.nobody.note(&place, &error);
                    search.connect_next();
                }
                Some((place, Ok(reached))) => {
                    if let Some(begun) = search.ask(&place, reached).await? {
                        return Ok(Ok(begun));
                    }
                }
            }
        }
    }
}

impl Search<'_> {
    /// Starts connecting to the next untried candidate. Returns false if none is left.
    fn connect_next(&mut self) -> bool {
        while let Some(place) = self.ahead.pop_front().filter(|_| self.tried.len() < ASKED_MAX) {
            if !self.tried.contains(&place.url) {
                self.tried.push(place.url.clone());
                let joiner = self.joiner;
                self.connecting.push(Box::pin(async move {
                    let reached = joiner.reach(&place.url).await;
                    (place, reached)
                }));
                return true;
            }
        }
        false
    }

    /// Sends the join request. Returns `None` if the search should continue with other candidates.
    async fn ask(&mut self, place: &Place, reached: Reached) -> Result<Option<Begun>, String> {
        let url = &place.url;
        let Some(request) = self.request(&reached) else {
            let why = "this board has no address at which other members could connect to it";
            self.nobody.troubles.push(format!("{url}: {why}"));
            return Ok(None);
        };
        match self.joiner.join(reached, &self.pass, &request, ANSWER_MAX).await {
            Ok(JoinAnswer::Welcome { cluster, member, name, ca, certificate, member_list }) => {
                // From here on this board is a member.
                self.tls.keep(&ca, &certificate)?;
                log::info!("admitted by {url}, as {name}, member {member} of cluster {cluster}");
                let start = Start::Join { cluster, member };
                let hints = member_hints(url, &member_list, member);
                return Ok(Some(Begun { name, peer_urls: request.peer_urls, start, hints }));
            }
            // The member has proven that it knows the secret, so it speaks for the cluster.
            Ok(JoinAnswer::Refused { why }) => return Err(why),
            Ok(JoinAnswer::Elsewhere { urls }) => {
                let urls = urls.iter().filter_map(|url| PeerUrl::parse(url).ok());
                self.ahead.extend(urls.map(Place::told));
                self.nobody.is_sent_on = true;
            }
            Ok(JoinAnswer::Later { why }) => {
                self.nobody.may_later = true;
                self.nobody.troubles.push(format!("{url}: {why}"));
            }
            Err(error) => self.nobody.note(place, &error),
        }
        Ok(None)
    }

    /// Builds the join request, with this board's address as the connected member sees it.
    fn request(&self, reached: &Reached) -> Option<JoinRequest> {
        let newcomer = self.newcomer;
        let seen = reached.seen_as().filter(|address| !address.is_loopback() && can_be_told(address));
        let seen = seen.or_else(address_outward);
        let home = newcomer.reach.is_settled().then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));
        Some(JoinRequest {
            name: newcomer.name.into(),
            is_default_name: newcomer.is_default_name,
            suffix: newcomer.hardware.digits(),
            public_key: self.tls.public_key(),
            peer_urls: newcomer.reach.urls(seen.or(home)?),
            client_urls: newcomer.client_urls.to_vec(),
            board: newcomer.hardware.mark(newcomer.reach.port()),
            level: Command::level_known(),
        })
    }
}

impl Nobody {
    fn note(&mut self, place: &Place, error: &JoinError) {
        match error {
            JoinError::Unreachable(_) if place.is_guess => log::debug!("asking to join: {error}"),
            JoinError::Unreachable(_) => self.troubles.push(error.to_string()),
            // A guessed peer may belong to another cluster.
            _ if place.is_guess => self.strangers.push(error.to_string()),
            _ if self.distrust.is_none() => self.distrust = Some(error.to_string()),
            _ => {}
        }
    }

    /// Joins all errors into one line. The line is empty if there were no candidates.
    pub(super) fn explain(self) -> String {
        let is_in_circles = self.is_sent_on && !self.may_later;
        let keyless = is_in_circles.then(|| NO_KEY.to_owned());
        let all = self.troubles.into_iter().chain(self.strangers).chain(self.distrust).chain(keyless);
        all.collect::<Vec<_>>().join("; ")
    }
}

/// Returns the peer URLs of the member that admitted this board and of some other members.
fn member_hints(by: &PeerUrl, list: &MemberList, me: NodeId) -> Vec<PeerUrl> {
    let others = list.members.iter().filter(|entry| entry.id != me);
    let rows = others.filter_map(|entry| MemberRow::decode(&entry.row).ok());
    let urls = rows.flat_map(|row| row.peer_urls).filter_map(|url| PeerUrl::parse(&url).ok());
    let mut hints: Vec<PeerUrl> = [by.clone()].into_iter().chain(urls.take(HINTS_MAX)).collect();
    hints.dedup();
    hints
}

/// Returns the connection attempt that ends first, and removes it.
async fn first(connecting: &mut Vec<Connecting<'_>>) -> (Place, Result<Reached, JoinError>) {
    poll_fn(|context| {
        for index in 0..connecting.len() {
            if let Poll::Ready(ended) = connecting[index].as_mut().poll(context) {
                drop(connecting.remove(index));
                return Poll::Ready(ended);
            }
        }
        Poll::Pending
    })
    .await
}
