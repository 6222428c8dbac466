//! Builds the next message of a stream, and chooses which of its watchers sends it.

use solder_base::types::Revision;

use super::{
    Event, Hub, Message, News, StreamId, WatchId,
    hub::beginning,
    index::Number,
    watcher::{State, Watcher},
    window::{Taken, collect},
};

impl<E: Event> Hub<E> {
    /// Returns whether `take` may have a message. If not, the stream is marked as waiting until `rest` is called. A
    /// waiting stream takes part in history scans, and `woken` returns it once it has a message.
    pub fn is_ready(&mut self, stream: StreamId) -> bool {
        if self.has_the_word(stream.0).is_some() || self.progress_due(stream).is_some() {
            return true;
        }
        self.streams[stream.0].waiting = true;
        self.register(stream.0);
        false
    }

    /// The next message of a stream. If there is none, the stream waits, as with `is_ready`.
    pub fn take(&mut self, stream: StreamId) -> Option<Message<E>> {
        while let Some(number) = self.has_the_word(stream.0) {
            self.streams[stream.0].ready.pop_front();
            self.watchers[number].queued = false;
            if let Some(message) = self.say(number) {
                return Some(message);
            }
        }
        if let Some((watch, revision)) = self.progress_due(stream) {
            self.streams[stream.0].progress = None;
            return Some(Message { watch, revision, what: News::Progress });
        }
        self.is_ready(stream);
        None
    }

    /// Requests a progress message, to be sent once all watches of the stream are up to date. It carries the ID
    /// `watch`, which does not belong to any of those watches.
    pub fn request_progress(&mut self, stream: StreamId, watch: WatchId) {
        self.streams[stream.0].progress = Some(watch);
    }

    fn progress_due(&self, stream: StreamId) -> Option<(WatchId, Revision)> {
        self.streams[stream.0].progress.zip(self.synced(stream))
    }

    /// The stream's client no longer waits for a message.
    pub fn rest(&mut self, stream: StreamId) {
        self.streams[stream.0].waiting = false;
        self.register(stream.0);
    }

    /// The events that `take` would return now.
    pub fn peek(&mut self, stream: StreamId) -> Vec<E> {
        let Some(number) = self.has_the_word(stream.0) else { return Vec::new() };
        match self.watchers[number].state {
            State::InWindow => self.part_of_window(&self.watchers[number]).events,
            State::InSlice => {
                let goes_on = self.streams[stream.0].speaker == Some(number);
                self.part_of_slice(number, goes_on).events
            }
            State::Live | State::Behind | State::Doomed => Vec::new(),
        }
    }

    fn part_of_window(&self, watcher: &Watcher) -> Taken<E> {
        let (range, filter) = (self.index.range(watcher.group), watcher.filter);
        let wants = |event: &E| range.contains(event.key()) && filter.passes(event);
        collect(self.window.from(watcher.first), wants, watcher.waiting as usize, self.message_limits())
    }

    fn say(&mut self, number: Number) -> Option<Message<E>> {
        let watcher = &mut self.watchers[number];
        let (watch, progress) = (watcher.id, std::mem::take(&mut watcher.owes_progress));
        match watcher.state {
            State::Live if progress => Some(Message { watch, revision: self.revision, what: News::Progress }),
            State::Live | State::Behind => None,
            State::InWindow => Some(self.say_events(number)),
            State::InSlice => self.say_slice(number),
            State::Doomed => {
                let revision = Revision(watcher.cursor.main.0 - 1);
                self.remove(number);
                Some(Message { watch, revision, what: News::Compacted(self.compacted) })
            }
        }
    }

    fn say_events(&mut self, number: Number) -> Message<E> {
        let watcher = &self.watchers[number];
        let (watch, cursor) = (watcher.id, watcher.cursor);
        let Taken { events, rest } = self.part_of_window(watcher);
        self.in_window.remove(&(cursor.main, number));
        let watcher = &mut self.watchers[number];
        watcher.spoke();
        match rest {
            Some((passed, revision)) => {
                watcher.cursor = beginning(revision);
                watcher.waiting -= events.len() as u32;
                watcher.first += passed as u64;
                self.in_window.insert((revision, number));
                self.enqueue(number);
            }
            None => (watcher.state, watcher.cursor) = (State::Live, beginning(self.revision.next())),
        }
        let told = Revision(self.watchers[number].cursor.main.0 - 1);
        self.trim_window();
        Message { watch, revision: told, what: News::Events(events) }
    }

    /// Returns the newest revision if all watches of the stream have sent everything up to it. While the stream still
    /// has messages, call this again after each one.
    pub fn synced(&self, stream: StreamId) -> Option<Revision> {
        let stream = &self.streams[stream.0];
        let behind = stream.behind.first().is_some_and(|&(cursor, _)| cursor.main <= self.revision);
        (stream.ready.is_empty() && !behind).then_some(self.revision)
    }

    /// The watcher that may send now: the one with an incomplete message, else the first in the queue.
    fn has_the_word(&self, name: u32) -> Option<Number> {
        let stream = &self.streams[name];
        let first = stream.ready.front().copied();
        first.filter(|&first| stream.speaker.is_none_or(|speaker| speaker == first))
    }

    /// Reserves the stream for a watcher whose message is incomplete, and pins its history until the message ends.
    pub(super) fn speak_on(&mut self, number: Number) {
        let name = self.watchers[number].stream;
        self.owe(number);
        self.streams[name].speaker = Some(number);
        // The other watchers of the stream cannot take their parts of the slice soon, so they give them up.
        for other in self.streams[name].numbers() {
            if other != number && self.watchers[other].state == State::InSlice {
                self.settle(other);
            }
        }
    }

    /// Releases the stream once the message is complete or cancelled, so that the other watchers may send again.
    pub(super) fn fall_silent(&mut self, name: u32) {
        self.streams[name].speaker = None;
        self.register(name);
        if !self.streams[name].ready.is_empty() {
            self.wake(name);
        }
    }
}
