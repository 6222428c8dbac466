//! The reference model's commands about members, cluster settings and users.
//!
//! All of them edit the `members` table. It has one row for each member, and two special rows:
//! `CLUSTER_ROW` for the cluster's settings, and `USERS_ROW` for users and roles.
//!
//! The reference model is a simple in-memory implementation of the store, with which random tests
//! compare the real one. In the rows, a *level* is a version of the command set, and an
//! *incarnation* is the random ID of a member's data directory. `key` is the hash of a member's
//! public key, `board` identifies its hardware, and `since_s` is when it became a voter or learner.
//! *Autopilot* chooses the voters automatically.

use solder_base::types::{
    AuthChange, AuthState, AutopilotChange, Bytes, ClusterChange, ClusterRow, Command, Error,
    MemberRow, MembershipChange, NodeId, RoleChange, USERS_ROW,
};

use super::Model;

const CLUSTER_ROW: NodeId = NodeId(0);

impl Model {
    /// When a member is added, `info` is its encoded row. For a promotion or a demotion, `info` may
    /// be an encoded `RoleChange`, which has the time of the change.
    pub(super) fn change_membership(&mut self, change: MembershipChange, info: &Bytes) {
        self.membership = self.membership.with_change(change).unwrap();
        match change {
            MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id) => {
                self.members.insert(id, info.clone());
            }
            MembershipChange::Remove(id) => {
                self.members.remove(&id);
            }
            MembershipChange::Promote(id) | MembershipChange::Demote(id) => {
                if let Some(role_change) = RoleChange::decode(info) {
                    self.edit_member(id, |row| row.since_s = role_change.since_s).unwrap();
                }
            }
        }
    }

    pub(super) fn execute_cluster_command(&mut self, command: &Command) -> Result<(), Error> {
        match command {
            Command::Publish { member, name, client_urls, level, incarnation } => {
                // Once a member has published an incarnation, no other data directory may use that
                // member's ID. 0 means that the member has not published one.
                let published = self.member_row(*member)?.incarnation;
                if published != 0 && published != *incarnation {
                    return Err(Error::MemberNotFound);
                }
                self.edit_member(*member, |row| {
                    row.name.clone_from(name);
                    row.client_urls.clone_from(client_urls);
                    row.level = *level;
                    row.incarnation = *incarnation;
                })?;
            }
            Command::UpdateMember { member, peer_urls } => {
                self.edit_member(*member, |row| row.peer_urls.clone_from(peer_urls))?;
            }
            Command::Identify { member, key, board } => self.edit_member(*member, |row| {
                row.key = key.clone();
                row.board = board.clone();
            })?,
            Command::Amend { members, since_s, board } => self.amend(members, *since_s, board),
            Command::Autopilot(change) => self.configure_autopilot(change),
            Command::UpdateCluster(change) => self.configure_cluster(change),
            Command::Auth(change) => self.change_users(change)?,
            _ => panic!("the model does not implement {command:?}"),
        }
        Ok(())
    }

    /// Sets `since_s` where it is missing, and replaces `board`. Skips IDs that are not members.
    fn amend(&mut self, ids: &[NodeId], since_s: Option<u64>, board: &Option<Bytes>) {
        for &id in ids {
            let Ok(mut row) = self.member_row(id) else { continue };
            if row.since_s == 0 {
                row.since_s = since_s.unwrap_or_default();
            }
            row.board = board.clone().unwrap_or(row.board);
            self.members.insert(id, row.encode());
        }
    }

    fn configure_autopilot(&mut self, change: &AutopilotChange) {
        let mut row = self.cluster_row();
        row.voters_max = change.voters_max.unwrap_or(row.voters_max);
        row.replace_after_s = change.replace_after_s.unwrap_or(row.replace_after_s);
        row.learners_max = change.learners_max.unwrap_or(row.learners_max);
        row.forming = change.forming.unwrap_or(row.forming);
        self.members.insert(CLUSTER_ROW, row.encode());
    }

    fn configure_cluster(&mut self, change: &ClusterChange) {
        let mut row = self.cluster_row();
        row.timeouts = change.timeouts.unwrap_or(row.timeouts);
        // The level never decreases.
        row.level = row.level.max(change.level.unwrap_or_default());
        self.members.insert(CLUSTER_ROW, row.encode());
    }

    fn change_users(&mut self, change: &AuthChange) -> Result<(), Error> {
        let row = self.members.get(&USERS_ROW);
        let mut users = row.map(|row| AuthState::decode(row).unwrap()).unwrap_or_default();
        let has_changed = users.apply(change)?;
        if has_changed {
            self.members.insert(USERS_ROW, users.encode());
        }
        Ok(())
    }

    fn cluster_row(&self) -> ClusterRow {
        let row = self.members.get(&CLUSTER_ROW);
        row.map(|row| ClusterRow::decode(row).unwrap()).unwrap_or_default()
    }

    /// A member whose row is missing or cannot be decoded has the default row.
    fn member_row(&self, id: NodeId) -> Result<MemberRow, Error> {
        if !self.membership.contains(id) {
            return Err(Error::MemberNotFound);
        }
        Ok(self.members.get(&id).and_then(|row| MemberRow::decode(row).ok()).unwrap_or_default())
    }

    fn edit_member(&mut self, id: NodeId, edit: impl FnOnce(&mut MemberRow)) -> Result<(), Error> {
        let mut row = self.member_row(id)?;
        edit(&mut row);
        self.members.insert(id, row.encode());
        Ok(())
    }
}
