//! Finds the running members of a backup's cluster, and requests their credentials. This changes
//! nothing on any board.
//!
//! A new SD card proves its right to the credentials with the CA key from the backup, so it gets
//! none if the backup lacks that key. Members never send credentials over plain HTTP or
//! `--peer-auto-tls`.

use std::iter;

use solder_base::signal::join_all;
use solder_base::types::{ClusterId, MemberRow, NodeId};
use solder_config::Settings;
use solder_datadir::board;
use solder_datadir::offline::{ClusterSummary, Predecessor};
use solder_peer::{
    CaBackup, CredentialsClient, CredentialsError, CredentialsResponse, PeerUrl, Tls,
};

use crate::data_dir;
use crate::survey::probe::parse_urls;

/// A member as a backup or a board lists it.
pub struct KnownMember {
    cluster: ClusterId,
    pub id: NodeId,
    pub row: MemberRow,
}

/// The response of the board at a member's address, which may be another member by now.
pub struct MemberData {
    asked: KnownMember,
    pub response: CredentialsResponse,
    pub store: Predecessor,
}

#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error("not asked, because this board has no certificate or CA key of that cluster")]
    NoKeys,
    #[error(transparent)]
    Request(#[from] CredentialsError),
}

#[derive(Default)]
pub struct MemberResponses {
    pub received: Vec<MemberData>,
    pub failed: Vec<(KnownMember, AskError)>,
}

/// Asks the members in `backup` and in `own`, which is this board's data of that cluster. Then asks
/// the members that those know, which may have joined or moved since.
pub(crate) fn ask(
    settings: &Settings,
    ca: Option<&CaBackup>,
    backup: &ClusterSummary,
    own: Option<&Predecessor>,
) -> MemberResponses {
    let clients = &clients(settings, ca);
    let mut responses = MemberResponses::default();

    let listed = responses.untried(own.iter().map(|own| &own.cluster).chain([backup]));
    responses.ask_all(clients, listed, own);

    let learned = responses.untried(responses.received.iter().map(|data| &data.store.cluster));
    responses.ask_all(clients, learned, own);
    responses
}

/// Returns a client for each way in which this board can authenticate. Keys that cannot be loaded
/// are skipped, because damaged files are a common reason to restore.
fn clients(settings: &Settings, ca: Option<&CaBackup>) -> Vec<CredentialsClient> {
    let own = data_dir::keys(&settings.data_dir);
    let saved = ca.and_then(|ca| ca.temporary_identity().ok());

    let mut clients: Vec<_> =
        own.into_iter().chain(saved).map(CredentialsClient::with_identity).collect();
    if let Some(Tls::Files(files)) = &settings.peers.peer_tls {
        clients.push(CredentialsClient::with_files(files.clone()));
    }
    clients.into_iter().flatten().collect()
}

impl MemberResponses {
    /// The responses of all boards but this board, which has the given `incarnation`.
    pub fn others(&self, incarnation: Option<u64>) -> impl Iterator<Item = &MemberData> {
        self.received
            .iter()
            .filter(move |data| Some(data.response.greeting.incarnation) != incarnation)
    }

    /// The members of these clusters that have neither responded, nor been tried at their URLs.
    fn untried<'a>(&self, clusters: impl Iterator<Item = &'a ClusterSummary>) -> Vec<KnownMember> {
        let mut untried: Vec<KnownMember> = Vec::new();
        for cluster in clusters {
            for (id, row) in cluster.members() {
                let mut tried = self.failed.iter().map(|(member, _)| member).chain(&untried);
                let is_tried =
                    tried.any(|other| other.id == id && other.row.peer_urls == row.peer_urls);
                if !is_tried && !self.received.iter().any(|data| data.id() == id) {
                    untried.push(KnownMember { cluster: cluster.id, id, row: row.clone() });
                }
            }
        }
        untried
    }

    fn ask_all(
        &mut self,
        clients: &[CredentialsClient],
        members: Vec<KnownMember>,
        own: Option<&Predecessor>,
    ) {
        let requests = members.iter().map(|member| ask_member(clients, &member.row));
        let results = async_io::block_on(join_all(requests));
        for (asked, result) in iter::zip(members, results) {
            match result {
                Ok(response) => {
                    let store =
                        Predecessor::from_member(response.greeting.cluster, &response.credentials);
                    self.received.push(MemberData { asked, response, store });
                }
                Err(error) => self.failed.push((asked, error)),
            }
        }

        // The backup still lists a board that was removed later, possibly because it was stolen.
        let stores: Vec<_> =
            self.received.iter().map(|data| &data.store).chain(own).cloned().collect();
        self.received.retain(|data| !stores.iter().any(|store| data.is_removed_in(store)));
    }
}

impl MemberData {
    pub fn id(&self) -> NodeId {
        self.response.greeting.from
    }

    pub fn name(&self) -> String {
        let listed = self.store.cluster.members().find(|(id, _)| *id == self.id());
        display_name(self.id(), listed.map_or(&self.asked.row, |(_, row)| row))
    }

    /// Whether `store` has removed the member that was asked, and does not list the board that has
    /// responded in its place.
    fn is_removed_in(&self, store: &Predecessor) -> bool {
        store.cluster.id == self.asked.cluster
            && store.membership.removed.contains(&self.asked.id)
            && !store.cluster.boards.iter().any(|row| self.response.is_from_key(&row.key))
    }
}

pub(crate) fn display_name(id: NodeId, row: &MemberRow) -> String {
    if row.name.is_empty() { format!("member {id}") } else { row.name.clone() }
}

/// Tries the member's URLs. Then tries its name, because DHCP may have changed its address.
async fn ask_member(
    clients: &[CredentialsClient],
    row: &MemberRow,
) -> Result<CredentialsResponse, AskError> {
    let urls = parse_urls(&row.peer_urls);
    let error = match ask_urls(clients, &urls, &row.key).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };

    let Some(url) = urls.iter().find(|url| !url.is_loopback()) else { return Err(error) };
    let by_name = board::urls_for_name(&row.name, url.port);
    ask_urls(clients, &by_name, &row.key).await.or(Err(error))
}

async fn ask_urls(
    clients: &[CredentialsClient],
    urls: &[PeerUrl],
    key: &[u8],
) -> Result<CredentialsResponse, AskError> {
    let mut result = Err(AskError::NoKeys);
    for client in clients {
        let mut failure = None;
        for attempt in join_all(urls.iter().map(|url| client.fetch(url, key))).await {
            match attempt {
                Ok(response) => return Ok(response),
                Err(CredentialsError::Unreachable) => {}
                Err(error) => failure = Some(error),
            }
        }

        // Other keys can only help if a board is there.
        result = Err(failure.ok_or(CredentialsError::Unreachable)?.into());
    }
    result
}
