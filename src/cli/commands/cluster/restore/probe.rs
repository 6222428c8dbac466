//! Queries the state of the cluster's boards before a recovery. It uses the peer protocol, which
//! needs no quorum and no access token.

use std::time::{Duration, SystemTime};

use solder_base::signal::join_all;
use solder_base::types::MemberRow;
use solder_node::member;
use solder_node::peer::{
    Greeting, ListedMember, MemberList, MemberListClient, PeerUrl, Tls, TlsIdentity,
};
use solder_server::config::Settings;

const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Prober {
    client: MemberListClient,
    own_urls: Vec<PeerUrl>,
    /// Whether this board has the CA key. `None` if the cluster was set up with `--initial-cluster`
    /// and has no CA of its own.
    pub(super) has_ca_key: Option<bool>,
}

pub(super) struct ClusterProbe {
    pub(super) own: Greeting,
    pub(super) is_voter: bool,
    pub(super) others: Vec<ProbedBoard>,
}

pub(super) struct ProbedBoard {
    pub(super) name: String,
    pub(super) is_voter: bool,
    /// The board's peer greeting, or the reason why the probe failed.
    pub(super) state: Result<Greeting, String>,
}

impl Prober {
    pub(super) fn new(settings: &Settings) -> Result<Prober, String> {
        let tls_dir = member::tls_dir(&settings.data_dir);
        let keys = TlsIdentity::open(&tls_dir)?.filter(|keys| keys.has_certificate());
        let (tls, mut own_urls) = match settings.network.as_ref().filter(|_| keys.is_some()) {
            Some(network) => (Some(Tls::Board(tls_dir)), network.listen.clone()),
            None => (
                settings.peer_tls.clone().map(Tls::Files),
                [parse_urls(&settings.advertise_peer_urls), settings.listen_peer.clone()].concat(),
            ),
        };
        for url in own_urls.iter_mut().filter(|url| url.is_unspecified()) {
            url.host = "localhost".to_owned();
        }
        let has_ca_key = keys.map(|keys| keys.has_ca_key());
        Ok(Prober { client: MemberListClient::new(tls, SystemTime::now)?, own_urls, has_ca_key })
    }

    /// Fails if this board's own server does not respond.
    pub(super) async fn probe(&self) -> Result<ClusterProbe, String> {
        let (own, MemberList { members, .. }) = self.client.probe(&self.own_urls, TIMEOUT).await?;
        let is_voter = members.iter().any(|member| member.id == own.from && !member.is_learner);
        let others =
            members.iter().filter(|peer| peer.id != own.from).map(|peer| self.probe_member(peer));
        Ok(ClusterProbe { own, is_voter, others: join_all(others).await })
    }

    async fn probe_member(&self, member: &ListedMember) -> ProbedBoard {
        let row = MemberRow::decode(&member.row).unwrap_or_default();
        let state = match self.client.probe(&parse_urls(&row.peer_urls), TIMEOUT).await {
            Ok((greeting, _)) if greeting.from != member.id => {
                Err("another board has its address".to_owned())
            }
            probed => probed.map(|(greeting, _)| greeting),
        };
        let name = if row.name.is_empty() { format!("member {}", member.id) } else { row.name };
        ProbedBoard { name, is_voter: !member.is_learner, state }
    }
}

fn parse_urls(urls: &[String]) -> Vec<PeerUrl> {
    urls.iter().filter_map(|url| PeerUrl::parse(url).ok()).collect()
}
