//! The queries that the catalog accepts, and their results.

use std::net::IpAddr;
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use solder_base::input::Url;
use solder_base::types::{Bytes, NodeId};
use solder_engine::MemberInfo;

use crate::instance::{Instance, Status};
use crate::names::InstanceId;

/// An instance as every view shows it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub id: InstanceId,
    /// Any name, if a client wrote the key.
    pub board: Rc<str>,
    /// Unhealthy if the instance is failing, drained, offline or unreachable.
    pub instance: Instance,
    /// The instance is registered, but its leased key is missing.
    pub is_offline: bool,
    /// The revision at which the key was created.
    pub created: u64,
    /// The revision at which the key was last written.
    pub modified: u64,
}

impl Entry {
    /// `BOARD` for the default instance, and otherwise `BOARD/ID`. Unique within the service.
    pub fn label(&self) -> String {
        if self.id.is_default() {
            self.board.to_string()
        } else {
            format!("{}/{}", self.board, self.id.id)
        }
    }

    /// The service's name as it was typed. A key cannot claim the name of another service.
    pub fn name(&self) -> &str {
        let typed = &self.instance.name;
        if typed.eq_ignore_ascii_case(&self.id.service) { typed } else { &self.id.service }
    }

    /// Returns whether the instance's key begins with one of the `prefixes`.
    pub fn is_under(&self, prefixes: &[Bytes]) -> bool {
        let key = self.id.key(&self.board);
        prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Returns whether clients should be sent to this instance.
    pub fn is_usable(&self) -> bool {
        let has_address = !self.instance.addresses.is_empty() || !self.instance.host.is_empty();
        self.instance.healthy && has_address
    }

    pub fn status(&self) -> Status {
        if !self.instance.healthy {
            Status::Critical
        } else if self.instance.checks.iter().any(|check| check.status != Status::Passing) {
            Status::Warning
        } else {
            Status::Passing
        }
    }
}

/// Selects instances. The default selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    pub service: Option<String>,
    pub board: Option<String>,
    /// An instance must have all of these tags.
    pub tags: Vec<String>,
    pub usable_only: bool,
}

impl Query {
    pub(super) fn matches_board_and_tags(&self, entry: &Entry) -> bool {
        self.board.as_deref().is_none_or(|board| board == &*entry.board)
            && self.tags.iter().all(|tag| entry.instance.has_tag(tag))
    }
}

#[derive(Clone, Debug)]
pub struct Listing {
    /// Sorted by service, board and ID, with a board's default instance first.
    pub entries: Vec<Rc<Entry>>,
    /// Pass this to `Catalog::changed` to wait for the next change.
    pub index: u64,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Board {
    pub id: NodeId,
    pub name: String,
    /// The addresses at which other machines reach the board. Empty if none is known.
    pub addresses: Vec<IpAddr>,
    pub client_urls: Vec<String>,
    /// The reason, if the whole board is drained.
    pub drained: Option<String>,
}

impl From<MemberInfo> for Board {
    fn from(member: MemberInfo) -> Board {
        let mut addresses = Vec::new();
        for address in member.peer_urls.iter().filter_map(|url| external_address(url)) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }

        Board {
            id: member.id,
            name: member.name,
            addresses,
            client_urls: member.client_urls,
            drained: None,
        }
    }
}

/// Returns the host of a URL, if it is an IP address that other machines can use.
fn external_address(url: &str) -> Option<IpAddr> {
    let address: IpAddr = Url::parse(url).ok()?.host.parse().ok()?;
    if address.is_loopback() || address.is_unspecified() {
        return None;
    }

    Some(address)
}

/// A drain that is in effect, as `GET /drains` and the status list it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Drain {
    pub board: String,
    /// `None` is the whole board.
    pub id: Option<String>,
    pub reason: String,
}
