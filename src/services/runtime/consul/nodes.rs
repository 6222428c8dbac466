//! Describes the boards as Consul's nodes.
//!
//! A client can write a key under `services/` for a machine that is not a board. That machine is an
//! *external* node, which has no ID and no check of its own.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use solder_base::input::Url;
use solder_base::types::{Error, NodeId};

use super::Consul;
use crate::{Board, Entry, Instance};

/// The `CreateIndex` and `ModifyIndex` of nodes and their checks, which have no revision.
pub(super) const NODE_INDEX: u64 = 1;

#[derive(Clone, Default, Hash, PartialEq)]
pub(super) struct Node {
    /// `None` for an external node.
    pub(super) member: Option<NodeId>,
    pub(super) name: String,
    pub(super) address: String,
    pub(super) is_offline: bool,
    /// The reason why the whole board is drained.
    pub(super) drained: Option<String>,
    /// The reasons why single instances are drained, by instance ID.
    pub(super) drained_instances: BTreeMap<String, String>,
}

/// The cluster's boards.
#[derive(Default, Hash, PartialEq)]
pub(super) struct Nodes {
    pub(super) by_name: BTreeMap<String, Node>,
}

impl Node {
    /// Returns the member ID in the form of a UUID, which clients expect.
    pub(super) fn uuid(&self) -> String {
        let Some(member) = self.member else { return String::new() };

        let hex = format!("{:016x}", member.0);
        format!("{}-{}-{}-0000-000000000000", &hex[..8], &hex[8..12], &hex[12..])
    }
}

impl Nodes {
    /// Returns the node that an instance runs on.
    pub(super) fn of(&self, entry: &Entry) -> Cow<'_, Node> {
        match self.by_name.get(&*entry.board) {
            Some(node) => Cow::Borrowed(node),
            None => Cow::Owned(Node {
                name: entry.board.to_string(),
                address: instance_address(&entry.instance),
                ..Node::default()
            }),
        }
    }
}

impl Consul<'_> {
    /// Reads the boards and their drains, and marks the members in `offline`.
    pub(super) async fn nodes(&self, offline: &[NodeId]) -> Result<Nodes, Error> {
        let (boards, _index) = self.catalog.boards().await?;

        let mut by_name = BTreeMap::new();
        for board in boards {
            let node = Node {
                member: Some(board.id),
                name: board.name.clone(),
                address: board_address(&board),
                is_offline: offline.contains(&board.id),
                drained: board.drained,
                drained_instances: BTreeMap::new(),
            };
            by_name.insert(board.name, node);
        }

        for drain in self.catalog.drains().await? {
            if let Some(id) = drain.id
                && let Some(node) = by_name.get_mut(&drain.board)
            {
                node.drained_instances.insert(id, drain.reason);
            }
        }
        Ok(Nodes { by_name })
    }

    /// Returns this board's node, even before the cluster lists the board.
    pub(super) async fn own_node(&self) -> Result<Node, Error> {
        let member = Some(self.cluster.id());
        let nodes = self.nodes(&[]).await?;

        let listed = nodes.by_name.into_values().find(|node| node.member == member);
        Ok(listed.unwrap_or_else(|| Node {
            member,
            name: self.cluster.name(),
            address: self
                .cluster
                .service_address()
                .unwrap_or(Ipv4Addr::LOCALHOST.into())
                .to_string(),
            ..Node::default()
        }))
    }
}

/// Returns a board's IP address, or else the host that it advertises to clients.
fn board_address(board: &Board) -> String {
    if let Some(address) = board.addresses.first() {
        return address.to_string();
    }

    let advertised = board.client_urls.iter().find_map(|url| Url::parse(url).ok());
    match advertised {
        Some(url) if url.host == "localhost" => Ipv4Addr::LOCALHOST.to_string(),
        Some(url) => url.host,
        None => board.name.clone(),
    }
}

pub(super) fn instance_address(instance: &Instance) -> String {
    match instance.addresses.first() {
        Some(address) if instance.host.is_empty() => address.to_string(),
        _ => instance.host.clone(),
    }
}
