//! Where a mirror is: JSON in the target's key `solder/mirror/PREFIX`.
//!
//! ```text
//!   {"sources":["cdf818194e3a8c32"],"revision":812,"events":0,"is_comparing":false,"has_leases":false,
//!    "sample":{"key":"YS9i","revision":812,"crc":2212294583},"term":3,"is_doubted":false,"written":97,"foreign":[[40,44]]}
//! ```

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};

use crate::{
    auth::MIRRORS,
    cli::store,
    rpc::{KeyValue, RequestOp, TxnRequest},
    types::Bytes,
};

/// Each transaction writes the position, so it stays small: with this many spans of foreign revisions, half of them go.
pub(super) const FOREIGN_MAX: usize = 32;

#[derive(Default, Deserialize, Serialize)]
pub(super) struct Position {
    /// The ID of the source, then those of the clusters from which that mirrors the keys.
    pub(super) sources: Vec<String>,
    /// The target has all changes up to this revision of the source. 0: it has never been equal.
    pub(super) revision: i64,
    /// And this many events of the next revision, which is too large for one transaction.
    pub(super) events: usize,
    /// A comparison has begun and not ended.
    pub(super) is_comparing: bool,
    pub(super) has_leases: bool,
    /// The newest value that was copied. A source that does not have it in its history is another one, whatever its ID says.
    pub(super) sample: Option<Sample>,
    /// The source's Raft term, which never falls.
    pub(super) term: u64,
    /// A source with this ID has lacked the sample. From then on one that has compacted it is not believed either.
    pub(super) is_doubted: bool,
    /// The target's revision of the mirror's last write. In the key, it is that of the write before.
    pub(super) written: i64,
    /// First and last of the target's revisions between the mirror's writes. Keys that were written then are not the mirror's to delete.
    pub(super) foreign: Vec<(i64, i64)>,
    /// The revision of the key as it was last read or written. 0: there is none.
    #[serde(skip)]
    pub(super) stored_at: i64,
}

#[derive(PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Sample {
    /// In base64.
    key: String,
    pub(super) revision: i64,
    crc: u32,
}

impl Sample {
    pub(super) fn of(kv: &KeyValue) -> Sample {
        let key = BASE64_STANDARD.encode(&kv.key);
        Sample { key, revision: kv.mod_revision, crc: crc32fast::hash(&kv.value) }
    }

    pub(super) fn key(&self) -> Bytes {
        BASE64_STANDARD.decode(&self.key).unwrap_or_default().into()
    }
}

pub(super) fn key(prefix: &[u8]) -> Bytes {
    [MIRRORS.as_bytes(), prefix].concat().into()
}

impl Position {
    /// A transaction that stores these changes with the position, unless that has moved since it was read.
    pub(super) fn with(&self, prefix: &[u8], mut success: Vec<RequestOp>) -> TxnRequest {
        success.push(store::put(key(prefix), serde_json::to_vec(self).expect("texts and numbers"), 0));
        let compare = vec![store::written_at(&key(prefix), self.stored_at)];
        TxnRequest { compare, success, failure: Vec::new() }
    }

    pub(super) fn read(kv: &KeyValue) -> Option<Position> {
        let mut position: Position = serde_json::from_slice(&kv.value).ok()?;
        position.wrote(kv.mod_revision);
        Some(Position { stored_at: kv.mod_revision, ..position })
    }

    /// Notes a value of the source that the target has, or gets now.
    pub(super) fn saw(&mut self, kv: &KeyValue) {
        if self.sample.as_ref().is_none_or(|sample| sample.revision < kv.mod_revision) {
            self.sample = Some(Sample::of(kv));
        }
    }

    /// Notes a revision of the target that this mirror has made.
    pub(super) fn wrote(&mut self, revision: i64) {
        if revision - 1 > self.written {
            self.foreign.push((self.written + 1, revision - 1));
        }
        self.written = revision;
    }

    pub(super) fn foreign_span(&self, revision: i64) -> Option<usize> {
        self.foreign.iter().position(|(first, last)| (*first..=*last).contains(&revision))
    }

    /// Was this key of the target last written by another client?
    pub(super) fn is_foreign(&self, kv: &KeyValue) -> bool {
        kv.mod_revision > self.written || self.foreign_span(kv.mod_revision).is_some()
    }

    /// Forgets the spans that hold no key. If many are left, the closest become one: a key in doubt stays.
    pub(super) fn retain_foreign(&mut self, has_key: &[bool]) {
        let spans = &mut self.foreign;
        *spans = spans.iter().zip(has_key).filter(|(_, has_key)| **has_key).map(|(span, _)| *span).collect();
        while spans.len() > FOREIGN_MAX / 2
            && let Some(second) =
                (1..spans.len()).min_by_key(|place| spans[*place].0.abs_diff(spans[place - 1].1))
        {
            spans[second - 1].1 = spans.remove(second).1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_key_stays_foreign_when_spans_are_merged() {
        let mut position = Position::default();
        (1..=40).for_each(|step| position.wrote(step * 10));
        let is_foreign = |position: &Position, mod_revision| {
            position.is_foreign(&KeyValue { mod_revision, ..KeyValue::default() })
        };
        assert_eq!(
            [9, 10, 11, 400, 401].map(|revision| is_foreign(&position, revision)),
            [true, false, true, false, true]
        );
        position.retain_foreign(&[[true; 20], [false; 20]].concat());
        assert_eq!(position.foreign.len(), FOREIGN_MAX / 2);
        assert!((0..20).all(|step| is_foreign(&position, step * 10 + 5)));
        assert!(!is_foreign(&position, 205));
    }
}
