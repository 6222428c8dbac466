//! Infers the writes that no client saw. The linearizability check needs this only when it has no
//! event log.
//!
//! A *gap* is the range of revisions between two consecutive known versions of a key. A
//! *generation*, as in etcd, lasts from the put that creates a key to the delete that removes it.
//! All its versions have the same create revision. Three things reveal hidden writes:
//!
//! 1. A read in the gap after a put does not find the key. A delete must have happened after the
//!    last read that found the key (a *hit*), and by the first read that did not (a *miss*).
//!
//!    ```text
//!    put ...... last hit ...... first miss ...... next known version
//!                       |<- delete ->|
//!    ```
//!
//! 2. The version after the gap belongs to a newer generation. A delete must have happened before
//!    that generation's create revision.
//! 3. A key's `version` field counts more puts in its generation than are known.
//!
//! The linearizability check reads the recorded calls and responses of all clients. Its optional
//! second input, the event log, lists every change that the cluster committed. A known version is a
//! put or a delete (a tombstone) whose revision some client saw. The inferred writes go into
//! `HiddenWrites`, and a later step looks for calls without a response that can have made them.

use std::collections::BTreeMap;

use solder_base::types::{Bytes, Revision};

use super::hidden_writes::HiddenWrites;
use super::previous;
use super::versions::{KeyVersions, Metadata, Version};
use crate::checkers::CheckResult;
use crate::checkers::violation::bail;

/// The reads in each gap. A gap is identified by its key and its *start*: the revision of the known
/// version before it, or 0 if there is none.
#[derive(Debug, Default)]
pub(super) struct Gaps<'a> {
    gaps: BTreeMap<(&'a Bytes, Revision), Gap>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Gap {
    /// The highest revision at which a read returned the put that starts the gap, or 0.
    last_hit: Revision,
    /// The lowest and the highest revision at which a read did not find the key.
    first_miss: Option<Revision>,
    last_miss: Option<Revision>,
}

#[derive(Clone, Copy, Debug)]
struct ObservedVersion {
    revision: Revision,
    is_put: bool,
    /// Set if a client read this version.
    metadata: Option<Metadata>,
    /// The create revision of this version's generation, if this or a later version reveals it.
    generation: Option<Revision>,
}

impl<'a> Gaps<'a> {
    /// Records that a read at revision `at` returned the put at `start`.
    pub(super) fn record_hit(&mut self, key: &'a Bytes, start: Revision, at: Revision) {
        let gap = self.gaps.entry((key, start)).or_default();
        gap.last_hit = gap.last_hit.max(at);
    }

    /// Records that a read at revision `at` did not find the key.
    pub(super) fn record_miss(&mut self, key: &'a Bytes, start: Revision, at: Revision) {
        let gap = self.gaps.entry((key, start)).or_default();
        gap.first_miss = Some(gap.first_miss.unwrap_or(at).min(at));
        gap.last_miss = Some(gap.last_miss.unwrap_or(at).max(at));
    }

    /// Checks all gaps of one key, and adds the writes that they imply to `hidden`.
    pub(super) fn check(
        &self,
        key: &'a Bytes,
        versions: &KeyVersions<'a>,
        hidden: &mut HiddenWrites<'a>,
    ) -> CheckResult {
        let known = assign_generations(versions)?;

        // The gap before the first known version follows no put, so its misses need no delete.
        let first_generation = known.first().and_then(|first| first.generation);
        self.gap(key, Revision(0)).check_misses_precede(first_generation)?;

        for (index, version) in known.iter().enumerate() {
            let gap = self.gap(key, version.revision);
            let next_generation = known.get(index + 1).and_then(|next| next.generation);
            gap.check_misses_precede(next_generation)?;

            if version.is_put
                && let Some(deadline) = gap.delete_deadline(version.revision, next_generation)?
            {
                hidden.require_delete_by(key, deadline);
            }
        }
        infer_puts_from_version_numbers(key, &known, hidden)
    }

    fn gap(&self, key: &'a Bytes, start: Revision) -> Gap {
        self.gaps.get(&(key, start)).copied().unwrap_or_default()
    }
}

impl Gap {
    /// The key exists from the next version's create revision on, so no later read may miss it.
    fn check_misses_precede(&self, next_generation: Option<Revision>) -> CheckResult {
        if let (Some(miss), Some(created)) = (self.last_miss, next_generation)
            && miss >= created
        {
            bail!(MissingAfterCreate, "not found at revision {miss}, but existed since {created}");
        }
        Ok(())
    }

    /// If a delete must follow the put that starts this gap, returns its last possible revision.
    fn delete_deadline(
        &self,
        put: Revision,
        next_generation: Option<Revision>,
    ) -> CheckResult<Option<Revision>> {
        let deadline = match (self.first_miss, next_generation) {
            (Some(miss), _) => miss,
            // The key was created again, so it must have been deleted before that revision.
            (None, Some(created)) if created > put => previous(created),
            // Otherwise, nothing shows that the put's generation has ended.
            _ => return Ok(None),
        };

        let last_present = self.last_hit.max(put);
        if deadline <= last_present {
            bail!(
                ImpossibleDelete,
                "the put at {put} was current at {last_present}, but deleted by {deadline}"
            );
        }
        Ok(Some(deadline))
    }
}

/// Lists the known versions in order, each with its generation.
///
/// A version with create revision C shows that all versions from C up to it are in one generation,
/// so this works backwards from the newest version.
fn assign_generations(versions: &KeyVersions<'_>) -> CheckResult<Vec<ObservedVersion>> {
    let mut known = Vec::with_capacity(versions.len());
    let mut generation: Option<Revision> = None;

    for (&revision, version) in versions.iter().rev() {
        let is_put = *version != Version::Tombstone;
        let metadata = match *version {
            Version::Put { metadata, .. } => metadata,
            Version::Tombstone => None,
        };
        let own_generation = metadata.map(|metadata| metadata.create_revision);

        match generation {
            // This version lies within the generation of a newer version. So it cannot be a delete,
            // and cannot have a different create revision.
            Some(created) if created <= revision => {
                if !is_put || own_generation.is_some_and(|own| own != created) {
                    bail!(BrokenGeneration, "created at {created}, but {version:?} at {revision}");
                }
            }
            // This version is not in a known generation yet. Only its own metadata can reveal its
            // generation, so a tombstone or an unread put gets `None`.
            _ => generation = own_generation,
        }
        known.push(ObservedVersion { revision, is_put, metadata, generation });
    }

    known.reverse();
    Ok(known)
}

/// A key with version N has had N puts in its generation. Those that are not known are hidden.
///
/// For example, clients saw version 1 at revision 5, and version 4 at revision 20. The second known
/// put is really the fourth, so two hidden puts happened by revision 19. Below, `earlier_count` is
/// 2 for that put, and the loop over `2..4` requires the two puts.
fn infer_puts_from_version_numbers<'a>(
    key: &'a Bytes,
    known: &[ObservedVersion],
    hidden: &mut HiddenWrites<'a>,
) -> CheckResult {
    let puts: Vec<_> = known.iter().filter(|version| version.generation.is_some()).collect();

    for generation in puts.chunk_by(|a, b| a.generation == b.generation) {
        let mut hidden_so_far = 0;
        for (known_so_far, put) in (1..).zip(generation) {
            let Some(Metadata { version, .. }) = put.metadata else { continue };
            // The puts of this generation that are accounted for, including this put.
            let earlier_count = known_so_far + hidden_so_far;
            if version < earlier_count {
                let at = put.revision;
                bail!(InvalidMetadata, "version {version} at {at}, after {earlier_count} puts");
            }

            for _ in earlier_count..version {
                hidden.require_put_by(key, previous(put.revision));
                hidden_so_far += 1;
            }
        }
    }
    Ok(())
}
