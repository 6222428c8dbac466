//! A table of the known versions of each key, like the index of a multi-version store.
//!
//! A table that is built from the event log is *complete*, and client observations must match it.
//! Otherwise, the table starts empty and collects the versions that clients observed.
//!
//! The linearizability check reads the recorded calls and responses of all clients. Its optional
//! second input, the event log, lists every change that the cluster committed.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, Revision};

use crate::checkers::CheckResult;
use crate::checkers::event_log::EventLog;
use crate::checkers::violation::bail;

#[derive(Debug, Default)]
pub(super) struct VersionTable<'a> {
    keys: BTreeMap<&'a Bytes, KeyVersions<'a>>,
    is_complete: bool,
}

/// The versions of one key, by the revision that wrote them.
pub(super) type KeyVersions<'a> = BTreeMap<Revision, Version<'a>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version<'a> {
    /// `metadata` is unknown if the put was acknowledged, but never read.
    Put { value: &'a Bytes, metadata: Option<Metadata> },
    /// The key was deleted.
    Tombstone,
}

/// etcd's `create_revision` and `version` fields. Both start over when a deleted key is put again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Metadata {
    pub(super) create_revision: Revision,
    pub(super) version: i64,
}

impl<'a> VersionTable<'a> {
    /// Builds the complete table for these keys.
    pub(super) fn from_log(log: &'a EventLog, keys: &BTreeSet<&Bytes>) -> VersionTable<'a> {
        let mut table = VersionTable { keys: BTreeMap::new(), is_complete: true };
        for event in log.events().iter().filter(|event| keys.contains(&event.key)) {
            let versions = table.keys.entry(&event.key).or_default();
            let revision = event.at.main;
            let version = match &event.value {
                Some(value) => {
                    Version::Put { value, metadata: Some(next_metadata(versions, revision)) }
                }
                None => Version::Tombstone,
            };
            versions.insert(revision, version);
        }
        table
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Records a version that a client observed, unless it contradicts the table.
    pub(super) fn observe(
        &mut self,
        key: &'a Bytes,
        revision: Revision,
        observed: Version<'a>,
    ) -> CheckResult {
        let versions = self.keys.entry(key).or_default();
        let Some(&known) = versions.get(&revision) else {
            if self.is_complete {
                bail!(LostWrite, "the event log lacks {observed:?} of {key:?} at {revision}");
            }
            versions.insert(revision, observed);
            return Ok(());
        };

        let Some(merged) = merge(known, observed) else {
            bail!(ConflictingVersions, "{key:?} at {revision} is both {known:?} and {observed:?}");
        };
        versions.insert(revision, merged);
        Ok(())
    }

    /// Returns the key's last known version at or before revision `at`, and its revision.
    pub(super) fn latest(&self, key: &Bytes, at: Revision) -> Option<(Revision, Version<'a>)> {
        let (revision, version) = self.keys.get(key)?.range(..=at).next_back()?;
        Some((*revision, *version))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&'a Bytes, &KeyVersions<'a>)> {
        self.keys.iter().map(|(key, versions)| (*key, versions))
    }
}

/// Returns the metadata of a put at `revision` that directly follows `versions`.
fn next_metadata(versions: &KeyVersions<'_>, revision: Revision) -> Metadata {
    match versions.values().next_back() {
        Some(Version::Put { metadata: Some(last), .. }) => {
            Metadata { create_revision: last.create_revision, version: last.version + 1 }
        }
        _ => Metadata { create_revision: revision, version: 1 },
    }
}

/// Combines two observations of the same version. Returns `None` if they conflict.
fn merge<'a>(a: Version<'a>, b: Version<'a>) -> Option<Version<'a>> {
    match (a, b) {
        _ if a == b => Some(a),
        // Two puts of the same value also agree if only one has metadata.
        (Version::Put { value, metadata: None }, put @ Version::Put { value: other, .. })
        | (put @ Version::Put { value: other, .. }, Version::Put { value, metadata: None })
            if value == other =>
        {
            Some(put)
        }
        _ => None,
    }
}
