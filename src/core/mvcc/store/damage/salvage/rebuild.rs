//! Writes the salvaged data to a new store, and applies the WAL's entries to it.
//!
//! A key that will be omitted first gets a placeholder value. Entries that overwrite it, delete it
//! or compare its revision then have the same effect as on the intact store.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use solder_base::types::{
    AlarmAction, AlarmRequest, Command, CompareValue, DeleteRangeRequest, Entry, EntryId, Index,
    KeyRange, KeyRev, LeaseId, Payload, ProposalId, TxnOp, TxnRequest, USERS_ROW, limits,
};

use super::records::Choice;
use super::{Loss, Reliability, Remains, users_loss};
use crate::store::{
    Backend, Lease, Options, ReadError, ReceiveResult, RecordRef, RevRecord, Store, StoreError,
    Table, TransferBase, TransferSlice, TransferTail, format, state,
};

const PLACEHOLDER: &[u8] = b"\xffsolder recover: this value is omitted\xff";

/// Replaces a lost lease. It gives the keys' owners time to write them again.
const REPLACEMENT_LEASE: Lease = Lease { ttl_s: 3600, remaining_s: None };

/// The size of one transaction of records.
const SLICE_BYTES: u64 = 256 << 10;

/// A new store with the salvaged data.
pub struct Salvaged {
    pub store: Store,
    pub losses: Vec<Loss>,
}

impl Salvaged {
    /// Fills the empty `backend`. `wal` has the entries after the database's last entry, or is
    /// `None` if they are unknown.
    pub fn build(
        remains: &Remains,
        wal: Option<&[Entry]>,
        backend: Arc<dyn Backend>,
        keep_doubtful: bool,
    ) -> Result<Salvaged, ReadError> {
        let store = Store::open(backend, Options::default())?;
        let mut salvaged = Salvaged::fill(store, remains, wal, keep_doubtful)?;
        salvaged.remove_placeholders()?;
        Ok(salvaged)
    }

    /// Like `build`, for a database that continues the same log, so it adds no entries. It is
    /// flushed, and usable only if it has lost nothing but history.
    pub(in crate::store) fn build_replacement(
        remains: &Remains,
        wal: &[Entry],
        backend: Arc<dyn Backend>,
        options: Options,
    ) -> Result<Salvaged, StoreError> {
        let keep_doubtful = false;
        let store = Store::open(backend, options)?;
        let mut salvaged = Salvaged::fill(store, remains, Some(wal), keep_doubtful)?;

        salvaged.flush()?;

        // Any earlier revision may show a placeholder.
        if salvaged.losses.contains(&Loss::History) {
            let store = &mut salvaged.store;
            let mut as_of = store.flushed_as_of().clone();
            as_of.state.compacted = as_of.state.revision;
            store.write(&mut |txn| state::put_as_of(txn, &as_of))?;
            store.load()?;
        }
        Ok(salvaged)
    }

    /// Writes everything to the backend.
    pub fn flush(&mut self) -> Result<(), StoreError> {
        let store = &mut self.store;
        while store.has_pending()
            && let Some(job) = store.start_flush(Index(u64::MAX))
        {
            store.finish_flush(job.run(&*store.backend))?;
        }
        Ok(())
    }

    fn fill(
        store: Store,
        remains: &Remains,
        wal: Option<&[Entry]>,
        keep_doubtful: bool,
    ) -> Result<Salvaged, StoreError> {
        let mut losses = Vec::new();
        let mut records = remains.choose_records(&mut losses);
        if wal.is_none() {
            // The file may have reverted to an earlier commit, and still hold the later records.
            let later = remains.search_records().split_off(&remains.last());
            records.extend(later.into_iter().map(|(rev, at)| (rev, Choice::Keep(at))));
            losses.push(Loss::LaterChanges { after: remains.last().main });
        }
        if remains.seal.digests.contains(&None) {
            losses.push(Loss::NoDigests);
        }

        let mut salvaged = Salvaged { store, losses };
        let (outline, has_damaged_members) = remains.outline();
        salvaged.store.init_with(outline.cluster, outline.membership, &outline.members)?;
        let used_leases = salvaged.write_records(remains, records, keep_doubtful)?;
        salvaged.write_tail(remains, used_leases)?;

        for entry in wal.unwrap_or_default() {
            salvaged.replay(entry)?;
        }
        salvaged.forget_overwritten_losses()?;

        if has_damaged_members {
            salvaged.losses.push(users_loss(salvaged.store.member_rows.get(&USERS_ROW)));
        }
        Ok(salvaged)
    }

    /// Returns the leases that the records name.
    fn write_records(
        &mut self,
        remains: &Remains,
        chosen: BTreeMap<KeyRev, Choice>,
        keep_doubtful: bool,
    ) -> Result<BTreeSet<LeaseId>, StoreError> {
        let mut after = self.store.receive_begin(TransferBase::default())?;
        let mut leases = BTreeSet::new();
        let mut chosen = chosen.into_iter();
        loop {
            let mut records = Vec::new();
            let mut bytes = 0;
            while bytes < SLICE_BYTES {
                let Some((rev, choice)) = chosen.next() else { break };
                let record = self.record_for(remains, rev, choice, keep_doubtful)?;
                leases.insert(record.lease);
                bytes += record.weight_bytes();
                records.push(record);
            }

            let Some(next) = records.last().map(|last| last.rev) else { return Ok(leases) };
            let applied = EntryId::default();
            after = self.store.receive_slice(&TransferSlice {
                after,
                records,
                next,
                done: false,
                applied,
            })?;
            if after != next {
                return Err(StoreError::corrupt("the salvaged records are invalid"));
            }
        }
    }

    fn record_for(
        &mut self,
        remains: &Remains,
        rev: KeyRev,
        choice: Choice,
        keep_doubtful: bool,
    ) -> Result<RevRecord, StoreError> {
        let read = |location| {
            let record = remains.record(rev, location);
            record.ok_or_else(|| StoreError::corrupt("the file changed while it was read"))
        };

        match choice {
            Choice::Keep(location) => read(location),
            Choice::Doubtful(location) => {
                let record = read(location)?;
                let key = record.key.clone();
                self.losses.push(Loss::DoubtfulKey { key, is_kept: keep_doubtful });
                let value = if keep_doubtful { record.value } else { PLACEHOLDER.into() };
                Ok(RevRecord { value, ..record })
            }
            Choice::Deleted(key, found) => Ok(found.without_value(&key).into()),
            Choice::Lost(key, found) => {
                let record = RecordRef { value: PLACEHOLDER, ..found.without_value(&key) }.into();
                self.losses.push(Loss::Value { key });
                Ok(record)
            }
        }
    }

    fn write_tail(&mut self, remains: &Remains, used: BTreeSet<LeaseId>) -> Result<(), StoreError> {
        let state = &remains.as_of.state;
        let last = self.store.receive_mark().expect("the records were received").cursor;
        let has_history = !self.losses.contains(&Loss::History);
        let tail = TransferTail {
            cluster: state.cluster,
            at: state.applied,
            revision: state.revision.max(last.main),
            compacted: if has_history { state.compacted } else { state.revision },
            last,
            state_hash: state.hash,
            lineage: state.lineage.clone(),
            membership: state.membership.clone(),
            members: self.store.members()?,
            alarms: state.alarms.iter().copied().collect(),
            leases: self.leases(remains, used)?,
        };

        match self.store.receive_finish(&tail)? {
            ReceiveResult::Done => Ok(()),
            _ => Err(StoreError::corrupt("the salvaged state is invalid")),
        }
    }

    fn leases(
        &mut self,
        remains: &Remains,
        used: BTreeSet<LeaseId>,
    ) -> Result<Vec<(LeaseId, Lease)>, StoreError> {
        let (rows, reliability) = remains.small_table(Table::Leases);
        if reliability == Reliability::Damaged {
            self.losses.push(Loss::Leases);
        }

        let mut leases = BTreeMap::new();
        for (key, value) in rows {
            let id = format::decode_lease_key(&key).ok().filter(|id| !id.is_none());
            let lease = format::decode_plain::<Lease>("a lease", &value).ok();
            let ttls = 0..=limits::LEASE_TTL_MAX_S;
            leases.extend(id.zip(lease.filter(|lease| ttls.contains(&lease.ttl_s))));
        }

        for id in used {
            if !leases.contains_key(&id) && !self.store.lease_keys(id, None, 1)?.is_empty() {
                leases.insert(id, REPLACEMENT_LEASE);
                self.losses.push(Loss::Lease { id });
            }
        }
        Ok(leases.into_iter().collect())
    }

    fn replay(&mut self, entry: &Entry) -> Result<(), StoreError> {
        if let Payload::Command { data, .. } = &entry.payload
            && let Ok((Command::Txn(txn), _)) = Command::decode_authorized(data)
            && self.compares_damaged_key(&txn)
        {
            self.losses.push(Loss::Transaction { index: entry.index() });
        }

        self.store.replay(entry, Index(u64::MAX))
    }

    fn compares_damaged_key(&self, txn: &TxnRequest) -> bool {
        let is_affected = txn.compare.iter().any(|compare| {
            let needs_value = matches!(compare.value, CompareValue::Value(_));
            self.losses.iter().any(|loss| match loss {
                Loss::Value { key } => needs_value && compare.range.contains(key),
                Loss::DoubtfulKey { key, .. } => compare.range.contains(key),
                _ => false,
            })
        });

        let mut ops = txn.success.iter().chain(&txn.failure);
        is_affected || ops.any(|op| matches!(op, TxnOp::Txn(txn) if self.compares_damaged_key(txn)))
    }

    /// A key is not lost if an entry has replaced its placeholder.
    fn forget_overwritten_losses(&mut self) -> Result<(), StoreError> {
        for loss in std::mem::take(&mut self.losses) {
            if let Some(key) = loss.omitted_key() {
                match self.store.get(key, KeyRev::end_of(self.store.revision())) {
                    Ok(Some(record)) if record.value[..] == *PLACEHOLDER => {}
                    Ok(_) => continue,
                    Err(ReadError::Store(error)) => return Err(error),
                    Err(ReadError::Refused(error)) => unreachable!("the store is ready: {error}"),
                }
            }
            self.losses.push(loss);
        }
        Ok(())
    }

    /// Deletes the keys that still have a placeholder, and compacts the incomplete history.
    fn remove_placeholders(&mut self) -> Result<(), ReadError> {
        if !self.losses.contains(&Loss::History) {
            return Ok(());
        }

        self.clear_alarms()?;
        let omitted = Vec::from_iter(self.losses.iter().filter_map(Loss::omitted_key).cloned());
        for range in omitted.into_iter().map(KeyRange::single) {
            self.run(&Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }))?;
        }

        Ok(self.run(&Command::Compact { revision: self.store.revision() })?)
    }

    /// Applies a command that the log does not have.
    pub fn amend(&mut self, command: &Command) -> Result<(), StoreError> {
        self.clear_alarms()?;
        self.run(command)
    }

    /// Replaces the users, the roles and the authentication setting with an intact copy.
    pub fn replace_users(&mut self, row: &[u8]) -> Result<(), StoreError> {
        self.flush()?;
        self.store
            .write(&mut |txn| txn.put(Table::Members, &format::member_key(USERS_ROW), row))?;
        self.losses.retain(|loss| !matches!(loss, Loss::Users { .. }));
        self.store.load()
    }

    /// An alarm could reject a command. A restore drops all alarms anyway.
    fn clear_alarms(&mut self) -> Result<(), StoreError> {
        for (member, kind) in Vec::from_iter(self.store.alarms()) {
            let action = AlarmAction::Deactivate;
            self.run(&Command::Alarm(AlarmRequest { action, member, kind }))?;
        }
        Ok(())
    }

    fn run(&mut self, command: &Command) -> Result<(), StoreError> {
        let applied = self.store.applied();
        let id = EntryId { index: applied.index.next(), ..applied };
        let payload = Payload::Command { id: ProposalId::default(), data: command.encode() };
        self.replay(&Entry { id, payload })
    }
}
