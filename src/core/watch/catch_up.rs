//! Catching up: one scan of history for all watchers that are behind.
//!
//! ```text
//!   cursors:     a     b  b b        c                 revision
//!   history:  ---|=====|==|=|========|=================|
//!                 slice for all ----->     then the next, from the lowest cursor
//! ```
//!
//! History is read in slices. A slice starts at the lowest cursor of the waiting watchers, and serves every watcher
//! whose cursor is inside it. The next slice is read once all of them have taken their events. A watcher that is too
//! slow loses its share of the slice and waits for another scan.

use std::{collections::BTreeSet, time::Duration};

use solder_base::types::{KeyRange, KeyRev, Revision};

use super::{
    Event, Hub, Interest, Message, News,
    hub::beginning,
    index::{Group, Number},
    watcher::State,
    window::{Taken, collect},
};

/// A request to the store: read one slice of the changes that `read` covers, starting at `from`. From then on, the store also
/// passes on newly applied changes that `interest` covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    pub from: KeyRev,
    pub read: Interest,
    pub interest: Interest,
    /// The newest compaction that the hub knows of. After a compaction, the store keeps the old history readable until
    /// a scan acknowledges that compaction here. `owed` starts the pinned history: from that revision on, changes and
    /// their previous values stay readable although they are compacted.
    pub heard: Revision,
    pub owed: Option<Revision>,
}

impl Scan {
    /// Tells whether the scan reads compacted history, too.
    pub fn is_kept(&self) -> bool {
        self.owed.is_some_and(|owed| self.from.main >= owed)
    }
}

/// What the store has read for a scan.
#[derive(Debug)]
pub struct Slice<E> {
    pub events: Vec<E>,
    /// The slice holds all requested events between `Scan::from` and this position. It is either the start of a
    /// revision (at most the one after the newest), or inside a revision that has more events.
    pub next: KeyRev,
}

pub(super) struct CatchUp<E> {
    /// Streams that wait, each with the lowest cursor of its watchers that are behind.
    asking: BTreeSet<(KeyRev, u32)>,
    under_way: Option<Scan>,
    held: Option<Held<E>>,
    /// The interest that the store has confirmed by answering a scan.
    interest: Interest,
}

/// A slice that still has events for some watchers.
struct Held<E> {
    slice: Slice<E>,
    takers: u32,
    /// When the slice arrived, or a watcher last took its part.
    touched: Duration,
}

impl<E> Default for CatchUp<E> {
    fn default() -> CatchUp<E> {
        CatchUp { asking: BTreeSet::new(), under_way: None, held: None, interest: Interest::default() }
    }
}

impl<E: Event> CatchUp<E> {
    pub(super) fn held_bytes(&self) -> u64 {
        let held = self.held.iter().flat_map(|held| &held.slice.events);
        held.map(Event::weight_bytes).sum()
    }

    pub(super) fn held_events(&self) -> usize {
        self.held.as_ref().map_or(0, |held| held.slice.events.len())
    }

    /// Returns whether the store will publish all future changes in this range.
    pub(super) fn store_tells_of(&self, range: &KeyRange, prev_kv: bool) -> bool {
        let to_come = self.under_way.as_ref().map_or(&self.interest, |scan| &scan.interest);
        self.interest.covers(range, prev_kv) && to_come.covers(range, prev_kv)
    }
}

impl<E: Event> Hub<E> {
    /// Updates the cursor with which a stream waits for a scan.
    pub(super) fn register(&mut self, name: u32) {
        let stream = &mut self.streams[name];
        let lowest = stream.askers().next().map(|(cursor, _)| cursor);
        if lowest == stream.asks {
            return;
        }
        let asking = &mut self.catch_up.asking;
        if let Some(before) = stream.asks {
            asking.remove(&(before, name));
        }
        asking.extend(lowest.map(|cursor| (cursor, name)));
        stream.asks = lowest;
    }

    /// Tells whether `scan` would return something.
    pub fn has_scan(&self) -> bool {
        let CatchUp { asking, under_way, held, .. } = &self.catch_up;
        let has_news = self.less_interest || self.owed_changed;
        (!asking.is_empty() || has_news) && under_way.is_none() && held.is_none()
    }

    /// Returns the next scan for the store, if any. No other scan starts until `scanned` delivers the result.
    pub fn scan(&mut self) -> Option<Scan> {
        if !self.has_scan() {
            return None;
        }
        let lowest = self.catch_up.asking.first().map(|&(cursor, _)| cursor);
        let mut read = Interest::default();
        for (_, number) in self.askers() {
            let watcher = &self.watchers[number];
            read.add(self.index.range(watcher.group), watcher.filter.prev_kv);
        }
        let from = lowest.unwrap_or(beginning(self.revision.next()));
        let (heard, owed) = (self.compacted, self.owed_from());
        let scan = Scan { from, read, interest: self.interest.clone(), heard, owed };
        (self.less_interest, self.owed_changed) = (false, false);
        self.store_keeps = owed.is_some();
        self.catch_up.under_way = Some(scan.clone());
        Some(scan)
    }

    /// The watchers that are behind and wait, with their cursors.
    fn askers(&self) -> Vec<(KeyRev, Number)> {
        let streams = self.catch_up.asking.iter();
        streams.flat_map(|&(_, name)| self.streams[name].askers()).collect()
    }

    /// Takes the result of the scan. The error is the compacted revision: history below it could not be read.
    pub fn scanned(&mut self, slice: Result<Slice<E>, Revision>) {
        let scan = self.catch_up.under_way.take().expect("the store answers to a scan");
        match slice {
            Ok(slice) => {
                self.catch_up.interest = scan.interest.clone();
                self.hand_out(&scan, slice);
            }
            Err(compacted) => {
                assert!(compacted > scan.from.main, "{} is not compacted at {compacted}", scan.from);
                let was_kept = scan.is_kept();
                self.catch_up.interest = scan.interest;
                if was_kept {
                    self.lose(compacted);
                } else {
                    self.compact(compacted);
                }
            }
        }
    }

    fn hand_out(&mut self, scan: &Scan, slice: Slice<E>) {
        let next = slice.next;
        assert!(
            next <= beginning(self.revision.next()),
            "read to {next} before it was told of what is after {}",
            self.revision
        );
        let first = self.first_of_groups(&slice.events);
        let mut takers = 0;
        for (cursor, number) in self.askers() {
            let watcher = &self.watchers[number];
            let (range, filter) = (self.index.range(watcher.group), watcher.filter);
            // A watcher that was added after the scan began may not be covered by it.
            if cursor < scan.from || !scan.read.covers(range, filter.prev_kv) {
                continue;
            }
            let place = first.binary_search_by_key(&watcher.group, |&(group, _)| group);
            let rest = place.map_or(&[][..], |place| &slice.events[first[place].1..]);
            let wants =
                |event: &&E| event.rev() >= cursor && range.contains(event.key()) && filter.passes(*event);
            let found = rest.iter().find(wants).map(Event::rev);
            // A watcher with an incomplete message must end it, with or without another event, before its stream sends anything
            // else.
            let is_open = self.streams[watcher.stream].speaker == Some(number);
            let here = if is_open && next.main > cursor.main { Some(cursor) } else { found };
            match here {
                Some(place) => {
                    self.wait_in_slice(number, place);
                    takers += 1;
                }
                None => self.go_on(number, cursor.max(next)),
            }
        }
        if takers > 0 {
            self.catch_up.held = Some(Held { slice, takers, touched: self.now });
        }
    }

    /// The position of the first event for each group that has one, ordered by group.
    fn first_of_groups(&self, events: &[E]) -> Vec<(Group, usize)> {
        let mut first = Vec::new();
        for (place, event) in events.iter().enumerate() {
            self.index.groups_of(event.key(), &mut |group| first.push((group, place)));
        }
        first.sort_unstable();
        first.dedup_by_key(|&mut (group, _)| group);
        first
    }

    /// Makes a watcher wait for its turn to send its events from the slice.
    fn wait_in_slice(&mut self, number: Number, cursor: KeyRev) {
        self.move_to(number, cursor);
        self.watchers[number].state = State::InSlice;
        self.enqueue(number);
    }

    /// Advances a watcher that has sent everything before `cursor`.
    fn go_on(&mut self, number: Number, cursor: KeyRev) {
        self.move_to(number, cursor);
        self.settle(number);
    }

    /// Takes a watcher off the list of those that are behind.
    fn move_to(&mut self, number: Number, cursor: KeyRev) {
        let watcher = &mut self.watchers[number];
        let (before, name) = (std::mem::replace(&mut watcher.cursor, cursor), watcher.stream);
        watcher.state = State::Live;
        self.streams[name].leave_behind(before, number);
        self.register(name);
    }

    /// Builds a watcher's next message from the slice. Returns `None` if the rest of the slice has no events for it and
    /// it has no message to finish.
    pub(super) fn say_slice(&mut self, number: Number) -> Option<Message<E>> {
        let watcher = &self.watchers[number];
        let (watch, cursor, name) = (watcher.id, watcher.cursor, watcher.stream);
        let was_open = self.streams[name].speaker == Some(number);
        let Taken { events, rest } = self.part_of_slice(number, was_open);
        let end = self.catch_up.held.as_ref().expect("somebody waits in the slice").slice.next;
        // A continued message ends with its revision.
        let ends_here = was_open && end.main > cursor.main;
        let rest = rest.map(|(_, revision)| revision).or(ends_here.then_some(cursor.main.next()));
        let next = rest.map_or(end, beginning);
        let is_open = events.last().map(|event| event.rev().main).or(was_open.then_some(cursor.main))
            == Some(next.main);
        self.watchers[number].cursor = next;
        match (was_open, is_open) {
            (_, true) => self.speak_on(number),
            (true, false) => self.fall_silent(name),
            (false, false) => {}
        }
        match rest {
            Some(_) => self.enqueue(number),
            None => self.settle(number),
        }
        if events.is_empty() && !was_open {
            return None;
        }
        self.watchers[number].spoke();
        let told = Revision(next.main.0 - 1);
        Some(match is_open {
            true => Message { watch, revision: next.main, what: News::Part(events) },
            false => Message { watch, revision: told, what: News::Events(events) },
        })
    }

    /// The watcher's events in the slice, up to the size of a message. A continued message gets only those of its revision.
    pub(super) fn part_of_slice(&mut self, number: Number, goes_on: bool) -> Taken<E> {
        let limits = self.message_limits();
        let watcher = &self.watchers[number];
        let (range, filter, cursor) = (self.index.range(watcher.group), watcher.filter, watcher.cursor);
        let wants = |event: &E| range.contains(event.key()) && filter.passes(event);
        let held = self.catch_up.held.as_mut().expect("somebody waits in the slice");
        held.touched = self.now;
        let events = &held.slice.events;
        let start = events.partition_point(|event| event.rev() < cursor);
        let until = KeyRev::end_of(cursor.main);
        let end = if goes_on { events.partition_point(|event| event.rev() <= until) } else { events.len() };
        collect(events[start..end].iter(), wants, usize::MAX, limits)
    }

    /// Records that a watcher is done with the slice. Drops the slice after the last watcher.
    pub(super) fn leave_slice(&mut self) {
        let held = self.catch_up.held.as_mut().expect("somebody was in the slice");
        held.takers -= 1;
        if held.takers == 0 {
            self.catch_up.held = None;
        }
    }

    pub(super) fn slice_deadline(&self) -> Option<Duration> {
        self.catch_up.held.as_ref().map(|held| held.touched + self.options.slice_patience)
    }

    /// Takes the slice from watchers that are too slow.
    pub(super) fn hurry_slice(&mut self) {
        if self.slice_deadline().is_none_or(|deadline| deadline > self.now) {
            return;
        }
        for number in self.select(|watcher| watcher.state == State::InSlice) {
            self.settle(number);
        }
    }
}
