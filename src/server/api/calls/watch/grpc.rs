//! Encodes watch events for gRPC.
//!
//! A gRPC message starts with its length, and one revision must stay in one message unless the
//! client asked for fragments. So when a revision arrives in parts, the server first measures the
//! rest of it in the store. It then sends the parts as they arrive.

use solder_client::rpc::proto::Writer;
use solder_client::rpc::{self, Message};
use solder_core::store::RevRecord;
use solder_node::member::SharedEvent;

use super::sender::{Envelope, fields, row};
use crate::api::calls::response::Field;
use crate::api::codec::GrpcCall;
use crate::http::Closed;

/// The field numbers of a WatchResponse's events, and of a KeyValue's value and lease.
const EVENTS: u32 = 11;
const VALUE: u32 = 5;
const LEASE: u32 = 6;

/// The number of bytes to buffer before sending. Larger values are sent directly from the event
/// that watchers share.
const CHUNK_BYTES: usize = 8 << 10;

/// Sends the start of a WatchResponse. Later calls to `send_events` must send another `rest_bytes`
/// bytes of events.
///
/// `fragment`: the next message has more events of the same revision.
pub(super) async fn begin_message(
    envelope: &Envelope,
    events: &[SharedEvent],
    (rest_bytes, fragment): (u64, bool),
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    let (header, watch_id) = (Some(envelope.header.clone()), envelope.watch_id);
    let head = rpc::WatchResponse { header, watch_id, fragment, ..Default::default() };
    let bytes = Writer::count(|out| head.put_fields(out)) as u64
        + events_bytes(envelope, events)
        + rest_bytes;
    // The length of a gRPC message must fit in 32 bits.
    let mut out = Writer::after(GrpcCall::new_message());
    GrpcCall::set_length(&mut out.out, u32::try_from(bytes).map_err(|_| Closed)? as usize);
    head.put_fields(&mut out);
    send_events(envelope, events, out, grpc).await
}

/// Sends `out`, and then the events.
pub(super) async fn send_events(
    envelope: &Envelope,
    events: &[SharedEvent],
    mut out: Writer,
    grpc: &mut GrpcCall<'_>,
) -> Result<(), Closed> {
    grpc.stream.hold_memory(events.iter().find_map(SharedEvent::share));
    for event in events {
        let prev = event.prev.as_ref().filter(|_| envelope.flags.prev_kv);
        out.begin(EVENTS, Writer::count(|out| encode_event(&event.record, prev, out)));
        out.given(1, u64::from(event.record.tombstone));
        for (Field(field, _), record) in fields(&event.record, prev) {
            let mut row = row(record);
            out.begin(field, Writer::count(|out| row.put_fields(out)));
            if row.value.len() < CHUNK_BYTES {
                row.put_fields(&mut out);
                continue;
            }
            let (value, lease) = (std::mem::take(&mut row.value), std::mem::take(&mut row.lease));
            row.put_fields(&mut out);
            out.begin(VALUE, value.len());
            grpc.send(std::mem::take(&mut out.out)).await?;
            grpc.send(value).await?;
            out.given(LEASE, lease as u64);
        }
        if out.out.len() >= CHUNK_BYTES {
            grpc.send(std::mem::take(&mut out.out)).await?;
        }
    }
    grpc.send(out.out).await?;
    grpc.hold_share(None);
    Ok(())
}

pub(super) fn events_bytes(envelope: &Envelope, events: &[SharedEvent]) -> u64 {
    let prev_kv = envelope.flags.prev_kv;
    let size =
        |event: &SharedEvent| event_bytes(&event.record, event.prev.as_ref().filter(|_| prev_kv));
    events.iter().map(|event| size(event) as u64).sum()
}

/// The size of an event within a WatchResponse.
pub(super) fn event_bytes(record: &RevRecord, prev: Option<&RevRecord>) -> usize {
    Writer::count(|out| out.nested(EVENTS, &|out| encode_event(record, prev, out)))
}

/// The fields of an Event.
fn encode_event(record: &RevRecord, prev: Option<&RevRecord>, out: &mut Writer) {
    out.given(1, u64::from(record.tombstone));
    for (Field(field, _), record) in fields(record, prev) {
        out.nested(field, &|out| row(record).put_fields(out));
    }
}
