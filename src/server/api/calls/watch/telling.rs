//! Sends watch events to the client. A message is sent whole, in fragments if the client asked for them, or in parts as
//! the events are read from history. In JSON, the parts of one message look like this:
//!
//! ```text
//!   {"result":{"header":{..},"watch_id":"1","events":[{..},{..}      the first part
//!   ,{..},{..}                                                       more parts
//!   ,{..}]}}                                                         the last one, perhaps without an event
//! ```
//!
//! Only one part of a message is in memory at a time, however many events its revision has.

use std::{cell::OnceCell, iter::once};

use solder_client::rpc::{self, member};
use solder_core::store::RevRecord;
use solder_node::member::{SharedEvent, WatchEvent, WatchRequest, WatchStream};

use crate::{
    api::{
        LARGE_BYTES,
        calls::{convert, response::Field},
        forms::{Lines, Place},
    },
    http::Closed,
};

/// The size above which `fragment` splits a message: etcd's request limit and 512 KiB.
const FRAGMENT_BYTES: usize = (1536 + 512) << 10;

#[derive(Clone, Copy)]
pub(super) struct Flags {
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
}

/// The fields of a watch response other than its events.
pub(super) struct Frame {
    pub(super) header: rpc::ResponseHeader,
    pub(super) watch_id: i64,
    pub(super) flags: Flags,
}

/// Writes a stream's event messages, and tracks the message that is partly sent, if any.
#[derive(Default)]
pub(super) struct Telling {
    open: Option<Open>,
}

enum Open {
    /// A JSON line has been started, and has at least one event.
    Line,
    /// The next fragment, held back until it is known whether it is the last.
    Fragment(Vec<SharedEvent>),
    /// A gRPC message has been started, and this many bytes remain to be sent.
    #[cfg(feature = "grpc")]
    Message(u64),
}

impl Telling {
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Sends some events of a message; more may follow. `source` is the stream and the watch that they come from.
    pub(super) async fn part(
        &mut self,
        frame: &Frame,
        source: (&WatchStream, &WatchRequest),
        events: Vec<SharedEvent>,
        lines: &mut Lines<'_, '_>,
    ) -> Result<(), Closed> {
        if frame.flags.fragment {
            if let Some(Open::Fragment(before)) = self.open.replace(Open::Fragment(events)) {
                send_fragments(frame, before, true, lines).await?;
            }
            return Ok(());
        }
        #[cfg(feature = "grpc")]
        if let Some(grpc) = lines.as_grpc() {
            if let Some(Open::Message(missing)) = &mut self.open {
                *missing = missing.checked_sub(super::grpc::bytes_of(frame, &events)).ok_or(Closed)?;
                return super::grpc::resume(frame, &events, Default::default(), grpc).await;
            }
            let ((stream, watch), last) = (source, events.last().ok_or(Closed)?.record.rev);
            let missing =
                stream.measure_rest(watch, last, super::grpc::event_bytes).await.map_err(|_| Closed)?;
            self.open = Some(Open::Message(missing));
            return super::grpc::begin(frame, &events, (missing, false), grpc).await;
        }
        let (before, place) = match self.open {
            None => (frame.begin(false), Place::First),
            Some(_) => (vec![b','], Place::Middle),
        };
        self.open = Some(Open::Line);
        send_part(before, events, frame.flags.prev_kv, b"", place, lines).await
    }

    /// Sends a whole message, or the end of one.
    pub(super) async fn last(
        &mut self,
        frame: &Frame,
        events: Vec<SharedEvent>,
        lines: &mut Lines<'_, '_>,
    ) -> Result<(), Closed> {
        match self.open.take() {
            None => send_fragments(frame, events, false, lines).await,
            Some(Open::Fragment(before)) if events.is_empty() => {
                send_fragments(frame, before, false, lines).await
            }
            Some(Open::Fragment(before)) => {
                send_fragments(frame, before, true, lines).await?;
                send_fragments(frame, events, false, lines).await
            }
            #[cfg(feature = "grpc")]
            Some(Open::Message(missing)) => {
                // The sizes differ if a compaction has removed previous values since they were measured.
                // The stream is then closed, and the client resumes at this revision.
                let grpc = lines.as_grpc().filter(|_| super::grpc::bytes_of(frame, &events) == missing);
                super::grpc::resume(frame, &events, Default::default(), grpc.ok_or(Closed)?).await
            }
            Some(Open::Line) => {
                let before = if events.is_empty() { Vec::new() } else { vec![b','] };
                send_part(before, events, frame.flags.prev_kv, END, Place::Last, lines).await
            }
        }
    }
}

/// Sends events as one message, or as several fragments. Set `more` if further events follow.
async fn send_fragments(
    frame: &Frame,
    events: Vec<SharedEvent>,
    more: bool,
    lines: &mut Lines<'_, '_>,
) -> Result<(), Closed> {
    let (prev_kv, pieces) = (frame.flags.prev_kv, fragments(&events, frame.flags));
    #[cfg(feature = "grpc")]
    if let Some(grpc) = lines.as_grpc() {
        for (events, follows) in pieces {
            super::grpc::begin(frame, events, (0, follows || more), grpc).await?;
        }
        return Ok(());
    }
    if pieces.len() == 1 {
        drop(pieces);
        return send_part(frame.begin(more), events, prev_kv, END, Place::Whole, lines).await;
    }
    for (events, follows) in pieces {
        let before = frame.begin(follows || more);
        Part { before, events, prev_kv, after: END }.send(Place::Whole, lines).await?;
    }
    Ok(())
}

async fn send_part(
    before: Vec<u8>,
    events: Vec<SharedEvent>,
    prev_kv: bool,
    after: &'static [u8],
    place: Place,
    lines: &mut Lines<'_, '_>,
) -> Result<(), Closed> {
    let mut part = Part { before, events: &events, prev_kv, after };
    match part.short() {
        Some(line) => {
            // A slow client keeps the line in memory, but not the events.
            drop(events);
            lines.part(line, place).await
        }
        None => part.send(place, lines).await,
    }
}

/// A part of a JSON message: some events, and the bytes before and after them.
struct Part<'a> {
    before: Vec<u8>,
    events: &'a [SharedEvent],
    prev_kv: bool,
    after: &'static [u8],
}

/// A part up to this size is sent in one write.
const WHOLE_BYTES: usize = 16 << 10;

impl Part<'_> {
    fn written_bytes(&self) -> usize {
        let commas = self.events.len().saturating_sub(1);
        let events: usize = self.events.iter().map(|event| written_bytes(event, self.prev_kv)).sum();
        self.before.len() + commas + events + self.after.len()
    }

    /// Returns the encoded part, or `None` if it is larger than `WHOLE_BYTES`.
    fn short(&mut self) -> Option<Vec<u8>> {
        let bytes = self.written_bytes();
        if bytes > WHOLE_BYTES {
            return None;
        }
        let mut line = std::mem::take(&mut self.before);
        line.reserve_exact(bytes + 1 - line.len());
        for (index, event) in self.events.iter().enumerate() {
            if index > 0 {
                line.push(b',');
            }
            line.extend_from_slice(encoded(event, self.prev_kv));
        }
        line.extend_from_slice(self.after);
        Some(line)
    }

    async fn send(self, place: Place, lines: &mut Lines<'_, '_>) -> Result<(), Closed> {
        let bytes = self.written_bytes();
        let Part { before, events, prev_kv, after } = self;
        let mut line = lines.long(bytes, place).await?;
        line.write(&before).await?;
        for (index, event) in events.iter().enumerate() {
            if index > 0 {
                line.write(b",").await?;
            }
            if is_large(event, prev_kv) {
                for piece in pieces(event, prev_kv) {
                    line.write(&piece).await?;
                }
            } else {
                line.write(encoded(event, prev_kv)).await?;
            }
        }
        line.write(after).await?;
        line.end().await
    }
}

/// Splits events into fragments, each paired with whether more follow. Without `flags.fragment` there is one fragment.
fn fragments(events: &[SharedEvent], flags: Flags) -> Vec<(&[SharedEvent], bool)> {
    if !flags.fragment {
        return vec![(events, false)];
    }
    let mut bytes = events.first().map_or(0, |first| weight_bytes(first, flags.prev_kv));
    // A fragment ends before the event that would exceed the limit. A single event is never split.
    let pieces: Vec<_> = events
        .chunk_by(|_, next| {
            let weight = weight_bytes(next, flags.prev_kv);
            let fits = bytes + weight < FRAGMENT_BYTES;
            bytes = if fits { bytes + weight } else { weight };
            fits
        })
        .collect();
    let last = pieces.len().saturating_sub(1);
    pieces.into_iter().enumerate().map(|(index, piece)| (piece, index < last)).collect()
}

fn weight_bytes(event: &WatchEvent, prev_kv: bool) -> usize {
    const NUMBERS_BYTES: usize = 40;
    records(event, prev_kv).map(|(_, record)| NUMBERS_BYTES + record.key.len() + record.value.len()).sum()
}

/// Walks the KeyValue fields of an event, for both encoders: the record, and the previous record if there is one.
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

const END: &[u8] = b"]}}";

impl Frame {
    /// The beginning of a WatchResponse, up to its first event.
    fn begin(&self, fragment: bool) -> Vec<u8> {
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

/// A large event is encoded in chunks for each watcher, because caching its JSON would double its memory use.
fn is_large(event: &WatchEvent, prev_kv: bool) -> bool {
    weight_bytes(event, prev_kv) >= LARGE_BYTES
}

fn written_bytes(event: &WatchEvent, prev_kv: bool) -> usize {
    if !is_large(event, prev_kv) {
        return encoded(event, prev_kv).len();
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
        .flat_map(|(Field(_, key), record)| once(key.into()).chain(row_pieces(record)))
        .chain(once(b"}".to_vec()))
}

pub(super) fn row(record: &RevRecord) -> rpc::KeyValueAt<'_> {
    convert::key_value_at(record.as_record())
}

fn row_pieces(record: &RevRecord) -> Box<dyn Iterator<Item = Vec<u8>> + '_> {
    let row = row(record);
    if row.value.len() >= LARGE_BYTES {
        return Box::new(row.pieces());
    }
    let mut whole = Vec::new();
    row.write(&mut whole);
    Box::new(once(whole))
}

/// Returns the event's JSON, which is encoded on first use and then cached.
fn encoded(event: &WatchEvent, prev_kv: bool) -> &[u8] {
    let form: &OnceCell<Box<[u8]>> = &event.encoded[usize::from(prev_kv)];
    form.get_or_init(|| {
        let prev = event.prev.as_ref().filter(|_| prev_kv);
        let kind = if event.record.tombstone { rpc::EventType::Delete } else { rpc::EventType::Put };
        let kv = Some(convert::key_value(event.record.clone()));
        let event = rpc::Event { kind, kv, prev_kv: prev.cloned().map(convert::key_value) };
        rpc::encode(&event).into_boxed_slice()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::types::{KeyRev, LeaseId, Revision};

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
        for value_bytes in [LARGE_BYTES, LARGE_BYTES + 1, 200_000] {
            let event = event(value_bytes);
            for prev_kv in [false, true] {
                assert!(is_large(&event, prev_kv));
                let whole: Vec<u8> = super::pieces(&event, prev_kv).flatten().collect();
                assert!(whole == encoded(&event, prev_kv), "{value_bytes}");
                assert_eq!(written_bytes(&event, prev_kv), whole.len());
            }
        }
    }

    fn cut(weights_kib: &[usize], flags: Flags) -> Vec<(usize, bool)> {
        let events: Vec<_> = weights_kib.iter().map(|kib| event(kib << 10)).collect();
        fragments(&events, flags).into_iter().map(|(piece, more)| (piece.len(), more)).collect()
    }

    #[test]
    fn messages_are_cut_where_they_get_too_heavy() {
        let flags = Flags { prev_kv: false, fragment: true };
        assert_eq!(cut(&[1000, 1000, 1000], flags), [(2, true), (1, false)]);
        assert_eq!(cut(&[1000, 1000], flags), [(2, false)]);
        assert_eq!(cut(&[3000, 10, 3000], flags), [(1, true), (1, true), (1, false)]);
        assert_eq!(cut(&[3000], flags), [(1, false)]);
        assert_eq!(cut(&[], flags), []);
        // Previous values count towards the size if the client asked for them.
        assert_eq!(cut(&[600, 600], Flags { prev_kv: true, fragment: true }), [(1, true), (1, false)]);
        assert_eq!(cut(&[3000, 3000], Flags { prev_kv: true, fragment: false }), [(2, false)]);
    }

    #[test]
    fn an_event_is_given_its_form_once() {
        let event = event(1);
        let first = encoded(&event, false).as_ptr();
        assert_eq!(first, encoded(&event, false).as_ptr());
        let text = |prev_kv| std::str::from_utf8(encoded(&event, prev_kv)).unwrap().to_owned();
        let kv = r#"{"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"dg=="}"#;
        assert_eq!(text(false), format!(r#"{{"kv":{kv}}}"#));
        assert_eq!(text(true), format!(r#"{{"kv":{kv},"prev_kv":{kv}}}"#));
    }
}
