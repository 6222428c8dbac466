//! Reads and updates the `members` table. It has one row per member, and the rows that
//! [`reserved`](solder_base::types::reserved) lists.

use std::collections::BTreeMap;

use solder_base::types::reserved::SETTINGS_ROW;
use solder_base::types::{
    AuthChange, AuthState, AutopilotChange, Bytes, ClusterChange, ClusterRow, DecodeError, Error,
    MemberRow, MembershipChange, NodeId, Outcome, RoleChange, USERS_ROW, check_users_size,
};

use super::apply::{Applier, ApplyError};
use super::{Store, StoreError, Table, format};

impl Applier<'_> {
    /// Applies a membership change. For a new member, `info` is its encoded row. For a promotion or
    /// demotion, it may be an encoded `RoleChange`, which has the time of the change.
    pub(super) fn membership(&mut self, change: MembershipChange, info: &[u8]) {
        let Some(next) = self.state.membership.with_change(change) else {
            panic!("{change:?} does not fit {:?}", self.state.membership);
        };

        match change {
            MembershipChange::AddVoter(id) | MembershipChange::AddLearner(id) => {
                self.write_row(id, info)
            }
            MembershipChange::Remove(id) => {
                self.member_rows.remove(&id);
                self.set(Table::Members, format::member_key(id).to_vec(), None)
            }
            MembershipChange::Promote(id) | MembershipChange::Demote(id) => {
                if let Some(RoleChange { since_s, .. }) = RoleChange::decode(info) {
                    let current = self.read_row(id, MemberRow::decode).unwrap_or_default();
                    let changed = MemberRow { since_s, ..current };
                    self.write_row(id, &changed.encode());
                }
            }
        }

        self.hasher.update(&format::encode_plain(&change));
        self.state.membership = next;
    }

    /// Edits a member's row. Nothing is stored if the member is unknown or `change` fails.
    pub(super) fn change_member(
        &mut self,
        id: NodeId,
        change: impl FnOnce(&mut MemberRow) -> Result<(), Error>,
    ) -> Result<Outcome, ApplyError> {
        if !self.state.membership.contains(id) {
            return Err(Error::MemberNotFound.into());
        }

        let mut row = self.read_row(id, MemberRow::decode).unwrap_or_default();
        change(&mut row)?;
        self.write_row(id, &row.encode());

        Ok(Outcome::ClusterChanged { revision: self.state.revision })
    }

    /// Fills in the details of members, skipping those that have left. `since_s`, the time at which
    /// a member got its role, is only set if it is still unknown (0). `board`, the id of its
    /// hardware, replaces the stored one if given.
    pub(super) fn amend(
        &mut self,
        members: &[NodeId],
        since_s: Option<u64>,
        board: Option<&Bytes>,
    ) -> Result<Outcome, ApplyError> {
        for id in members {
            if !self.state.membership.contains(*id) {
                continue;
            }

            self.change_member(*id, |row| {
                if row.since_s == 0 {
                    row.since_s = since_s.unwrap_or(0);
                }
                if let Some(board) = board {
                    row.board.clone_from(board);
                }
                Ok(())
            })?;
        }

        Ok(Outcome::ClusterChanged { revision: self.state.revision })
    }

    /// Sets the Raft timeouts, and raises the cluster's protocol level. The level never decreases.
    pub(super) fn update_cluster(&mut self, change: &ClusterChange) -> Result<Outcome, ApplyError> {
        self.change_cluster(|row| {
            if let Some(timeouts) = change.timeouts {
                row.timeouts = timeouts;
            }
            if let Some(level) = change.level {
                row.level = row.level.max(level);
            }
        })
    }

    /// Changes the given settings of the autopilot, which chooses the voters automatically.
    pub(super) fn set_autopilot(
        &mut self,
        change: &AutopilotChange,
    ) -> Result<Outcome, ApplyError> {
        self.change_cluster(|row| {
            row.voters_max = change.voters_max.unwrap_or(row.voters_max);
            row.replace_after_s = change.replace_after_s.unwrap_or(row.replace_after_s);
            row.learners_max = change.learners_max.unwrap_or(row.learners_max);
            row.forming = change.forming.unwrap_or(row.forming);
        })
    }

    fn change_cluster(
        &mut self,
        change: impl FnOnce(&mut ClusterRow),
    ) -> Result<Outcome, ApplyError> {
        let mut row = self.read_row(SETTINGS_ROW, ClusterRow::decode).unwrap_or_default();
        change(&mut row);
        self.write_row(SETTINGS_ROW, &row.encode());

        Ok(Outcome::ClusterChanged { revision: self.state.revision })
    }

    /// Rejects a client's write if users or roles have changed since it was authorized at auth
    /// revision `at`.
    pub(super) fn check_auth_revision(&mut self, at: u64) -> Result<(), ApplyError> {
        let auth_header = match self.caches.auth {
            Some(auth_header) => auth_header,
            None => self.read_auth_header()?,
        };
        self.caches.auth = Some(auth_header);

        AuthState::check_revision(auth_header, at).map_err(Error::from)?;
        Ok(())
    }

    /// Reads whether authentication is enabled, and the auth revision, without decoding the users.
    fn read_auth_header(&self) -> Result<(bool, u64), StoreError> {
        match self.member_rows.get(&USERS_ROW) {
            Some(row) => AuthState::decode_header(row).map_err(corrupt_users),
            None => Ok((false, AuthState::default().revision)),
        }
    }

    /// Changes users or roles, or enables or disables authentication.
    pub(super) fn change_auth(&mut self, change: &AuthChange) -> Result<Outcome, ApplyError> {
        let mut state = match self.member_rows.get(&USERS_ROW) {
            Some(row) => AuthState::decode(row).map_err(corrupt_users)?,
            None => AuthState::default(),
        };

        let is_changed = state.apply(change).map_err(Error::from)?;
        if is_changed {
            let row = state.encode();
            check_users_size(&row).map_err(Error::from)?;
            self.write_row(USERS_ROW, &row);
            self.caches.auth = Some((state.is_enabled, state.revision));
        }

        Ok(Outcome::ClusterChanged { revision: self.state.revision })
    }

    /// Reads and decodes a row. An undecodable row counts as missing.
    fn read_row<T, E>(&self, id: NodeId, decode: fn(&[u8]) -> Result<T, E>) -> Option<T> {
        decode(self.member_rows.get(&id)?).ok()
    }

    fn write_row(&mut self, id: NodeId, row: &[u8]) {
        self.member_rows.insert(id, row.into());
        self.set(Table::Members, format::member_key(id).to_vec(), Some(row.to_vec()));
    }
}

/// Rejects a member that publishes a different incarnation than before.
///
/// The incarnation is a random id of the member's data directory, or 0 before its first publish. A
/// different one means that the member has lost its data, including its votes. No board may use its
/// id again.
pub(super) fn check_incarnation(row: &MemberRow, incarnation: u64) -> Result<(), Error> {
    if row.incarnation != 0 && row.incarnation != incarnation {
        return Err(Error::MemberNotFound);
    }
    Ok(())
}

fn corrupt_users(error: DecodeError) -> StoreError {
    StoreError::Corrupt { what: format!("the users and roles: {error}") }
}

impl Store {
    /// All rows in the order of their ids, including the reserved rows that are not members.
    pub fn members(&self) -> Result<Vec<(NodeId, Bytes)>, StoreError> {
        Ok(self.member_rows.clone().into_iter().collect())
    }

    pub(super) fn read_member_rows(&self) -> Result<BTreeMap<NodeId, Bytes>, StoreError> {
        // These rows have no checksums, and one bit in them turns authentication off.
        self.ledger.verify_table(&*self.backend, Table::Members)?;

        let mut members = BTreeMap::new();
        for row in self.backend.read()?.scan(Table::Members, &[])? {
            let (id, info) = row?;
            members.insert(format::decode_member_key(id)?, info.into());
        }
        Ok(members)
    }
}
