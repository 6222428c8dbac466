//! Resolves how members reach each other: their URLs, certificates and timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::input::{self, Url};
use solder_base::types::{Error, limits};
use solder_datadir::board::PeerNetwork;
use solder_join::JoinUrl;
use solder_peer::Tls;

use crate::error::{ConfigError, ConflictError, ValueError};
use crate::reader::{SettingsReader, url_strings};
use crate::{Dialect, PeerSettings, tls};

/// etcd's defaults, used with --initial-cluster.
const DEFAULT_LISTEN_PEER: &str = "http://127.0.0.1:2380";
const DEFAULT_ADVERTISED_PEER: &str = "http://localhost:2380";
const DEFAULT_PEER_PORT: u16 = 2380;

const ADVERTISE_KEY: &str = "initial-advertise-peer-urls";

type PeerUrlsByName = BTreeMap<String, Vec<String>>;

pub(crate) fn settings(
    reader: &mut SettingsReader<'_>,
    name: &str,
    discovery: Option<&JoinUrl>,
    uses_board_keys: bool,
) -> Result<PeerSettings, ConfigError> {
    let listen_peer = listen_peer(reader)?;
    let (advertise_peer_urls, initial_cluster) = members(reader, name)?;

    // With a join URL the board generates its own keys, so it needs no certificate files.
    let peer_tls = tls::peer_tls(reader, &listen_peer)?;
    if discovery.is_some() && peer_tls == Some(Tls::SelfSigned) {
        return Err(ConflictError::Exclusive { key: "peer-auto-tls", other: "discovery" }.into());
    }
    if discovery.is_some() && peer_tls.is_some() {
        return Err(ConflictError::DiscoveryWithPeerTls.into());
    }
    if !uses_board_keys && peer_tls.is_none() {
        reject_https(&url_strings(&listen_peer))?;

        // A board that starts alone gets its keys with its first invitation.
        let may_invite = reader.raw.dialect == Dialect::Solder
            && !has_other_members(reader, initial_cluster.len());
        if !may_invite {
            for urls in initial_cluster.values() {
                reject_https(urls)?;
            }
        }
    }

    // A board with certificate files or --peer-auto-tls does not use invitations.
    let network = match peer_tls {
        Some(_) => None,
        None => Some(network(&listen_peer, &advertise_peer_urls, discovery)),
    };

    let (heartbeat_interval, election_timeout) = intervals(reader)?;
    let has_explicit_timeouts =
        reader.is_explicit("heartbeat-interval") || reader.is_explicit("election-timeout");

    Ok(PeerSettings {
        listen_peer,
        advertise_peer_urls,
        initial_cluster,
        peer_tls,
        network,
        heartbeat_interval,
        election_timeout,
        has_explicit_timeouts,
    })
}

/// `listed` is the number of members in --initial-cluster.
fn has_other_members(reader: &SettingsReader<'_>, listed: usize) -> bool {
    listed > 1 || !reader.is_empty("discovery-token")
}

/// Checks the peer URLs of a member that has no certificate.
fn reject_https(urls: &[String]) -> Result<(), ConflictError> {
    match urls.iter().find(|url| url.starts_with("https:")) {
        Some(url) => Err(ConflictError::PeerTlsRequired { url: url.clone() }),
        None => Ok(()),
    }
}

/// Returns the peer listen URLs, with IP addresses as their hosts. They are bound later.
fn listen_peer(reader: &mut SettingsReader<'_>) -> Result<Vec<Url>, ConfigError> {
    const KEY: &str = "listen-peer-urls";
    let mut urls = reader.urls(KEY)?;
    let addresses = reader.bind_addresses(KEY, &urls)?;

    for (url, address) in urls.iter_mut().zip(addresses) {
        url.host = address.ip().to_string();
    }
    Ok(urls)
}

/// Returns this member's peer URLs and the cluster's initial members. --initial-advertise-peer-urls
/// must match this member's URLs in --initial-cluster. If only one of the two flags is set, the
/// other is derived from it.
fn members(
    reader: &mut SettingsReader<'_>,
    name: &str,
) -> Result<(Vec<String>, PeerUrlsByName), ConfigError> {
    let advertised = advertised_urls(reader)?;
    let mut own_urls = url_strings(&advertised);

    let cluster = initial_cluster(reader)?;
    // Containers of a single member often advertise 0.0.0.0, which nobody has to connect to.
    if has_other_members(reader, cluster.len())
        && let Some(url) = advertised.iter().find(|url| url.is_unspecified())
    {
        let error = ValueError::UnspecifiedPeerUrl { url: url.clone() };
        return Err(reader.error(ADVERTISE_KEY, error));
    }

    if cluster.is_empty() {
        let entries: Vec<String> = own_urls.iter().map(|url| format!("{name}={url}")).collect();
        let origin = "name, initial-advertise-peer-urls";
        reader.record_derived("initial-cluster", entries.join(","), origin);

        let members = PeerUrlsByName::from([(name.to_owned(), own_urls.clone())]);
        return Ok((own_urls, members));
    }

    let Some(listed) = cluster.get(name) else {
        let members = cluster.keys().cloned().collect();
        let error = ValueError::NameNotListed { name: name.into(), members };
        return Err(reader.error("initial-cluster", error));
    };
    if !has_same_urls(&advertised, listed) {
        if reader.is_explicit(ADVERTISE_KEY) {
            return Err(reader.error("initial-cluster", ValueError::PeerUrlsDiffer));
        }
        own_urls = url_strings(listed);
        reader.record_derived(ADVERTISE_KEY, own_urls.clone(), "initial-cluster");
    }

    let members = cluster.into_iter().map(|(name, urls)| (name, url_strings(&urls))).collect();
    Ok((own_urls, members))
}

fn advertised_urls(reader: &mut SettingsReader<'_>) -> Result<Vec<Url>, ConfigError> {
    let urls = reader.urls(ADVERTISE_KEY)?;
    if urls.is_empty() {
        return Err(reader.error(ADVERTISE_KEY, ValueError::NoPeerUrl));
    }
    Ok(urls)
}

/// Compares two lists, ignoring their order.
fn has_same_urls(left: &[Url], right: &[Url]) -> bool {
    left.iter().all(|url| right.contains(url)) && right.iter().all(|url| left.contains(url))
}

/// Parses `a=http://x:1,a=http://y:1,b=http://z:1`.
fn initial_cluster(
    reader: &mut SettingsReader<'_>,
) -> Result<BTreeMap<String, Vec<Url>>, ConfigError> {
    const KEY: &str = "initial-cluster";
    let text = reader.text(KEY);

    let mut cluster: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for item in input::split_commas(&text) {
        let (name, url) = parse_member(item).map_err(|error| reader.error(KEY, error))?;
        if cluster.values().flatten().any(|other| *other == url) {
            return Err(reader.error(KEY, ValueError::DuplicateUrl { url: url.to_string() }));
        }
        cluster.entry(name.into()).or_default().push(url);
    }
    Ok(cluster)
}

/// Parses `NAME=URL`.
fn parse_member(text: &str) -> Result<(&str, Url), ValueError> {
    let malformed = || ValueError::InvalidMember { text: text.into() };
    let (name, url) = text.split_once('=').ok_or_else(malformed)?;

    let name = input::unquote(name);
    if name.is_empty() {
        return Err(malformed());
    }

    let url = Url::parse_listen(&input::clean_url(url))?;
    Ok((name, url))
}

/// Computes how peers reach this board once it has invited others. It then always uses TLS, and
/// listens on all addresses unless the user set specific ones. A value equal to the default counts
/// as unset, so that a config file that lists every default behaves the same as an empty one.
fn network(listen_peer: &[Url], advertised: &[String], discovery: Option<&JoinUrl>) -> PeerNetwork {
    let listen = if url_strings(listen_peer) == [DEFAULT_LISTEN_PEER] {
        vec![Url { is_tls: true, host: "::".into(), port: DEFAULT_PEER_PORT }]
    } else {
        listen_peer.iter().map(|url| Url { is_tls: true, ..url.clone() }).collect()
    };

    let fixed_urls = advertised
        .iter()
        .filter(|url| **url != DEFAULT_ADVERTISED_PEER)
        .filter(|url| !Url::parse(url).is_ok_and(|url| url.is_unspecified()))
        .map(|url| url.replacen("http://", "https://", 1))
        .collect();

    PeerNetwork {
        listen,
        fixed_urls,
        standalone_listen: listen_peer.to_vec(),
        hints: discovery.map(JoinUrl::member_hosts).unwrap_or_default(),
        is_announced: discovery.is_some_and(JoinUrl::uses_mdns),
    }
}

/// Returns the heartbeat interval and the election timeout.
fn intervals(reader: &mut SettingsReader<'_>) -> Result<(Duration, Duration), ConfigError> {
    let heartbeat = reader.milliseconds("heartbeat-interval", limits::ELECTION_MS_MAX.into())?;
    let election = reader.milliseconds("election-timeout", limits::ELECTION_MS_MAX.into())?;

    if election < i64::from(limits::ELECTION_HEARTBEATS_MIN) * heartbeat {
        let error = Error::BadTimeouts { heartbeat: heartbeat as u32, election: election as u32 };
        return Err(ConflictError::Timeouts(error).into());
    }

    Ok((Duration::from_millis(heartbeat as u64), Duration::from_millis(election as u64)))
}
