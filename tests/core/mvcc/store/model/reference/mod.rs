//! The reference model: the simplest possible implementation of the store.
//!
//! It keeps a list of all changes ever made, and every read scans that list. A change is identified
//! by its *position* (`KeyRev`): a revision, and a sub-revision that numbers the changes of one
//! command. A deletion is a change too, called a *tombstone*.
//!
//! This file applies commands. `read` has the reads, `txn` the transactions, and `cluster` the
//! commands about members and users.

mod cluster;
mod read;
mod txn;

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Bytes, Command, DeleteOutcome, DeleteRangeRequest, Entry,
    Error, KeyRev, LeaseId, LeaseRemaining, Membership, NodeId, Outcome, Payload, PutOutcome,
    PutRequest, RangeAt, RangeRequest, Revision, Term, TxnOp, TxnRequest,
};
use solder_mvcc::store::{self, Lease, RevRecord};

#[derive(Clone)]
pub(super) struct Model {
    /// All changes, in order. A compaction only sets `compacted`, and never removes any.
    changes: Vec<RevRecord>,
    /// The revision of the last complete command that changed a key.
    pub(super) revision: Revision,
    pub(super) compacted: Revision,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    pub(super) alarms: BTreeSet<(NodeId, AlarmKind)>,
    pub(super) membership: Membership,
    /// The encoded rows of the `members` table.
    pub(super) members: BTreeMap<NodeId, Bytes>,
}

impl Model {
    pub(super) fn new() -> Model {
        Model {
            changes: Vec::new(),
            revision: Revision(1),
            // As in etcd, -1 means that the store was never compacted.
            compacted: Revision(-1),
            leases: BTreeMap::new(),
            alarms: BTreeSet::new(),
            membership: Membership::from_voters([NodeId(1)]),
            members: BTreeMap::new(),
        }
    }

    /// Applies an entry, and returns the outcome that the store must return for it.
    pub(super) fn apply(&mut self, entry: &Entry) -> Outcome {
        match &entry.payload {
            Payload::Empty => Outcome::None,
            Payload::Membership { change, info, .. } => {
                self.change_membership(*change, info);
                Outcome::None
            }
            Payload::Command { data, .. } => {
                self.apply_command(&Command::decode(data).unwrap(), entry.term())
            }
        }
    }

    fn apply_command(&mut self, command: &Command, term: Term) -> Outcome {
        let changes_before = self.changes.len();
        match self.execute(command, term) {
            Ok(outcome) => {
                self.revision = self.current_revision();
                outcome
            }
            Err(error) => {
                assert_eq!(self.changes.len(), changes_before, "the model changed before {error}");
                Outcome::Rejected(error)
            }
        }
    }

    fn execute(&mut self, command: &Command, term: Term) -> Result<Outcome, Error> {
        // The checks that need no state, such as for empty keys, are shared with the real store.
        store::check(command)?;
        self.check_alarms(command)?;

        match command {
            Command::Put(put) => {
                self.check_lease_exists(put.lease)?;
                if needs_existing_key(put) && self.get(&put.key, self.position()).is_none() {
                    return Err(Error::KeyNotFound);
                }
                Ok(Outcome::Put(self.put(put)))
            }
            Command::DeleteRange(delete) => Ok(Outcome::Delete(self.delete_range(delete))),
            Command::Txn(txn) => self.txn(txn).map(Outcome::Txn),
            Command::Compact { revision } => self.compact(*revision),
            Command::LeaseGrant { id, ttl_s } => self.grant_lease(*id, *ttl_s),
            Command::LeaseRevoke { id, only_in } => {
                check_term(*only_in, term)?;
                self.revoke_lease(*id)
            }
            Command::LeaseCheckpoint { leases, only_in } => {
                check_term(*only_in, term)?;
                Ok(self.checkpoint_leases(leases))
            }
            Command::Alarm(request) => Ok(self.set_alarm(*request)),
            Command::Probe => Ok(Outcome::None),
            _ => {
                self.execute_cluster_command(command)?;
                Ok(Outcome::ClusterChanged { revision: self.revision })
            }
        }
    }

    /// The position up to which reads see changes. It includes those of the running command.
    fn position(&self) -> KeyRev {
        match self.changes.last() {
            Some(last) if last.rev.main > self.revision => last.rev,
            _ => KeyRev::end_of(self.revision),
        }
    }

    /// Like `revision`, but one higher once the running command has changed a key.
    fn current_revision(&self) -> Revision {
        self.position().main
    }

    /// The position of the running command's next change.
    fn next_position(&self) -> KeyRev {
        let main = self.revision.next();
        let sub = self.changes.iter().rev().take_while(|change| change.rev.main == main).count();
        KeyRev { main, sub: sub as u32 }
    }

    fn put(&mut self, put: &PutRequest) -> PutOutcome {
        let rev = self.next_position();
        let mut record = RevRecord {
            rev,
            key: put.key.clone(),
            value: put.value.clone(),
            create: rev.main,
            version: 1,
            lease: put.lease,
            tombstone: false,
        };

        let mut prev = None;
        if let Some(old) = self.get(&put.key, self.position()) {
            record.create = old.create;
            record.version = old.version + 1;
            if put.ignore_value {
                record.value = old.value.clone();
            }
            if put.ignore_lease {
                record.lease = old.lease;
            }
            // The outcome holds only the position of the previous version, not its value.
            prev = put.prev_kv.then_some(old.rev);
        } else {
            assert!(!needs_existing_key(put), "the model should have rejected {put:?}");
        }

        self.changes.push(record);
        PutOutcome { revision: rev.main, prev }
    }

    fn delete_range(&mut self, delete: &DeleteRangeRequest) -> DeleteOutcome {
        let at = self.position();
        let rows = self.live_keys(&delete.range, at);
        for row in &rows {
            self.delete_key(&row.key);
        }

        let request = RangeRequest { range: delete.range.clone(), ..RangeRequest::default() };
        let prev = (delete.prev_kv && !rows.is_empty()).then_some(RangeAt { request, at });
        DeleteOutcome { revision: self.current_revision(), deleted: rows.len() as u64, prev }
    }

    fn delete_key(&mut self, key: &Bytes) {
        self.changes.push(RevRecord {
            rev: self.next_position(),
            key: key.clone(),
            value: Bytes::new(),
            create: Revision(0),
            version: 0,
            lease: LeaseId::NONE,
            tombstone: true,
        });
    }

    fn compact(&mut self, revision: Revision) -> Result<Outcome, Error> {
        if revision <= self.compacted {
            return Err(Error::Compacted(self.compacted));
        }
        if revision > self.revision {
            return Err(Error::FutureRevision);
        }
        self.compacted = revision;
        Ok(Outcome::Compacted { revision: self.revision })
    }

    fn check_lease_exists(&self, id: LeaseId) -> Result<(), Error> {
        if id.is_none() || self.leases.contains_key(&id) {
            Ok(())
        } else {
            Err(Error::LeaseNotFound)
        }
    }

    fn grant_lease(&mut self, id: LeaseId, ttl_s: i64) -> Result<Outcome, Error> {
        if self.leases.contains_key(&id) {
            return Err(Error::LeaseExists);
        }
        self.leases.insert(id, Lease { ttl_s, remaining_s: None });
        Ok(Outcome::LeaseGranted { revision: self.revision, id, ttl_s })
    }

    fn revoke_lease(&mut self, id: LeaseId) -> Result<Outcome, Error> {
        self.leases.remove(&id).ok_or(Error::LeaseNotFound)?;
        for key in self.lease_keys(id) {
            self.delete_key(&key);
        }
        Ok(Outcome::LeaseRevoked { revision: self.current_revision() })
    }

    /// Stores the remaining time of leases, from which a new leader resumes. Skips unknown leases.
    fn checkpoint_leases(&mut self, checkpoints: &[LeaseRemaining]) -> Outcome {
        for checkpoint in checkpoints {
            if let Some(lease) = self.leases.get_mut(&checkpoint.id) {
                lease.remaining_s = Some(checkpoint.remaining_s);
            }
        }
        Outcome::LeasesCheckpointed { revision: self.revision }
    }

    fn set_alarm(&mut self, request: AlarmRequest) -> Outcome {
        let alarm = (request.member, request.kind);
        let touched = match request.action {
            AlarmAction::Activate => {
                self.alarms.insert(alarm);
                Some(request)
            }
            AlarmAction::Deactivate => self.alarms.remove(&alarm).then_some(request),
        };
        Outcome::Alarm { revision: self.revision, touched }
    }

    fn check_alarms(&self, command: &Command) -> Result<(), Error> {
        let is_active = |kind| self.alarms.iter().any(|&(_, active)| active == kind);
        if is_active(AlarmKind::Corrupt) && is_blocked_by_corrupt_alarm(command) {
            return Err(Error::Corrupt);
        }
        if is_active(AlarmKind::NoSpace) && is_blocked_by_no_space_alarm(command) {
            return Err(Error::NoSpace);
        }
        Ok(())
    }
}

/// Commands about alarms, members and users are still allowed, as in etcd's `applierV3Corrupt`.
fn is_blocked_by_corrupt_alarm(command: &Command) -> bool {
    match command {
        Command::Txn(txn) => top_level_ops(txn).any(|op| !matches!(op, TxnOp::Range(_))),
        Command::Alarm(_)
        | Command::LeaseCheckpoint { .. }
        | Command::Publish { .. }
        | Command::UpdateMember { .. }
        | Command::UpdateCluster(_)
        | Command::Identify { .. }
        | Command::Autopilot(_)
        | Command::Amend { .. }
        | Command::Auth(_) => false,
        _ => true,
    }
}

/// Deletes and compactions are still allowed, so that clients can free space. A put in a nested
/// transaction is allowed too, because version 0.1 applied it and all members must agree.
fn is_blocked_by_no_space_alarm(command: &Command) -> bool {
    match command {
        Command::Txn(txn) => top_level_ops(txn).any(|op| matches!(op, TxnOp::Put(_))),
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        _ => false,
    }
}

fn top_level_ops(txn: &TxnRequest) -> impl Iterator<Item = &TxnOp> {
    txn.success.iter().chain(&txn.failure)
}

fn needs_existing_key(put: &PutRequest) -> bool {
    put.ignore_value || put.ignore_lease
}

/// Rejects a command that is only valid in another term.
///
/// For example, a leader's proposal to revoke an expired lease must not take effect after that
/// leader was deposed. `term` is the Raft term of the entry that holds the command.
fn check_term(only_in: Option<Term>, term: Term) -> Result<(), Error> {
    if only_in.is_none_or(|only_in| only_in == term) { Ok(()) } else { Err(Error::LeaderChanged) }
}
