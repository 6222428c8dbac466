//! Generates the random commands and reads of the model test.
//!
//! Keys, leases and members come from small sets, so that commands often affect each other. Some
//! requests are invalid on purpose, because the store must reject the same requests as the model.
//! Where a method takes `latest`, that is the store's current revision.
//!
//! The *model test* (see `mod.rs`) applies the same random log entries to real stores and to a
//! simple in-memory reference model, and compares the results.

use fastrand::Rng;
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, AuthChange, AutopilotChange, Bytes, ClusterChange,
    Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, KeyRange, KeyRev, LeaseId,
    LeaseRemaining, Membership, MembershipChange, NodeId, PutRequest, ROOT, RangeRequest, Revision,
    SortOrder, SortTarget, Term, Timeouts, TxnOp, TxnRequest,
};
use solder_mvcc::store::SliceLimits;

pub(super) const LEASE_IDS: [LeaseId; 5] =
    [LeaseId(1), LeaseId(2), LeaseId(3), LeaseId(-4), LeaseId(i64::MAX)];

/// Keys that are prefixes of each other, or have the lowest or highest byte. The last is invalid.
pub(super) const KEYS: [&[u8]; 14] = [
    b"a",
    b"b",
    b"b\0",
    b"bb",
    b"c",
    b"key",
    b"key-0001",
    b"key-0002",
    b"key-00020",
    b"z",
    b"\0",
    b"\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    b"",
];

const TXN_DEPTH_MAX: u32 = 3;

pub(super) struct Generator {
    pub(super) rng: Rng,
    /// Counts the generated values, to make most of them unique.
    value_count: u32,
}

// Building blocks.
impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator { rng: Rng::with_seed(seed), value_count: 0 }
    }

    /// Returns true with a probability of 1/n.
    pub(super) fn one_in(&mut self, n: u32) -> bool {
        self.rng.u32(..n) == 0
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn key(&mut self) -> Bytes {
        let allow_invalid = self.one_in(50);
        let keys = if allow_invalid { &KEYS[..] } else { &KEYS[..KEYS.len() - 1] };
        self.pick(keys).into()
    }

    pub(super) fn key_range(&mut self) -> KeyRange {
        match self.rng.u8(..8) {
            0 => KeyRange::all(),
            // An end of "\0" means all keys from the start key on.
            1 => KeyRange::new(self.key(), b"\0"),
            2 => KeyRange::prefix(b"key"),
            3 | 4 => KeyRange::new(self.key(), self.key()),
            _ => KeyRange::single(self.key()),
        }
    }

    fn value(&mut self) -> Bytes {
        self.value_count += 1;
        match self.rng.u8(..10) {
            0 => Bytes::new(),
            1 => b"same".into(),
            2 => vec![self.value_count as u8; self.rng.usize(..600)].into(),
            _ => format!("v{}", self.value_count).into_bytes().into(),
        }
    }

    fn lease(&mut self) -> LeaseId {
        self.pick(&LEASE_IDS)
    }

    fn lease_or_none(&mut self) -> LeaseId {
        if self.one_in(3) { self.lease() } else { LeaseId::NONE }
    }

    /// Returns a revision to read at. It may be compacted, in the future, or 0 for the latest.
    pub(super) fn revision(&mut self, latest: Revision) -> Revision {
        match self.rng.u8(..6) {
            0 => Revision(self.rng.i64(-1..latest.0 + 3)),
            1 => Revision(self.rng.i64(0..latest.0 + 1)),
            2 => Revision((latest.0 - self.rng.i64(0..6)).max(0)),
            _ => Revision(0),
        }
    }

    /// Returns a position in history, up to one revision in the future.
    pub(super) fn position(&mut self, latest: Revision) -> KeyRev {
        KeyRev::new(self.rng.i64(0..latest.0 + 2), self.rng.u32(..2))
    }

    /// Each limit is either tiny, or too large to matter.
    pub(super) fn slice_limits(&mut self) -> SliceLimits {
        let rows = if self.rng.bool() { self.rng.u32(..5) } else { 1000 };
        let bytes = if self.rng.bool() { self.rng.u64(..900) } else { 1 << 20 };
        SliceLimits { rows, bytes }
    }
}

// Requests about keys and leases.
impl Generator {
    pub(super) fn command(&mut self, latest: Revision, compacted: Revision, term: Term) -> Command {
        // Only revocations and checkpoints use this condition.
        let only_in = self.term_condition(term);
        match self.rng.u8(..68) {
            0..=27 => Command::Put(self.put()),
            28..=35 => Command::DeleteRange(self.delete()),
            36..=51 => Command::Txn(self.txn(latest, 0)),
            52..=54 => Command::Compact { revision: self.compaction_revision(latest, compacted) },
            55..=58 => Command::LeaseGrant { id: self.lease(), ttl_s: self.rng.i64(1..100) },
            59 | 60 => Command::LeaseRevoke { id: self.lease(), only_in },
            61 => Command::LeaseCheckpoint { leases: self.lease_checkpoints(), only_in },
            // Alarms are rarely raised and often cleared, because they block most commands.
            62 if self.one_in(6) => self.alarm(AlarmAction::Activate),
            62 | 63 => self.alarm(AlarmAction::Deactivate),
            _ => self.cluster_command(),
        }
    }

    /// A lease command may be valid in only one term. Returns no term, this term, or the previous.
    fn term_condition(&mut self, term: Term) -> Option<Term> {
        if !self.one_in(3) {
            return None;
        }
        Some(if self.one_in(3) { Term(term.0 - 1) } else { term })
    }

    fn put(&mut self) -> PutRequest {
        let ignore_value = self.one_in(12);
        let ignore_lease = self.one_in(12);
        // It is an error to send a value with `ignore_value`, or a lease with `ignore_lease`.
        let is_valid = !self.one_in(40);
        PutRequest {
            key: self.key(),
            value: if ignore_value && is_valid { Bytes::new() } else { self.value() },
            lease: if ignore_lease && is_valid { LeaseId::NONE } else { self.lease_or_none() },
            prev_kv: self.rng.bool(),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        DeleteRangeRequest { range: self.key_range(), prev_kv: self.rng.bool() }
    }

    pub(super) fn range_request(&mut self, latest: Revision) -> RangeRequest {
        use SortTarget::{Create, Key, Mod, Value, Version};
        RangeRequest {
            min_mod_revision: self.revision_filter(latest),
            max_mod_revision: self.revision_filter(latest),
            min_create_revision: self.revision_filter(latest),
            max_create_revision: self.revision_filter(latest),
            range: self.key_range(),
            limit: if self.rng.bool() { self.rng.i64(-1..6) } else { 0 },
            revision: self.revision(latest),
            sort_order: self.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
            sort_target: self.pick(&[Key, Version, Create, Mod, Value]),
            keys_only: self.one_in(5),
            count_only: self.one_in(8),
        }
    }

    /// Usually returns 0, which disables the filter.
    fn revision_filter(&mut self, latest: Revision) -> Revision {
        if self.one_in(8) { self.revision(latest) } else { Revision(0) }
    }

    fn txn(&mut self, latest: Revision, depth: u32) -> TxnRequest {
        TxnRequest {
            compare: (0..self.rng.usize(..3)).map(|_| self.compare(latest)).collect(),
            success: (0..self.rng.usize(..4)).map(|_| self.txn_op(latest, depth)).collect(),
            failure: (0..self.rng.usize(..4)).map(|_| self.txn_op(latest, depth)).collect(),
        }
    }

    fn compare(&mut self, latest: Revision) -> Compare {
        let value = match self.rng.u8(..5) {
            0 => CompareValue::Version(self.rng.i64(0..4)),
            1 => CompareValue::Create(Revision(self.rng.i64(0..latest.0 + 1))),
            2 => CompareValue::Mod(Revision(self.rng.i64(0..latest.0 + 1))),
            3 => CompareValue::Value(self.value()),
            _ => CompareValue::Lease(self.lease_or_none()),
        };
        let result = match self.rng.u8(..5) {
            0 => CompareResult::Equal,
            1 => CompareResult::Greater,
            2 => CompareResult::Less,
            3 => CompareResult::NotEqual,
            _ => CompareResult::Unknown,
        };
        Compare { range: self.key_range(), result, value }
    }

    fn txn_op(&mut self, latest: Revision, depth: u32) -> TxnOp {
        match self.rng.u8(..8) {
            0 if depth < TXN_DEPTH_MAX => TxnOp::Txn(Box::new(self.txn(latest, depth + 1))),
            0..=2 => TxnOp::Range(self.range_request(latest)),
            3..=5 => TxnOp::Put(self.put()),
            _ => TxnOp::DeleteRange(self.delete()),
        }
    }

    /// Usually returns a revision in the older half of the history, so that some history remains.
    /// The revision may also be the latest, already compacted, or in the future.
    fn compaction_revision(&mut self, latest: Revision, compacted: Revision) -> Revision {
        match self.rng.u8(..8) {
            0 => Revision(self.rng.i64(-2..latest.0 + 3)),
            1 => latest,
            _ => Revision(compacted.0 + self.rng.i64(0..(latest.0 - compacted.0) / 2 + 2)),
        }
    }

    fn lease_checkpoints(&mut self) -> Vec<LeaseRemaining> {
        (0..3).map(|remaining_s| LeaseRemaining { id: self.lease(), remaining_s }).collect()
    }

    fn alarm(&mut self, action: AlarmAction) -> Command {
        let kind = if self.rng.bool() { AlarmKind::NoSpace } else { AlarmKind::Corrupt };
        Command::Alarm(AlarmRequest { action, member: NodeId(1), kind })
    }
}

// Requests about members, cluster settings and users.
impl Generator {
    /// Draws one membership change, and returns it if it is valid for this membership.
    pub(super) fn membership_change(&mut self, current: &Membership) -> Option<MembershipChange> {
        let id = NodeId(self.rng.u64(1..9));
        let change = match self.rng.u8(..5) {
            0 => MembershipChange::AddVoter(id),
            1 => MembershipChange::AddLearner(id),
            2 => MembershipChange::Promote(id),
            3 => MembershipChange::Demote(id),
            _ => MembershipChange::Remove(id),
        };
        current.with_change(change).is_some().then_some(change)
    }

    /// Returns a command that edits the row of a member, of the cluster's settings, or of the
    /// users. Most field values are arbitrary, because the store only records them. `Autopilot`
    /// sets how voters are chosen automatically.
    ///
    /// `Publish` announces a member's name, URLs, feature level (the set of commands that it
    /// supports) and incarnation (the random ID of its data directory). `Identify` records the hash
    /// of its public key and its hardware ID (`board`). `Amend` adds a hardware ID, or the time at
    /// which their role began, to existing members.
    fn cluster_command(&mut self) -> Command {
        let member = self.member_id();
        match self.rng.u8(..9) {
            0 | 1 => Command::Publish {
                member,
                name: self.text(),
                client_urls: self.urls(3),
                level: self.rng.u32(..4),
                incarnation: self.rng.u64(..3),
            },
            2 => Command::UpdateMember { member, peer_urls: self.urls(3) },
            3 => Command::UpdateCluster(ClusterChange {
                timeouts: self.rng.bool().then(|| self.timeouts()),
                level: self.rng.bool().then(|| self.rng.u32(..4)),
            }),
            4 => Command::Identify { member, key: self.bytes(), board: self.bytes() },
            5 => Command::Autopilot(self.autopilot_change()),
            6 => Command::Amend {
                members: vec![member, self.member_id()],
                since_s: self.rng.bool().then(|| self.rng.u64(..900)),
                board: self.rng.bool().then(|| self.bytes()),
            },
            7 => Command::Auth(self.auth_change()),
            _ => Command::UpdateCluster(ClusterChange::default()),
        }
    }

    /// The ID may not belong to a member. ID 0 never does: its row holds the cluster's settings.
    fn member_id(&mut self) -> NodeId {
        NodeId(self.rng.u64(..5))
    }

    fn timeouts(&mut self) -> Timeouts {
        Timeouts::from_stored((self.rng.u32(..500), self.rng.u32(..9000)))
    }

    fn autopilot_change(&mut self) -> AutopilotChange {
        AutopilotChange {
            voters_max: self.rng.bool().then(|| self.rng.u32(..9)),
            replace_after_s: self.rng.bool().then(|| self.rng.u32(..900)),
            learners_max: self.rng.bool().then(|| self.rng.u32(..100)),
            forming: self.rng.bool().then(|| self.rng.u32(..5).into()),
        }
    }

    fn auth_change(&mut self) -> AuthChange {
        let name = if self.rng.bool() { ROOT } else { "alice" }.to_owned();
        match self.rng.u8(..6) {
            0 | 1 => AuthChange::AddUser { name, password: None },
            2 => AuthChange::DeleteUser { name },
            3 => AuthChange::GrantRole { user: name, role: ROOT.to_owned() },
            4 => AuthChange::Enable,
            _ => AuthChange::Disable,
        }
    }

    fn urls(&mut self, count_max: usize) -> Vec<String> {
        let count = self.rng.usize(..=count_max);
        (0..count).map(|_| format!("http://host-{}", self.rng.u16(..))).collect()
    }

    /// Returns an arbitrary string, which is empty half of the time.
    fn text(&mut self) -> String {
        self.urls(1).concat()
    }

    fn bytes(&mut self) -> Bytes {
        self.text().into_bytes().into()
    }
}
