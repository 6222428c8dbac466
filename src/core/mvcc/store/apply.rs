//! Applies commands to the in-memory state. Applying is deterministic: every board gets the same
//! result.
//!
//! ```text
//!   validation -> alarms -> auth revision -> the command's preconditions -> row changes -> state
//! ```
//!
//! - A command can only be rejected before its first change.
//! - Every row change goes through `row_changes`, which adds it to the state hash.
//! - A command may pause between two changes (see `partial_apply`). When it resumes, it skips the
//!   changes already made.
//! - Later operations of a command see its earlier changes, because they read at `position()`.
//!
//! Changes go into the active layer, an in-memory buffer that is later frozen and flushed to the
//! database. The *pending* layers are those that are not flushed yet. All changes of one command
//! share one revision. The state hash is a running checksum, with which members can detect that
//! they have diverged.
//!
//! This file has the dispatch, compaction, lease grants and checkpoints, and alarms. `put`, `txn`,
//! `delete` and `members` have the other commands.

use std::collections::BTreeMap;

use crc32fast::Hasher;
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Bytes, Command, EntryId, Error, KeyRev, LeaseId,
    LeaseRemaining, NodeId, Outcome, Revision, Term, limits,
};

use super::caches::Caches;
use super::layer::PendingLayers;
use super::members::check_incarnation;
use super::partial_apply::{ApplyLimits, DeleteProgress, Execution, PartialApply};
use super::state::{AppliedState, StoreState};
use super::view::View;
use super::{HotKeys, Lease, Snapshot, StoreError, Table, format, validate};

/// The context for applying one entry, or one part of a large entry.
pub(super) struct Applier<'a> {
    /// A snapshot of the database, below the pending layers.
    pub(super) base: &'a dyn Snapshot,
    pub(super) pending: &'a mut PendingLayers,
    pub(super) state: &'a mut StoreState,
    pub(super) member_rows: &'a mut BTreeMap<NodeId, Bytes>,
    pub(super) caches: &'a mut Caches,
    pub(super) hot_keys: &'a HotKeys,
    /// The command's progress, including the changes that it made before a pause.
    pub(super) execution: Execution,
    pub(super) limits: ApplyLimits,
    /// The state hash, including the changes so far.
    pub(super) hasher: Hasher,
    /// The number of keys changed so far, which is also the sub-revision of the next change.
    pub(super) changes: u32,
}

/// Why a command stopped early: it was rejected, this board's storage failed, or it paused.
#[derive(derive_more::From)]
pub(super) enum ApplyError {
    #[from]
    Refused(Error),
    #[from]
    Storage(StoreError),
    Paused(Box<PartialApply>),
}

/// The result of one execution of a command.
pub(super) enum Executed {
    Done(Outcome),
    Paused(Box<PartialApply>),
}

impl Applier<'_> {
    /// Executes a command. For a client's write, `auth_revision` is the auth revision at which it
    /// was authorized. The auth revision counts changes to users and roles, and the write is
    /// rejected if they have changed since.
    pub(super) fn command(
        &mut self,
        command: &Command,
        auth_revision: Option<u64>,
        term: Term,
    ) -> Result<Executed, StoreError> {
        match self.check_and_dispatch(command, auth_revision, term) {
            Ok(outcome) => Ok(Executed::Done(outcome)),
            Err(ApplyError::Refused(error)) => {
                let changes = self.changes.max(self.execution.prior_changes());
                assert_eq!(changes, 0, "refused ({error}) after changes: {command:?}");
                Ok(Executed::Done(Outcome::Rejected(error)))
            }
            Err(ApplyError::Paused(progress)) => Ok(Executed::Paused(progress)),
            Err(ApplyError::Storage(error)) => Err(error),
        }
    }

    fn check_and_dispatch(
        &mut self,
        command: &Command,
        auth_revision: Option<u64>,
        term: Term,
    ) -> Result<Outcome, ApplyError> {
        if !self.execution.is_resuming() {
            validate::check(command)?;
        }
        self.check_alarms(command)?;
        if let Some(auth_revision) = auth_revision {
            self.check_auth_revision(auth_revision)?;
        }

        self.dispatch(command, term)
    }

    /// A `Corrupt` alarm rejects all writes to keys, grants, revocations and compactions. A
    /// `NoSpace` alarm rejects only puts and grants, so that clients can still free space.
    fn check_alarms(&self, command: &Command) -> Result<(), Error> {
        let writes = match command {
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke { .. }
            | Command::Compact { .. } => true,
            Command::Txn(txn) => txn.has_write(),
            _ => false,
        };
        if writes && self.state.has_alarm(AlarmKind::Corrupt) {
            return Err(Error::Corrupt);
        }

        let needs_space = match command {
            Command::Put(_) | Command::LeaseGrant { .. } => true,
            // A nested put passes, so that stored entries keep their results.
            Command::Txn(txn) => txn.has_top_level_put(),
            _ => false,
        };
        if needs_space && self.state.has_alarm(AlarmKind::NoSpace) {
            return Err(Error::NoSpace);
        }

        Ok(())
    }

    fn dispatch(&mut self, command: &Command, term: Term) -> Result<Outcome, ApplyError> {
        match command {
            Command::Put(put) => self.single_put(put).map(Outcome::Put),
            Command::DeleteRange(delete) => self.delete_range(delete).map(Outcome::Delete),
            Command::Txn(txn) => self.txn(txn).map(Outcome::Txn),
            Command::Compact { revision } => self.compact(*revision),
            Command::LeaseGrant { id, ttl_s } => self.grant(*id, *ttl_s),
            Command::LeaseRevoke { id, only_in } => self.revoke(*id, *only_in, term),
            Command::LeaseCheckpoint { leases, only_in } => self.checkpoint(leases, *only_in, term),
            Command::Alarm(alarm) => self.alarm(alarm),
            Command::Publish { member, name, client_urls, level, incarnation } => self
                .change_member(*member, |row| {
                    // Reject a member that has lost its data directory since it last published.
                    check_incarnation(row, *incarnation)?;
                    row.name.clone_from(name);
                    row.client_urls.clone_from(client_urls);
                    row.level = *level;
                    row.incarnation = *incarnation;
                    Ok(())
                }),
            Command::UpdateMember { member, peer_urls } => self.change_member(*member, |row| {
                row.peer_urls.clone_from(peer_urls);
                Ok(())
            }),
            Command::UpdateCluster(change) => self.update_cluster(change),
            Command::Identify { member, key, board } => self.change_member(*member, |row| {
                row.key.clone_from(key);
                row.board.clone_from(board);
                Ok(())
            }),
            Command::Autopilot(change) => self.set_autopilot(change),
            Command::Amend { members, since_s, board } => {
                self.amend(members, *since_s, board.as_ref())
            }
            Command::Auth(change) => self.change_auth(change),
            Command::Probe => Ok(Outcome::None),
        }
    }

    fn compact(&mut self, revision: Revision) -> Result<Outcome, ApplyError> {
        if revision <= self.state.compacted {
            return Err(Error::Compacted(self.state.compacted).into());
        }
        if revision > self.state.revision {
            return Err(Error::FutureRevision.into());
        }

        self.state.compacted = revision;
        Ok(Outcome::Compacted { revision: self.state.revision })
    }

    fn grant(&mut self, id: LeaseId, ttl_s: i64) -> Result<Outcome, ApplyError> {
        if self.view().lease(id)?.is_some() {
            return Err(Error::LeaseExists.into());
        }
        if self.state.leases as usize >= limits::LEASES_MAX {
            return Err(Error::TooManyLeases.into());
        }

        self.state.leases += 1;
        self.set_lease(id, &Lease { ttl_s, remaining_s: None });
        Ok(Outcome::LeaseGranted { revision: self.state.revision, id, ttl_s })
    }

    fn set_lease(&mut self, id: LeaseId, lease: &Lease) {
        self.set(Table::Leases, format::lease_key(id).to_vec(), Some(format::encode_plain(lease)));
    }

    /// Stores the remaining time of leases. Leases that no longer exist are skipped.
    fn checkpoint(
        &mut self,
        leases: &[LeaseRemaining],
        only_in: Option<Term>,
        term: Term,
    ) -> Result<Outcome, ApplyError> {
        require_term(only_in, term)?;

        for &LeaseRemaining { id, remaining_s } in leases {
            if let Some(lease) = self.view().lease(id)? {
                self.set_lease(id, &Lease { remaining_s: Some(remaining_s), ..lease });
            }
        }

        Ok(Outcome::LeasesCheckpointed { revision: self.state.revision })
    }

    fn alarm(&mut self, alarm: &AlarmRequest) -> Result<Outcome, ApplyError> {
        let key = (alarm.member, alarm.kind);
        let touched = match alarm.action {
            AlarmAction::Activate => {
                self.check_alarm_limit(alarm.member, alarm.kind)?;
                self.state.alarms.insert(key);
                true
            }
            AlarmAction::Deactivate => self.state.alarms.remove(&key),
        };

        self.hasher.update(&format::encode_plain(alarm));
        Ok(Outcome::Alarm { revision: self.state.revision, touched: touched.then_some(*alarm) })
    }

    /// At the limit, only an alarm that is already active or that names a current member is
    /// accepted.
    fn check_alarm_limit(&self, member: NodeId, kind: AlarmKind) -> Result<(), Error> {
        let StoreState { alarms, membership, .. } = &*self.state;
        let is_full = alarms.len() >= limits::ALARMS_MAX;
        if is_full && !alarms.contains(&(member, kind)) && !membership.contains(member) {
            return Err(Error::TooManyAlarms);
        }
        Ok(())
    }
}

// The progress of the entry.
impl Applier<'_> {
    /// Completes an entry by updating the applied entry, the revision and the state hash.
    pub(super) fn finish(mut self, applied: EntryId) {
        self.state.applied = applied;
        self.state.revision = self.revision();

        let hashed_fields = (applied, self.state.revision, self.state.compacted);
        self.hasher.update(&format::encode_plain(&hashed_fields));
        self.state.hash = self.hasher.finalize();
    }

    /// The revision that a read inside the command sees.
    pub(super) fn revision(&self) -> Revision {
        if self.changes == 0 { self.state.revision } else { self.state.revision.next() }
    }

    /// The position in history that includes the command's changes so far.
    pub(super) fn position(&self) -> KeyRev {
        match self.changes.checked_sub(1) {
            None => KeyRev::end_of(self.state.revision),
            Some(sub) => KeyRev { main: self.state.revision.next(), sub },
        }
    }

    pub(super) fn view(&self) -> View<'_> {
        View { pending: self.pending, base: self.base }
    }

    /// Called between two changes. Freezes the active layer if it is large enough, and pauses the
    /// command if `ApplyLimits` requires it. To guarantee progress, it never pauses before the
    /// command has made at least one new change.
    ///
    /// During a delete, `current_delete` holds the last deleted key and the number of keys deleted
    /// so far.
    pub(super) fn maybe_pause(
        &mut self,
        current_delete: Option<(&[u8], u32)>,
    ) -> Result<(), ApplyError> {
        let new_changes = self.changes.saturating_sub(self.execution.prior_changes());
        if new_changes == 0 {
            return Ok(());
        }

        if self.limits.should_freeze(self.pending) {
            let partial_apply = Some(self.progress(current_delete));
            self.pending.freeze(AppliedState { state: self.state.clone(), partial_apply });
        }

        if self.limits.should_pause(self.pending, new_changes) {
            let progress = self.progress(current_delete);
            return Err(ApplyError::Paused(Box::new(progress)));
        }
        Ok(())
    }

    /// Captures what the command needs to resume from here.
    fn progress(&self, current_delete: Option<(&[u8], u32)>) -> PartialApply {
        let hash = self.hasher.clone().finalize();
        let delete =
            current_delete.map(|(key, deleted)| DeleteProgress { after: key.into(), deleted });
        self.execution.snapshot(self.changes, hash, delete)
    }
}

/// Rejects a command whose entry is not from term `only_in`. A leader's own proposals only take
/// effect in its term.
pub(super) fn require_term(only_in: Option<Term>, term: Term) -> Result<(), Error> {
    match only_in {
        Some(required) if required != term => Err(Error::LeaderChanged),
        _ => Ok(()),
    }
}
