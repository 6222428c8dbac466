//! `WatchStream`, through which a client's task creates watches and receives messages from the
//! watch hub.
//!
//! The *hub* holds all watches of this member and queues their events. The simple way to receive
//! them is `next`.
//!
//! Messages to slow clients stay in memory until they are sent. A task that serves a client must
//! therefore first get a *share*, a reservation in the memory budget for events:
//!
//! 1. `ready` waits for a message.
//! 2. `reserve_next` gets a share for it. If it returns false, start again.
//! 3. `take_with` takes the message, and attaches the share to its events. All watchers of an event
//!    use one copy, so the share is released when the last of them drops the event.

use std::future::poll_fn;
use std::rc::Rc;
use std::time::Instant;

use solder_base::budget::BudgetPermit;
#[cfg(feature = "grpc")]
use solder_base::types::KeyRev;
use solder_base::types::{Error, Revision};
#[cfg(feature = "grpc")]
use solder_engine::storage::watch_feed::read_remaining;
use solder_engine::{WatchMessage, Watches};
use solder_mvcc::watch::{HubEvent, HubPayload, StreamId, WatchId, WatchRequest};
#[cfg(feature = "grpc")]
use solder_mvcc::{
    store::{ReadError, RevRecord, Store},
    watch::KeyInterest,
};

use crate::handle::{EngineHandle, OnDrop};

/// A message with fewer event bytes than this needs no share of the memory budget for events.
const UNRESERVED_BYTES: u64 = 16 << 10;

/// A message with more event bytes than this waits while clients have a backlog to read.
const LARGE_MESSAGE_BYTES: u64 = UNRESERVED_BYTES / 8;

/// Returns the encoded size of an event, given its record and the previous value.
#[cfg(feature = "grpc")]
type EventSize = fn(&RevRecord, Option<&RevRecord>) -> usize;

/// The watches of one connection. Dropping the stream cancels them.
pub struct WatchStream {
    engine: Rc<EngineHandle>,
    stream: StreamId,
    /// `None` if the stream was opened during a repair, and so has ended already.
    generation: Option<u64>,
}

impl WatchStream {
    pub fn open(engine: &Rc<EngineHandle>) -> WatchStream {
        let (stream, generation) = engine.with_engine(|engine| match engine.watches() {
            Some(watches) => (watches.hub.open_stream(), Some(watches.generation)),
            None => (StreamId(0), None),
        });
        WatchStream { engine: engine.clone(), stream, generation }
    }

    /// Creates a watch. `id` must be unused on this stream, and the final message of any earlier
    /// watch with that id must have been taken. A `start` of 0 means the next revision. Fails with
    /// `PrivateKeys` if the whole range is hidden from clients.
    pub fn create(&mut self, id: WatchId, request: WatchRequest) -> Result<(), Error> {
        request.range.visible()?;
        self.create_internal(id, request);
        Ok(())
    }

    /// Like `create`, but the watch of a range that is wholly hidden receives its hidden keys.
    pub fn create_internal(&mut self, id: WatchId, request: WatchRequest) {
        if request.progress_notify.is_some() {
            // Update the hub's clock, so that the first interval starts now and not at the last
            // iteration (*turn*) of the engine's event loop.
            let now = self.engine.read(|engine| engine.uptime(Instant::now()));
            self.with_watches(|watches| watches.hub.advance(now));
            self.engine.schedule_turn();
        }

        self.with_watches(|watches| watches.hub.create(self.stream, id, request));
    }

    /// Cancels a watch. Returns whether it existed.
    pub fn cancel(&mut self, id: WatchId) -> bool {
        self.with_watches(|watches| watches.hub.cancel(self.stream, id)).unwrap_or(false)
    }

    /// Requests a progress notification, which arrives once all watches on the stream have received
    /// all events. The notification has the id `watch`, which must not be in use on this stream.
    pub fn request_progress(&mut self, watch: WatchId) {
        self.with_watches(|watches| watches.hub.request_progress(self.stream, watch));
    }

    /// Returns the current revision if all watches have received all events up to it. Returns
    /// `None` while messages are waiting, so call it again after taking each message.
    pub fn synced(&self) -> Option<Revision> {
        self.with_watches(|watches| watches.hub.synced_revision(self.stream))?
    }

    /// Returns once there may be a message. Cancel-safe. History is read only for streams that are
    /// being polled here, so a caller should drop the future while it does other work.
    ///
    /// Errors: `NotReady` if the store was damaged at any time since the stream was opened, and
    /// `Corrupt` while a CORRUPT alarm names this member.
    pub async fn ready(&mut self) -> Result<(), Error> {
        let _guard = OnDrop(|| {
            self.with_watches(|watches| watches.stop_waiting(self.stream));
        });

        poll_fn(|context| {
            self.engine.check_intact()?;
            let poll = self.with_watches(|watches| watches.poll(self.stream, context));
            poll.ok_or(Error::NotReady)?.map(Ok)
        })
        .await
    }

    /// The next message, if there is one now.
    pub fn take(&mut self) -> Option<WatchMessage> {
        self.with_watches(|watches| watches.hub.next_message(self.stream))?
    }

    /// Returns true if `share` covers the next message. Otherwise waits for a large enough share
    /// and returns false. Call it after `ready`, and repeat until it returns true before calling
    /// `take_with`, because the next message can change during the wait.
    pub async fn reserve_next(&self, share: &mut Option<BudgetPermit>) -> bool {
        let held = share.as_ref().map_or(0, BudgetPermit::bytes);
        let needed = self.needed_bytes();
        if needed <= held {
            return true;
        }

        // Release the old share first. Tasks that wait while holding shares could deadlock.
        *share = None;
        *share = Some(self.engine.budgets.events.acquire(needed).await);
        false
    }

    /// Returns whether the next message is large enough that it should wait while clients have a
    /// backlog to read.
    pub fn is_next_large(&self) -> bool {
        let events = self.with_watches(|watches| watches.hub.peek(self.stream)).unwrap_or_default();
        let bytes: u64 = events.iter().map(HubEvent::weight_bytes).sum();
        bytes > LARGE_MESSAGE_BYTES
    }

    /// Adds up `size` for the events of a watch that follow `last` in the same revision (`main`).
    ///
    /// A gRPC message starts with its length, but a revision can have more events than fit in
    /// memory. So the events are read once, in slices, just to measure them.
    #[cfg(feature = "grpc")]
    pub async fn measure_remaining(
        &self,
        watch: &WatchRequest,
        last: KeyRev,
        size: EventSize,
    ) -> Result<u64, Error> {
        let mut from = KeyRev { sub: last.sub + 1, ..last };
        let mut total_bytes = 0;

        while from.main == last.main {
            // Hundreds of watchers must not fill the store's queue.
            let _permit = self.engine.budgets.measurements.acquire(1).await;

            let watch = watch.clone();
            let query =
                self.engine.query(move |thread| measure_slice(thread.store(), &watch, from, size));
            let (bytes, next) = query.await?;

            total_bytes += bytes;
            from = next;
        }
        Ok(total_bytes)
    }

    /// The memory to reserve for the next message. Excludes events that another watcher has already
    /// reserved memory for.
    fn needed_bytes(&self) -> usize {
        let bytes = self.with_watches(|watches| {
            let hub = &mut watches.hub;
            if hub.held_bytes() < UNRESERVED_BYTES {
                return 0;
            }

            let events = hub.peek(self.stream);
            events.iter().filter(|event| !event.has_reservation()).map(HubEvent::weight_bytes).sum()
        });

        let bytes = bytes.unwrap_or(0);
        if bytes < UNRESERVED_BYTES { 0 } else { usize::try_from(bytes).unwrap_or(usize::MAX) }
    }

    /// Like `take`, but attaches the memory share to the message's events.
    pub fn take_with(&mut self, share: &mut Option<BudgetPermit>) -> Option<WatchMessage> {
        let message = self.take()?;

        if let Some(share) = share.take()
            && let HubPayload::Events(events) | HubPayload::Fragment(events) = &message.payload
        {
            let share = Rc::new(share);
            for event in events.iter() {
                event.attach_reservation(&share);
            }
        }
        Some(message)
    }

    /// The next message. Cancel-safe: nothing is lost if the future is dropped. Errors: as for
    /// `ready`.
    pub async fn next(&mut self) -> Result<WatchMessage, Error> {
        loop {
            self.ready().await?;
            if let Some(message) = self.take() {
                return Ok(message);
            }
        }
    }

    /// Calls `action`, and wakes the engine if the hub now needs to read history.
    /// Returns `None` if damage to the store has ended this stream.
    fn with_watches<T>(&self, action: impl FnOnce(&mut Watches) -> T) -> Option<T> {
        let mut engine = self.engine.engine.borrow_mut();
        let watches = engine.watches().filter(|it| Some(it.generation) == self.generation)?;

        let result = action(watches);
        if watches.hub.has_scan() {
            self.engine.schedule_turn();
        }
        Some(result)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.with_watches(|watches| {
            watches.stop_waiting(self.stream);
            watches.hub.close_stream(self.stream);
        });
    }
}

/// Reads one slice of history, and adds up `size` for the watch's events in the revision of `from`.
/// Also returns the position at which to continue.
#[cfg(feature = "grpc")]
fn measure_slice(
    store: &Store,
    watch: &WatchRequest,
    from: KeyRev,
    size: EventSize,
) -> Result<(u64, KeyRev), ReadError> {
    let prev = if watch.prev_kv { Some(watch.range.clone()) } else { None };
    let interest = KeyInterest { events: Some(watch.range.clone()), prev, private: None };
    let (events, next) = read_remaining(store, &interest, from)?;

    let mut bytes = 0;
    for event in &events {
        let record = &event.record;
        let is_filtered = if record.tombstone { watch.no_delete } else { watch.no_put };
        if record.rev.main == from.main && watch.range.contains(&record.key) && !is_filtered {
            bytes += size(record, event.prev.as_ref()) as u64;
        }
    }
    Ok((bytes, next))
}
