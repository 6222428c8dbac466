//! Tells what a cluster loses if this board's data is deleted.

use std::fmt;
use std::path::Path;

use solder_base::types::NodeId;
use solder_engine::remedy::Remedy;

use super::ClusterSummary;
use crate::board::data_dir::{self, incarnation, member_id};
use crate::board::host::read_access_rules;
use crate::board::record::REMOVED;

/// The departure of a member that its cluster still lists. Displays as a warning with its remedy.
pub struct Departure {
    name: String,
    is_voter: bool,
    /// The names of the other members.
    voters: Vec<String>,
    learners: Vec<String>,
}

impl Departure {
    /// A follower usually learns of its removal from a peer, so its own data still lists it.
    pub fn record_removal(data_dir: &Path) {
        if let Ok(cluster) = data_dir::cluster(data_dir)
            && let Err(error) = REMOVED.file(data_dir).store(&cluster)
        {
            log::warn!("{error}");
        }
    }

    /// Returns `None` if the board is alone, was removed, or has no readable list of members. It
    /// does not open the store, which may be damaged or in use.
    pub fn read(data_dir: &Path) -> Option<Departure> {
        let saved = read_access_rules(data_dir)
            .filter(|saved| Some(saved.incarnation) == incarnation(data_dir))?;
        let (me, membership) = (member_id(data_dir).ok()?, &saved.membership);
        let cluster_id = saved.outline().cluster;
        let was_removed = REMOVED.file(data_dir).load_if_intact() == Some(cluster_id);
        if was_removed || !membership.contains(me) || membership.members().count() == 1 {
            return None;
        }

        // A member has no name until it has started for the first time.
        let cluster = ClusterSummary::new(cluster_id, saved.applied.index, &saved.members);
        let name = |id: &NodeId| {
            let named = cluster.members().find(|(found, row)| found == id && !row.name.is_empty());
            named.map_or_else(|| id.to_string(), |(_, row)| row.name.clone())
        };
        Some(Departure {
            name: name(&me),
            is_voter: membership.voters.contains(&me),
            voters: membership.voters.iter().filter(|id| **id != me).map(name).collect(),
            learners: membership.learners.iter().filter(|id| **id != me).map(name).collect(),
        })
    }
}

impl fmt::Display for Departure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let remove = format!("Run `solder member remove {name}` on another board");
        if !self.is_voter {
            return write!(f, "{name} is still a member of its cluster\n{remove}");
        }

        write!(f, "{name} is a voter, and its cluster still counts on it")?;
        let survivors = match self.voters.len() {
            0 => &self.learners,
            1 => &self.voters,
            _ => return write!(f, "\n{remove}, or replace this board"),
        };
        let on = match &survivors[..] {
            [only] => only.clone(),
            _ => format!("one of {}", survivors.join(", ")),
        };
        let recover = Remedy::Recover { on: &on };
        write!(f, ". Without it, the other boards accept no writes\nTo continue, {recover}")
    }
}
