//! The window: a shared buffer of recent events that live watchers have yet to send.
//!
//! A watcher is *live* if it gets events as they are applied, instead of reading them from history.
//! This file also cuts a sequence of events into messages (`collect_batch`).

use std::collections::VecDeque;

use solder_base::types::Revision;

use super::HubEvent;

/// The events that at least one live watcher has yet to take.
pub(super) struct Window<E> {
    events: VecDeque<E>,
    /// The position of the first event. A position counts the events pushed before it, and is not a
    /// revision.
    start: u64,
    pub(super) bytes: u64,
}

/// The limits of one message. Once a limit is reached, the message ends at the next revision
/// boundary. etcd limits a message of history to 1000 revisions. The byte limit bounds what the API
/// buffers per stream while it writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageLimits {
    pub(super) events: usize,
    pub(super) bytes: u64,
}

impl<E> Default for Window<E> {
    fn default() -> Window<E> {
        Window { events: VecDeque::new(), start: 0, bytes: 0 }
    }
}

impl<E: HubEvent> Window<E> {
    pub(super) fn push(&mut self, event: E) {
        self.bytes += event.weight_bytes();
        self.events.push_back(event);
    }

    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    /// The position that the next event will get.
    pub(super) fn end(&self) -> u64 {
        self.start + self.events.len() as u64
    }

    pub(super) fn iter_from(&self, position: u64) -> impl Iterator<Item = &E> {
        assert!(position >= self.start, "{position} is not held any more, {} is", self.start);
        self.events.range((position - self.start) as usize..)
    }

    /// Drops the events before a revision.
    pub(super) fn drop_before(&mut self, revision: Revision) {
        while let Some(event) = self.events.front()
            && event.rev().main < revision
        {
            self.bytes -= event.weight_bytes();
            self.events.pop_front();
            self.start += 1;
        }

        if self.events.is_empty() {
            // An empty queue would keep its memory.
            self.events = VecDeque::new();
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Window { start: self.end(), ..Window::default() };
    }

    pub(super) fn oldest(&self) -> Option<Revision> {
        self.events.front().map(|event| event.rev().main)
    }
}

/// The events of one message.
pub(super) struct EventBatch<E> {
    pub(super) events: Vec<E>,
    /// Set if matching events did not fit into the message.
    pub(super) remainder: Option<Remainder>,
}

/// Identifies the first matching event that did not fit into a message.
pub(super) struct Remainder {
    /// The number of input events before it, whether they match or not.
    pub(super) offset: usize,
    pub(super) revision: Revision,
}

/// Collects the events that a watcher wants, up to the limits. It never splits a revision that is
/// complete in `events`. `matches_max` is an upper bound on the number of matching events, so that
/// the search can stop early.
pub(super) fn collect_batch<'a, E: HubEvent + 'a>(
    events: impl Iterator<Item = &'a E>,
    wants: impl Fn(&E) -> bool,
    matches_max: usize,
    limits: MessageLimits,
) -> EventBatch<E> {
    let mut batch: Vec<E> = Vec::new();
    let mut bytes = 0;

    for (offset, event) in events.enumerate() {
        if !wants(event) {
            continue;
        }

        let revision = event.rev().main;
        let is_full = batch.len() >= limits.events || bytes >= limits.bytes;
        if is_full && batch.last().is_some_and(|last| last.rev().main != revision) {
            return EventBatch { events: batch, remainder: Some(Remainder { offset, revision }) };
        }

        bytes += event.weight_bytes();
        batch.push(event.clone());
        if batch.len() == matches_max {
            break;
        }
    }

    EventBatch { events: batch, remainder: None }
}
