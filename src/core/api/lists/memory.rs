//! Limits the memory of the lists that clients are still reading.
//!
//! A client may read slowly as long as no build needs the memory. Otherwise the list that times out
//! first is *evicted*, which closes the connections of its remaining readers.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use futures_lite::future::{or, yield_now};
use smol::channel::{Receiver, Sender, bounded};
use solder_base::budget::Budget;
use solder_base::signal::{Signal, returning, within};
use solder_http::{Closed, Exchange};

use super::List;

/// No build starts while the lists of its kind take more. A typical list of 1000 instances has
/// 0.5 MB.
pub(super) const HELD_BYTES_MAX: usize = 2 << 20;

/// The speed that the readers of a list must reach together.
const BYTES_PER_SECOND_MIN: f64 = 256.0 * 1024.0;

/// How far they may fall behind that speed. The Wi-Fi of a small board can stall for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long they may take in total, because many slow readers can reach that speed together.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Each eviction halves both timeouts, up to this many times, so that a queue of clients that never
/// read is cleared quickly.
const HALVINGS_MAX: u32 = 4;

#[derive(Default)]
pub(super) struct ListMemory {
    lists: RefCell<Vec<Weak<SharedList>>>,
    halvings: Cell<u32>,
    freed: Rc<Signal>,
}

/// The only copy of a list. It is freed when its last reader has finished.
pub struct SharedList {
    list: List,
    built_at: Cell<Instant>,
    /// The time up to which the readers have kept the minimum speed.
    kept_up_until: Cell<Instant>,
    /// The readers queue here between pieces.
    turn: Rc<Budget>,
    /// Nothing is ever sent. Closing the channel wakes all readers.
    eviction: (Sender<()>, Receiver<()>),
    freed: Rc<Signal>,
}

impl ListMemory {
    /// Accounts for a new list. Returns an equal list instead if clients are still reading one.
    pub(super) fn hold(&self, list: List) -> Rc<SharedList> {
        let now = Instant::now();
        if let Some(equal) = self.held().into_iter().find(|held| held.list == list) {
            equal.built_at.set(now);
            equal.kept_up_until.set(now);
            return equal;
        }

        let shared = Rc::new(SharedList {
            list,
            built_at: Cell::new(now),
            kept_up_until: Cell::new(now),
            turn: Budget::new(1),
            eviction: bounded(1),
            freed: self.freed.clone(),
        });
        self.lists.borrow_mut().push(Rc::downgrade(&shared));
        shared
    }

    /// Waits until another list may be built. Only one task may wait at a time.
    pub(super) async fn make_space(&self) {
        while let Some(list) = self.next_to_evict() {
            let remaining = self.deadline(&list).saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                list.eviction.0.close();
                self.halvings.set(HALVINGS_MAX.min(self.halvings.get() + 1));
            } else {
                drop(list);
                within(remaining, self.freed.notified()).await;
            }
        }
    }

    /// Gives readers their full time again.
    pub(super) fn reset_timeouts(&self) {
        self.halvings.set(0);
    }

    /// Returns `None` if there is space. One list, however large, never delays the next.
    fn next_to_evict(&self) -> Option<Rc<SharedList>> {
        let held = self.held();
        let bytes: usize = held.iter().map(|held| held.list.body.memory_bytes()).sum();
        if bytes <= HELD_BYTES_MAX || held.len() == 1 {
            return None;
        }
        held.into_iter().min_by_key(|list| self.deadline(list))
    }

    fn deadline(&self, list: &SharedList) -> Instant {
        let divisor = 2_u32.pow(self.halvings.get());
        let stalled_at = list.kept_up_until.get() + STALL_TIMEOUT / divisor;
        stalled_at.min(list.built_at.get() + READ_TIMEOUT / divisor)
    }

    fn held(&self) -> Vec<Rc<SharedList>> {
        let mut lists = self.lists.borrow_mut();
        lists.retain(|list| list.upgrade().is_some_and(|list| !list.eviction.0.is_closed()));
        lists.iter().filter_map(Weak::upgrade).collect()
    }
}

impl SharedList {
    pub fn is_empty(&self) -> bool {
        self.list.body.memory_bytes() == 0
    }

    /// Like [`List::send`], but fails if the list is evicted.
    pub async fn send(&self, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
        let evicted = returning(self.eviction.1.recv(), Err(Closed));
        or(Box::pin(self.list.send_pieces(exchange, Some(self))), evicted).await
    }

    /// Records a piece that a client has accepted, and waits for the client's next turn. Other tasks
    /// then wait for one piece, and not for a piece to every reader.
    pub(super) async fn finish_piece(&self, bytes: usize) {
        let earned = Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MIN);
        self.kept_up_until.set(Instant::now().min(self.kept_up_until.get() + earned));

        let _turn = self.turn.acquire(1).await;
        yield_now().await;
    }
}

impl Drop for SharedList {
    fn drop(&mut self) {
        self.freed.notify();
    }
}
