//! Short constructors for the commands and log entries that tests apply to a store.

use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, AuthChange, Command, DeleteRangeRequest, KeyRange,
    LeaseId, LeaseRemaining, MembershipChange, NodeId, Payload, ProposalId, PutRequest, Revision,
};

pub(crate) fn put_request(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> PutRequest {
    PutRequest { key: key.as_ref().into(), value: value.as_ref().into(), ..PutRequest::default() }
}

pub(crate) fn put(key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Command {
    Command::Put(put_request(key, value))
}

pub(crate) fn put_with_lease(
    key: impl AsRef<[u8]>,
    value: impl AsRef<[u8]>,
    lease: LeaseId,
) -> Command {
    Command::Put(PutRequest { lease, ..put_request(key, value) })
}

/// A put that creates a new version of a key with its current value and lease.
pub(crate) fn touch(key: &str) -> Command {
    Command::Put(PutRequest { ignore_value: true, ignore_lease: true, ..put_request(key, "") })
}

pub(crate) fn delete(key: impl AsRef<[u8]>) -> Command {
    delete_range(KeyRange::single(key.as_ref()))
}

pub(crate) fn delete_range(range: KeyRange) -> Command {
    Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

pub(crate) fn compact(revision: Revision) -> Command {
    Command::Compact { revision }
}

pub(crate) fn grant_lease(id: LeaseId, ttl_s: i64) -> Command {
    Command::LeaseGrant { id, ttl_s }
}

/// `only_in: None` makes the command valid in any Raft term.
pub(crate) fn revoke_lease(id: LeaseId) -> Command {
    Command::LeaseRevoke { id, only_in: None }
}

/// Stores a lease's remaining time, so that a new leader does not restart it from its full TTL.
pub(crate) fn checkpoint_lease(id: LeaseId, remaining_s: i64) -> Command {
    Command::LeaseCheckpoint { leases: vec![LeaseRemaining { id, remaining_s }], only_in: None }
}

pub(crate) fn raise_alarm(member: NodeId, kind: AlarmKind) -> Command {
    Command::Alarm(AlarmRequest { action: AlarmAction::Activate, member, kind })
}

pub(crate) fn clear_alarm(member: NodeId, kind: AlarmKind) -> Command {
    Command::Alarm(AlarmRequest { action: AlarmAction::Deactivate, member, kind })
}

pub(crate) fn add_user(name: &str) -> Command {
    Command::Auth(AuthChange::AddUser { name: name.into(), password: None })
}

pub(crate) fn command_payload(command: &Command) -> Payload {
    Payload::Command { id: ProposalId::default(), data: command.encode() }
}

/// `info` is stored as the member's row.
pub(crate) fn membership_payload(change: MembershipChange, info: impl AsRef<[u8]>) -> Payload {
    Payload::Membership { id: ProposalId::default(), change, info: info.as_ref().into() }
}
