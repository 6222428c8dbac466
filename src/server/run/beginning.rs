//! Decides how this board starts: from its existing data, as a member of --initial-cluster, or by joining with a URL.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use solder_client::rpc::Condition;
use solder_node::{
    join::{self, Begun, Founding, JoinUrl, Newcomer, Origin, Way},
    member::{self, Claim, Reach, Start, address_outward},
    peer::{BoardTls, PeerUrl, Tls},
};

use super::{
    bootstrap,
    elsewhere::{self, Fate},
    held::Trouble,
    options,
    waiting::Waiting,
};
use crate::config::Settings;

/// Everything that the member needs to run.
pub(super) struct Beginning {
    pub(super) claim: Claim,
    pub(super) options: member::Options,
    /// This board's own keys, if it has joined by a URL or admits others.
    pub(super) trust: Option<BoardTls>,
    pub(super) tls: Option<Tls>,
    /// The URLs on which it listens for peers.
    pub(super) listen: Vec<PeerUrl>,
    /// Set if this board is founding a cluster that the other boards cannot join yet.
    pub(super) founding: Option<Founding>,
    /// Why --discovery is ignored.
    pub(super) ignored: Option<Condition>,
}

/// Prepares the member's startup. Blocks while it waits for other boards. An error is one line that includes the fix.
pub(super) fn of(settings: &Settings, waiting: &Waiting<'_>) -> Result<Beginning, Trouble> {
    let options = options::member_options(settings);
    match &settings.reach {
        Some(reach) => by_keys(settings, options, reach, waiting),
        None => by_files(settings, options, waiting),
    }
}

/// For members of --initial-cluster, which use certificate files or no TLS.
fn by_files(
    settings: &Settings,
    mut options: member::Options,
    waiting: &Waiting<'_>,
) -> Result<Beginning, Trouble> {
    options.start = bootstrap::start(settings, &options, waiting)?;
    let tls = settings.peer_tls.clone().map(Tls::Files);
    // Lock the data directory only now, so that a rejected board leaves no directory behind.
    let claim = member::claim(&settings.data_dir).map_err(|error| error.to_string())?;
    let listen = settings.listen_peer.clone();
    Ok(Beginning { claim, options, trust: None, tls, listen, founding: None, ignored: None })
}

/// For boards that generate their own keys. Falls back to `by_files` if the board has no certificate.
fn by_keys(
    settings: &Settings,
    mut options: member::Options,
    reach: &Reach,
    waiting: &Waiting<'_>,
) -> Result<Beginning, Trouble> {
    let folder = member::tls_dir(&settings.data_dir);
    let url = settings.discovery.as_ref().filter(|url| url.way != Way::Here);
    if url.is_none() && !folder.exists() {
        return by_files(settings, options, waiting);
    }
    let claim = member::claim(&settings.data_dir).map_err(|error| error.to_string())?;
    let mut has_data = member::has_data(&settings.data_dir);
    BoardTls::settle(&folder)?;
    let mut ignored = None;
    if let Some(url) = url.filter(|_| has_data) {
        match elsewhere::decide(settings, url, &claim)? {
            Fate::Serves => {}
            Fate::Joins => has_data = false,
            Fate::Ignores(why) => ignored = Some(why),
        }
    }
    let places = match has_data {
        true if folder.exists() => Origin::of_member(&folder, &options.hardware),
        true => Vec::new(),
        false => Origin::of_blank(&folder, &options.hardware).map(|()| Vec::new())?,
    };
    options.reach.iter_mut().for_each(|reach| reach.hints.extend(places.iter().cloned()));
    if has_data {
        claim.refound(&options).map_err(|error| error.to_string())?;
        options.force_new_cluster = false;
    }
    let mut trust = BoardTls::open(&folder)?;
    let read = |tls: &Option<BoardTls>| match tls {
        Some(tls) => Founding::read(&folder, tls, &options.hardware, reach.port()),
        None => Ok(None),
    };
    let mut founding = read(&trust)?;
    if let Some(url) = url.filter(|_| !has_data && founding.is_none()) {
        let mut tls = BoardTls::make(&folder)?;
        let begun =
            join((settings, waiting), url, reach, &options, &folder, &mut tls).map_err(Trouble::lasting)?;
        options.replaces.clone_from(&settings.replaces);
        (options.name, options.peer_urls, options.start) = (begun.name, begun.peer_urls, begun.start);
        options.reach.iter_mut().for_each(|reach| reach.hints.extend(begun.hints.iter().cloned()));
        trust = Some(tls);
        founding = read(&trust)?;
    }
    if let (Some(founding), Some(tls)) = (&founding, &mut trust) {
        // A crash may have interrupted the founding before this step.
        tls.found()?;
        options.start = Start::Formed(founding.formation.clone());
        options.peer_urls = reach.urls(address_outward().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    }
    if !trust.as_ref().is_some_and(BoardTls::has_certificate) {
        drop(claim);
        return Ok(Beginning { ignored, ..by_files(settings, options, waiting)? });
    }
    options.goes_by_keys = true;
    let (tls, listen) = (Some(Tls::Board(folder)), reach.listen.clone());
    Ok(Beginning { claim, options, trust, tls, listen, founding, ignored })
}

fn join(
    (settings, waiting): (&Settings, &Waiting<'_>),
    url: &JoinUrl,
    reach: &Reach,
    options: &member::Options,
    folder: &Path,
    tls: &mut BoardTls,
) -> Result<Begun, String> {
    if url.is_open {
        log::warn!(
            "the URL of --discovery has no secret after a #, so anyone who has seen it on the network can join this cluster; \
             `solder discovery new` makes a URL with a secret"
        );
    }
    // With --replace, the old member keeps its name until it is replaced. Until then, this board adds a suffix.
    let (name, is_default_name) = match &settings.replaces {
        Some(name) if settings.is_default_name || settings.name == *name => (name, true),
        Some(name) => {
            return Err(format!(
                "both --name={} and --replace={name}: a board that takes the place of another gets its name, so leave out --name",
                settings.name
            ));
        }
        None => (&settings.name, settings.is_default_name),
    };
    let newcomer = Newcomer {
        url,
        name,
        is_default_name,
        reach,
        client_urls: &settings.advertise_client_urls,
        hardware: &options.hardware,
        folder,
        waits: &|why| waiting.say(why),
    };
    waiting.during(join::begin(newcomer, tls))
}
