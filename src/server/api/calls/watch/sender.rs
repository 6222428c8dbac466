//! Sends watch events to the client. A message is sent whole, in fragments if the client asked for
//! them, or in parts as the events are read from history. In JSON, the parts of one message look
//! like this:
//!
//! ```text
//!   {"result":{"header":{..},"watch_id":"1","events":[{..},{..}      the first part
//!   ,{..},{..}                                                       more parts
//!   ,{..}]}}                                                         the last one, perhaps without an event
//! ```
//!
//! Only one part of a message is in memory at a time, however many events its revision has.
//!
//! Parts and fragments differ. The parts of a message form a single response, and the client does
//! not notice them. A fragment is a complete response, and all fragments but the last have etcd's
//! `fragment` flag. A gRPC message starts with its length, so the remaining parts are measured in
//! the store before the first part is sent.

use std::cell::OnceCell;
use std::iter::once;

use solder_client::rpc::{self, member};
use solder_core::store::RevRecord;
use solder_node::member::{SharedEvent, WatchEvent, WatchRequest, WatchStream};

#[cfg(feature = "grpc")]
use super::grpc::{begin_message, event_bytes, events_bytes, send_events};
use crate::api::LARGE_VALUE_BYTES;
use crate::api::calls::convert;
use crate::api::calls::response::Field;
use crate::api::codec::StreamingCall;
use crate::http::{Closed, PartPosition};

/// The size above which `fragment` splits a message: etcd's request limit and 512 KiB.
const FRAGMENT_BYTES: usize = (1536 + 512) << 10;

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

/// Writes a stream's event messages, and tracks the message that is partly sent, if any.
#[derive(Default)]
pub(super) struct EventSender {
    partial: Option<PartialMessage>,
}

enum PartialMessage {
    /// A JSON line has been started, and has at least one event.
    Line,
    /// The next fragment, held back until it is known whether it is the last.
    Fragment(Vec<SharedEvent>),
    /// A gRPC message has been started, and this many bytes remain to be sent.
    #[cfg(feature = "grpc")]
    Message(u64),
}

impl EventSender {
    pub(super) fn is_mid_message(&self) -> bool {
        self.partial.is_some()
    }

    /// Sends some events of a message; more may follow. `source` is the stream and the watch that
    /// they come from.
    pub(super) async fn send_partial(
        &mut self,
        envelope: &Envelope,
        source: (&WatchStream, &WatchRequest),
        events: Vec<SharedEvent>,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        if envelope.flags.fragment {
            // Hold these events back, and send the events that were held back before: they were not
            // the last.
            let previous = self.partial.replace(PartialMessage::Fragment(events));
            if let Some(PartialMessage::Fragment(before)) = previous {
                let more = true;
                send_fragments(envelope, before, more, call).await?;
            }
            return Ok(());
        }
        #[cfg(feature = "grpc")]
        if let Some(grpc) = call.as_grpc() {
            if let Some(PartialMessage::Message(remaining)) = &mut self.partial {
                *remaining =
                    remaining.checked_sub(events_bytes(envelope, &events)).ok_or(Closed)?;
                return send_events(envelope, &events, Default::default(), grpc).await;
            }
            // This is the first part. Measure the later events of its revision, which the message
            // length includes.
            let ((stream, watch), last) = (source, events.last().ok_or(Closed)?.record.rev);
            let remaining =
                stream.measure_remaining(watch, last, event_bytes).await.map_err(|_| Closed)?;
            self.partial = Some(PartialMessage::Message(remaining));
            let is_fragment = false;
            return begin_message(envelope, &events, (remaining, is_fragment), grpc).await;
        }
        // JSON: the first part opens the message (without the `fragment` flag), and later parts
        // continue its list.
        let is_first = self.partial.replace(PartialMessage::Line).is_none();
        let before = if is_first { envelope.json_prefix(false) } else { vec![b','] };
        let position = PartPosition { is_first, is_last: false };
        send_part(before, events, envelope.flags.prev_kv, b"", position, call).await
    }

    /// Sends a whole message, or the end of one.
    pub(super) async fn send_final(
        &mut self,
        envelope: &Envelope,
        events: Vec<SharedEvent>,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        let (more_follow, nothing_follows) = (true, false);
        match self.partial.take() {
            None => send_fragments(envelope, events, nothing_follows, call).await,
            Some(PartialMessage::Fragment(before)) if events.is_empty() => {
                send_fragments(envelope, before, nothing_follows, call).await
            }
            Some(PartialMessage::Fragment(before)) => {
                send_fragments(envelope, before, more_follow, call).await?;
                send_fragments(envelope, events, nothing_follows, call).await
            }
            #[cfg(feature = "grpc")]
            Some(PartialMessage::Message(remaining)) => {
                // The sizes differ if a compaction has removed previous values since they were
                // measured. The stream is then closed, and the client resumes at this revision.
                let grpc = call.as_grpc().filter(|_| events_bytes(envelope, &events) == remaining);
                send_events(envelope, &events, Default::default(), grpc.ok_or(Closed)?).await
            }
            Some(PartialMessage::Line) => {
                let before = if events.is_empty() { Vec::new() } else { vec![b','] };
                let position = PartPosition { is_first: false, is_last: true };
                send_part(before, events, envelope.flags.prev_kv, JSON_SUFFIX, position, call).await
            }
        }
    }
}

/// Sends events as one message, or as several fragments. Set `more` if further events follow.
async fn send_fragments(
    envelope: &Envelope,
    events: Vec<SharedEvent>,
    more: bool,
    call: &mut StreamingCall<'_, '_>,
) -> Result<(), Closed> {
    let (prev_kv, pieces) = (envelope.flags.prev_kv, fragments(&events, envelope.flags));
    #[cfg(feature = "grpc")]
    if let Some(grpc) = call.as_grpc() {
        for (events, follows) in pieces {
            // Each piece is a complete message, so 0 bytes remain to be sent after its events.
            begin_message(envelope, events, (0, follows || more), grpc).await?;
        }
        return Ok(());
    }
    if pieces.len() == 1 {
        drop(pieces);
        let prefix = envelope.json_prefix(more);
        return send_part(prefix, events, prev_kv, JSON_SUFFIX, PartPosition::WHOLE, call).await;
    }
    for (events, follows) in pieces {
        let prefix = envelope.json_prefix(follows || more);
        JsonPart { prefix, events, prev_kv, suffix: JSON_SUFFIX }
            .send(PartPosition::WHOLE, call)
            .await?;
    }
    Ok(())
}

/// Sends `prefix`, the events as JSON, and `suffix`: in one write if they are small, otherwise in
/// chunks.
async fn send_part(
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
        None => part.send(position, call).await,
    }
}

/// A part of a JSON message: some events, and the bytes before and after them.
struct JsonPart<'a> {
    prefix: Vec<u8>,
    events: &'a [SharedEvent],
    prev_kv: bool,
    suffix: &'static [u8],
}

/// A part up to this size is sent in one write.
const SINGLE_WRITE_BYTES: usize = 16 << 10;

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
        let mut line = std::mem::take(&mut self.prefix);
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

    async fn send(
        self,
        position: PartPosition,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        let bytes = self.json_bytes();
        let JsonPart { prefix, events, prev_kv, suffix } = self;
        let mut line = call.begin_large_part(bytes, position).await?;
        line.write(&prefix).await?;
        for (index, event) in events.iter().enumerate() {
            if index > 0 {
                line.write(b",").await?;
            }
            if is_large(event, prev_kv) {
                for chunk in pieces(event, prev_kv) {
                    line.write(&chunk).await?;
                }
            } else {
                line.write(cached_json(event, prev_kv)).await?;
            }
        }
        line.write(suffix).await?;
        line.finish().await
    }
}

/// Splits events into fragments, each paired with whether more follow. Without `flags.fragment`
/// there is one fragment.
fn fragments(events: &[SharedEvent], flags: WatchFlags) -> Vec<(&[SharedEvent], bool)> {
    if !flags.fragment {
        return vec![(events, false)];
    }
    let mut bytes = events.first().map_or(0, |first| estimated_bytes(first, flags.prev_kv));
    // A fragment ends before the event that would exceed the limit. A single event is never split.
    let pieces: Vec<_> = events
        .chunk_by(|_, next| {
            let weight = estimated_bytes(next, flags.prev_kv);
            let fits = bytes + weight < FRAGMENT_BYTES;
            bytes = if fits { bytes + weight } else { weight };
            fits
        })
        .collect();
    let last = pieces.len().saturating_sub(1);
    pieces.into_iter().enumerate().map(|(index, chunk)| (chunk, index < last)).collect()
}

fn estimated_bytes(event: &WatchEvent, prev_kv: bool) -> usize {
    const NUMBERS_BYTES: usize = 40;
    records(event, prev_kv)
        .map(|(_, record)| NUMBERS_BYTES + record.key.len() + record.value.len())
        .sum()
}

/// Walks the KeyValue fields of an event, for both encoders: the record, and the previous record if
/// there is one. A `Field` holds the protobuf field number, and the JSON text that precedes the
/// value.
pub(super) fn fields<'a>(
    record: &'a RevRecord,
    prev: Option<&'a RevRecord>,
) -> impl Iterator<Item = (Field, &'a RevRecord)> {
    let kv = Field(2, if record.tombstone { "{\"type\":\"DELETE\",\"kv\":" } else { "{\"kv\":" });
    once((kv, record)).chain(prev.map(|prev| (Field(3, ",\"prev_kv\":"), prev)))
}

/// Like `fields`, but includes the previous record only if the client asked for it.
fn records(event: &WatchEvent, prev_kv: bool) -> impl Iterator<Item = (Field, &RevRecord)> {
    fields(&event.record, event.prev.as_ref().filter(|_| prev_kv))
}

const JSON_SUFFIX: &[u8] = b"]}}";

impl Envelope {
    /// The beginning of a WatchResponse, up to its first event.
    fn json_prefix(&self, fragment: bool) -> Vec<u8> {
        const ENVELOPE_BYTES: usize = 256;
        let mut out = Vec::with_capacity(ENVELOPE_BYTES);
        out.extend_from_slice(b"{\"result\":{");
        member(&mut out, "\"header\":", &self.header);
        member(&mut out, "\"watch_id\":", &self.watch_id);
        member(&mut out, "\"fragment\":", &fragment);
        rpc::key(&mut out, "\"events\":");
        out.push(b'[');
        out
    }
}

/// A large event is encoded in chunks for each watcher, because caching its JSON would double its
/// memory use.
fn is_large(event: &WatchEvent, prev_kv: bool) -> bool {
    estimated_bytes(event, prev_kv) >= LARGE_VALUE_BYTES
}

/// Returns the length of an event's JSON. For a large event, it adds up the fields and 1 for the
/// closing brace.
fn json_bytes(event: &WatchEvent, prev_kv: bool) -> usize {
    if !is_large(event, prev_kv) {
        return cached_json(event, prev_kv).len();
    }
    records(event, prev_kv)
        .map(|(Field(_, key), record)| key.len() + row(record).written_bytes())
        .sum::<usize>()
        + 1
}

/// Returns the JSON of a large event in chunks.
fn pieces(event: &WatchEvent, prev_kv: bool) -> impl Iterator<Item = Vec<u8>> {
    let fields = records(event, prev_kv);
    fields
        .flat_map(|(Field(_, key), record)| once(key.into()).chain(row_chunks(record)))
        .chain(once(b"}".to_vec()))
}

pub(super) fn row(record: &RevRecord) -> rpc::KeyValueAt<'_> {
    convert::key_value_ref(record.as_record())
}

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
    let cache: &OnceCell<Box<[u8]>> = &event.encoded[usize::from(prev_kv)];
    cache.get_or_init(|| {
        let prev = event.prev.as_ref().filter(|_| prev_kv);
        let kind =
            if event.record.tombstone { rpc::EventType::Delete } else { rpc::EventType::Put };
        let kv = Some(convert::key_value(event.record.clone()));
        let event = rpc::Event { kind, kv, prev_kv: prev.cloned().map(convert::key_value) };
        rpc::encode(&event).into_boxed_slice()
    })
}

#[cfg(test)]
mod tests {
    use solder_base::types::{KeyRev, LeaseId, Revision};

    use super::*;

    fn event(value_bytes: usize) -> SharedEvent {
        let record = RevRecord {
            rev: KeyRev::new(2, 0),
            key: b"a".into(),
            value: vec![b'v'; value_bytes].into(),
            create: Revision(2),
            version: 1,
            lease: LeaseId::NONE,
            tombstone: false,
        };
        SharedEvent::from(WatchEvent::new(record.clone(), Some(record)))
    }

    #[test]
    fn a_large_event_has_the_same_form_in_pieces() {
        for value_bytes in [LARGE_VALUE_BYTES, LARGE_VALUE_BYTES + 1, 200_000] {
            let event = event(value_bytes);
            for prev_kv in [false, true] {
                assert!(is_large(&event, prev_kv));
                let json: Vec<u8> = super::pieces(&event, prev_kv).flatten().collect();
                assert!(json == cached_json(&event, prev_kv), "{value_bytes}");
                assert_eq!(json_bytes(&event, prev_kv), json.len());
            }
        }
    }

    fn cut(weights_kib: &[usize], flags: WatchFlags) -> Vec<(usize, bool)> {
        let events: Vec<_> = weights_kib.iter().map(|kib| event(kib << 10)).collect();
        fragments(&events, flags).into_iter().map(|(chunk, more)| (chunk.len(), more)).collect()
    }

    #[test]
    fn messages_are_cut_where_they_get_too_heavy() {
        let flags = WatchFlags { prev_kv: false, fragment: true };
        assert_eq!(cut(&[1000, 1000, 1000], flags), [(2, true), (1, false)]);
        assert_eq!(cut(&[1000, 1000], flags), [(2, false)]);
        assert_eq!(cut(&[3000, 10, 3000], flags), [(1, true), (1, true), (1, false)]);
        assert_eq!(cut(&[3000], flags), [(1, false)]);
        assert_eq!(cut(&[], flags), []);
        // Previous values count towards the size if the client asked for them.
        assert_eq!(
            cut(&[600, 600], WatchFlags { prev_kv: true, fragment: true }),
            [(1, true), (1, false)]
        );
        assert_eq!(cut(&[3000, 3000], WatchFlags { prev_kv: true, fragment: false }), [(2, false)]);
    }

    #[test]
    fn an_event_is_given_its_form_once() {
        let event = event(1);
        let first = cached_json(&event, false).as_ptr();
        assert_eq!(first, cached_json(&event, false).as_ptr());
        let text = |prev_kv| std::str::from_utf8(cached_json(&event, prev_kv)).unwrap().to_owned();
        let kv = r#"{"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"dg=="}"#;
        assert_eq!(text(false), format!(r#"{{"kv":{kv}}}"#));
        assert_eq!(text(true), format!(r#"{{"kv":{kv},"prev_kv":{kv}}}"#));
    }
}
