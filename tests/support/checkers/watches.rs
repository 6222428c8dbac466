//! Checks that watchers get every change once, in order, and in whole revisions.
//!
//! A watcher is checked at every delivery, so a failure names the delivery that was wrong. It
//! remains the same watcher when it moves from member to member, and resumes from its own next
//! revision.

use solder_base::types::{KeyRange, Revision};

use super::Verdict;
use super::truth::{Event, Truth};

/// A client that follows the changes of a range of keys.
#[derive(Clone, Debug)]
pub struct Watcher {
    name: String,
    range: KeyRange,
    /// The watcher has received all changes before this revision, unless they were compacted before
    /// it could get them.
    next: Revision,
}

impl Watcher {
    /// A watcher that begins at `start`, which is a revision and not "now".
    pub fn new(name: impl Into<String>, range: KeyRange, start: Revision) -> Watcher {
        Watcher { name: name.into(), range, next: start }
    }

    /// The revision to resume from, at this member or another.
    pub fn next(&self) -> Revision {
        self.next
    }

    /// The watcher has received `events`, which must be one or more whole revisions.
    pub fn received(&mut self, truth: &Truth, events: &[Event]) -> Verdict {
        let Some(last) = events.last() else {
            return Err(format!("{}: told of nothing at all", self.name));
        };
        let told_to = last.at.main;
        if told_to < self.next {
            return Err(format!(
                "{}: told again of revision {told_to}, {} is next",
                self.name, self.next
            ));
        }
        let due = self.due(truth, told_to);
        if !due.iter().copied().eq(events) {
            return Err(format!(
                "{}: from revision {} on told {events:?} instead of {due:?}",
                self.name, self.next
            ));
        }
        self.next = told_to.next();
        Ok(())
    }

    /// The watcher was told that it has received everything up to and including `revision`.
    pub fn progress(&mut self, truth: &Truth, revision: Revision) -> Verdict {
        if revision > truth.last() {
            return Err(format!(
                "{}: told of revision {revision}, {} is the newest",
                self.name,
                truth.last()
            ));
        }
        if let Some(missed) = self.due(truth, revision).first() {
            return Err(format!(
                "{}: told to be at revision {revision} but never of {missed:?}",
                self.name
            ));
        }
        self.next = self.next.max(revision.next());
        Ok(())
    }

    /// The watcher was told that the revisions that it asks for are compacted up to `compacted`,
    /// and continues from there. `asked` is the highest revision for which a compaction has been
    /// requested so far.
    pub fn compacted(&mut self, compacted: Revision, asked: Revision) -> Verdict {
        if compacted > asked {
            return Err(format!(
                "{}: told that {compacted} is compacted, only {asked} was asked for",
                self.name
            ));
        }
        if self.next >= compacted {
            return Err(format!(
                "{}: refused revision {}, compacted is {compacted}",
                self.name, self.next
            ));
        }
        self.next = compacted;
        Ok(())
    }

    /// The run is over, and this watcher has had enough time to receive everything.
    pub fn finish(&self, truth: &Truth) -> Verdict {
        match self.due(truth, truth.last()).first() {
            Some(missed) => Err(format!("{}: never told of {missed:?}", self.name)),
            None => Ok(()),
        }
    }

    /// The events up to `to` that the watcher has not received yet.
    fn due<'a>(&self, truth: &'a Truth, to: Revision) -> Vec<&'a Event> {
        truth
            .between(self.next, to)
            .iter()
            .filter(|event| self.range.contains(&event.key))
            .collect()
    }
}
