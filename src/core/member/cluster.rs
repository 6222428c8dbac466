//! `Cluster`: the narrow interface to a member that devices, services, DNS, MQTT and pigpio use. It
//! covers keys, leases and the member list.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use solder_auth::Access;
use solder_base::types::{
    AlarmKind, CallTimeouts, Command, Error, KeyRange, LeaseId, NodeId, Outcome, ReservePurpose,
    Revision, TxnOp, TxnRequest,
};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::Code;
use solder_engine::{Engine, MemberInfo};
use solder_event_loop::internal_keys::expect_txn;
use solder_event_loop::{Authority, WatchStream};
use solder_health::LivenessTimes;
use solder_mvcc::store::{CheckSource, RecordRef, RevRecord};
use solder_mvcc::watch::WatchId;

use crate::{BoardCallHandle, Member, OwnLease, RunningMember, changes_after};

/// The id of the single watch on a stream returned by `Cluster::watch_after`.
const WATCH_ID: WatchId = WatchId(0);

/// A handle to the local member. Methods without a comment forward to `Member` or its handles.
#[derive(Clone)]
pub struct Cluster {
    member: Member,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    pub revision: Revision,
    pub succeeded: bool,
}

impl Committed {
    fn from_outcome(outcome: Outcome) -> Committed {
        let txn = expect_txn(outcome);
        Committed { revision: txn.revision, succeeded: txn.succeeded }
    }
}

/// A member that has run at least once.
#[derive(Clone, Debug)]
pub struct StartedMember {
    pub id: NodeId,
    pub name: String,
    /// The random ID of its data directory.
    pub incarnation: u64,
}

impl Cluster {
    pub fn new(member: &RunningMember) -> Cluster {
        Cluster { member: member.0.clone() }
    }

    pub fn auth(&self) -> &Access {
        self.member.auth()
    }

    pub fn id(&self) -> NodeId {
        self.member.id()
    }

    /// A counter that increases each time this member starts.
    pub fn start_number(&self) -> u64 {
        self.member.engine.start_number()
    }

    /// The random ID of this member's data directory.
    pub fn incarnation(&self) -> u64 {
        self.member.engine.identity().incarnation
    }

    /// Returns whether all device state saved from this data directory carries its incarnation. If
    /// so, state without an incarnation was inherited.
    pub fn has_always_stamped(&self) -> bool {
        self.member.engine.identity().has_always_stamped
    }

    /// Returns whether this is the first start of a member that has joined an existing cluster.
    pub fn has_just_joined(&self) -> bool {
        self.start_number() == 1 && self.member.engine.founding_stamp_s() == 0
    }

    pub fn applied_index(&self) -> u64 {
        self.member.engine.status().storage.applied.0
    }

    /// Returns whether the entry at `index`, which this member has once applied, was missing when
    /// the member started. Only a cluster's sole voter can tell, because other members apply
    /// entries before their own disk has them.
    pub fn has_lost_entry(&self, index: u64) -> bool {
        let engine = &self.member.engine;
        let is_sole_voter = engine.membership().voters.iter().eq([&engine.id()]);
        let is_new = index >= engine.status().storage.replay_until.0;
        is_sole_voter && !engine.status().storage.has_failed && is_new
    }

    /// Returns whether this member's storage has damage that is not repaired yet.
    pub fn is_damaged(&self) -> bool {
        self.member.health().damage_condition().is_some()
    }

    /// The members that have started in this cluster.
    pub fn started_members(&self) -> Vec<StartedMember> {
        let engine = &self.member.engine;
        let table = engine.member_table();

        let mut started = Vec::new();
        for id in engine.membership().members() {
            if let Some(row) = table.row(id)
                && row.has_served()
            {
                let name = row.name.clone();
                started.push(StartedMember { id, name, incarnation: row.incarnation });
            }
        }
        started
    }

    /// Waits, with a timeout, until other members can find this member in `started_members`.
    pub async fn wait_listed_as_started(&self) {
        let engine = &self.member.engine;
        let is_listed =
            || engine.member_table().row(engine.id()).is_some_and(|row| row.has_served());
        if is_listed() || engine.status().is_alone() {
            return;
        }

        // The engine would propose this only at its next tick, which also retries after a failure.
        let update = engine.read(Engine::next_member_update);
        if let Some(update) = update {
            let _ = engine.propose(&update).await;
        }
        engine.wait_with_timeout(engine.timing().request_timeout, is_listed).await;
    }

    pub fn name(&self) -> String {
        self.member.name()
    }

    pub fn service_address(&self) -> Option<IpAddr> {
        self.member.membership().service_address()
    }

    /// The current host name, if it has changed and the board has kept its old name. See
    /// `offline/board_name.rs` in `solder_datadir`.
    pub fn host_alias(&self) -> Option<String> {
        let engine = &self.member.engine;
        let saved = engine.identity().host_name.clone()?;
        let current = engine.options().naming.host_name.clone()?;
        if current == saved { None } else { Some(current) }
    }

    /// The board's previous name, if its device keys may not have been moved to the new name yet.
    /// The value survives restarts until `forget_former_name` is called.
    pub fn former_name(&self) -> Option<String> {
        self.member.engine.identity().former_name.clone()
    }

    /// Call this once the board's device keys have been moved to its current name.
    pub fn forget_former_name(&self) {
        if self.former_name().is_none() {
            return;
        }

        if let Err(error) =
            self.member.engine.update_identity(|identity| identity.former_name = None)
        {
            log::warn!(
                "cannot clear this board's former name: {error}. The board will look for keys \
                 under that name again at the next start"
            );
        }
    }

    pub fn named_members(&self) -> BTreeMap<NodeId, String> {
        self.member.membership().names_by_id()
    }

    /// Waits until the members or their names differ from `known`. Checks once per tick.
    pub async fn members_changed(&self, known: &BTreeMap<NodeId, String>) {
        let has_changed = || {
            let table = self.member.engine.member_table();
            let membership = self.member.engine.membership();
            let current = membership.members().map(|id| (id, table.name(id)));
            let known = known.iter().map(|(id, name)| (*id, name.as_str()));
            !current.eq(known)
        };
        self.member.engine.wait_on_ticks(has_changed).await;
    }

    /// The members according to this board.
    pub fn members(&self) -> Vec<MemberInfo> {
        self.member.membership().local_members()
    }

    /// A hash of the members' IDs, names and URLs. It detects changes without copying them.
    pub fn members_hash(&self) -> u64 {
        let table = self.member.engine.member_table();

        let mut hasher = DefaultHasher::new();
        for id in self.member.engine.membership().members() {
            let row = table.latest_row(id).map(|row| (&row.name, &row.peer_urls, &row.client_urls));
            (id, row).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Waits until a condition on this member's state holds. Checks once per tick.
    pub async fn wait_on_ticks(&self, condition: impl FnMut() -> bool) {
        self.member.engine.wait_on_ticks(condition).await;
    }

    /// Waits until this member loses its leader (`had_leader` is true) or learns of a leader
    /// (`had_leader` is false).
    pub async fn wait_leader_changed(&self, had_leader: bool) {
        let engine = &self.member.engine;
        engine.wait_until(|| engine.status().has_leader() != had_leader).await;
    }

    /// Returns whether this member receives and applies the cluster's changes. Knowing a leader is
    /// not enough.
    pub fn is_current(&self) -> bool {
        self.member.health().is_current()
    }

    pub fn is_disk_hung(&self) -> bool {
        self.member.engine.status().storage.hung_since.is_some()
    }

    pub fn has_storage_failed(&self) -> bool {
        self.member.health().has_storage_failed()
    }

    /// Compares the results of all applied entries with another member's results now, in one round
    /// trip. Fails if they are in doubt. Succeeds if no other member is able to compare them.
    pub async fn confirm_results(&self) -> Result<(), Error> {
        Box::pin(self.member.confirm_results()).await
    }

    pub fn current_at(&self) -> Instant {
        self.member.health().current_at()
    }

    pub fn set_prompt_checks(&self, checks_promptly: bool) {
        self.member.health().set_prompt_checks(checks_promptly);
    }

    pub fn liveness_times(&self) -> LivenessTimes {
        self.member.health().liveness_times()
    }

    pub fn call_timeouts(&self) -> CallTimeouts {
        self.member.call_timeouts()
    }

    pub fn absent_for(&self, duration: Duration) -> BTreeSet<NodeId> {
        self.member.absent_for(duration)
    }

    /// The members whose devices count as offline. They outlast a short absence, so that a Wi-Fi
    /// gap does not make commands fail.
    pub fn offline_members(&self) -> BTreeSet<NodeId> {
        self.absent_for(self.liveness_times().grace)
    }

    pub async fn refresh_absences(&self) -> bool {
        self.member.refresh_absences().await
    }

    pub fn board_calls(&self) -> BoardCallHandle<'_> {
        self.member.board_calls()
    }

    /// Waits until `is_current` returns `wanted`.
    pub async fn wait_current(&self, wanted: bool) {
        self.member.engine.wait_until(|| self.is_current() == wanted).await;
    }

    /// Returns whether another member has different committed entries.
    pub fn has_history_conflict(&self) -> bool {
        self.member.engine.read(Engine::has_history_conflict)
    }

    /// Waits until `has_history_conflict` differs from `known`.
    pub async fn history_conflict_changed(&self, known: bool) {
        self.member.engine.wait_until(|| self.has_history_conflict() != known).await;
    }

    /// The most severe alarm that this member has applied.
    pub fn alarm(&self) -> Option<AlarmKind> {
        self.member.engine.read(Engine::worst_alarm)
    }

    /// Waits until `alarm` differs from `known`.
    pub async fn alarm_changed(&self, known: Option<AlarmKind>) {
        self.member.engine.wait_until(|| self.alarm() != known).await;
    }

    /// Reports a problem of this board to operators. It replaces any problem with the same code.
    pub fn report(&self, condition: Condition) {
        self.member.health().report(condition);
    }

    /// Like `report`, but also logs the problem.
    pub fn warn(&self, condition: Condition) {
        self.member.health().warn(condition);
    }

    /// Withdraws the problem that was reported with this code.
    pub fn clear(&self, code: Code) {
        self.member.health().clear(code);
    }

    /// Reads from the local store, including keys that are hidden from clients.
    pub async fn read_hidden(&self, range: KeyRange) -> Result<Vec<RevRecord>, Error> {
        self.member.engine.internal_keys().read(range).await
    }

    /// The newest revision that this member has applied.
    pub fn revision(&self) -> Revision {
        self.member.engine.status().data.revision
    }

    pub async fn scan(
        &self,
        range: KeyRange,
        revision: Revision,
        visit: &mut dyn FnMut(RecordRef<'_>),
    ) -> Result<Revision, Error> {
        self.member.scan(range, revision, visit).await
    }

    /// Reads visible or hidden ranges from the local store, all at the returned revision.
    pub async fn read_ranges(
        &self,
        ranges: &[KeyRange],
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        loop {
            match self.try_read_ranges(ranges).await {
                // The revision was compacted between two ranges.
                Err(Error::Compacted(_)) => {}
                result => return result,
            }
        }
    }

    async fn try_read_ranges(
        &self,
        ranges: &[KeyRange],
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        let newest = Revision(0);
        let mut revision = newest;
        let mut all_rows = Vec::new();

        for range in ranges {
            let (rows, current) =
                self.member.engine.internal_keys().read_at(range.clone(), revision).await?;
            all_rows.extend(rows);
            if revision == newest {
                revision = current;
            }
        }
        Ok((all_rows, revision))
    }

    /// A stream of the changes to visible or hidden ranges after this revision. Each range has its
    /// own messages, so the ranges are consistent with each other only when the stream is `synced`.
    pub fn watch_ranges(&self, ranges: &[KeyRange], revision: Revision) -> WatchStream {
        let mut stream = self.member.watch_stream();
        for (id, range) in (0..).zip(ranges) {
            stream.create_internal(WatchId(id), changes_after(range.clone(), revision));
        }
        stream
    }

    /// Applies the operations atomically. They may change keys that are hidden from clients.
    pub async fn write_hidden(&self, operations: Vec<TxnOp>) -> Result<(), Error> {
        self.member.engine.internal_keys().write(operations).await
    }

    /// Waits until the entries that were known to be committed at startup are applied.
    pub async fn wait_replayed(&self) {
        self.member.wait_replayed().await;
    }

    /// Checks the whole local store now. If it is damaged, this fails and starts the repair.
    pub async fn verify_store(&self) -> Result<(), Error> {
        self.member.engine.checks().check_store(CheckSource::Cache).await
    }

    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.member.read_barrier().await
    }

    pub async fn read_local(&self, range: KeyRange) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.member.read_local(range).await
    }

    pub async fn read_matching(
        &self,
        range: KeyRange,
        revision: Revision,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.member.read_matching(range, revision, matches).await
    }

    /// A stream of the changes after this revision.
    pub fn watch_after(&self, range: KeyRange, revision: Revision) -> Result<WatchStream, Error> {
        let mut stream = self.member.watch_stream();
        stream.create(WATCH_ID, changes_after(range, revision))?;
        Ok(stream)
    }

    /// Returns once the transaction is durable and applied. After `Error::Timeout`, it may still
    /// take effect.
    pub async fn txn(&self, request: TxnRequest) -> Result<Committed, Error> {
        let applied = self.member.propose(Command::Txn(request)).await?;
        Ok(Committed::from_outcome(applied.outcome))
    }

    /// Like `txn`, but after `NoSpace` it tries again with a limited allowance beyond the store's
    /// quota. Each `purpose` has its own allowance. It is meant for device keys.
    pub async fn txn_with_reserve(
        &self,
        request: TxnRequest,
        purpose: ReservePurpose,
    ) -> Result<Committed, Error> {
        match self.txn(request.clone()).await {
            Err(Error::NoSpace) => {}
            result => return result,
        }

        let applied =
            self.member.engine.propose_from_reserve(request, purpose, Authority::Board).await?;
        Ok(Committed::from_outcome(applied.outcome))
    }

    /// All leases that this member knows.
    pub fn lease_ids(&self) -> Vec<LeaseId> {
        self.member.engine.leases().ids()
    }

    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<(), Error> {
        self.member.leases().revoke(lease).await
    }

    /// Asks the leader whether a lease has at least a second left.
    pub async fn is_lease_alive(&self, lease: LeaseId) -> Result<bool, Error> {
        Ok(self.member.engine.leases().remaining_s(lease).await? > 0)
    }

    /// Renews `lease`, or grants a new lease if it is `None`. An expired lease is not replaced: the
    /// call fails with `LeaseNotFound`.
    pub async fn ensure_lease(
        &self,
        lease: Option<LeaseId>,
        ttl: Duration,
    ) -> Result<LeaseId, Error> {
        let leases = self.member.leases();
        if let Some(id) = lease {
            leases.keep_alive(id).await?.ok_or(Error::LeaseNotFound)?;
            return Ok(id);
        }

        let (id, _granted_ttl_s) = leases.grant(LeaseId::NONE, ttl.as_secs() as i64).await?;
        Ok(id)
    }

    /// Returns a tracker for a lease that the caller keeps alive. Nothing is granted yet.
    pub fn own_lease(&self) -> OwnLease {
        OwnLease::new(self.member.clone())
    }
}
