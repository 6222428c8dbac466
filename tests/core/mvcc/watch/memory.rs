//! Limits the heap memory that the hub needs for each idle watcher, so that a small board can serve
//! ten thousand of them. A counting allocator measures it.
//!
//! The *hub* sends the store's changes to all watches of one server. A *stream* is a client's
//! connection, and carries any number of watches. The numbers in the assertions are budgets in
//! bytes per watcher. A prefix watcher stores two keys: the start and the end of its range.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::rc::Rc;

use solder_base::types::{Bytes, KeyRange, KeyRev, Revision};
use solder_mvcc::watch::{Hub, HubEvent, Options, ScanSlice, WatchId, WatchRequest};

use super::event::revision_start;

const EMPTY_STORE_REVISION: Revision = Revision(1);
const NEVER_COMPACTED: Revision = Revision(-1);

/// The length of the keys that `key` returns.
const KEY_BYTES: usize = 10;

#[test]
fn key_watchers_on_one_stream_need_little_memory() {
    let layout = Watchers { streams: 1, per_stream: 10_000 };
    let bytes = bytes_per_watcher(layout, |n| KeyRange::single(key(n).as_str()));
    assert!(bytes < 330 + KEY_BYTES, "{bytes} bytes");
}

#[test]
fn prefix_watchers_on_one_stream_need_little_memory() {
    let layout = Watchers { streams: 1, per_stream: 10_000 };
    let bytes = bytes_per_watcher(layout, |n| KeyRange::prefix(key(n).as_bytes()));
    assert!(bytes < 330 + 2 * KEY_BYTES, "{bytes} bytes");
}

#[test]
fn key_watchers_on_separate_streams_need_little_memory() {
    let layout = Watchers { streams: 10_000, per_stream: 1 };
    let bytes = bytes_per_watcher(layout, |n| KeyRange::single(key(n).as_str()));
    assert!(bytes < 450, "{bytes} bytes, including the stream");
}

#[test]
fn watchers_of_one_prefix_on_separate_streams_need_little_memory() {
    let layout = Watchers { streams: 1000, per_stream: 1 };
    let bytes = bytes_per_watcher(layout, |_| KeyRange::prefix(b"/key"));
    assert!(bytes < 350, "{bytes} bytes, including the stream");
}

fn key(number: usize) -> String {
    format!("/key{number:06}")
}

struct Watchers {
    streams: usize,
    per_stream: usize,
}

/// Creates watchers, of which the nth watches `range(n)`. Sends them events so that they allocate
/// whatever they need for that, and returns the memory that each still uses afterwards.
fn bytes_per_watcher(layout: Watchers, range: impl Fn(usize) -> KeyRange) -> usize {
    let count = layout.streams * layout.per_stream;
    let allocated_before = ALLOCATED_BYTES.get();
    let mut hub = Hub::new(Options::default(), EMPTY_STORE_REVISION, NEVER_COMPACTED);

    for stream_number in 0..layout.streams {
        let stream = hub.open_stream();
        for id in 0..layout.per_stream {
            let range = range(stream_number * layout.per_stream + id);
            hub.create(stream, WatchId(id as i64), WatchRequest { range, ..Default::default() });
        }
        assert!(hub.next_message(stream).is_none());
    }

    deliver_one_revision(&mut hub, (0..count).map(|n| range(n).key));

    // All events have been delivered, so none of the measured memory is buffered events.
    assert_eq!(hub.held_bytes(), 0);
    assert_eq!(hub.watchers(), count);

    (ALLOCATED_BYTES.get() - allocated_before) / count
}

/// Publishes a revision that puts these keys, and reads all resulting messages.
fn deliver_one_revision(hub: &mut Hub<Put>, keys: impl Iterator<Item = Bytes>) {
    let revision = EMPTY_STORE_REVISION.next();

    // New watchers first ask the store for events that they have missed. There are none.
    hub.scan().unwrap();
    hub.on_scan_result(Ok(ScanSlice { events: Vec::new(), next: revision_start(revision) }));

    let events = (0..).zip(keys).map(|(sub, key)| Put::new(KeyRev { main: revision, sub }, key));
    let complete_through = revision;
    hub.publish(events.collect(), complete_through, revision);

    for stream in hub.woken() {
        while hub.next_message(stream).is_some() {}
    }
}

/// An event. It is only a pointer, so the size of its data does not inflate the hub's queues.
#[derive(Clone)]
struct Put(Rc<PutData>);

struct PutData {
    rev: KeyRev,
    key: Bytes,
}

impl Put {
    fn new(rev: KeyRev, key: Bytes) -> Put {
        Put(Rc::new(PutData { rev, key }))
    }
}

impl HubEvent for Put {
    fn rev(&self) -> KeyRev {
        self.0.rev
    }

    fn key(&self) -> &Bytes {
        &self.0.key
    }

    fn is_delete(&self) -> bool {
        false
    }

    fn weight_bytes(&self) -> u64 {
        100
    }
}

thread_local! {
    /// Counted per thread, because other tests allocate at the same time. The number wraps if a
    /// thread frees another thread's memory.
    static ALLOCATED_BYTES: Cell<usize> = const { Cell::new(0) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: every call is passed on to the system's allocator unchanged.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED_BYTES.set(ALLOCATED_BYTES.get().wrapping_add(layout.size()));
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED_BYTES.set(ALLOCATED_BYTES.get().wrapping_sub(layout.size()));
        // SAFETY: the caller upholds the contract of `dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}
