//! Queries the state of the cluster's boards before a recovery. It uses the peer protocol, which
//! needs no quorum and no access token.
//!
//! `solder recover` makes this board a cluster of its own, so it must first know whether other
//! boards are running and have newer data. The prober connects with this board's TLS keys, gets the
//! member list from the local server or from its data, and then contacts each member. A member
//! responds with a `Greeting`: its ID (`from`), its cluster, its last log entry, and whether it has
//! a leader.

use std::time::{Duration, SystemTime};

use solder_base::signal::join_all;
use solder_base::system::act_as_owner;
use solder_base::types::{ClusterId, EntryId, MemberRow, NodeId};
use solder_cli_base::{CliError, CliResult};
use solder_config::Settings;
use solder_datadir::board;
use solder_datadir::offline::Predecessor;
use solder_peer::{ExchangeError, Greeting, MemberListClient, PeerUrl, Tls, TlsIdentity};

use crate::survey::members::display_name;

const TIMEOUT: Duration = Duration::from_secs(3);

pub struct Prober {
    client: MemberListClient,
    own_urls: Vec<PeerUrl>,
    has_ca_key: Option<bool>,
}

pub struct ClusterProbe {
    pub own: OwnState,
    /// Whether this board has the CA key. `None` if the cluster was set up with `--initial-cluster`
    /// and has no CA of its own.
    pub has_ca_key: Option<bool>,
    pub others: Vec<ProbedBoard>,
}

pub struct OwnState {
    pub cluster: ClusterId,
    /// The last entry of this board's log.
    pub last: EntryId,
    pub is_voter: bool,
    pub has_leader: bool,
}

pub struct ProbedBoard {
    id: NodeId,
    urls: Vec<PeerUrl>,
    pub name: String,
    pub is_voter: bool,
    pub state: Result<Greeting, ProbeError>,
}

impl ProbedBoard {
    fn new(id: NodeId, row: &MemberRow, is_voter: bool) -> ProbedBoard {
        let (urls, name) = (parse_urls(&row.peer_urls), display_name(id, row));
        ProbedBoard { id, urls, name, is_voter, state: Err(ProbeError::NotAsked) }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    #[error(transparent)]
    Exchange(ExchangeError),
    #[error("another board has its address")]
    WrongBoard,
    #[error("not asked yet")]
    NotAsked,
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
    pub async fn probe_running(&self) -> Result<ClusterProbe, ExchangeError> {
        let response = self.client.probe(&self.own_urls, TIMEOUT).await?;
        let Greeting { cluster, from, has_leader, memory, .. } = response.greeting;

        let mut own = OwnState { cluster, last: memory.last, is_voter: false, has_leader };
        let mut others = Vec::new();
        for member in response.list.members {
            if member.id == from {
                own.is_voter = !member.is_learner;
            } else {
                let row = MemberRow::decode(&member.row).unwrap_or_default();
                others.push(ProbedBoard::new(member.id, &row, !member.is_learner));
            }
        }
        Ok(self.probe(own, others).await)
    }

    /// Probes the members that are listed in the data of this board, whose ID is `own_id`.
    pub async fn probe_from(&self, data: &Predecessor, own_id: NodeId) -> ClusterProbe {
        let is_voter = |id| data.membership.voters.contains(&id);
        let own = OwnState {
            cluster: data.cluster.id,
            last: data.applied,
            is_voter: is_voter(own_id),
            has_leader: false,
        };

        let mut others = Vec::new();
        for id in data.membership.members().filter(|&id| id != own_id) {
            let row = data.cluster.members().find(|(listed, _)| *listed == id);
            let row = row.map(|(_, row)| row.clone()).unwrap_or_default();
            others.push(ProbedBoard::new(id, &row, is_voter(id)));
        }
        self.probe(own, others).await
    }

    async fn probe(&self, own: OwnState, others: Vec<ProbedBoard>) -> ClusterProbe {
        let mut probe = ClusterProbe { own, has_ca_key: self.has_ca_key, others };
        self.probe_others(&mut probe).await;
        probe
    }

    pub async fn probe_others(&self, probe: &mut ClusterProbe) {
        let ask = async |board: &mut ProbedBoard| {
            board.state = match self.client.probe(&board.urls, TIMEOUT).await {
                Ok(response) if response.greeting.from == board.id => Ok(response.greeting),
                Ok(_) => Err(ProbeError::WrongBoard),
                Err(error) => Err(ProbeError::Exchange(error)),
            };
        };
        join_all(probe.others.iter_mut().map(ask)).await;
    }
}

pub(crate) fn parse_urls(urls: &[String]) -> Vec<PeerUrl> {
    urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).collect()
}
