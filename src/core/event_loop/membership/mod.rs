//! Reads and changes the list of members and the cluster settings.
//!
//! A *row* is a member's record in the member table. *Autopilot* is the leader's automatic choice
//! of voters, and is off if `voters_max` is 0.

mod changes;
mod replication;
mod roles;
mod settings;

use std::collections::BTreeMap;
use std::net::IpAddr;

use solder_base::types::{Command, Error, MemberRow, NodeId};
use solder_datadir::board::{address_towards, primary_address, service_address, url_addresses};
use solder_engine::{Engine, MemberInfo};
use solder_peer::PeerUrl;

pub use self::roles::MemberRole;
pub use self::settings::ClusterSettingsChange;
use crate::handle::EngineHandle;

/// The list of members, changes to it, and the cluster settings.
#[derive(Clone, Copy)]
pub struct MembershipHandle<'a> {
    engine: &'a EngineHandle,
    /// The version of the users and roles against which the client was authorized, or `None` for
    /// Solder's own requests. With authentication enabled, the store rejects a command if that
    /// version is out of date.
    auth_revision: Option<u64>,
}

impl<'a> MembershipHandle<'a> {
    pub fn new(engine: &'a EngineHandle, auth_revision: Option<u64>) -> MembershipHandle<'a> {
        MembershipHandle { engine, auth_revision }
    }

    /// A handle for Solder's own requests.
    pub fn internal(engine: &'a EngineHandle) -> MembershipHandle<'a> {
        MembershipHandle::new(engine, None)
    }

    /// All members, in the order of their ids.
    pub async fn list(self, linearizable: bool) -> Result<Vec<MemberInfo>, Error> {
        if linearizable {
            self.engine.read_barrier().await?;
        }
        Ok(self.local_members())
    }

    /// The members according to the local table. Until this member has published its row, its own
    /// URLs come from its options.
    pub fn local_members(self) -> Vec<MemberInfo> {
        let mut members = self.engine.member_table().infos(&self.engine.membership());

        if let Some(own) = members.iter_mut().find(|member| member.id == self.engine.id()) {
            let has_published = !own.name.is_empty();
            own.name = self.engine.status().name();

            if !has_published {
                own.client_urls = self.engine.read(Engine::client_urls);
                if own.peer_urls.is_empty() {
                    own.peer_urls.clone_from(&self.engine.options().peer_urls);
                }
            }
        }
        members
    }

    /// The other members according to the local table.
    pub fn others(self) -> impl Iterator<Item = MemberInfo> + use<> {
        let own_id = self.engine.id();
        self.local_members().into_iter().filter(move |member| member.id != own_id)
    }

    /// Waits until the member table has this member's current name and client URLs.
    pub async fn wait_until_listed(self) {
        let is_listed = |row: MemberRow| {
            row.has_served()
                && row.name == self.engine.status().name()
                && row.client_urls == self.engine.read(Engine::client_urls)
        };

        let id = self.engine.id();
        self.engine.wait_on_ticks(|| self.engine.member_row(id).is_some_and(is_listed)).await;
    }

    /// This board's address as another member sees it.
    pub fn own_address(self) -> Option<IpAddr> {
        address_towards(self.other_addresses()).or_else(primary_address)
    }

    /// The address of this board's services.
    pub fn service_address(self) -> Option<IpAddr> {
        let own_urls = self.engine.member_row(self.engine.id()).unwrap_or_default().peer_urls;
        service_address(&own_urls, self.other_addresses())
    }

    /// The IP addresses of the other members. A host name counts once its member has connected.
    fn other_addresses(self) -> impl Iterator<Item = IpAddr> {
        self.others().flat_map(move |member| {
            let mut addresses: Vec<IpAddr> = url_addresses(&member.peer_urls).collect();
            if addresses.is_empty() {
                let connected =
                    self.engine.connections.with_peers(|peers| peers.last_address(member.id));
                addresses.extend(connected.ok().flatten());
            }
            addresses
        })
    }

    /// Returns whether this id belongs to a removed member.
    pub fn was_removed(self, id: NodeId) -> bool {
        self.engine.membership().removed.contains(&id)
    }

    /// Returns whether this is the only member.
    pub fn is_alone(self) -> bool {
        self.engine.status().is_alone()
    }

    /// The name of each member, by id. A name is empty if the member has not published it yet.
    pub fn names_by_id(self) -> BTreeMap<NodeId, String> {
        let table = self.engine.member_table();
        self.engine.membership().members().map(|id| (id, table.name(id).to_owned())).collect()
    }

    async fn propose(self, command: Command) -> Result<(), Error> {
        self.engine.propose_at(&command, self.auth_revision).await?;
        Ok(())
    }
}

/// Returns whether `url` is a valid peer URL.
pub fn is_peer_url(url: &str) -> bool {
    PeerUrl::parse(url).is_ok()
}
