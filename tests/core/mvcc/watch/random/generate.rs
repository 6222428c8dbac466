//! Generates the writes and watch requests for the random test of the watch hub.

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use solder_base::types::{Bytes, KeyRange, Revision};
use solder_mvcc::watch::WatchRequest;

use crate::mvcc::watch::event::Change;

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

/// Returns true with a probability of 1 / `n`.
pub(super) fn one_in(rng: &mut Rng, n: u8) -> bool {
    rng.u8(..n) == 0
}

/// Returns one or two of the letters a, b and c. With only these twelve keys, watches and changes
/// often overlap.
fn random_key(rng: &mut Rng) -> Bytes {
    let length = rng.usize(1..3);
    let key: Vec<u8> = (0..length).map(|_| rng.u8(b'a'..b'd')).collect();
    key.into()
}

pub(super) fn random_range(rng: &mut Rng) -> KeyRange {
    let key = random_key(rng);
    let end = random_key(rng);
    match rng.u8(..5) {
        0 | 1 => KeyRange::single(key),
        2 => KeyRange::prefix(&key),
        3 => KeyRange::all(),
        _ => KeyRange::new(key, end),
    }
}

/// Returns puts and deletes of distinct keys.
pub(super) fn random_transaction(rng: &mut Rng) -> Vec<Change> {
    let count = if one_in(rng, 5) { rng.usize(2..6) } else { 1 };
    let mut values = BTreeMap::new();
    for _ in 0..count {
        let is_delete = one_in(rng, 4);
        let value = if is_delete { None } else { Some(".".repeat(rng.usize(..20))) };
        values.insert(random_key(rng), value);
    }
    values.into_iter().map(|(key, value)| Change { key, value }).collect()
}

/// Returns a watch that starts now, in the near future, or anywhere in the history.
pub(super) fn random_request(rng: &mut Rng, range: KeyRange, current: Revision) -> WatchRequest {
    let start = match rng.u8(..4) {
        0 => Revision(0),
        1 => Revision(current.0 + rng.i64(0..6)),
        _ => Revision(rng.i64(1..=current.0)),
    };
    WatchRequest {
        range,
        start,
        prev_kv: rng.bool(),
        no_put: one_in(rng, 6),
        no_delete: one_in(rng, 6),
        progress_notify: one_in(rng, 3).then_some(Duration::from_millis(300)),
    }
}
