//! The structure of a watch response, for both the JSON encoder and the protobuf encoder.
//!
//! A response is an [`Envelope`] and a list of events. An event holds the record of one change to a
//! key, and also the key's previous record if the client asked for it with `prev_kv`.

use std::iter::once;

use solder_client::rpc;
use solder_engine::WatchEvent;
use solder_mvcc::store::RevRecord;

use crate::calls::convert;
use crate::calls::response::Field;

/// The fields of an event that hold a record. In JSON, the first field also opens the event and
/// gives its type.
const PUT_KV: Field = Field { number: 2, json: "{\"kv\":" };
const DELETE_KV: Field = Field { number: 2, json: "{\"type\":\"DELETE\",\"kv\":" };
const PREV_KV: Field = Field { number: 3, json: ",\"prev_kv\":" };

/// The estimated size of a record's revisions, version and lease.
const RECORD_OVERHEAD_BYTES: usize = 40;

/// The client's options for a watch: include previous values, and allow fragments.
#[derive(Clone, Copy)]
pub(super) struct WatchFlags {
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
}

/// The fields of a watch response other than its events.
pub(super) struct Envelope {
    pub(super) header: rpc::ResponseHeader,
    pub(super) watch_id: i64,
    pub(super) flags: WatchFlags,
}

/// Returns the event's previous record, if there is one and the client asked for it.
pub(super) fn requested_prev(event: &WatchEvent, prev_kv: bool) -> Option<&RevRecord> {
    if prev_kv { event.prev.as_ref() } else { None }
}

/// Returns the one or two records of an event, each with the field that holds it.
pub(super) fn fields<'a>(
    record: &'a RevRecord,
    prev: Option<&'a RevRecord>,
) -> impl Iterator<Item = (Field, &'a RevRecord)> {
    let field = if record.tombstone { DELETE_KV } else { PUT_KV };
    let prev_field = prev.map(|prev| (PREV_KV, prev));
    once((field, record)).chain(prev_field)
}

/// Like `fields`, but includes the previous record only if the client asked for it.
pub(super) fn requested_fields(
    event: &WatchEvent,
    prev_kv: bool,
) -> impl Iterator<Item = (Field, &RevRecord)> {
    fields(&event.record, requested_prev(event, prev_kv))
}

/// Estimates the size of an event without encoding it.
pub(super) fn estimated_bytes(event: &WatchEvent, prev_kv: bool) -> usize {
    requested_fields(event, prev_kv)
        .map(|(_, record)| RECORD_OVERHEAD_BYTES + record.key.len() + record.value.len())
        .sum()
}

/// Borrows a record as the API's `KeyValue` message.
pub(super) fn row(record: &RevRecord) -> rpc::KeyValueAt<'_> {
    convert::key_value_ref(record.as_record())
}

/// Returns a put event whose value and previous value both have `value_bytes` bytes.
#[cfg(test)]
pub(super) fn test_event(value_bytes: usize) -> WatchEvent {
    use solder_base::types::{KeyRev, LeaseId, Revision};

    let record = RevRecord {
        rev: KeyRev::new(2, 0),
        key: b"a".into(),
        value: vec![b'v'; value_bytes].into(),
        create: Revision(2),
        version: 1,
        lease: LeaseId::NONE,
        tombstone: false,
    };
    WatchEvent::new(record.clone(), Some(record))
}
