//! Measures the memory that an idle watcher needs.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::rc::Rc;

use solder_base::types::{Bytes, KeyRange, KeyRev, Revision};
use solder_core::watch::{Hub, HubEvent, Options, ScanSlice, WatchId, WatchRequest};

struct Counting;

thread_local! {
    /// Counted per thread, because other tests allocate meanwhile. It wraps if a thread frees
    /// another thread's memory.
    static HELD: Cell<usize> = const { Cell::new(0) };
}

// SAFETY: every call is passed on to the system's allocator unchanged.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HELD.set(HELD.get().wrapping_add(layout.size()));
        // SAFETY: the caller keeps the allocator's conditions.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, place: *mut u8, layout: Layout) {
        HELD.set(HELD.get().wrapping_sub(layout.size()));
        // SAFETY: the caller keeps the allocator's conditions.
        unsafe { System.dealloc(place, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[derive(Clone)]
struct Change(Rc<(KeyRev, Bytes)>);

impl HubEvent for Change {
    fn rev(&self) -> KeyRev {
        self.0.0
    }

    fn key(&self) -> &Bytes {
        &self.0.1
    }

    fn is_delete(&self) -> bool {
        false
    }

    fn weight_bytes(&self) -> u64 {
        100
    }
}

/// The bytes that one of so many idle watchers needs.
fn weight(streams: usize, watches: usize, range: impl Fn(usize) -> KeyRange) -> usize {
    let before = HELD.get();
    let mut hub: Hub<Change> = Hub::new(Options::default(), Revision(1), Revision(-1));
    for place in 0..streams {
        let stream = hub.open_stream();
        for number in 0..watches {
            let request = WatchRequest {
                range: range(place * watches + number),
                start: Revision(0),
                prev_kv: false,
                no_put: false,
                no_delete: false,
                progress_notify: None,
            };
            hub.create(stream, WatchId(number as i64), request);
        }
        assert!(hub.next_message(stream).is_none());
    }
    hub.scan().expect("the store is to tell of them");
    hub.on_scan_result(Ok(ScanSlice {
        events: Vec::new(),
        next: KeyRev { main: Revision(2), sub: 0 },
    }));
    // Each watch gets one event.
    let events = (0..streams * watches).map(|number| {
        let rev = KeyRev { main: Revision(2), sub: number as u32 };
        Change(Rc::new((rev, range(number).key)))
    });
    hub.publish(events.collect(), Revision(2), Revision(2));
    for stream in hub.woken() {
        while hub.next_message(stream).is_some() {}
    }
    assert_eq!((hub.held_bytes(), hub.watchers()), (0, streams * watches));
    (HELD.get() - before) / (streams * watches)
}

#[test]
fn an_idle_watcher_needs_little_memory() {
    const KEY_BYTES: usize = 10;
    let key = |number: usize| format!("/key{number:06}");
    let on_one_stream = weight(1, 10_000, |number| KeyRange::single(key(number).as_str()));
    let on_many = weight(10_000, 1, |number| KeyRange::single(key(number).as_str()));
    let ranges = weight(1, 10_000, |number| KeyRange::prefix(key(number).as_bytes()));
    let same = weight(1000, 1, |_| KeyRange::prefix(b"/key"));
    let figures = [on_one_stream, on_many, ranges, same].map(|weight| weight - KEY_BYTES);
    println!(
        "keys on one stream, on a stream each; ranges on one stream; one range, a stream each: {figures:?} bytes"
    );
    assert!(on_one_stream < 330 + KEY_BYTES, "{on_one_stream}");
    assert!(ranges < 330 + 2 * KEY_BYTES, "{ranges}");
    // These limits include the memory of a stream.
    assert!(on_many < 450 && same < 350, "{on_many}, {same}");
}
