//! Generates the random KV, lease and watch requests that the differential test sends to both etcd
//! and Solder.
//!
//! The generator tracks the store's current and compacted revisions, so that requests often hit
//! those boundaries. It avoids the requests that Solder deliberately rejects: keys over 1 KiB, and
//! transactions nested more than 16 deep. Where a `match` chooses by a random number, the width of
//! each range is the weight of that choice.

use std::fmt;

use fastrand::Rng;

use super::compare::NormalizedResponse;
use super::encoding::ProtoValue::{Bool, Bytes, Enum, List, Message, Number};
use super::encoding::{Field, ProtoValue, encode_randomly, encode_valid};

/// There are few keys, so that requests overlap. With more than 12, etcd's sort is not stable, and
/// the order of equal rows would be undefined.
const KEYS: [&[u8]; 11] =
    [b"a", b"aa", b"ab", b"b", b"b\0", b"c", b"d", b"\0", b"\0\0", b"\xff", b"\xff\xff"];

/// The exclusive ends of key ranges. Two are special in etcd's API: an empty end selects only the
/// key itself, and a single zero byte selects all keys from the key on. The zero byte is listed
/// twice, which doubles its probability.
const RANGE_ENDS: [&[u8]; 12] =
    [b"", b"\0", b"\0", b"\0\0", b"a", b"aa", b"b", b"b\0", b"c", b"e", b"\xff", b"\xff\xff\xff"];

const VALUES: [&[u8]; 7] =
    [b"", b"1", b"2", b"two", b"\0", b"\xff\xfe", b"a longer one, to be put \"here\""];

const LEASE_IDS: [i64; 5] = [7, 8, 9, -5, i64::MAX];

const NO_LEASE: i64 = 0;
const UNKNOWN_LEASE_ID: i64 = 12345;

/// The name and the number of a protobuf enum's value. The name `BOGUS` is invalid, and a value
/// with an empty name is always sent as a number.
type EnumValue = (&'static str, i64);

// etcd 3.5 does not reject an invalid number in the sort options. Solder rejects an invalid name
// in most other fields.
const SORT_ORDERS: [EnumValue; 4] = [("NONE", 0), ("ASCEND", 1), ("DESCEND", 2), ("BOGUS", 0)];
const SORT_TARGETS: [EnumValue; 5] =
    [("KEY", 0), ("VERSION", 1), ("CREATE", 2), ("MOD", 3), ("VALUE", 4)];
const COMPARE_RESULTS: [EnumValue; 5] =
    [("EQUAL", 0), ("GREATER", 1), ("LESS", 2), ("NOT_EQUAL", 3), ("", 4)];
const COMPARE_TARGETS: [EnumValue; 5] =
    [("VERSION", 0), ("CREATE", 1), ("MOD", 2), ("VALUE", 3), ("LEASE", 4)];
const WATCH_FILTERS: [EnumValue; 2] = [("NOPUT", 0), ("NODELETE", 1)];

/// The field that holds the operand of a comparison, by the number of its target.
const COMPARE_OPERANDS: [&str; 5] =
    ["version", "create_revision", "mod_revision", "value", "lease"];

/// The depth of a transaction that is not nested in another.
const TOP_LEVEL: u32 = 0;
const TXN_DEPTH_MAX: u32 = 3;

/// An encoded request.
pub(super) struct Call {
    pub(super) path: &'static str,
    pub(super) body: String,
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "POST {}\n  {}", self.path, self.body)
    }
}

pub(super) struct Generator {
    rng: Rng,
    /// The newest revision that etcd has reported. An empty store has revision 1.
    revision: i64,
    /// The revision of the last successful compaction, or 0.
    compacted_revision: i64,
    /// The revision of a compaction whose response has not arrived yet, or 0.
    pending_compaction: i64,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator {
            rng: Rng::with_seed(seed),
            revision: 1,
            compacted_revision: 0,
            pending_compaction: 0,
        }
    }

    pub(super) fn next_call(&mut self) -> Call {
        let (path, request) = match self.rng.u32(..100) {
            0..22 => ("/v3/kv/put", self.put()),
            22..52 => ("/v3/kv/range", self.range()),
            52..62 => ("/v3/kv/deleterange", self.delete()),
            62..86 => ("/v3/kv/txn", self.txn(TOP_LEVEL)),
            86..88 => ("/v3/kv/compaction", self.compaction()),
            _ => self.lease_call(),
        };
        Call { path, body: encode_randomly(&request, &mut self.rng) }
    }

    /// Updates the revisions from etcd's response to the last call.
    pub(super) fn observe(&mut self, response: &NormalizedResponse) {
        self.revision = self.revision.max(response.revision());
        if response.is_success() && self.pending_compaction != 0 {
            self.compacted_revision = self.pending_compaction;
        }
        self.pending_compaction = 0;
    }

    /// Returns the body of a watch that starts at a revision of the history, or at the newest
    /// revision that is no longer available after compaction.
    pub(super) fn next_watch(&mut self) -> String {
        // Before any compaction, the range starts at 0, which means "only future events".
        let oldest_available = self.compacted_revision.max(1);
        let start_revision = self.rng.i64(oldest_available - 1..=self.revision);

        let mut fields = vec![("start_revision", Number(start_revision))];
        fields.extend(self.key_range());
        fields.extend(self.true_one_in(2, "prev_kv"));
        if self.one_in(3) {
            fields.push(("filters", List(vec![self.pick_enum(&WATCH_FILTERS)])));
        }
        if self.one_in(4) {
            fields.push(("watch_id", Number(self.rng.i64(-2..4))));
        }
        encode_valid(&Message(vec![("create_request", Message(fields))]))
    }
}

/// Requests.
impl Generator {
    fn put(&mut self) -> ProtoValue {
        let mut fields = vec![("key", self.key())];
        if self.all_but_one_in(8) {
            fields.push(("value", self.pick_bytes(&VALUES)));
        }
        if self.one_in(4) {
            fields.push(("lease", self.lease_id()));
        }
        fields.extend(self.true_one_in(2, "prev_kv"));
        if self.one_in(6) {
            // `ignore_value` keeps the stored value, and is an error together with a value.
            fields.retain(|(name, _)| *name != "value");
            fields.push(("ignore_value", Bool(true)));
        }
        fields.extend(self.true_one_in(8, "ignore_lease"));
        Message(fields)
    }

    fn range(&mut self) -> ProtoValue {
        let mut fields = self.key_range();
        if self.one_in(3) {
            fields.push(("limit", Number(self.pick(&[-1, 0, 1, 2, 3, 5, i64::MAX, i64::MIN]))));
        }
        if self.one_in(2) {
            fields.push(("revision", Number(self.any_revision())));
        }
        if self.one_in(3) {
            fields.push(("sort_order", self.pick_enum(&SORT_ORDERS)));
        }
        if self.one_in(3) {
            fields.push(("sort_target", self.pick_enum(&SORT_TARGETS)));
        }

        fields.extend(self.true_one_in(6, "serializable"));
        fields.extend(self.true_one_in(5, "keys_only"));
        fields.extend(self.true_one_in(6, "count_only"));
        for filter in
            ["min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"]
        {
            if self.one_in(12) {
                fields.push((filter, Number(self.any_revision())));
            }
        }
        Message(fields)
    }

    fn delete(&mut self) -> ProtoValue {
        let mut fields = self.key_range();
        // Often delete only one key. Otherwise the store would be empty most of the time.
        if self.one_in(2) {
            fields.retain(|(name, _)| *name != "range_end");
        }
        fields.extend(self.true_one_in(2, "prev_kv"));
        Message(fields)
    }

    fn txn(&mut self, depth: u32) -> ProtoValue {
        let mut fields = Vec::new();
        if self.all_but_one_in(4) {
            let count = self.rng.u32(..3);
            let comparisons = (0..count).map(|_| self.comparison()).collect();
            fields.push(("compare", List(comparisons)));
        }
        for branch in ["success", "failure"] {
            if self.all_but_one_in(5) {
                let count = self.rng.u32(..4);
                let operations = (0..count).map(|_| self.txn_operation(depth)).collect();
                fields.push((branch, List(operations)));
            }
        }
        Message(fields)
    }

    fn comparison(&mut self) -> ProtoValue {
        let (result_name, result_number) = self.pick(&COMPARE_RESULTS);
        let (target_name, target_number) = self.pick(&COMPARE_TARGETS);

        let mut fields = vec![("key", self.key())];
        // A missing `result` means `EQUAL`. An invalid result is always sent.
        if self.all_but_one_in(5) || result_name.is_empty() {
            fields.push(("result", Enum(result_name, result_number)));
        }
        fields.push(("target", Enum(target_name, target_number)));

        // Sometimes the operand does not match the target, or is missing.
        let mut operand = COMPARE_OPERANDS[target_number as usize];
        if self.one_in(12) {
            operand = self.pick(&COMPARE_OPERANDS);
        }
        if self.all_but_one_in(12) {
            fields.push((operand, self.operand_value(operand)));
        }

        if self.one_in(4) {
            fields.push(("range_end", self.pick_bytes(&RANGE_ENDS)));
        }
        Message(fields)
    }

    fn operand_value(&mut self, operand: &str) -> ProtoValue {
        match operand {
            "value" => self.pick_bytes(&VALUES),
            "lease" => self.lease_id(),
            "version" => Number(self.rng.i64(0..4)),
            _ => Number(self.any_revision()),
        }
    }

    fn txn_operation(&mut self, depth: u32) -> ProtoValue {
        let field = match self.rng.u32(..40) {
            // An operation without a request, which is invalid.
            0 => return Message(Vec::new()),
            1..16 => ("request_put", self.put()),
            16..26 => ("request_range", self.range()),
            26..34 => ("request_delete_range", self.delete()),
            _ if depth == TXN_DEPTH_MAX => ("request_range", self.range()),
            _ => ("request_txn", self.txn(depth + 1)),
        };
        Message(vec![field])
    }

    fn compaction(&mut self) -> ProtoValue {
        let kept_revisions = self.pick(&[0, 1, 5, 20]);
        let revision =
            if self.one_in(3) { self.any_revision() } else { self.revision - kept_revisions };
        self.pending_compaction = revision;

        let mut fields = vec![("revision", Number(revision))];
        fields.extend(self.true_one_in(2, "physical"));
        Message(fields)
    }

    /// Returns the path and the request of one of the lease calls.
    fn lease_call(&mut self) -> (&'static str, ProtoValue) {
        let id = ("ID", self.lease_id());
        let (path, fields) = match self.rng.u32(..12) {
            0..6 => {
                // No lease expires during the test. The longest valid TTL is 9 000 000 000 s.
                let ttl = self.pick(&[1000, 2000, 5000, 9_000_000_000, 9_000_000_001, i64::MAX]);
                // The ID is never 0, because each server would then choose a different one.
                let id = self.pick(&LEASE_IDS);
                ("/v3/lease/grant", vec![("TTL", Number(ttl)), ("ID", Number(id))])
            }
            6 => ("/v3/lease/revoke", vec![id]),
            7 => ("/v3/kv/lease/revoke", vec![id]),
            8 => ("/v3/lease/leases", Vec::new()),
            9 => ("/v3/lease/keepalive", vec![id]),
            10 => ("/v3/kv/lease/timetolive", vec![id, ("keys", Bool(true))]),
            _ => {
                let mut fields = vec![id];
                fields.extend(self.true_one_in(2, "keys"));
                ("/v3/lease/timetolive", fields)
            }
        };
        (path, Message(fields))
    }
}

/// Random values.
impl Generator {
    /// Returns true with a probability of 1 in `n`.
    fn one_in(&mut self, n: u32) -> bool {
        self.rng.u32(..n) == 0
    }

    fn all_but_one_in(&mut self, n: u32) -> bool {
        !self.one_in(n)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())]
    }

    fn pick_bytes(&mut self, choices: &[&[u8]]) -> ProtoValue {
        Bytes(self.pick(choices).to_vec())
    }

    fn pick_enum(&mut self, choices: &[EnumValue]) -> ProtoValue {
        let (name, number) = self.pick(choices);
        Enum(name, number)
    }

    /// Returns a field that is true 1 in `n` times. Otherwise it is usually absent, but sometimes
    /// explicitly false.
    fn true_one_in(&mut self, n: u32, name: &'static str) -> Option<Field> {
        // Of 4n equally likely numbers, four give true and one gives false.
        match self.rng.u32(..n * 4) {
            0..4 => Some((name, Bool(true))),
            4 => Some((name, Bool(false))),
            _ => None,
        }
    }

    /// Returns a key. Rarely it is empty, which is invalid.
    fn key(&mut self) -> ProtoValue {
        if self.one_in(60) { Bytes(Vec::new()) } else { self.pick_bytes(&KEYS) }
    }

    fn key_range(&mut self) -> Vec<Field> {
        let mut fields = vec![("key", self.key())];
        if self.all_but_one_in(3) {
            fields.push(("range_end", self.pick_bytes(&RANGE_ENDS)));
        }
        fields
    }

    /// Returns a revision at or near a boundary, or else a random revision of the history. A read
    /// accepts the revisions from `compacted` to `current`, both inclusive, and takes 0 as the
    /// current revision.
    fn any_revision(&mut self) -> i64 {
        let current = self.revision;
        let compacted = self.compacted_revision;
        match self.rng.u32(..16) {
            0 => current + 1,
            1 => current + 2,
            2 => compacted,
            3 => compacted - 1,
            4 => compacted + 1,
            5 => -1,
            6 => 0,
            7 => current,
            8 => self.pick(&[i64::MAX, i64::MIN]),
            _ => {
                let oldest = compacted.max(1);
                self.rng.i64(oldest..=current.max(oldest))
            }
        }
    }

    fn lease_id(&mut self) -> ProtoValue {
        Number(match self.rng.u32(..12) {
            0 => NO_LEASE,
            1 => UNKNOWN_LEASE_ID,
            _ => self.pick(&LEASE_IDS),
        })
    }
}
