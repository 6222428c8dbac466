//! The retry loop that gets a member ID for a board without data. Joining through a discovery service is in
//! `discovery`.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use async_io::Timer;
use solder_base::logging::Reminder;

use super::{
    JoinUrl, Origin, Way,
    asking::{Nobody, Place},
    callers::Callers,
    service::Service,
};
use crate::{
    mdns,
    member::{Hardware, Reach, Start, addresses_towards_neighbours},
    peer::{BoardTls, Joiner, PeerUrl},
};

/// The initial and the later retry delay. The first is short, so that boards that are powered on together form a
/// cluster quickly.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(2)];

/// A board that wants to become a member.
pub struct Newcomer<'a> {
    pub url: &'a JoinUrl,
    pub name: &'a str,
    /// The name is a default, so the cluster may change it.
    pub is_default_name: bool,
    pub reach: &'a Reach,
    pub client_urls: &'a [String],
    pub hardware: &'a Hardware,
    /// The directory that holds the board's keys.
    pub folder: &'a Path,
    /// Called after each failed attempt with a description of what the board is waiting for.
    pub waits: &'a dyn Fn(&str),
}

/// The result of a successful join: what the new member needs to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Begun {
    pub name: String,
    pub peer_urls: Vec<String>,
    pub start: Start,
    /// Peer URLs of members at admission. The board knows no other member until one connects to it.
    pub hints: Vec<PeerUrl>,
}

/// Retries until this board has a member ID or hits a permanent error. The error is one line that says what happened
/// and what to do.
pub async fn begin(newcomer: Newcomer<'_>, tls: &mut BoardTls) -> Result<Begun, String> {
    let service = match &newcomer.url.way {
        Way::Service { hosts } => Some(Service::new(hosts, newcomer.url)),
        _ => None,
    };
    let origin = Origin::open(newcomer.folder, newcomer.hardware)?;
    let callers = match newcomer.url.way {
        Way::Members { .. } => Callers::hear(newcomer.reach),
        _ => Callers::default(),
    };
    let mut joining = Joining { service, joiner: Joiner::new()?, newcomer: &newcomer, origin, callers };
    let (begun, mut reminder) = (Instant::now(), Reminder::after(PAUSES[1]));
    loop {
        let (wait, why) = match joining.round(tls).await? {
            Round::Done(begun) => return Ok(begun),
            Round::Wait(wait, why) => (wait, why),
        };
        (newcomer.waits)(&why);
        let waited = begun.elapsed();
        if reminder.is_due(wait, waited) {
            log::warn!("waiting to join the cluster{}: {why}", so_long(waited));
        }
        let is_early = waited < 10 * PAUSES[1];
        Timer::after(PAUSES[usize::from(!is_early)]).await;
    }
}

/// Formats the time waited for a log message. Returns an empty string during the first minute.
fn so_long(waited: Duration) -> String {
    match waited.as_secs() / 60 {
        0 => String::new(),
        minutes @ 1..120 => format!(", for {minutes} min now"),
        minutes => format!(", for {} h now", minutes / 60),
    }
}

/// The state that is kept between join attempts.
pub(super) struct Joining<'a> {
    pub(super) newcomer: &'a Newcomer<'a>,
    /// Set if the URL names a discovery service.
    pub(super) service: Option<Service<'a>>,
    pub(super) joiner: Joiner,
    pub(super) origin: Origin,
    callers: Callers,
}

/// The result of one attempt.
pub(super) enum Round {
    Done(Begun),
    /// The attempt must be retried. Holds what the board is waiting for, and an explanation for the user.
    Wait(Wait, String),
}

/// What the board is waiting for.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Wait {
    Network,
    Service,
    Strangers,
    Founder,
    Members,
}

/// Advice for the first board of a cluster, if it has lost its data and was given its own invitation.
const ONLY_HERE: &str = "the URL names only this board, which has no data: if its cluster has other members, one of them \
     usually connects within minutes; if none does, run `solder invite` on one of them, and use that URL here";

pub(super) const NO_ADDRESS: &str = "this board has no network address yet";

impl Joining<'_> {
    async fn round(&mut self, tls: &mut BoardTls) -> Result<Round, String> {
        match &self.newcomer.url.way {
            Way::Service { .. } => self.by_service(tls).await,
            Way::Members { hosts, .. } => {
                let others = hosts.iter().filter(|url| !self.callers.is_own(url)).cloned();
                let mut places: Vec<Place> = others.map(Place::told).collect();
                places.extend(self.callers.places());
                let advice = if places.is_empty() {
                    ONLY_HERE
                } else {
                    "check that boards of the cluster are running and in this network"
                };
                Ok(match self.by_members(places, tls).await? {
                    Round::Wait(wait, why) => Round::Wait(wait, format!("{why}; {advice}")),
                    done => done,
                })
            }
            Way::Neighbours { .. } => self.by_neighbours(tls).await,
            Way::Here => Err("--discovery=mdns names no cluster to join".into()),
        }
    }

    async fn by_neighbours(&self, tls: &mut BoardTls) -> Result<Round, String> {
        let from = addresses_towards_neighbours();
        if from.is_empty() {
            return Ok(Round::Wait(Wait::Network, NO_ADDRESS.into()));
        }
        match mdns::browse(&from).await {
            Ok(found) if found.is_empty() => {
                Ok(Round::Wait(Wait::Members, "no member in this network answers by mDNS".into()))
            }
            Ok(found) => {
                // Any host can claim by mDNS to be a member.
                let places = found.into_iter().map(PeerUrl::at).map(Place::guessed).collect();
                self.by_members(places, tls).await
            }
            Err(error) => {
                let why = format!("cannot search the local network by mDNS: {error}");
                Ok(Round::Wait(Wait::Network, why))
            }
        }
    }

    pub(super) async fn by_members(&self, places: Vec<Place>, tls: &mut BoardTls) -> Result<Round, String> {
        let nobody = match self.ask(places, tls).await? {
            Ok(begun) => return Ok(Round::Done(begun)),
            Err(nobody) => nobody,
        };
        let are_others_silent = nobody.troubles.is_empty() && nobody.strangers.is_empty();
        match nobody {
            // A trust error is fatal only if no other candidate could still admit this board.
            Nobody { distrust: Some(why), .. } if are_others_silent => Err(why),
            nobody => {
                let why = nobody.explain();
                let why = if why.is_empty() { "no member's address is known yet".to_owned() } else { why };
                Ok(Round::Wait(Wait::Members, why))
            }
        }
    }
}
