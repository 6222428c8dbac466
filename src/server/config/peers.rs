//! Resolves how members reach each other: their URLs, certificates and timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::input::{self, Url};
use solder_base::types::{Error, limits};
use solder_node::board::PeerNetwork;
use solder_node::join::JoinUrl;
use solder_node::peer::TlsFiles;

use super::PeerSettings;
use super::error::{ConfigError, ConflictError, ValueError};
use super::reader::{SettingsReader, url_strings};

/// etcd's defaults, used with --initial-cluster.
const DEFAULT_LISTEN_PEER: &str = "http://127.0.0.1:2380";
const DEFAULT_ADVERTISED_PEER: &str = "http://localhost:2380";

type PeerUrlsByName = BTreeMap<String, Vec<String>>;

pub(super) fn settings(
    reader: &mut SettingsReader<'_>,
    name: &str,
    discovery: Option<&JoinUrl>,
) -> Result<PeerSettings, ConfigError> {
    let listen_peer = listen_peer(reader)?;
    let (advertise_peer_urls, initial_cluster) = members(reader, name)?;

    // With a join URL the board generates its own keys, so it needs no certificate files.
    let peer_tls = peer_tls(reader)?;
    if discovery.is_some() && peer_tls.is_some() {
        return Err(ConflictError::DiscoveryWithPeerTls.into());
    }
    if discovery.is_none() && peer_tls.is_none() {
        let member_urls = initial_cluster.values().flatten().cloned();
        let mut urls = url_strings(&listen_peer).into_iter().chain(member_urls);
        if let Some(url) = urls.find(|url| url.starts_with("https:")) {
            return Err(ConflictError::PeerTlsRequired { url }.into());
        }
    }
    let network =
        peer_tls.is_none().then(|| network(&listen_peer, &advertise_peer_urls, discovery));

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

/// Validates the peer listen URLs. They are bound later.
fn listen_peer(reader: &mut SettingsReader<'_>) -> Result<Vec<Url>, ConfigError> {
    const KEY: &str = "listen-peer-urls";
    let urls = reader.urls(KEY)?;
    let addresses = reader.bind_addresses(KEY, &urls)?;
    let pairs = urls.into_iter().zip(addresses);
    Ok(pairs.map(|(url, address)| Url { host: address.ip().to_string(), ..url }).collect())
}

/// Returns this member's peer URLs and the cluster's initial members. --initial-advertise-peer-urls
/// must match this member's URLs in --initial-cluster. If only one of the two flags is set, the
/// other is derived from it.
fn members(
    reader: &mut SettingsReader<'_>,
    name: &str,
) -> Result<(Vec<String>, PeerUrlsByName), ConfigError> {
    const KEY: &str = "initial-advertise-peer-urls";
    let urls = reader.urls(KEY)?;
    if urls.is_empty() {
        return Err(reader.error(KEY, ValueError::NoPeerUrl));
    }
    if let Some(url) = urls.iter().find(|url| url.is_unspecified()) {
        return Err(reader.error(KEY, ValueError::UnspecifiedPeerUrl { url: url.clone() }));
    }
    let cluster = initial_cluster(reader)?;
    if cluster.is_empty() {
        let text: Vec<String> = urls.iter().map(|url| format!("{name}={url}")).collect();
        reader.record_derived(
            "initial-cluster",
            text.join(","),
            "name, initial-advertise-peer-urls",
        );
        return Ok((
            url_strings(&urls),
            PeerUrlsByName::from([(name.to_owned(), url_strings(&urls))]),
        ));
    }
    let Some(listed) = cluster.get(name) else {
        let members = cluster.keys().cloned().collect();
        let error = ValueError::NameNotListed { name: name.into(), members };
        return Err(reader.error("initial-cluster", error));
    };
    let is_same =
        urls.iter().all(|url| listed.contains(url)) && listed.iter().all(|url| urls.contains(url));
    if !is_same && reader.is_explicit(KEY) {
        return Err(reader.error("initial-cluster", ValueError::PeerUrlsDiffer));
    }
    let own = url_strings(if is_same { &urls } else { listed });
    if !is_same {
        reader.record_derived(KEY, own.clone(), "initial-cluster");
    }
    Ok((own, cluster.iter().map(|(name, urls)| (name.clone(), url_strings(urls))).collect()))
}

/// Parses `a=http://x:1,a=http://y:1,b=http://z:1`.
fn initial_cluster(
    reader: &mut SettingsReader<'_>,
) -> Result<BTreeMap<String, Vec<Url>>, ConfigError> {
    const KEY: &str = "initial-cluster";
    let text = reader.text(KEY);
    let mut cluster: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for item in input::split_commas(&text) {
        let malformed = || reader.error(KEY, ValueError::InvalidMember { text: item.into() });
        let (name, url) = item.split_once('=').ok_or_else(malformed)?;
        let (name, url) = (input::unquote(name), input::clean_url(url));
        if name.is_empty() {
            return Err(malformed());
        }
        let url = Url::parse_listen(&url).map_err(|error| reader.error(KEY, error))?;
        if cluster.values().flatten().any(|other| *other == url) {
            return Err(reader.error(KEY, ValueError::DuplicateUrl { url }));
        }
        cluster.entry(name.into()).or_default().push(url);
    }
    Ok(cluster)
}

/// Requires all three files or none. Peers must always present a certificate, so
/// `--peer-client-cert-auth=false` has no effect.
fn peer_tls(reader: &mut SettingsReader<'_>) -> Result<Option<TlsFiles>, ConfigError> {
    const KEYS: [&str; 3] = ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"];
    let requested = reader.parse_bool("peer-client-cert-auth")?;
    let texts = KEYS.map(|key| reader.text(key));
    if let Some(first_missing) = texts.iter().position(String::is_empty) {
        if texts.iter().all(String::is_empty) && !requested {
            return Ok(None);
        }
        return Err(ConflictError::PeerTlsIncomplete { missing: KEYS[first_missing] }.into());
    }
    let path = |index: usize| reader.path(KEYS[index], &texts[index]);
    Ok(Some(TlsFiles { cert: path(0)?, key: path(1)?, trusted_ca: path(2)? }))
}

/// Computes how peers reach this board once it has invited others. It then always uses TLS, and
/// listens on all addresses unless the user set specific ones. A value equal to the default counts
/// as unset, so that a config file that lists every default behaves the same as an empty one.
fn network(listen_peer: &[Url], advertised: &[String], discovery: Option<&JoinUrl>) -> PeerNetwork {
    let to_https = |url: &Url| Url { is_tls: true, ..url.clone() };
    let listen = if url_strings(listen_peer) == [DEFAULT_LISTEN_PEER] {
        vec![Url { is_tls: true, host: "::".into(), port: 2380 }]
    } else {
        listen_peer.iter().map(to_https).collect()
    };
    let fixed = advertised.iter().filter(|url| **url != DEFAULT_ADVERTISED_PEER);
    PeerNetwork {
        listen,
        fixed_urls: fixed.map(|url| url.replacen("http://", "https://", 1)).collect(),
        standalone_listen: listen_peer.to_vec(),
        hints: discovery.map_or_else(Vec::new, JoinUrl::member_hosts),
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
    let duration = |ms: i64| Duration::from_millis(ms as u64);
    Ok((duration(heartbeat), duration(election)))
}
