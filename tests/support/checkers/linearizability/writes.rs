//! Step 1 of the linearizability check: matches each revision with the call that created it.
//!
//! There are three sources of evidence:
//!
//! - The response to a write includes its revision.
//! - A read returns a value and its mod revision. Values are unique, so this identifies the write,
//!   even if the write got no response.
//! - The event log, if there is one, has the value and revision of every put.
//!
//! The matching must be one-to-one, and must agree with every response.
//!
//! The linearizability check reads the recorded calls and responses of all clients. Its optional
//! second input, the event log, lists every change that the cluster committed.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, Revision};

use super::versions::{Metadata, Version, VersionTable};
use crate::checkers::CheckResult;
use crate::checkers::event_log::EventLog;
use crate::checkers::history::{Call, KeyValue};
use crate::checkers::violation::bail;

/// The writes that are known to have taken effect. Calls are identified by their index in `calls`.
#[derive(Debug)]
pub(super) struct WriteIndex<'a> {
    pub(super) versions: VersionTable<'a>,
    calls: &'a [Call],
    revision_by_call: Vec<Option<Revision>>,
    call_by_revision: BTreeMap<Revision, usize>,
    call_by_value: BTreeMap<&'a Bytes, usize>,
}

impl<'a> WriteIndex<'a> {
    pub(super) fn build(calls: &'a [Call], log: Option<&'a EventLog>) -> CheckResult<Self> {
        // Other workloads may share the store, so events for other keys are ignored.
        let keys: BTreeSet<&Bytes> = calls.iter().filter_map(|call| call.op.key()).collect();
        let mut writes = WriteIndex {
            versions: log.map(|log| VersionTable::from_log(log, &keys)).unwrap_or_default(),
            calls,
            revision_by_call: vec![None; calls.len()],
            call_by_revision: BTreeMap::new(),
            call_by_value: index_by_value(calls),
        };

        for (index, call) in calls.iter().enumerate() {
            writes.add_response(index).map_err(|violation| violation.context(call))?;
        }

        for event in log.map(EventLog::events).unwrap_or_default() {
            if let Some(value) = &event.value
                && keys.contains(&event.key)
            {
                writes.assign_by_value(&event.key, value, event.at.main)?;
            }
        }
        Ok(writes)
    }

    /// Returns the revision that the call at `index` is known to have created.
    pub(super) fn revision_of(&self, index: usize) -> Option<Revision> {
        self.revision_by_call[index]
    }

    /// Returns the call that is known to have created `revision`.
    pub(super) fn writer_of(&self, revision: Revision) -> Option<&'a Call> {
        self.call_by_revision.get(&revision).map(|&index| &self.calls[index])
    }

    fn add_response(&mut self, index: usize) -> CheckResult {
        let call = &self.calls[index];
        let (Some(response), Some(key)) = (call.response(), call.op.key()) else { return Ok(()) };

        if let Some(revision) = response.write_revision() {
            self.assign(index, revision)?;
            let version = match call.op.value() {
                Some(value) => Version::Put { value, metadata: None },
                None => Version::Tombstone,
            };
            self.versions.observe(key, revision, version)?;
        }
        if let Some(kv) = response.key_value() {
            self.add_read(key, kv)?;
        }
        Ok(())
    }

    fn add_read(&mut self, key: &'a Bytes, kv: &'a KeyValue) -> CheckResult {
        // The put that creates a key has version 1, and each later put needs a separate revision.
        // So a key that was created at revision 5 and last modified at 8 has had at least 2 puts
        // (at 5 and 8), and at most 4 (at 5, 6, 7 and 8).
        let age = kv.mod_revision.0 - kv.create_revision.0;
        let possible_versions = if age == 0 { 1..=1 } else { 2..=age + 1 };
        if !possible_versions.contains(&kv.version) {
            bail!(InvalidMetadata, "no key can have these revisions and this version");
        }

        self.assign_by_value(key, &kv.value, kv.mod_revision)?;
        let metadata = Some(Metadata { create_revision: kv.create_revision, version: kv.version });
        self.versions.observe(key, kv.mod_revision, Version::Put { value: &kv.value, metadata })
    }

    /// Records that the call that wrote `value` created `revision`.
    fn assign_by_value(&mut self, key: &Bytes, value: &Bytes, revision: Revision) -> CheckResult {
        let Some(&index) = self.call_by_value.get(value) else {
            bail!(ValueNeverWritten, "no call wrote {key:?} = {value:?} (revision {revision})");
        };
        let call = &self.calls[index];
        if call.op.key() != Some(key) {
            bail!(ValueAtWrongKey, "{key:?} has the value {value:?}, which was written by {call}");
        }
        self.assign(index, revision)
    }

    /// Records that the call at `index` created `revision`.
    fn assign(&mut self, index: usize, revision: Revision) -> CheckResult {
        let call = &self.calls[index];
        // A call that got a response must have reported exactly this revision. That also catches a
        // write that took effect although its client was told that it had failed.
        if let Some(response) = call.response()
            && response.write_revision() != Some(revision)
        {
            bail!(EffectContradictsResponse, "revision {revision} was created by {call}");
        }
        if let Some(other) = self.revision_by_call[index]
            && other != revision
        {
            bail!(DuplicateWrite, "revisions {other} and {revision} were both created by {call}");
        }
        if let Some(&other) = self.call_by_revision.get(&revision)
            && other != index
        {
            let other = &self.calls[other];
            bail!(DuplicateRevision, "revision {revision} was created by {other} and by {call}");
        }

        self.revision_by_call[index] = Some(revision);
        self.call_by_revision.insert(revision, index);
        Ok(())
    }
}

fn index_by_value(calls: &[Call]) -> BTreeMap<&Bytes, usize> {
    let mut call_by_value = BTreeMap::new();
    for (index, call) in calls.iter().enumerate() {
        if let Some(value) = call.op.value() {
            let duplicate = call_by_value.insert(value, index);
            assert!(duplicate.is_none(), "written values must be unique: {call}");
        }
    }
    call_by_value
}
