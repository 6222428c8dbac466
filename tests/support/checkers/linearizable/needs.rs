//! Finds changes that must have happened without any answer or read: only calls with an unknown
//! result can have made these deletes and puts.
//!
//! Each such need has a deadline, the last revision in which the change may have happened. A call
//! can meet one need, in any revision above its floor. A call that can meet an early deadline can
//! meet every later one, too. So it is enough to check that, for each deadline, there are as many
//! calls as there are needs up to it.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, Revision};

use super::super::Verdict;
use super::super::history::{Call, Op};
use super::effects::Effects;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Put,
    Delete,
}

/// The deadlines of all needs, by key and kind.
#[derive(Debug, Default)]
pub(super) struct Needs<'a> {
    deadlines: BTreeMap<(&'a Bytes, Change), Vec<Revision>>,
    /// Puts of which only the revision is known. They may be the same as some of those above, so
    /// they are compared with the calls separately.
    named: BTreeMap<&'a Bytes, BTreeSet<Revision>>,
}

impl<'a> Needs<'a> {
    pub(super) fn put(&mut self, key: &'a Bytes, deadline: Revision) {
        self.deadlines.entry((key, Change::Put)).or_default().push(deadline);
    }

    /// A put must have happened in exactly this revision.
    pub(super) fn put_in(&mut self, key: &'a Bytes, revision: Revision) {
        self.named.entry(key).or_default().insert(revision);
    }

    pub(super) fn delete(&mut self, key: &'a Bytes, deadline: Revision) {
        self.deadlines.entry((key, Change::Delete)).or_default().push(deadline);
    }

    pub(super) fn check(
        self,
        calls: &[Call],
        floors: &[Revision],
        effects: &Effects<'_>,
    ) -> Verdict {
        let mut open: BTreeMap<(&Bytes, Change), Vec<Revision>> = BTreeMap::new();
        for (number, (call, floor)) in calls.iter().zip(floors).enumerate() {
            let is_open = call.answer().is_none() && effects.made(number).is_none();
            if let Some(change) = may_make(&call.op).filter(|_| is_open) {
                open.entry(change).or_default().push(*floor);
            }
        }
        for floors in open.values_mut() {
            floors.sort_unstable();
        }
        let named = self
            .named
            .into_iter()
            .map(|(key, revisions)| ((key, Change::Put), Vec::from_iter(revisions)));
        for (what @ (key, change), deadlines) in self.deadlines.into_iter().chain(named) {
            let floors = open.get(&what).map_or(&[][..], Vec::as_slice);
            if let Some((deadline, count)) = first_unmet(deadlines, floors) {
                return Err(format!(
                    "{key:?} needs {count} times a {change:?} by calls without an answer, up to \
                     revision {deadline}; there are fewer such calls"
                ));
            }
        }
        Ok(())
    }
}

fn may_make(op: &Op) -> Option<(&Bytes, Change)> {
    match op {
        Op::Put { key, .. } | Op::Cas { key, .. } => Some((key, Change::Put)),
        Op::Delete { key } => Some((key, Change::Delete)),
        Op::Get { .. } | Op::Compact { .. } => None,
    }
}

/// The first deadline that cannot be met, and the number of needs up to it. `floors` must be
/// sorted.
fn first_unmet(mut deadlines: Vec<Revision>, floors: &[Revision]) -> Option<(Revision, usize)> {
    deadlines.sort_unstable();
    let mut needs = deadlines.into_iter().zip(1..);
    needs.find(|(deadline, count)| floors.partition_point(|floor| floor < deadline) < *count)
}
