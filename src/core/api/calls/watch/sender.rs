//! Sends the events of a watch to its client, however many events one revision has.
//!
//! Deleting a large range creates more events than fit into memory, but etcd's API delivers all
//! events of a revision in one message. The store therefore supplies such a revision in *parts*.
//! The caller passes the last part, which may be empty, to `send_final`, and all earlier parts to
//! `send_partial`. An ordinary message needs only `send_final`.
//!
//! The parts A, B and C reach the client in one of three ways:
//!
//! - JSON: as one message, written as `{..."events":[A`, then `,B`, then `,C]}`.
//! - gRPC: as one message too. It starts with its length, so B and C are measured in the store
//!   before A is sent.
//! - In fragments, if the client has set etcd's `fragment` option. Each fragment is a complete
//!   response, and all but the last have the `fragment` flag. B is the last if C turns out to be
//!   empty, so each part is held back until the next arrives.
//!
//! An `Envelope` holds the fields of a response other than its events.

#[cfg(feature = "grpc")]
use solder_client::rpc::proto::Writer;
use solder_engine::SharedEvent;
use solder_event_loop::WatchStream;
use solder_http::{Closed, PartPosition};
use solder_mvcc::watch::WatchRequest;

use super::event::{Envelope, WatchFlags, estimated_bytes};
#[cfg(feature = "grpc")]
use super::grpc::{begin_message, event_bytes, events_bytes, send_events};
use super::json::{self, JsonPart};
#[cfg(feature = "grpc")]
use crate::codec::GrpcCall;
use crate::codec::StreamingCall;

/// The size above which `fragment` splits a message: etcd's request limit and 512 KiB.
const FRAGMENT_BYTES: usize = (1536 + 512) << 10;

/// Writes a stream's event messages, and tracks the message that is partly sent, if any.
#[derive(Default)]
pub(super) struct EventSender {
    partial: Option<PartialMessage>,
}

enum PartialMessage {
    /// A JSON message has been started, and has at least one event.
    Json,
    /// The next fragment, held back until it is known whether it is the last.
    HeldBack(Vec<SharedEvent>),
    /// A gRPC message has been started.
    #[cfg(feature = "grpc")]
    Grpc { remaining_bytes: u64 },
}

impl EventSender {
    pub(super) fn is_mid_message(&self) -> bool {
        self.partial.is_some()
    }

    /// Sends some events of a message; more may follow. The events come from `watch` on `stream`.
    #[cfg_attr(not(feature = "grpc"), expect(unused_variables))]
    pub(super) async fn send_partial(
        &mut self,
        envelope: &Envelope,
        stream: &WatchStream,
        watch: &WatchRequest,
        events: Vec<SharedEvent>,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        if envelope.flags.fragment {
            return self.hold_back_fragment(envelope, events, call).await;
        }

        #[cfg(feature = "grpc")]
        if let Some(grpc) = call.as_grpc() {
            return self.send_grpc_part(envelope, stream, watch, &events, grpc).await;
        }

        self.send_json_part(envelope, events, call).await
    }

    /// Holds `events` back, and sends the previous part, which is now known not to be the last.
    async fn hold_back_fragment(
        &mut self,
        envelope: &Envelope,
        events: Vec<SharedEvent>,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        let previous = self.partial.replace(PartialMessage::HeldBack(events));
        let Some(PartialMessage::HeldBack(held_back)) = previous else { return Ok(()) };

        let more_follow = true;
        send_complete(envelope, held_back, more_follow, call).await
    }

    /// Begins a JSON message without the `fragment` flag, or continues its list of events.
    async fn send_json_part(
        &mut self,
        envelope: &Envelope,
        events: Vec<SharedEvent>,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        let is_first = self.partial.is_none();
        self.partial = Some(PartialMessage::Json);

        let prefix = if is_first { json::prefix(envelope, false) } else { vec![b','] };
        let position = PartPosition { is_first, is_last: false };
        json::send_part(prefix, events, envelope.flags.prev_kv, b"", position, call).await
    }

    /// Begins or continues a gRPC message.
    #[cfg(feature = "grpc")]
    async fn send_grpc_part(
        &mut self,
        envelope: &Envelope,
        stream: &WatchStream,
        watch: &WatchRequest,
        events: &[SharedEvent],
        grpc: &mut GrpcCall<'_>,
    ) -> Result<(), Closed> {
        if let Some(PartialMessage::Grpc { remaining_bytes }) = &mut self.partial {
            let part_bytes = events_bytes(envelope, events);
            *remaining_bytes = remaining_bytes.checked_sub(part_bytes).ok_or(Closed)?;
            return send_events(envelope, events, Writer::default(), grpc).await;
        }

        // This is the first part. Measure the later events of its revision, which the message
        // length includes.
        let last = events.last().ok_or(Closed)?.record.rev;
        let remaining_bytes =
            stream.measure_remaining(watch, last, event_bytes).await.map_err(|_| Closed)?;
        self.partial = Some(PartialMessage::Grpc { remaining_bytes });

        let is_fragment = false;
        begin_message(envelope, events, remaining_bytes, is_fragment, grpc).await
    }

    /// Sends a whole message, or the end of one.
    pub(super) async fn send_final(
        &mut self,
        envelope: &Envelope,
        events: Vec<SharedEvent>,
        call: &mut StreamingCall<'_, '_>,
    ) -> Result<(), Closed> {
        match self.partial.take() {
            None => send_complete(envelope, events, false, call).await,
            Some(PartialMessage::HeldBack(held_back)) => {
                let more_follow = !events.is_empty();
                send_complete(envelope, held_back, more_follow, call).await?;
                if more_follow {
                    send_complete(envelope, events, false, call).await?;
                }
                Ok(())
            }
            #[cfg(feature = "grpc")]
            Some(PartialMessage::Grpc { remaining_bytes }) => {
                let grpc = call.as_grpc().ok_or(Closed)?;
                // The sizes differ if a compaction has removed previous values since they were
                // measured. The stream is then closed, and the client resumes at this revision.
                if events_bytes(envelope, &events) != remaining_bytes {
                    return Err(Closed);
                }
                send_events(envelope, &events, Writer::default(), grpc).await
            }
            Some(PartialMessage::Json) => {
                let prefix = if events.is_empty() { Vec::new() } else { vec![b','] };
                let prev_kv = envelope.flags.prev_kv;
                let position = PartPosition { is_first: false, is_last: true };
                json::send_part(prefix, events, prev_kv, json::SUFFIX, position, call).await
            }
        }
    }
}

/// Sends events as one message, or as several fragments. With `more_follow`, even the last response
/// has the `fragment` flag.
async fn send_complete(
    envelope: &Envelope,
    events: Vec<SharedEvent>,
    more_follow: bool,
    call: &mut StreamingCall<'_, '_>,
) -> Result<(), Closed> {
    let fragments = split_into_fragments(&events, envelope.flags);

    #[cfg(feature = "grpc")]
    if let Some(grpc) = call.as_grpc() {
        // Each fragment is a complete message, so nothing remains to be sent after its events.
        let remaining_bytes = 0;
        for Fragment { events, has_next } in fragments {
            begin_message(envelope, events, remaining_bytes, has_next || more_follow, grpc).await?;
        }
        return Ok(());
    }

    let prev_kv = envelope.flags.prev_kv;
    let position = PartPosition::WHOLE;
    if fragments.len() == 1 {
        // Hand over the events, so that they can be freed before a slow client has read the JSON.
        drop(fragments);
        let prefix = json::prefix(envelope, more_follow);
        return json::send_part(prefix, events, prev_kv, json::SUFFIX, position, call).await;
    }

    for Fragment { events, has_next } in fragments {
        let prefix = json::prefix(envelope, has_next || more_follow);
        let part = JsonPart { prefix, events, prev_kv, suffix: json::SUFFIX };
        part.send_in_chunks(position, call).await?;
    }
    Ok(())
}

/// The events of one response.
struct Fragment<'a> {
    events: &'a [SharedEvent],
    has_next: bool,
}

/// Splits events into fragments. Without `flags.fragment` there is exactly one fragment.
fn split_into_fragments(events: &[SharedEvent], flags: WatchFlags) -> Vec<Fragment<'_>> {
    if !flags.fragment {
        return vec![Fragment { events, has_next: false }];
    }

    // A fragment ends before the event that would reach the limit. A single event is never split.
    let mut fragments = Vec::new();
    let mut start = 0;
    let mut fragment_bytes = 0;
    for (index, event) in events.iter().enumerate() {
        let bytes = estimated_bytes(event, flags.prev_kv);
        if index > start && fragment_bytes + bytes >= FRAGMENT_BYTES {
            fragments.push(Fragment { events: &events[start..index], has_next: true });
            start = index;
            fragment_bytes = 0;
        }
        fragment_bytes += bytes;
    }

    if !events.is_empty() {
        fragments.push(Fragment { events: &events[start..], has_next: false });
    }
    fragments
}

#[cfg(test)]
mod tests {
    use super::super::event::test_event;
    use super::*;

    /// Splits events of the given sizes. Returns each fragment's number of events and `has_next`.
    fn split(sizes_kib: &[usize], flags: WatchFlags) -> Vec<(usize, bool)> {
        let events: Vec<_> =
            sizes_kib.iter().map(|kib| SharedEvent::from(test_event(kib << 10))).collect();

        let fragments = split_into_fragments(&events, flags);
        fragments.iter().map(|fragment| (fragment.events.len(), fragment.has_next)).collect()
    }

    #[test]
    fn splits_between_events_at_the_size_limit() {
        let flags = WatchFlags { prev_kv: false, fragment: true };

        assert_eq!(split(&[1000, 1000, 1000], flags), [(2, true), (1, false)]);
        assert_eq!(split(&[1000, 1000], flags), [(2, false)]);
        assert_eq!(split(&[3000, 10, 3000], flags), [(1, true), (1, true), (1, false)]);
        assert_eq!(split(&[3000], flags), [(1, false)]);
        assert_eq!(split(&[], flags), []);
    }

    #[test]
    fn requested_previous_values_count_towards_the_size() {
        let flags = WatchFlags { prev_kv: true, fragment: true };

        assert_eq!(split(&[600, 600], flags), [(1, true), (1, false)]);
    }

    #[test]
    fn does_not_split_unless_the_client_allows_fragments() {
        let flags = WatchFlags { prev_kv: true, fragment: false };

        assert_eq!(split(&[3000, 3000], flags), [(2, false)]);
    }
}
