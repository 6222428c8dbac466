//! Queries the state of the cluster's boards before a recovery. It uses the peer protocol, which
//! needs no quorum and no access token.
//!
//! `solder recover` makes this board a cluster of its own, so it must first know whether other
//! boards are running and have newer data. The prober connects with this board's TLS keys, gets the
//! member list from the local server, and then contacts each member. A member responds with a
//! `Greeting`: its ID (`from`), its cluster, its last log entry, and whether it has a leader.

use std::time::{Duration, SystemTime};

use solder_base::signal::join_all;
use solder_base::system::act_as_owner;
use solder_base::types::MemberRow;
use solder_cluster::board;
use solder_config::Settings;
use solder_peer::{
    ExchangeError, Greeting, ListedMember, MemberListClient, PeerUrl, Tls, TlsIdentity,
};
use solder_process::{CliError, CliResult};

use crate::survey::members::display_name;

const TIMEOUT: Duration = Duration::from_secs(3);

pub struct Prober {
    client: MemberListClient,
    own_urls: Vec<PeerUrl>,
    /// Whether this board has the CA key. `None` if the cluster was set up with `--initial-cluster`
    /// and has no CA of its own.
    pub has_ca_key: Option<bool>,
}

pub struct ClusterProbe {
    pub own: Greeting,
    pub is_voter: bool,
    pub has_invitations: bool,
    pub others: Vec<ProbedBoard>,
}

pub struct ProbedBoard {
    pub name: String,
    pub is_voter: bool,
    pub state: Result<Greeting, ProbeError>,
}

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error(transparent)]
    Exchange(ExchangeError),
    #[error("another board has its address")]
    WrongBoard,
}

impl Prober {
    pub fn new(settings: &Settings) -> CliResult<Prober> {
        let dir = &settings.data_dir;
        let owner = act_as_owner(dir).map_err(|error| CliError::file(dir, &error))?;
        let tls_dir = board::tls_dir(dir);
        let keys = TlsIdentity::open(&tls_dir)?.filter(|keys| keys.has_certificate());

        // Connect as the server does: with the certificate from the cluster's own CA if the board
        // has one, and otherwise with etcd-style peer URLs and certificate files.
        let peers = &settings.peers;
        let (tls, mut own_urls) = match &peers.network {
            Some(network) if keys.is_some() => (Some(Tls::Board(tls_dir)), network.listen.clone()),
            _ => {
                // The certificate files are not in the data directory.
                drop(owner);
                let mut urls = parse_urls(&peers.advertise_peer_urls);
                urls.extend_from_slice(&peers.listen_peer);
                (peers.peer_tls.clone(), urls)
            }
        };
        // A server that listens on all addresses (`0.0.0.0` or `[::]`) is reachable by loopback.
        for url in own_urls.iter_mut().filter(|url| url.is_unspecified()) {
            url.host = "localhost".to_owned();
        }

        let has_ca_key = keys.map(|keys| keys.has_ca_key());
        Ok(Prober { client: MemberListClient::new(tls, SystemTime::now)?, own_urls, has_ca_key })
    }

    /// Fails if this board's own server does not respond.
    pub async fn probe(&self) -> Result<ClusterProbe, ExchangeError> {
        let response = self.client.probe(&self.own_urls, TIMEOUT).await?;
        let own = response.greeting;
        let members = response.list.members;
        let is_voter = members.iter().any(|member| member.id == own.from && !member.is_learner);

        let others =
            members.iter().filter(|peer| peer.id != own.from).map(|peer| self.probe_member(peer));
        let has_invitations = self.has_ca_key.is_some();
        Ok(ClusterProbe { own, is_voter, has_invitations, others: join_all(others).await })
    }

    async fn probe_member(&self, member: &ListedMember) -> ProbedBoard {
        let row = MemberRow::decode(&member.row).unwrap_or_default();
        let state = match self.client.probe(&parse_urls(&row.peer_urls), TIMEOUT).await {
            Ok(response) if response.greeting.from == member.id => Ok(response.greeting),
            Ok(_) => Err(ProbeError::WrongBoard),
            Err(error) => Err(ProbeError::Exchange(error)),
        };

        let name = display_name(member.id, &row);
        ProbedBoard { name, is_voter: !member.is_learner, state }
    }
}

pub(crate) fn parse_urls(urls: &[String]) -> Vec<PeerUrl> {
    urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).collect()
}
