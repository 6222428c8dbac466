//! Formats a WAL as text for `solder wal`: one line per record, plus comment lines that give file
//! positions.
//!
//! ```text
//! # segment 1 in wal/00.seg: after 0@0, term 0, no vote, voters 1; batches from 1
//! # batch 1 at 8192: 2 records, 57 bytes
//! hard-state  term=1 vote=1
//! entry       term=1 index=1 id=1/1 put "a" = "1"
//! # the WAL ends here: wal/00.seg at offset 12288
//! ```
//!
//! `7@2` is the entry with index 7 and term 2. An `id` is the proposing member and its proposal
//! number. Keys and values are escaped, and shortened if they are long.

use std::collections::BTreeSet;
use std::fmt;

use solder_base::types::{
    AuthChange, AutopilotChange, Bytes, Command, DeleteRangeRequest, Entry, HardState, Index,
    KeyRange, LeaseId, Membership, MembershipChange, NodeId, Payload, Permission, PutRequest,
    TxnOp, TxnRequest, hex,
};

use super::{WalItem, WalSummary};
use crate::record::Record;

/// The maximum number of bytes shown of a key or value.
const TEXT_BYTES_MAX: usize = 48;
/// The number of bytes shown of a member's key or a board's identity, enough to tell them apart.
const FINGERPRINT_BYTES: usize = 4;

impl fmt::Display for WalItem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment { file, header } => write!(
                f,
                "# segment {} in {file}: after {}, {}, {}; batches from {}",
                header.sequence,
                header.preceding,
                hard_state_text(header.hard_state),
                members_text(&header.members),
                header.first_batch
            ),
            Self::HeaderCopy { file, offset } => {
                write!(f, "# one copy of its header is damaged: {file} at offset {offset}")
            }
            Self::Batch { offset, header } => write!(
                f,
                "# batch {} at {offset}: {} records, {} bytes",
                header.number, header.records, header.payload_bytes
            ),
            Self::Record(record) => record.fmt(f),
            Self::Reused { file } => write!(f, "# {file} was overwritten while it was being read"),
            Self::Torn(torn) => write!(f, "# the WAL ends here: {torn}"),
            Self::End { file, offset } => {
                write!(f, "# the WAL ends here: {file} at offset {offset}")
            }
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HardState(HardState { term, vote: None }) => write!(f, "hard-state  term={term}"),
            Self::HardState(HardState { term, vote: Some(vote) }) => {
                write!(f, "hard-state  term={term} vote={vote}")
            }
            Self::LogStart(id) => write!(f, "log-start   term={} index={}", id.term, id.index),
            Self::Entry(entry) => {
                write!(f, "entry       term={} index={} ", entry.term(), entry.index())?;
                write_payload(f, entry)
            }
            Self::Committed(id) => write!(f, "committed   term={} index={}", id.term, id.index),
        }
    }
}

fn write_payload(f: &mut fmt::Formatter<'_>, entry: &Entry) -> fmt::Result {
    match &entry.payload {
        Payload::Empty => f.write_str("empty"),
        Payload::Command { id, data } => {
            write!(f, "id={id} ")?;
            match Command::decode_authorized(data) {
                Ok((decoded, None | Some(0))) => write_command(f, &decoded),
                Ok((decoded, Some(revision))) => {
                    write_command(f, &decoded)?;
                    write!(f, " auth_revision={revision}")
                }
                Err(error) => write!(f, "({} bytes: {error}) {}", data.len(), escaped(data)),
            }
        }
        Payload::Membership { id, change, info } => {
            let (action, node) = match change {
                MembershipChange::AddVoter(node) => ("add-voter", node),
                MembershipChange::AddLearner(node) => ("add-learner", node),
                MembershipChange::Promote(node) => ("promote", node),
                MembershipChange::Remove(node) => ("remove", node),
                MembershipChange::Demote(node) => ("demote", node),
            };
            write!(f, "id={id} {action} {node} {}", escaped(info))
        }
    }
}

fn write_command(f: &mut fmt::Formatter<'_>, command: &Command) -> fmt::Result {
    match command {
        Command::Put(request) => write_put(f, request),
        Command::DeleteRange(request) => write_delete(f, request),
        Command::Txn(request) => write_txn(f, request),
        Command::Compact { revision } => write!(f, "compact {revision}"),
        Command::LeaseGrant { id, ttl_s } => write!(f, "lease-grant {id} ttl_s={ttl_s}"),
        Command::LeaseRevoke { id, only_in: None } => write!(f, "lease-revoke {id}"),
        Command::LeaseRevoke { id, only_in: Some(term) } => {
            write!(f, "lease-revoke {id} only_in={term}")
        }
        Command::LeaseCheckpoint { leases, .. } => {
            write!(f, "lease-checkpoint {} leases", leases.len())
        }
        Command::Alarm(request) => {
            write!(f, "alarm {:?} {:?} member={}", request.action, request.kind, request.member)
        }
        Command::Publish { member, name, client_urls, level, incarnation } => {
            let urls = client_urls.join(",");
            write!(f, "publish {member} {name:?} {urls} level={level} incarnation={incarnation:x}")
        }
        Command::UpdateMember { member, peer_urls } => {
            write!(f, "update-member {member} {}", peer_urls.join(","))
        }
        Command::UpdateCluster(change) => {
            f.write_str("update-cluster")?;
            if let Some(timeouts) = change.timeouts {
                let (heartbeat, election) = timeouts.to_stored();
                write!(f, " heartbeat_ms={heartbeat} election_ms={election}")?;
            }
            if let Some(level) = change.level {
                write!(f, " level={level}")?;
            }
            Ok(())
        }
        Command::Identify { member, key, .. } => {
            write!(f, "identify {member} key={}", fingerprint(key))
        }
        Command::Autopilot(change) => write_autopilot(f, change),
        Command::Amend { members, since_s, board } => {
            write_amend(f, members, *since_s, board.as_ref())
        }
        Command::Auth(change) => write_auth(f, change),
        Command::Probe => f.write_str("probe"),
    }
}

/// Formats an auth change, omitting password hashes.
fn write_auth(f: &mut fmt::Formatter<'_>, change: &AuthChange) -> fmt::Result {
    match change {
        AuthChange::Enable => f.write_str("auth-enable"),
        AuthChange::Disable => f.write_str("auth-disable"),
        AuthChange::AddUser { name, .. } => write!(f, "user-add {name:?}"),
        AuthChange::DeleteUser { name } => write!(f, "user-delete {name:?}"),
        AuthChange::SetPassword { name, .. } => write!(f, "user-passwd {name:?}"),
        AuthChange::GrantRole { user, role } => write!(f, "user-grant-role {user:?} {role:?}"),
        AuthChange::RevokeRole { user, role } => write!(f, "user-revoke-role {user:?} {role:?}"),
        AuthChange::AddRole { name } => write!(f, "role-add {name:?}"),
        AuthChange::DeleteRole { name } => write!(f, "role-delete {name:?}"),
        AuthChange::GrantPermission { role, permission: Permission { range, reads, writes } } => {
            let reads = if *reads { "read" } else { "" };
            let writes = if *writes { "write" } else { "" };
            write!(f, "role-grant-permission {role:?} {reads}{writes} {}", range_text(range))
        }
        AuthChange::RevokePermission { role, range } => {
            write!(f, "role-revoke-permission {role:?} {}", range_text(range))
        }
    }
}

fn write_autopilot(f: &mut fmt::Formatter<'_>, change: &AutopilotChange) -> fmt::Result {
    let AutopilotChange { voters_max, replace_after_s, learners_max, forming } = change;
    let fields = [
        ("voters_max", voters_max),
        ("replace_after_s", replace_after_s),
        ("learners_max", learners_max),
        ("forming", &forming.map(u32::from)),
    ];

    f.write_str("autopilot")?;
    for (name, value) in fields {
        if let Some(value) = value {
            write!(f, " {name}={value}")?;
        }
    }
    Ok(())
}

fn write_amend(
    f: &mut fmt::Formatter<'_>,
    members: &[NodeId],
    since_s: Option<u64>,
    board: Option<&Bytes>,
) -> fmt::Result {
    f.write_str("amend")?;
    for member in members {
        write!(f, " {member}")?;
    }

    if let Some(since_s) = since_s {
        write!(f, " since_s={since_s}")?;
    }
    if let Some(board) = board {
        write!(f, " board={}", fingerprint(board))?;
    }
    Ok(())
}

fn write_put(f: &mut fmt::Formatter<'_>, request: &PutRequest) -> fmt::Result {
    write!(f, "put {}", escaped(&request.key))?;
    if request.ignore_value {
        f.write_str(" ignore_value")?;
    } else {
        write!(f, " = {}", escaped(&request.value))?;
    }

    if request.ignore_lease {
        f.write_str(" ignore_lease")?;
    } else if request.lease != LeaseId::NONE {
        write!(f, " lease={}", request.lease)?;
    }

    if request.prev_kv {
        f.write_str(" prev_kv")?;
    }
    Ok(())
}

fn write_delete(f: &mut fmt::Formatter<'_>, request: &DeleteRangeRequest) -> fmt::Result {
    write!(f, "delete {}", range_text(&request.range))?;
    if request.prev_kv {
        f.write_str(" prev_kv")?;
    }
    Ok(())
}

fn write_txn(f: &mut fmt::Formatter<'_>, request: &TxnRequest) -> fmt::Result {
    write!(f, "txn {} compares then ", request.compare.len())?;
    write_branch(f, &request.success)?;
    f.write_str(" else ")?;
    write_branch(f, &request.failure)
}

fn write_branch(f: &mut fmt::Formatter<'_>, ops: &[TxnOp]) -> fmt::Result {
    f.write_str("[")?;
    for (index, op) in ops.iter().enumerate() {
        if index > 0 {
            f.write_str(", ")?;
        }
        match op {
            TxnOp::Range(request) => write!(f, "range {}", range_text(&request.range))?,
            TxnOp::Put(request) => write_put(f, request)?,
            TxnOp::DeleteRange(request) => write_delete(f, request)?,
            TxnOp::Txn(request) => write_txn(f, request)?,
        }
    }
    f.write_str("]")
}

impl fmt::Display for WalSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} segments ({} spare), {} batches, {} records",
            self.segments, self.spares, self.batches, self.records
        )?;

        if self.last.index > self.start.index {
            write!(f, "entries {} to {}", self.start.index.next(), self.last)?;
        } else {
            write!(f, "no entries after {}", self.start)?;
        }
        if self.committed.index > Index(0) {
            write!(f, ", known to be committed up to {}", self.committed)?;
        }
        writeln!(f)?;

        write!(f, "{}; {}", hard_state_text(self.hard_state), members_text(&self.members))
    }
}

/// Quotes bytes, and truncates them to `TEXT_BYTES_MAX`.
fn escaped(bytes: &[u8]) -> String {
    if bytes.len() <= TEXT_BYTES_MAX {
        format!("\"{}\"", bytes.escape_ascii())
    } else {
        format!("\"{}\".. ({} bytes)", bytes[..TEXT_BYTES_MAX].escape_ascii(), bytes.len())
    }
}

fn fingerprint(bytes: &[u8]) -> String {
    hex(&bytes[..bytes.len().min(FINGERPRINT_BYTES)])
}

fn range_text(range: &KeyRange) -> String {
    let key = escaped(&range.key);
    if range.is_single() { key } else { format!("[{key}, {})", escaped(&range.range_end)) }
}

fn hard_state_text(HardState { term, vote }: HardState) -> String {
    match vote {
        Some(vote) => format!("term {term}, vote {vote}"),
        None => format!("term {term}, no vote"),
    }
}

fn members_text(members: &Membership) -> String {
    if members.is_unknown() {
        return "voters unknown".to_owned();
    }

    let voters = ids_text(&members.voters);
    if members.learners.is_empty() {
        format!("voters {voters}")
    } else {
        format!("voters {voters}, learners {}", ids_text(&members.learners))
    }
}

fn ids_text(ids: &BTreeSet<NodeId>) -> String {
    let ids: Vec<String> = ids.iter().map(NodeId::to_string).collect();
    ids.join(",")
}

#[cfg(test)]
mod tests {
    use solder_base::types::{
        AlarmAction, AlarmKind, AlarmRequest, EntryId, LeaseRemaining, ProposalId, RangeRequest,
        Revision, Term,
    };

    use super::*;

    /// Formats an entry with this encoded command, and returns the part that shows the command.
    fn line(data: Bytes) -> String {
        let id = ProposalId { origin: NodeId(10), number: 3 };
        let entry = Entry { id: EntryId::new(2, 7), payload: Payload::Command { id, data } };
        let line = Record::Entry(entry).to_string();

        let prefix = "entry       term=2 index=7 id=a/3 ";
        line.strip_prefix(prefix).expect("it begins like every entry").to_owned()
    }

    fn put_request(key: &[u8], value: &str) -> PutRequest {
        PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
    }

    #[test]
    fn formats_each_command_on_one_line() {
        let lease =
            PutRequest { lease: LeaseId(16), prev_kv: true, ..put_request(b"\x00k\"", "v") };
        let keep = PutRequest { ignore_value: true, ignore_lease: true, ..put_request(b"k", "") };
        let alarm = AlarmRequest {
            action: AlarmAction::Activate,
            member: NodeId(2),
            kind: AlarmKind::NoSpace,
        };
        let remaining = vec![LeaseRemaining { id: LeaseId(1), remaining_s: 5 }];
        let cases = [
            (Command::Put(lease), r#"put "\x00k\"" = "v" lease=10 prev_kv"#),
            (Command::Put(keep), r#"put "k" ignore_value ignore_lease"#),
            (
                Command::DeleteRange(DeleteRangeRequest {
                    range: KeyRange::prefix(b"a/"),
                    prev_kv: false,
                }),
                r#"delete ["a/", "a0")"#,
            ),
            (Command::Compact { revision: Revision(9) }, "compact 9"),
            (Command::LeaseGrant { id: LeaseId(255), ttl_s: 60 }, "lease-grant ff ttl_s=60"),
            (Command::LeaseRevoke { id: LeaseId(1), only_in: None }, "lease-revoke 1"),
            (
                Command::LeaseRevoke { id: LeaseId(1), only_in: Some(Term(4)) },
                "lease-revoke 1 only_in=4",
            ),
            (
                Command::LeaseCheckpoint { leases: remaining, only_in: None },
                "lease-checkpoint 1 leases",
            ),
            (Command::Alarm(alarm), "alarm Activate NoSpace member=2"),
        ];

        for (command, expected) in cases {
            assert_eq!(line(command.encode()), expected);
        }
    }

    #[test]
    fn a_transaction_shows_all_writes_at_any_depth() {
        let range = RangeRequest { range: KeyRange::single(b"r"), ..RangeRequest::default() };
        let put = |key| vec![TxnOp::Put(put_request(key, "v"))];
        let inner = TxnRequest { success: put(b"a"), failure: put(b"b"), ..TxnRequest::default() };
        let success = vec![TxnOp::Range(range), TxnOp::Txn(Box::new(inner))];
        let request = TxnRequest { success, ..TxnRequest::default() };

        let inner = r#"txn 0 compares then [put "a" = "v"] else [put "b" = "v"]"#;
        let expected = format!(r#"txn 0 compares then [range "r", {inner}] else []"#);
        assert_eq!(line(Command::Txn(request).encode()), expected);
    }

    #[test]
    fn an_invalid_command_is_shown_with_the_reason() {
        assert_eq!(
            line(b"\x63hi".into()),
            "(3 bytes: a command in format 99, but this version supports up to 3. Upgrade Solder) \
             \"chi\""
        );
    }

    #[test]
    fn a_value_at_the_length_limit_is_not_shortened() {
        assert_eq!(escaped(&[b'x'; TEXT_BYTES_MAX]).len(), TEXT_BYTES_MAX + 2, "not cut");
    }
}
