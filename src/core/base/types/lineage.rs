//! A *lineage* says which entries a member has, in a few bytes per term. It outlives the entries,
//! so two members can compare their histories however far apart they are.
//!
//! One leader writes all entries of a term, in order. So it is enough to know where each term
//! begins, unless a disk has lost a whole term and the term was used again. The ID of the term's
//! first proposal reveals that, because each process numbers its proposals from a random start.
//!
//! ```text
//!   postcard:  | count | term | index | fingerprint, if any | term | index | ..
//! ```

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Entry, EntryId, Index, Payload, ProposalId, Term};

/// About 1.5 KB. A member that has missed more leaders than this cannot be compared.
const TERMS_MAX: usize = 128;

/// The newest terms of a log. The last term has no end. The default value knows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<TermStart>", into = "Vec<TermStart>")]
pub struct Lineage {
    /// Oldest first. The oldest term may have begun before its `first` entry.
    terms: Arc<Vec<TermStart>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TermStart {
    first: EntryId,
    /// Identifies the entry after `first`. A term's first entry is always empty.
    fingerprint: Option<u32>,
}

impl Lineage {
    /// Adds the next entry of the log.
    pub fn record(&mut self, entry: &Entry) {
        let Some(newest) = self.terms.last().filter(|start| start.first.term == entry.term())
        else {
            return self.begin_term(entry.id);
        };

        let is_second_entry = self.terms.len() > 1 && entry.index() == newest.first.index.next();
        if is_second_entry
            && let Payload::Command { id, .. } | Payload::Membership { id, .. } = entry.payload
            && let Some(newest) = Arc::make_mut(&mut self.terms).last_mut()
        {
            newest.fingerprint = Some(fingerprint(id));
        }
    }

    fn begin_term(&mut self, first: EntryId) {
        let terms = Arc::make_mut(&mut self.terms);
        if terms.len() == TERMS_MAX {
            terms.remove(0);
        }
        terms.push(TermStart { first, fingerprint: None });
    }

    /// The lineage of the log that ends at `last`. If this lineage does not lead to that entry,
    /// the result knows nothing before it.
    pub fn up_to(&self, last: EntryId) -> Lineage {
        let mut terms = Vec::new();
        if self.term_at(last.index) == Some(last.term) {
            terms.extend(self.terms.iter().take_while(|start| start.first.index < last.index));
        }
        if terms.last().is_none_or(|start: &TermStart| start.first.term != last.term) {
            terms.push(TermStart { first: last, fingerprint: None });
        }
        Lineage { terms: Arc::new(terms) }
    }

    pub fn is_unknown(&self) -> bool {
        self.terms.is_empty()
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        let begun = self.terms.partition_point(|start| start.first.index <= index);
        self.terms[..begun].last().map(|start| start.first.term)
    }

    /// Returns whether the index of `entry` is known to belong to another term.
    pub fn contradicts(&self, entry: EntryId) -> bool {
        self.term_at(entry.index).is_some_and(|term| term != entry.term)
    }

    /// The first index at which the two logs are known to differ, if both reach it.
    pub fn first_difference(&self, other: &Lineage) -> Option<Index> {
        let starts = self.terms.iter().chain(other.terms.iter()).map(|start| start.first);
        let by_term = starts.filter(|&first| self.contradicts(first) || other.contradicts(first));

        let by_content = self.common_terms(other).filter(|(own, theirs)| own.differs_from(theirs));
        let by_content = by_content.map(|(own, _)| own.first.index.next());
        by_term.map(|first| first.index).chain(by_content).min()
    }

    /// Returns whether a term has had two leaders, so that equal IDs may name different entries.
    pub fn has_reused_term(&self, other: &Lineage) -> bool {
        let Some(difference) = self.first_difference(other) else { return false };
        self.common_terms(other).any(|(own, theirs)| {
            own.differs_from(&theirs) || difference <= own.first.index.min(theirs.first.index)
        })
    }

    fn common_terms(&self, other: &Lineage) -> impl Iterator<Item = (TermStart, TermStart)> {
        self.terms.iter().filter_map(|own| {
            let found = other.terms.binary_search_by_key(&own.first.term, |start| start.first.term);
            found.ok().map(|position| (*own, other.terms[position]))
        })
    }
}

impl TermStart {
    fn differs_from(&self, other: &TermStart) -> bool {
        self.fingerprint.zip(other.fingerprint).is_some_and(|(own, theirs)| own != theirs)
    }
}

fn fingerprint(id: ProposalId) -> u32 {
    let bits = id.origin.0 ^ id.number;
    (bits >> 32) as u32 ^ bits as u32
}

impl TryFrom<Vec<TermStart>> for Lineage {
    type Error = &'static str;

    fn try_from(terms: Vec<TermStart>) -> Result<Lineage, Self::Error> {
        let is_ascending =
            terms.is_sorted_by(|a, b| a.first.term < b.first.term && a.first.index < b.first.index);
        let can_continue = terms.last().is_none_or(|start| start.first.index.0 < u64::MAX);
        if terms.len() > TERMS_MAX || !is_ascending || !can_continue {
            return Err("invalid lineage");
        }
        Ok(Lineage { terms: Arc::new(terms) })
    }
}

impl From<Lineage> for Vec<TermStart> {
    fn from(lineage: Lineage) -> Vec<TermStart> {
        Arc::unwrap_or_clone(lineage.terms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Bytes, NodeId};

    /// A log with entries of these terms. Proposals from term 2 on come from the process `run`.
    fn lineage(terms: &[u64], run: u64) -> Lineage {
        let mut lineage = Lineage::default().up_to(EntryId::default());
        for (index, &term) in (1..).zip(terms) {
            let id = ProposalId { origin: NodeId(1), number: if term > 1 { run } else { 0 } };
            let payload = Payload::Command { id, data: Bytes::new() };
            lineage.record(&Entry { id: EntryId::new(term, index), payload });
        }
        lineage
    }

    #[test]
    fn finds_where_two_logs_part() {
        let own = lineage(&[1, 1, 2, 2, 2], 7);
        let cases = [
            (lineage(&[1, 1, 2], 8), None, false),
            (lineage(&[1, 1, 2, 2, 2, 2], 7), None, false),
            (lineage(&[1, 1, 2, 2, 3, 3], 7), Some(5), false),
            (lineage(&[1, 1, 2, 2, 2], 8), Some(4), true),
            (lineage(&[1, 2], 7), Some(2), true),
            (Lineage::default().up_to(EntryId::new(2, 4)), None, false),
            (Lineage::default().up_to(EntryId::new(1, 4)), Some(4), false),
        ];

        for (other, difference, is_reused) in cases {
            for (a, b) in [(&own, &other), (&other, &own)] {
                assert_eq!(a.first_difference(b), difference.map(Index), "{other:?}");
                assert_eq!(a.has_reused_term(b), is_reused, "{other:?}");
            }
        }
    }

    #[test]
    fn truncation_forgets_the_removed_entries() {
        let terms = [1, 1, 2, 2, 2, 3];
        for kept in 1..=terms.len() {
            let last = EntryId::new(terms[kept - 1], kept as u64);
            assert_eq!(lineage(&terms, 7).up_to(last), lineage(&terms[..kept], 7));
        }
    }

    #[test]
    fn forgotten_terms_contradict_nothing() {
        let terms: Vec<u64> = (1..500).collect();
        let long = lineage(&terms, 7);

        assert_eq!(long.terms.len(), TERMS_MAX);
        assert!(!long.contradicts(EntryId::new(1, 9)));
    }
}
