//! What has really happened: every change of every key since the empty store, from the histories of
//! the members.
//!
//! The truth grows during the run: whenever a member has applied something, the judge reads the
//! member's history. The first member to report a revision determines it, and all others must
//! agree.

use solder_base::types::{Bytes, KeyRev, Revision};

use super::Verdict;

/// The revision of a store in which nothing was ever written.
pub const EMPTY: Revision = Revision(1);

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at: KeyRev,
    pub key: Bytes,
    /// `None` if the key was deleted.
    pub value: Option<Bytes>,
}

/// All changes so far, in order and without gaps.
#[derive(Clone, Debug, Default)]
pub struct Truth {
    events: Vec<Event>,
}

impl Truth {
    /// Adds or compares what a member has. The events must be whole revisions in order. They may be
    /// any part of the past, but new ones must follow directly on the last.
    pub fn learn(&mut self, told: &[Event]) -> Verdict {
        for revision in told.chunk_by(|a, b| a.at.main == b.at.main) {
            self.learn_revision(revision)?;
        }
        Ok(())
    }

    fn learn_revision(&mut self, told: &[Event]) -> Verdict {
        let revision = told[0].at.main;
        if revision <= self.last() {
            let known = self.between(revision, revision);
            return if known == told {
                Ok(())
            } else {
                Err(format!("members disagree on revision {revision}: {known:?} or {told:?}"))
            };
        }
        if revision != self.last().next() {
            return Err(format!("revision {} is followed by revision {revision}", self.last()));
        }
        if !told.iter().map(|event| event.at.sub).eq(0..told.len() as u32) {
            return Err(format!(
                "the changes of revision {revision} are not numbered from 0 on: {told:?}"
            ));
        }
        self.events.extend_from_slice(told);
        Ok(())
    }

    /// The newest revision. `EMPTY` if nothing has happened yet.
    pub fn last(&self) -> Revision {
        self.events.last().map_or(EMPTY, |event| event.at.main)
    }

    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// All changes of the revisions `from..=to`.
    pub fn between(&self, from: Revision, to: Revision) -> &[Event] {
        let start = self.events.partition_point(|event| event.at.main < from);
        let end = self.events.partition_point(|event| event.at.main <= to);
        &self.events[start..end.max(start)]
    }
}
