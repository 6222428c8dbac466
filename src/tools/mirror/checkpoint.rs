//! A mirror's checkpoint, stored as JSON in the key `solder/mirror/PREFIX`.
//!
//! A mirror copies keys from a *source* cluster to a *target* cluster. It writes the checkpoint to
//! the target in the same transaction as the copied keys. A restarted mirror learns three things
//! from it:
//!
//! - Where to resume (`revision`, `events`). These count in the source's revisions.
//! - Whether the source is still the same (`sources`, `identity`, `sample`, `term`). Its ID is not
//!   enough, because a wiped or restored cluster can keep its ID.
//! - Which keys are *foreign*: written to the target by other clients, and so not the mirror's to
//!   delete (`written`, `foreign`). These count in the target's revisions. If the mirror's own
//!   writes got the revisions 39 and 45, a key last modified at 40 to 44 is foreign.
//!
//! A *comparison* reads all keys of both clusters and writes the differences. The mirror makes one
//! at first, and whenever it cannot resume from the source's history.
//!
//! ```text
//!   {"sources":["cdf818194e3a8c32"],"revision":812,"events":0,"is_comparing":false,
//!    "has_leases":false,"sample":{"key":"YS9i","revision":812,"crc":2212294583},
//!    "term":3,"is_doubted":false,"written":97,"foreign":[[40,44]]}
//! ```

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use solder_base::types::Bytes;
use solder_base::types::reserved::MIRROR_PREFIX;
use solder_cli_base::store;
use solder_client::rpc::{KeyValue, RequestOp, TxnRequest};

/// The limit on spans in `Checkpoint::foreign`. At this limit they are reduced to at most half.
/// Every transaction writes the checkpoint, so it must stay small.
pub(super) const FOREIGN_MAX: usize = 32;

#[derive(Default, Deserialize, Serialize)]
pub(super) struct Checkpoint {
    /// The source's cluster ID, followed by the IDs of the clusters that the source mirrors these
    /// keys from. With mirrors from A to B and from B to C, C stores `[B, A]`. This reveals cycles.
    pub(super) sources: Vec<String>,
    /// The source's random identity, if it has reported one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) identity: Option<String>,
    /// Identifies the clusters in `sources` after the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) upstream: Vec<HistoryMark>,
    /// The target has all changes up to this revision of the source. It is 0 until the first
    /// comparison completes.
    pub(super) revision: i64,
    /// How many events of the next revision the target also has, if that revision is too large for
    /// one transaction.
    pub(super) events: usize,
    /// A comparison is unfinished, so the next run must compare again.
    pub(super) is_comparing: bool,
    /// Keys were copied with their leases, so they may have expired at the target.
    pub(super) has_leases: bool,
    /// The newest value that was copied. A source whose history lacks it is a different cluster,
    /// even if the ID matches.
    pub(super) sample: Option<Sample>,
    /// The source's Raft term, which never decreases.
    pub(super) term: u64,
    /// A source with this ID once lacked the sample. From then on, a source that has compacted the
    /// sample is rejected too.
    pub(super) is_doubted: bool,
    /// The target revision of the mirror's last write. A transaction cannot know its own revision,
    /// so the stored JSON is one write behind. `parse` catches up from the key's mod revision.
    pub(super) written: i64,
    /// The target revisions between the mirror's writes. Other clients wrote the keys with these
    /// revisions, so the mirror must not delete them.
    pub(super) foreign: Vec<RevisionSpan>,
    /// The lease that shows that the mirror is running (see `presence`). `--once` has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lease: Option<i64>,
    /// The mod revision of the checkpoint key when it was last read or written, or 0 if the key
    /// does not exist.
    #[serde(skip)]
    pub(super) stored_at: i64,
}

/// An inclusive range of revisions, stored as `[first, last]`.
#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(from = "(i64, i64)", into = "(i64, i64)")]
pub(super) struct RevisionSpan {
    pub(super) first: i64,
    last: i64,
}

impl From<(i64, i64)> for RevisionSpan {
    fn from((first, last): (i64, i64)) -> RevisionSpan {
        RevisionSpan { first, last }
    }
}

impl From<RevisionSpan> for (i64, i64) {
    fn from(span: RevisionSpan) -> (i64, i64) {
        (span.first, span.last)
    }
}

/// A point in a cluster's history, which tells it from other clusters with the same ID.
/// `Checkpoint` describes the fields.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct HistoryMark {
    pub(super) revision: i64,
    pub(super) term: u64,
    pub(super) sample: Option<Sample>,
    pub(super) is_doubted: bool,
}

/// Identifies one copied value by its key, mod revision and CRC.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Sample {
    /// In base64.
    key: String,
    pub(super) revision: i64,
    crc: u32,
}

impl Sample {
    fn new(kv: &KeyValue) -> Sample {
        let key = BASE64_STANDARD.encode(&kv.key);
        Sample { key, revision: kv.mod_revision, crc: crc32fast::hash(&kv.value) }
    }

    pub(super) fn matches(&self, kv: &KeyValue) -> bool {
        *self == Sample::new(kv)
    }

    pub(super) fn key(&self) -> Bytes {
        BASE64_STANDARD.decode(&self.key).unwrap_or_default().into()
    }
}

/// The key that holds the checkpoint of the mirror of `prefix`.
pub(super) fn key(prefix: &[u8]) -> Bytes {
    [MIRROR_PREFIX.as_bytes(), prefix].concat().into()
}

impl Checkpoint {
    pub(super) fn source_mark(&self) -> HistoryMark {
        HistoryMark {
            revision: self.revision,
            term: self.term,
            sample: self.sample.clone(),
            is_doubted: self.is_doubted,
        }
    }

    /// The marks of the source and of the clusters behind it, as far as they are recorded.
    pub(super) fn marks(&self) -> Vec<HistoryMark> {
        let mut marks = vec![self.source_mark()];
        marks.extend_from_slice(&self.upstream);
        marks
    }

    /// Builds a transaction that applies `success` and stores the checkpoint, if the stored
    /// checkpoint is unchanged.
    pub(super) fn txn(&self, prefix: &[u8], mut success: Vec<RequestOp>) -> TxnRequest {
        let json = serde_json::to_vec(self).expect("texts and numbers");
        success.push(store::put(key(prefix), json, 0));

        let compare = vec![store::mod_revision_is(&key(prefix), self.stored_at)];
        TxnRequest { compare, success, failure: Vec::new() }
    }

    /// Reads a stored checkpoint. Returns `None` if the value is not valid.
    pub(super) fn parse(kv: &KeyValue) -> Option<Checkpoint> {
        let mut checkpoint: Checkpoint = serde_json::from_slice(&kv.value).ok()?;
        checkpoint.record_stored(kv.mod_revision);
        Some(checkpoint)
    }

    /// Records the target revision of the transaction that stored this checkpoint.
    pub(super) fn record_stored(&mut self, revision: i64) {
        self.stored_at = revision;
        self.record_write(revision);
    }

    /// Records that the target has all changes up to this source revision, and no later changes.
    pub(super) fn complete_revision(&mut self, revision: i64) {
        self.revision = revision;
        self.events = 0;
    }

    /// Records a source value that the target has or is about to get. The newest such value becomes
    /// the sample.
    pub(super) fn record_value(&mut self, kv: &KeyValue) {
        if self.sample.as_ref().is_none_or(|sample| sample.revision < kv.mod_revision) {
            self.sample = Some(Sample::new(kv));
        }
    }

    /// Records a target revision that this mirror created. Any revisions since its previous write
    /// are foreign.
    pub(super) fn record_write(&mut self, revision: i64) {
        if revision - 1 > self.written {
            self.foreign.push(RevisionSpan { first: self.written + 1, last: revision - 1 });
        }
        self.written = revision;
    }

    /// The index of the span in `foreign` that contains this target revision.
    pub(super) fn foreign_span(&self, revision: i64) -> Option<usize> {
        self.foreign.iter().position(|span| (span.first..=span.last).contains(&revision))
    }

    /// Whether this key of the target was last written by another client.
    pub(super) fn is_foreign(&self, kv: &KeyValue) -> bool {
        kv.mod_revision > self.written || self.foreign_span(kv.mod_revision).is_some()
    }

    /// Drops the spans that contain no key, given one entry of `has_key` for each span. Then merges
    /// the closest spans until at most half of `FOREIGN_MAX` remain. Merging can make the mirror's
    /// own keys look foreign, which at worst keeps a key that should be deleted.
    pub(super) fn retain_foreign(&mut self, has_key: &[bool]) {
        let mut spans = Vec::new();
        for (&span, &has_key) in self.foreign.iter().zip(has_key) {
            if has_key {
                spans.push(span);
            }
        }

        while spans.len() > FOREIGN_MAX / 2 {
            let gap_before = |&index: &usize| spans[index].first.abs_diff(spans[index - 1].last);
            let Some(index) = (1..spans.len()).min_by_key(gap_before) else { break };
            let merged = spans.remove(index);
            spans[index - 1].last = merged.last;
        }
        self.foreign = spans;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mirror that has written the target revisions 10, 20, and so on up to 400.
    fn checkpoint_with_40_writes() -> Checkpoint {
        let mut checkpoint = Checkpoint::default();
        for step in 1..=40 {
            checkpoint.record_write(step * 10);
        }
        checkpoint
    }

    fn is_foreign(checkpoint: &Checkpoint, mod_revision: i64) -> bool {
        checkpoint.is_foreign(&KeyValue { mod_revision, ..KeyValue::default() })
    }

    #[test]
    fn revisions_that_the_mirror_did_not_write_are_foreign() {
        let checkpoint = checkpoint_with_40_writes();

        for revision in [9, 11, 401] {
            assert!(is_foreign(&checkpoint, revision), "{revision}");
        }
        for revision in [10, 400] {
            assert!(!is_foreign(&checkpoint, revision), "{revision}");
        }
    }

    #[test]
    fn a_span_is_stored_as_a_pair() {
        let span: RevisionSpan = serde_json::from_str("[40,44]").unwrap();

        assert_eq!(span.first, 40);
        assert_eq!(serde_json::to_string(&span).unwrap(), "[40,44]");
    }

    #[test]
    fn a_foreign_key_stays_foreign_when_spans_are_merged() {
        let mut checkpoint = checkpoint_with_40_writes();
        let has_key = [[true; 20], [false; 20]].concat();

        checkpoint.retain_foreign(&has_key);

        assert_eq!(checkpoint.foreign.len(), FOREIGN_MAX / 2);
        assert!((0..20).all(|step| is_foreign(&checkpoint, step * 10 + 5)));
        assert!(!is_foreign(&checkpoint, 205));
    }
}
