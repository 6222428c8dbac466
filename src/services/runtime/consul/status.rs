//! The calls about the cluster itself. Clients use them to test the connection, and to learn the
//! names of the datacenter and of the local node.

use serde_json::{Value, json};
use solder_base::input::Url;
use solder_base::input::url::join_port;
use solder_base::signal::Boxed;
use solder_base::types::{Error, NodeId};
use solder_engine::MemberInfo;

use super::nodes::Node;
use super::output::Response;
use super::{Consul, ConsulError, DATACENTER};

/// The Consul version whose API Solder implements. Clients choose features by it, so it is the
/// oldest version on which Nomad places a job with a service.
const CONSUL_VERSION: &str = "1.8.0";

/// Consul's codes for the status of a member.
const ALIVE: u8 = 1;
const FAILED: u8 = 4;

/// What the catalog does not know about the cluster's members.
pub trait Membership {
    fn leader(&self) -> Option<NodeId>;
    fn members(&self) -> Boxed<'_, Result<Vec<MemberInfo>, Error>>;
    fn offline(&self) -> Boxed<'_, Vec<NodeId>>;
}

pub(super) enum StatusQuery {
    Leader,
    Peers,
    Datacenters,
    Agent,
    Members,
}

/// A board with its role in Raft.
struct Peer {
    node: Node,
    port: u16,
    is_voter: bool,
}

impl Consul<'_> {
    pub(super) async fn query_status(&self, query: StatusQuery) -> Result<Response, ConsulError> {
        let offline = match query {
            StatusQuery::Members => self.membership.offline().await,
            _ => Vec::new(),
        };
        let members = self.membership.members().await?;
        let nodes = self.nodes(&offline).await?;
        let mut peers = nodes.by_name.into_values().map(|node| Peer::new(node, &members));

        let result: Value = match query {
            StatusQuery::Leader => {
                let leader = self.membership.leader();
                let peer = peers.find(|peer| peer.node.member == leader);
                peer.map(|peer| peer.address()).unwrap_or_default().into()
            }
            StatusQuery::Peers => {
                peers.filter(|peer| peer.is_voter).map(|peer| peer.address()).collect()
            }
            StatusQuery::Datacenters => json!([DATACENTER]),
            StatusQuery::Agent => Peer::new(self.own_node().await?, &members).to_agent(),
            StatusQuery::Members => peers.map(|peer| peer.to_member()).collect(),
        };
        Ok(Response::json(&result))
    }
}

impl Peer {
    fn new(node: Node, members: &[MemberInfo]) -> Peer {
        let member = members.iter().find(|member| Some(member.id) == node.member);
        let url = member.and_then(|member| Url::parse(member.peer_urls.first()?).ok());

        Peer {
            node,
            port: url.map_or(0, |url| url.port),
            is_voter: member.is_some_and(|member| !member.is_learner),
        }
    }

    fn address(&self) -> String {
        join_port(&self.node.address, self.port)
    }

    fn to_member(&self) -> Value {
        json!({
            "Name": self.node.name,
            "Addr": self.node.address,
            "Port": self.port,
            "Status": if self.node.is_offline { FAILED } else { ALIVE },
            "Tags": {
                "build": format!("{CONSUL_VERSION}:solder"),
                "dc": DATACENTER,
                "id": self.node.uuid(),
                "role": if self.is_voter { "consul" } else { "node" },
                "segment": "",
                "vsn": "2",
            },
            // The versions of Consul's gossip protocol, which typed clients require.
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
        })
    }

    fn to_agent(&self) -> Value {
        let revision = concat!("solder-", env!("CARGO_PKG_VERSION"));

        json!({
            "Config": {
                "Datacenter": DATACENTER,
                "NodeName": self.node.name,
                "NodeID": self.node.uuid(),
                "Revision": revision,
                "Server": self.is_voter,
                "Version": CONSUL_VERSION,
            },
            // Nomad reads these. -1 means disabled, which keeps jobs that need a service mesh away.
            "DebugConfig": {
                "ConnectEnabled": false,
                "GRPCPort": -1,
                "DNSPort": -1,
                "DNSAddrs": [],
            },
            "Member": self.to_member(),
            "Stats": { "build": { "revision": revision, "version": CONSUL_VERSION } },
            "Meta": {},
        })
    }
}
