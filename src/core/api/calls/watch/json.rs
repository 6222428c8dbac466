//! Encodes watch events as JSON.
//!
//! A response with many events is sent in parts, which the client receives as one message:
//!
//! ```text
//!   {"result":{"header":{..},"watch_id":"1","events":[{..},{..}    the first part
//!   ,{..},{..}                                                     more parts
//!   ,{..}]}}                                                       the last part
//! ```
//!
//! The last part may have no events. The JSON of a small event is cached in the event, so it is
//! encoded once for all watchers. `prev_kv` says whether the client asked for previous values.

use std::iter::once;
use std::mem;

use solder_client::rpc;
use solder_engine::{SharedEvent, WatchEvent};
use solder_http::{Closed, PartPosition};
use solder_mvcc::store::RevRecord;

use super::event::{Envelope, estimated_bytes, requested_fields, requested_prev, row};
use crate::LARGE_VALUE_BYTES;
use crate::calls::convert;
use crate::codec::StreamingCall;

/// A part up to this size is sent in one write.
const SINGLE_WRITE_BYTES: usize = 16 << 10;

/// Enough for the beginning of a response.
const PREFIX_CAPACITY_BYTES: usize = 256;

/// The end of a response, after its last event.
pub(super) const SUFFIX: &[u8] = b"]}}";

const EVENT_END: &[u8] = b"}";

/// Returns the beginning of a response, up to its first event. `fragment` tells the client that the
/// next response has more events of the same revision.
pub(super) fn prefix(envelope: &Envelope, fragment: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(PREFIX_CAPACITY_BYTES);
    out.extend_from_slice(b"{\"result\":{");
    rpc::member(&mut out, "\"header\":", &envelope.header);
    rpc::member(&mut out, "\"watch_id\":", &envelope.watch_id);
    rpc::member(&mut out, "\"fragment\":", &fragment);

    rpc::key(&mut out, "\"events\":");
    out.push(b'[');
    out
}

/// Sends `prefix`, the events as JSON, and `suffix`: in one write if they are small, otherwise in
/// chunks.
pub(super) async fn send_part(
    prefix: Vec<u8>,
    events: Vec<SharedEvent>,
    prev_kv: bool,
    suffix: &'static [u8],
    position: PartPosition,
    call: &mut StreamingCall<'_, '_>,
) -> Result<(), Closed> {
    let mut part = JsonPart { prefix, events: &events, prev_kv, suffix };
    match part.encode_if_small() {
        Some(line) => {
            // A slow client keeps the line in memory, but not the events.
            drop(events);
            call.send_part(line, position).await
        }
        None => part.send_in_chunks(position, call).await,
    }
}

/// A part of a JSON message: some events, and the bytes before and after them.
pub(super) struct JsonPart<'a> {
    pub(super) prefix: Vec<u8>,
    pub(super) events: &'a [SharedEvent],
    pub(super) prev_kv: bool,
    pub(super) suffix: &'static [u8],
}

impl JsonPart<'_> {
    fn json_bytes(&self) -> usize {
        let commas = self.events.len().saturating_sub(1);
        let events: usize = self.events.iter().map(|event| json_bytes(event, self.prev_kv)).sum();
        self.prefix.len() + commas + events + self.suffix.len()
    }

    /// Returns the encoded part, or `None` if it is larger than `SINGLE_WRITE_BYTES`.
    fn encode_if_small(&mut self) -> Option<Vec<u8>> {
        let bytes = self.json_bytes();
        if bytes > SINGLE_WRITE_BYTES {
            return None;
        }

        let mut line = mem::take(&mut self.prefix);
        // The extra byte is for the newline that ends a message over HTTP.
        line.reserve_exact(bytes + 1 - line.len());

        for (index, event) in self.events.iter().enumerate() {
            if index > 0 {
                line.push(b',');
            }
            line.extend_from_slice(cached_json(event, self.prev_kv));
        }
        line.extend_from_slice(self.suffix);
        Some(line)
    }

    /// Sends the part without holding all of its JSON in memory.
    pub(super) async fn send_in_chunks(
        self,
        position: PartPosition,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        let bytes = self.json_bytes();
        let JsonPart { prefix, events, prev_kv, suffix } = self;

        let mut writer = call.begin_large_part(bytes, position).await?;
        writer.write(&prefix).await?;

        for (index, event) in events.iter().enumerate() {
            if index > 0 {
                writer.write(b",").await?;
            }
            if is_large(event, prev_kv) {
                for chunk in event_chunks(event, prev_kv) {
                    writer.write(&chunk).await?;
                }
            } else {
                writer.write(cached_json(event, prev_kv)).await?;
            }
        }

        writer.write(suffix).await?;
        writer.finish().await
    }
}

/// A large event is encoded in chunks for each watcher, because caching its JSON would double its
/// memory use.
fn is_large(event: &WatchEvent, prev_kv: bool) -> bool {
    estimated_bytes(event, prev_kv) >= LARGE_VALUE_BYTES
}

/// Returns the length of an event's JSON.
fn json_bytes(event: &WatchEvent, prev_kv: bool) -> usize {
    if !is_large(event, prev_kv) {
        return cached_json(event, prev_kv).len();
    }

    let fields_bytes: usize = requested_fields(event, prev_kv)
        .map(|(field, record)| field.json.len() + row(record).written_bytes())
        .sum();
    fields_bytes + EVENT_END.len()
}

/// Returns the JSON of a large event in chunks, which are encoded on demand.
fn event_chunks(event: &WatchEvent, prev_kv: bool) -> impl Iterator<Item = Vec<u8>> {
    let fields = requested_fields(event, prev_kv).flat_map(|(field, record)| {
        // The text before the record, such as `{"kv":` or `,"prev_kv":`.
        let opening = field.json.as_bytes().to_vec();
        once(opening).chain(row_chunks(record))
    });
    fields.chain(once(EVENT_END.to_vec()))
}

/// Returns the JSON of a record: one chunk if its value is small, and otherwise several.
fn row_chunks(record: &RevRecord) -> Box<dyn Iterator<Item = Vec<u8>> + '_> {
    let row = row(record);
    if row.value.len() >= LARGE_VALUE_BYTES {
        return Box::new(row.pieces());
    }

    let mut json = Vec::new();
    row.write(&mut json);
    Box::new(once(json))
}

/// Returns the event's JSON, which is encoded on first use and then cached.
fn cached_json(event: &WatchEvent, prev_kv: bool) -> &[u8] {
    let [without_prev, with_prev] = &event.encoded;
    let cache = if prev_kv { with_prev } else { without_prev };
    cache.get_or_init(|| encode_event(event, prev_kv))
}

fn encode_event(event: &WatchEvent, prev_kv: bool) -> Box<[u8]> {
    let kind = if event.record.tombstone { rpc::EventType::Delete } else { rpc::EventType::Put };
    let message = rpc::Event {
        kind,
        kv: Some(convert::key_value(event.record.clone())),
        prev_kv: requested_prev(event, prev_kv).cloned().map(convert::key_value),
    };

    rpc::encode(&message).into_boxed_slice()
}

#[cfg(test)]
mod tests {
    use super::super::event::test_event;
    use super::*;

    #[test]
    fn the_chunks_of_a_large_event_add_up_to_its_json() {
        for value_bytes in [LARGE_VALUE_BYTES, LARGE_VALUE_BYTES + 1, 200_000] {
            let event = test_event(value_bytes);
            for prev_kv in [false, true] {
                assert!(is_large(&event, prev_kv));

                let json: Vec<u8> = event_chunks(&event, prev_kv).flatten().collect();

                assert!(json == cached_json(&event, prev_kv), "{value_bytes}");
                assert_eq!(json_bytes(&event, prev_kv), json.len());
            }
        }
    }

    #[test]
    fn an_event_is_encoded_only_once() {
        let event = test_event(1);

        let first = cached_json(&event, false);
        let second = cached_json(&event, false);

        assert_eq!(first.as_ptr(), second.as_ptr());
    }

    #[test]
    fn includes_the_previous_value_only_on_request() {
        let event = test_event(1);

        let without_prev = str::from_utf8(cached_json(&event, false)).unwrap();
        let with_prev = str::from_utf8(cached_json(&event, true)).unwrap();

        let kv = concat!(
            r#"{"key":"YQ==","create_revision":"2","mod_revision":"2","#,
            r#""version":"1","value":"dg=="}"#
        );
        assert_eq!(without_prev, format!(r#"{{"kv":{kv}}}"#));
        assert_eq!(with_prev, format!(r#"{{"kv":{kv},"prev_kv":{kv}}}"#));
    }
}
