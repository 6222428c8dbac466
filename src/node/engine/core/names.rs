//! Describes members, connections and commands in messages for operators.

use solder_base::types::{Command, NodeId};
use solder_client::rpc::Condition;
use solder_core::autopilot::span;

use super::Core;
use crate::peer::{PeerReachability, PeerUrl};

impl Core {
    /// A member's name for display. Includes the id if the name is missing or not unique.
    pub(crate) fn display_name(&self, id: NodeId) -> String {
        let name = match self.member_table.name(id) {
            "" if id == self.id() => &self.options.name,
            name => name,
        };
        let is_namesake = |other: NodeId| other != id && self.member_table.name(other) == name;
        match name {
            "" => format!("member {id}"),
            _ if self.membership().members().any(is_namesake) => format!("{name} ({id})"),
            _ => name.to_owned(),
        }
    }

    /// Describes a member as `member ID (NAME)`.
    pub(crate) fn describe_member(&self, member: NodeId) -> String {
        let name = match self.member_table.row(member) {
            // This member may not have published its name yet.
            _ if member == self.id() => &self.options.name,
            row => row.map_or("", |row| &row.name),
        };
        match name {
            _ if member == NodeId(0) => "the whole cluster".to_owned(),
            "" => format!("member {member}"),
            name => format!("member {member} ({name})"),
        }
    }

    pub(crate) fn attribute_to(&self, id: NodeId, condition: Condition) -> Condition {
        condition.about_board(id, self.display_name(id))
    }

    /// Describes an unreachable peer: the address tried, the error and the duration.
    pub(crate) fn describe_unreachable(&self, link: &PeerReachability) -> String {
        let own_urls = self.member_table.peer_urls(self.id());
        // A board does not connect to itself.
        match self.member_table.peer_urls(link.id).iter().find(|url| own_urls.contains(url)) {
            Some(url) if link.attempts.is_empty() => {
                format!("it has the same peer URL ({url}) as {}", self.display_name(self.id()))
            }
            _ => describe_unreachable(link),
        }
    }
}

/// `10.0.0.2:2380, connection refused, for 40 s`.
pub(crate) fn describe_unreachable(link: &PeerReachability) -> String {
    let mut parts = Vec::new();
    for (PeerUrl { host, port, .. }, why) in &link.attempts {
        parts.push(if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        });
        parts.extend(why.clone());
    }
    parts.push(format!("for {}", span(link.disconnected_for.unwrap_or_default())));
    parts.join(", ")
}

/// The name of a command in log messages.
pub(crate) fn command_name(command: &Command) -> &'static str {
    match command {
        Command::Put(_) => "put",
        Command::DeleteRange(_) => "delete",
        Command::Txn(_) => "transaction",
        Command::Compact { .. } => "compaction",
        Command::LeaseGrant { .. } => "lease grant",
        Command::LeaseRevoke { .. } => "lease revoke",
        Command::LeaseCheckpoint { .. } => "lease checkpoint",
        Command::Alarm(_) => "alarm",
        Command::Publish { .. } => "member publication",
        Command::UpdateMember { .. } => "member update",
        Command::UpdateCluster(_) => "cluster update",
        Command::Identify { .. } => "member identification",
        Command::Autopilot(_) => "autopilot",
        Command::Amend { .. } => "member amendment",
        Command::Auth(_) => "user or role change",
        #[cfg(feature = "testing")]
        Command::Probe => "probe",
    }
}
