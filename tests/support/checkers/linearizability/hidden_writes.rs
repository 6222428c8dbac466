//! Step 4 of the linearizability check: every hidden write must come from an indeterminate call.
//!
//! A *hidden write* is a put or delete that must have happened to explain the reads, but that is
//! not matched with a call. Its *deadline* is the last revision at which it can have happened.
//!
//! A *candidate* is a call that got no response, and is not known to have taken effect. It can
//! account for one hidden write of the same kind and key, if the write's deadline is above the
//! call's lower bound (the highest revision that any client had received when the call began).
//!
//! This is a bipartite matching problem. A candidate that meets one deadline also meets all later
//! deadlines, so by Hall's theorem, counting is enough: the n-th earliest deadline needs at least n
//! candidates that can meet it.
//!
//! For example, two hidden deletes have the deadlines 5 and 9. Candidates with the lower bounds 4
//! and 8 are enough. Candidates with 5 and 8 are not: a call that began when revision 5 existed can
//! only create revision 6 or later.
//!
//! The check reads the recorded calls and responses of all clients. Step 1 has matched revisions
//! with calls (`WriteIndex`), and step 3 has found the hidden writes. An indeterminate call is a
//! call that got no response.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, Revision};

use super::writes::WriteIndex;
use crate::checkers::CheckResult;
use crate::checkers::history::{Call, Op};
use crate::checkers::violation::bail;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WriteKind {
    Put,
    Delete,
}

#[derive(Debug, Default)]
pub(super) struct HiddenWrites<'a> {
    deadlines: BTreeMap<(&'a Bytes, WriteKind), Vec<Revision>>,
    /// Puts whose exact revision is known, because a compare-and-swap that expected this revision
    /// took effect. The same puts may also be in `deadlines`, so the two sets are matched with the
    /// candidates separately. The exact revision then serves as the deadline.
    exact_puts: BTreeMap<&'a Bytes, BTreeSet<Revision>>,
}

/// The lower bounds of the candidates for each key and kind of write, in ascending order.
struct Candidates<'a> {
    lower_bounds: BTreeMap<(&'a Bytes, WriteKind), Vec<Revision>>,
}

impl<'a> HiddenWrites<'a> {
    pub(super) fn require_put_by(&mut self, key: &'a Bytes, deadline: Revision) {
        self.deadlines.entry((key, WriteKind::Put)).or_default().push(deadline);
    }

    pub(super) fn require_put_at(&mut self, key: &'a Bytes, revision: Revision) {
        self.exact_puts.entry(key).or_default().insert(revision);
    }

    pub(super) fn require_delete_by(&mut self, key: &'a Bytes, deadline: Revision) {
        self.deadlines.entry((key, WriteKind::Delete)).or_default().push(deadline);
    }

    /// Checks that there are enough candidates. `lower_bounds` has one element for each call.
    pub(super) fn check(
        self,
        calls: &'a [Call],
        lower_bounds: &[Revision],
        writes: &WriteIndex<'_>,
    ) -> CheckResult {
        let candidates = Candidates::collect(calls, lower_bounds, writes);
        for ((key, kind), deadlines) in self.deadlines {
            candidates.check_deadlines(key, kind, deadlines)?;
        }
        for (key, revisions) in self.exact_puts {
            candidates.check_deadlines(key, WriteKind::Put, Vec::from_iter(revisions))?;
        }
        Ok(())
    }
}

impl<'a> Candidates<'a> {
    fn collect(calls: &'a [Call], lower_bounds: &[Revision], writes: &WriteIndex<'_>) -> Self {
        let mut groups: BTreeMap<_, Vec<Revision>> = BTreeMap::new();
        for (index, call) in calls.iter().enumerate() {
            if call.response().is_some() || writes.revision_of(index).is_some() {
                continue;
            }
            let group = match &call.op {
                Op::Put { key, .. } | Op::Cas { key, .. } => (key, WriteKind::Put),
                Op::Delete { key } => (key, WriteKind::Delete),
                Op::Get { .. } | Op::Compact { .. } => continue,
            };
            groups.entry(group).or_default().push(lower_bounds[index]);
        }

        for bounds in groups.values_mut() {
            bounds.sort_unstable();
        }
        Candidates { lower_bounds: groups }
    }

    fn check_deadlines(
        &self,
        key: &'a Bytes,
        kind: WriteKind,
        mut deadlines: Vec<Revision>,
    ) -> CheckResult {
        let bounds = self.lower_bounds.get(&(key, kind)).map(Vec::as_slice).unwrap_or_default();
        deadlines.sort_unstable();

        for (needed, deadline) in (1..).zip(deadlines) {
            let available = bounds.partition_point(|&bound| bound < deadline);
            if available < needed {
                let details = format!(
                    "{key:?} needs {needed} by revision {deadline}, but only {available} \
                     indeterminate calls are early enough"
                );
                match kind {
                    WriteKind::Put => bail!(UnexplainedPut, "{details}"),
                    WriteKind::Delete => bail!(UnexplainedDelete, "{details}"),
                }
            }
        }
        Ok(())
    }
}
