//! Step 3 of the linearizability check: every read must see the version of its key that was current
//! at its revision.
//!
//! Gets are not the only reads. A compare-and-swap reads the key's mod revision, and a delete reads
//! whether the key exists.
//!
//! If the version table comes from the event log, it is complete, and any mismatch is a violation.
//! Otherwise, a mismatch may be caused by a *hidden write*: one that took effect, but that no
//! client saw. This step collects the hidden writes that the reads imply, and step 4 checks that
//! they are possible.
//!
//! The linearizability check reads the recorded calls and responses of all clients. Its optional
//! second input, the event log, lists every change that the cluster committed. Step 1 has built
//! `WriteIndex`, which maps revisions to the calls that created them, and has the table of each
//! key's known versions. `Gaps` collects the reads between two known versions: a hit found the key,
//! and a miss did not.

use solder_base::types::{Bytes, Revision};

use super::gaps::Gaps;
use super::hidden_writes::HiddenWrites;
use super::previous;
use super::versions::{KeyVersions, Version};
use super::writes::WriteIndex;
use crate::checkers::CheckResult;
use crate::checkers::history::{Call, Op, ReadAt, Response};
use crate::checkers::violation::bail;

/// What one call observed about a key at revision `at`.
struct Read<'a> {
    key: &'a Bytes,
    at: Revision,
    state: KeyState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyState {
    /// The key exists and has this mod revision. Step 1 has checked its value and metadata.
    ModifiedAt(Revision),
    /// The key exists, and its mod revision is unknown.
    Present,
    Absent,
}

struct ReadChecker<'a, 'w> {
    writes: &'w WriteIndex<'a>,
    gaps: Gaps<'a>,
    hidden: HiddenWrites<'a>,
}

/// Checks all reads, and returns the hidden writes that are needed to explain them.
pub(super) fn check<'a>(
    calls: &'a [Call],
    writes: &WriteIndex<'a>,
) -> CheckResult<HiddenWrites<'a>> {
    let mut checker = ReadChecker { writes, gaps: Gaps::default(), hidden: Default::default() };

    for (index, call) in calls.iter().enumerate() {
        check_response_matches_request(call)?;
        if let Some(read) = Read::from_call(call, writes.revision_of(index)) {
            checker.check_read(&read).map_err(|violation| violation.context(call))?;
        }
    }

    for (key, versions) in writes.versions.iter() {
        checker.require_unacknowledged_deletes(key, versions);
        if !writes.versions.is_complete() {
            let result = checker.gaps.check(key, versions, &mut checker.hidden);
            result.map_err(|violation| violation.context(format!("{key:?}")))?;
        }
    }
    Ok(checker.hidden)
}

fn check_response_matches_request(call: &Call) -> CheckResult {
    match (&call.op, call.response()) {
        (Op::Cas { expected, .. }, Some(response @ Response::CasFailed { .. }))
            if mod_revision(response) == *expected =>
        {
            bail!(SpuriousCasFailure, "{call}")
        }
        (Op::Get { at: ReadAt::Revision(at), .. }, Some(Response::Get { revision, .. }))
            if at > revision =>
        {
            bail!(FutureRead, "{call}")
        }
        _ => Ok(()),
    }
}

/// Returns the mod revision of the key in a response. As in etcd, it is 0 for a missing key.
fn mod_revision(response: &Response) -> Revision {
    response.key_value().map_or(Revision(0), |kv| kv.mod_revision)
}

impl KeyState {
    fn from_mod_revision(revision: Revision) -> KeyState {
        if revision == Revision(0) { KeyState::Absent } else { KeyState::ModifiedAt(revision) }
    }
}

impl<'a> Read<'a> {
    /// Returns the read that a call made, if any. `written` is the revision that the call created.
    fn from_call(call: &'a Call, written: Option<Revision>) -> Option<Read<'a>> {
        let key = call.op.key()?;

        // A write that took effect saw the state just before its own revision.
        if let Some(written) = written {
            let state = match call.op {
                Op::Cas { expected, .. } => KeyState::from_mod_revision(expected),
                Op::Delete { .. } => KeyState::Present,
                _ => return None,
            };
            return Some(Read { key, at: previous(written), state });
        }

        let response = call.response()?;
        let state = match response {
            Response::Get { .. } | Response::CasFailed { .. } => {
                KeyState::from_mod_revision(mod_revision(response))
            }
            Response::Delete { deleted: false, .. } => KeyState::Absent,
            _ => return None,
        };
        let at = match call.op {
            Op::Get { at: ReadAt::Revision(at), .. } => at,
            _ => response.header_revision()?,
        };
        Some(Read { key, at, state })
    }
}

impl<'a> ReadChecker<'a, '_> {
    fn check_read(&mut self, read: &Read<'a>) -> CheckResult {
        let Read { key, at, state } = *read;
        let is_complete = self.writes.versions.is_complete();
        let latest = self.writes.versions.latest(key, at);
        let latest_revision = latest.map(|(revision, _)| revision);
        let latest_is_put = matches!(latest, Some((_, Version::Put { .. })));

        match state {
            KeyState::ModifiedAt(seen) if latest_is_put && latest_revision == Some(seen) => {
                self.gaps.record_hit(key, seen, at);
            }
            KeyState::ModifiedAt(seen) => {
                // Only a hidden put at `seen` can explain this read. It must lie after the latest
                // known version, which would otherwise have replaced it, and not after the read.
                // Step 1 has entered every returned version into the table, so only the expected
                // revision of a successful compare-and-swap can reveal such a put.
                let is_superseded = latest_revision.is_some_and(|latest| latest >= seen);
                if is_complete || is_superseded || seen > at {
                    bail!(WrongVersionRead, "saw mod revision {seen} at {at}, not {latest:?}");
                }
                self.hidden.require_put_at(key, seen);
            }
            // A delete found the key. If the latest known version is a tombstone, or there is none,
            // a hidden put must have created the key.
            KeyState::Present if latest_is_put => {}
            KeyState::Present => {
                if is_complete {
                    bail!(WrongVersionRead, "found the key at {at}, but it was {latest:?}");
                }
                self.hidden.require_put_by(key, at);
            }
            KeyState::Absent => {
                if is_complete && latest_is_put {
                    bail!(KeyNotFound, "did not find the key at {at}, but it was {latest:?}");
                }
                // Without an event log, a miss after a put may be due to a hidden delete. `Gaps`
                // decides that once it has all reads. Revision 0 means no known version.
                self.gaps.record_miss(key, latest_revision.unwrap_or(Revision(0)), at);
            }
        }
        Ok(())
    }

    /// A delete has no value to identify it. So a tombstone without an acknowledged delete counts
    /// as a hidden write, even if it is in the event log.
    fn require_unacknowledged_deletes(&mut self, key: &'a Bytes, versions: &KeyVersions<'a>) {
        for (&revision, &version) in versions {
            let op = self.writes.writer_of(revision).map(|call| &call.op);
            let is_acknowledged = matches!(op, Some(Op::Delete { key: deleted }) if deleted == key);
            if version == Version::Tombstone && !is_acknowledged {
                self.hidden.require_delete_by(key, revision);
            }
        }
    }
}
