//! Watch: tells clients what changed, in revision order, without gaps.
//!
//! ```text
//!   apply --publish--> Hub: window --> watchers that are live
//!                       ^
//!   store history ------+-- slice ---> watchers that are behind
//! ```
//!
//! A watcher is a cursor (its next revision), never a queue. It is *live* (its events are in the window, from its cursor on,
//! until its stream takes them) or *behind* (it needs history from its cursor on). It becomes live only where history has reached
//! the hub's revision, so no event is lost or repeated.
//!
//! - Events that are still to be taken are held once for all watchers, in the window, and its size is bounded: watchers for which
//!   it cannot wait fall behind. So ten thousand clients that do not read cost no more than ten thousand cursors.
//! - All watchers that are behind share one scan of history. It goes a slice at a time, from the lowest cursor of a watcher
//!   on a waiting stream. A stream that does not read takes no part, and holds up no other.
//! - A revision may have any number of events. A slice ends where it is full, even within a revision, and so does the part of a
//!   message that is made of it. Until that revision is complete, its stream belongs to this one watcher: it sends nothing else,
//!   reads history for nothing else, and continues the same message.
//! - Live watchers do not lose events to compactions. What such a watcher has yet to send when it falls behind is *pinned*
//!   history, and so is the rest of a message that has begun. After a compaction the store keeps all that it could read, until
//!   the hub has learned of the compaction and says from which revision on it still needs history.
//! - The store passes on only changes that are watched: its `Interest`. A watcher becomes live only after the store has answered
//!   a scan with an interest that covers it.
//!
//! Not here: sockets, LMDB, threads, clocks.

mod catch_up;
mod hub;
mod index;
mod interest;
mod messages;
mod owed;
mod ranges;
mod slab;
mod stream;
mod watcher;
mod window;

use std::time::Duration;

pub use catch_up::{Scan, Slice};
pub use hub::{Hub, Options};
pub use interest::Interest;
pub use stream::StreamId;

use crate::types::{Bytes, KeyRange, KeyRev, Revision};

/// One change of a key, as the hub sees it. Cloning it must be cheap: a clone is another handle to the same event.
pub trait Event: Clone {
    fn rev(&self) -> KeyRev;
    fn key(&self) -> &Bytes;
    fn is_delete(&self) -> bool;
    /// Its size in bytes, as counted against limits.
    fn weight_bytes(&self) -> u64;
}

/// Identifies a watch on its stream. The API chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub i64);

#[derive(Clone, Debug, Default)]
pub struct WatchRequest {
    pub range: KeyRange,
    /// The first revision to watch; 0 means the next one.
    pub start: Revision,
    pub prev_kv: bool,
    pub no_put: bool,
    pub no_delete: bool,
    /// Sends a progress notification when there were no events for this long.
    pub progress_notify: Option<Duration>,
}

/// The next message of a stream of watches.
#[derive(Debug)]
pub struct Message<E> {
    pub watch: WatchId,
    /// With this message, the watch has been sent all its changes up to and including this revision.
    pub revision: Revision,
    pub what: News<E>,
}

#[derive(Debug)]
pub enum News<E> {
    /// Filtered events in order, up to the end of their last revision. Empty only if they end a message that was sent in parts.
    Events(Vec<E>),
    /// The same, but their last revision may have more events: the message goes on before the stream sends anything else.
    /// `Message::revision` is that revision.
    Part(Vec<E>),
    Progress,
    /// The watch ended because its next revision is compacted. Holds the compacted revision.
    Compacted(Revision),
}
