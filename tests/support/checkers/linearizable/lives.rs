//! Without the truth: finds what must have happened between two known changes of a key.
//!
//! ```text
//!   put p ......... seen ......... missed ......... put q, created c
//!        |            |               |
//!        |            |               a delete by here, if a read missed the key;
//!        |            no delete up to here                    otherwise by c, if c is above p
//! ```
//!
//! *Seen* is the last read that found p, and *missed* the first read that did not find the key.
//!
//! Within one life of a key (from `created` on), `version` counts its puts. Puts that are not known
//! must come from calls with an unknown result.

use std::collections::BTreeMap;

use solder_base::types::{Bytes, Revision};

use super::super::Verdict;
use super::chronicle::{Fact, Life};
use super::needs::Needs;

/// What was read between two known changes of a key. A gap is identified by the change before it,
/// and the first gap by 0.
#[derive(Debug, Default)]
pub(super) struct Gaps<'a> {
    gaps: BTreeMap<(&'a Bytes, Revision), Gap>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Gap {
    /// The last revision at which a read found the put before the gap to be the newest.
    seen: Revision,
    /// The first and the last revision at which a read did not find the key.
    missed: Option<(Revision, Revision)>,
}

/// One known change, with everything that is known about it.
#[derive(Clone, Copy, Debug)]
struct Known {
    revision: Revision,
    is_put: bool,
    life: Option<Life>,
    /// When the life of the key began to which this change belongs.
    created: Option<Revision>,
}

impl<'a> Gaps<'a> {
    pub(super) fn saw(&mut self, key: &'a Bytes, after: Revision, at: Revision) {
        let gap = self.gaps.entry((key, after)).or_default();
        gap.seen = gap.seen.max(at);
    }

    pub(super) fn missed(&mut self, key: &'a Bytes, after: Revision, at: Revision) {
        let gap = self.gaps.entry((key, after)).or_default();
        let (first, last) = gap.missed.unwrap_or((at, at));
        gap.missed = Some((first.min(at), last.max(at)));
    }

    pub(super) fn check(
        &self,
        key: &'a Bytes,
        facts: &BTreeMap<Revision, Fact<'a>>,
        needs: &mut Needs<'a>,
    ) -> Verdict {
        let known = known(facts)?;
        let start = Known { revision: Revision(0), is_put: false, life: None, created: None };
        let nexts = known.iter().map(Some).chain([None]);
        for (before, next) in [start].iter().chain(&known).zip(nexts) {
            let gap = self.gaps.get(&(key, before.revision)).copied().unwrap_or_default();
            let created = next.and_then(|next| next.created);
            gap.check_missed(created)?;
            if before.is_put
                && let Some(deadline) = gap.delete_by(before.revision, created)?
            {
                needs.delete(key, deadline);
            }
        }
        count_puts(key, &known, needs)
    }
}

impl Gap {
    /// `created` is the revision at which the life of the next known change began.
    fn check_missed(&self, created: Option<Revision>) -> Verdict {
        match (self.missed, created) {
            (Some((_, missed)), Some(created)) if missed >= created => {
                Err(format!("missed at revision {missed}, though it lived from {created} on"))
            }
            _ => Ok(()),
        }
    }

    /// The last revision in which the key can have been deleted after this put. `None` if it need
    /// not have been deleted.
    fn delete_by(
        &self,
        put: Revision,
        created: Option<Revision>,
    ) -> Result<Option<Revision>, String> {
        let seen = self.seen.max(put);
        let created_by =
            created.filter(|created| *created > put).map(|created| Revision(created.0 - 1));
        match self.missed.map(|(first, _)| first).or(created_by) {
            Some(deadline) if deadline <= seen => Err(format!(
                "its revision {put} was seen at {seen}, though it was gone by {deadline}"
            )),
            deadline => Ok(deadline),
        }
    }
}

/// The known changes in order. The beginning of a life is added to a change if a later change of
/// the same life shows it.
fn known(facts: &BTreeMap<Revision, Fact<'_>>) -> Result<Vec<Known>, String> {
    let mut known = Vec::with_capacity(facts.len());
    let mut later: Option<Revision> = None;
    for (&revision, fact) in facts.iter().rev() {
        let created = later.filter(|created| *created <= revision);
        let (is_put, life) = match *fact {
            Fact::Put { life, .. } => (true, life),
            Fact::Gone => (false, None),
        };
        if let Some(created) = created
            && (!is_put || life.is_some_and(|life| life.created != created))
        {
            return Err(format!(
                "one life from {created} on, with {fact:?} in revision {revision}"
            ));
        }
        later = created.or(life.map(|life| life.created));
        known.push(Known { revision, is_put, life, created: later });
    }
    known.reverse();
    Ok(known)
}

/// `version` shows how many puts there were. The unknown ones must come from calls with an unknown
/// result.
fn count_puts<'a>(key: &'a Bytes, known: &[Known], needs: &mut Needs<'a>) -> Verdict {
    let mut began = None;
    let mut puts = 0;
    let mut unknown = 0;
    for change in known.iter().filter(|change| change.created.is_some()) {
        if change.created != began {
            (began, puts, unknown) = (change.created, 0, 0);
        }
        puts += 1;
        let Some(Life { version, created }) = change.life else { continue };
        let missing = version - puts;
        if missing < unknown {
            return Err(format!(
                "version {version} in revision {} cannot be: {puts} puts are known since {created}, {unknown} more were counted",
                change.revision
            ));
        }
        for _ in unknown..missing {
            needs.put(key, Revision(change.revision.0 - 1));
        }
        unknown = missing;
    }
    Ok(())
}
