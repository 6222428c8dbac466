//! Encodes watch events for gRPC.
//!
//! A gRPC message starts with its length, and one revision must stay in one message unless the
//! client asked for fragments. So when a revision arrives in parts, the server first measures the
//! rest of it in the store. It then sends the parts as they arrive.
//!
//! The encoding is written by hand, so that a large value need not be copied for each watcher:
//!
//! ```text
//!   gRPC prefix | header, watch_id, fragment | Event | Event | ...
//!   Event:        type | KeyValue | previous KeyValue, if requested
//! ```
//!
//! `Writer::count` measures an encoding without storing it. `begin` writes the tag and length of a
//! field whose content follows, and `given` writes a number unless it is zero.

use std::mem;

use solder_client::rpc::proto::Writer;
use solder_client::rpc::{self, Message};
use solder_engine::SharedEvent;
use solder_http::Closed;
use solder_mvcc::store::RevRecord;

use super::event::{Envelope, fields, requested_prev, row};
use crate::codec::GrpcCall;

// Protobuf field numbers, named after the message and the field.
const RESPONSE_EVENTS: u32 = 11;
const EVENT_TYPE: u32 = 1;
const KEY_VALUE_VALUE: u32 = 5;
const KEY_VALUE_LEASE: u32 = 6;

/// The number of bytes to buffer before sending. Larger values are sent directly from the event
/// that watchers share.
const CHUNK_BYTES: usize = 8 << 10;

/// Sends the start of a WatchResponse. Later calls to `send_events` must send another
/// `remaining_bytes` bytes of events.
///
/// `fragment`: the next message has more events of the same revision.
pub(super) async fn begin_message(
    envelope: &Envelope,
    events: &[SharedEvent],
    remaining_bytes: u64,
    fragment: bool,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    let head = rpc::WatchResponse {
        header: Some(envelope.header.clone()),
        watch_id: envelope.watch_id,
        fragment,
        ..Default::default()
    };

    let head_bytes = Writer::count(|writer| head.put_fields(writer)) as u64;
    let total_bytes = head_bytes + events_bytes(envelope, events) + remaining_bytes;
    // The length of a gRPC message must fit in 32 bits.
    let length = u32::try_from(total_bytes).map_err(|_| Closed)?;

    let mut writer = Writer::after(GrpcCall::new_message());
    GrpcCall::set_length(&mut writer.out, length as usize);
    head.put_fields(&mut writer);
    send_events(envelope, events, writer, grpc).await
}

/// Sends the bytes that are already in `writer`, and then the events.
pub(super) async fn send_events(
    envelope: &Envelope,
    events: &[SharedEvent],
    mut writer: Writer,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    // The events' share of the server's memory budget counts against this client while it reads
    // them. `hold_share(None)` below ends that.
    grpc.stream.hold_memory(events.iter().find_map(SharedEvent::share));

    for event in events {
        let prev = requested_prev(event, envelope.flags.prev_kv);
        let length = Writer::count(|writer| encode_event(&event.record, prev, writer));
        writer.begin(RESPONSE_EVENTS, length);

        // This produces the same bytes as `encode_event`, but does not copy large values.
        encode_event_type(&event.record, &mut writer);
        for (field, record) in fields(&event.record, prev) {
            write_record(field.number, record, &mut writer, grpc).await?;
        }

        if writer.out.len() >= CHUNK_BYTES {
            grpc.send(mem::take(&mut writer.out)).await?;
        }
    }

    grpc.send(writer.out).await?;
    grpc.hold_share(None);
    Ok(())
}

/// Appends a record to `writer` as a KeyValue. A large value bypasses the buffer.
async fn write_record(
    field: u32,
    record: &RevRecord,
    writer: &mut Writer,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    let row = row(record);
    writer.begin(field, Writer::count(|writer| row.put_fields(writer)));
    if row.value.len() < CHUNK_BYTES {
        row.put_fields(writer);
        return Ok(());
    }

    // Empty fields are omitted, so this encodes only the fields that precede the value.
    rpc::KeyValueAt { value: &[], lease: 0, ..row }.put_fields(writer);
    writer.begin(KEY_VALUE_VALUE, row.value.len());
    grpc.send(mem::take(&mut writer.out)).await?;

    grpc.send(row.value).await?;
    writer.given(KEY_VALUE_LEASE, row.lease as u64);
    Ok(())
}

/// Returns the total size of the events within a WatchResponse.
pub(super) fn events_bytes(envelope: &Envelope, events: &[SharedEvent]) -> u64 {
    let mut total = 0;
    for event in events {
        let prev = requested_prev(event, envelope.flags.prev_kv);
        total += event_bytes(&event.record, prev) as u64;
    }
    total
}

/// Returns the size of an event within a WatchResponse.
pub(super) fn event_bytes(record: &RevRecord, prev: Option<&RevRecord>) -> usize {
    let encode = |writer: &mut Writer| encode_event(record, prev, writer);
    Writer::count(|writer| writer.nested(RESPONSE_EVENTS, &encode))
}

/// Encodes the fields of an Event.
fn encode_event(record: &RevRecord, prev: Option<&RevRecord>, writer: &mut Writer) {
    encode_event_type(record, writer);
    for (field, record) in fields(record, prev) {
        writer.nested(field.number, &|writer| row(record).put_fields(writer));
    }
}

/// The type of a put is 0, which protobuf omits. The type of a delete is 1.
fn encode_event_type(record: &RevRecord, writer: &mut Writer) {
    writer.given(EVENT_TYPE, u64::from(record.tombstone));
}
