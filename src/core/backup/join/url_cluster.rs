//! Finds out whether a join URL leads to the cluster that this board belongs to.
//!
//! The CA alone cannot tell, because a restore or a recovery may keep it. Neither can the
//! invitation, which expires. So this module asks the URL's boards for their cluster ID. It uses
//! the peer protocol, which needs no quorum and no login.

use std::net::TcpStream;
use std::time::{Duration, SystemTime};

use solder_base::signal::join_all;
use solder_base::types::MemberRow;
use solder_config::Settings;
use solder_datadir::{board, offline};
use solder_join::{JoinUrl, KeyOrigin, RegisteredBoard, registered_boards, registration_id};
use solder_peer::{MemberList, MemberListClient, PeerUrl, Tls, TlsIdentity};

use crate::data_dir;

const REMOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that misses this is restarted, so the limit allows for a very busy board.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(30);

/// What one board knows about its cluster.
pub(super) struct BoardView {
    pub(super) list: MemberList,
    pub(super) has_leader: bool,
}

/// The cluster that a URL leads to.
pub(super) enum UrlCluster {
    /// This board's cluster, as one of the URL's boards sees it.
    Own(BoardView),
    /// None of the URL's boards has responded, and nothing suggests another cluster.
    Unconfirmed,
    Other,
}

/// Queries boards with this board's certificate.
pub(super) struct ClusterQuery {
    client: MemberListClient,
    keys: TlsIdentity,
    own_urls: Vec<PeerUrl>,
    /// The discovery token with which this board has registered, or an empty string.
    own_token: String,
}

impl ClusterQuery {
    /// Returns `None` unless the board has data, and an intact certificate from its cluster's CA.
    pub(super) fn new(settings: &Settings) -> Option<ClusterQuery> {
        let tls_dir = board::tls_dir(&settings.data_dir);
        let keys = data_dir::keys(&settings.data_dir)?;
        if !keys.has_certificate() || !board::has_data(&settings.data_dir) {
            return None;
        }

        let mut own_urls = settings.peers.network.as_ref()?.listen.clone();
        for url in own_urls.iter_mut().filter(|url| url.is_unspecified()) {
            url.host = "localhost".to_owned();
        }

        let own_token = data_dir::inspect(&tls_dir, |dir| Some(KeyOrigin::token(dir)))?;
        let client = MemberListClient::new(Some(Tls::Board(tls_dir)), SystemTime::now).ok()?;
        Some(ClusterQuery { client, keys, own_urls, own_token })
    }

    /// Returns `None` if this board's server does not respond.
    pub(super) async fn own_view(&self) -> Option<BoardView> {
        self.view(&self.own_urls, LOCAL_TIMEOUT).await
    }

    pub(super) async fn identify(&self, url: &JoinUrl, own: &MemberList) -> UrlCluster {
        match url.ca_fingerprint() {
            None => self.identify_discovery(url, own).await,
            Some(ca) if self.keys.ca_fingerprint().as_ref() != Some(ca) => UrlCluster::Other,
            Some(_) => self.ask_hosts(&url.member_hosts(), own).await,
        }
    }

    async fn identify_discovery(&self, url: &JoinUrl, own: &MemberList) -> UrlCluster {
        let has_registered = self.own_token == url.token;
        let has_other_token = !has_registered && !self.own_token.is_empty();
        let ids = own.members.iter().map(|member| member.id).chain(own.removed.iter().copied());
        if has_other_token || offline::was_founded_alone(own.cluster, ids) {
            return UrlCluster::Other;
        }

        let Some(boards) = registered_boards(url).await else { return UrlCluster::Unconfirmed };
        let hosts: Vec<PeerUrl> = boards.iter().flat_map(|board| board.urls.clone()).collect();
        let cluster = self.ask_hosts(&hosts, own).await;

        let is_related = has_registered || boards.iter().any(|board| is_member(board, url, own));
        if is_related || !matches!(cluster, UrlCluster::Unconfirmed) {
            return cluster;
        }

        // A board that is online, but has rejected this board's certificate, has another CA.
        if boards.is_empty() || self.is_any_online(&hosts).await {
            return UrlCluster::Other;
        }
        UrlCluster::Unconfirmed
    }

    /// The hosts disagree if the cluster is split. As in a join, the earliest in the list decides.
    async fn ask_hosts(&self, hosts: &[PeerUrl], own: &MemberList) -> UrlCluster {
        let requests = hosts.chunks(1).map(|host| self.view(host, REMOTE_TIMEOUT));
        match join_all(requests).await.into_iter().flatten().next() {
            Some(view) if view.list.cluster == own.cluster => UrlCluster::Own(view),
            Some(_) => UrlCluster::Other,
            None => UrlCluster::Unconfirmed,
        }
    }

    async fn view(&self, urls: &[PeerUrl], timeout: Duration) -> Option<BoardView> {
        let response = self.client.probe(urls, timeout).await.ok()?;
        Some(BoardView { list: response.list, has_leader: response.greeting.has_leader })
    }

    async fn is_any_online(&self, hosts: &[PeerUrl]) -> bool {
        let mut addresses = Vec::new();
        for host in hosts {
            addresses.extend(self.client.resolve(host).await.unwrap_or_default());
        }
        addresses.iter().any(|address| TcpStream::connect_timeout(address, REMOTE_TIMEOUT).is_ok())
    }
}

/// Whether a registration was made with the key of a current member.
fn is_member(board: &RegisteredBoard, url: &JoinUrl, own: &MemberList) -> bool {
    let rows = own.members.iter().filter_map(|member| MemberRow::decode(&member.row).ok());
    let mut key_hashes = rows.filter_map(|row| <[u8; 32]>::try_from(&row.key[..]).ok());
    key_hashes.any(|hash| registration_id(url.secret.expose(), &url.token, &hash) == board.id)
}
