//! Watch: tells clients what changed, in revision order, without gaps.
//!
//! ```text
//!   apply --publish--> Hub: window --> watchers that are live
//!                       ^
//!   store history ------+-- slice ---> watchers that are behind
//! ```
//!
//! The *hub* tracks all watchers of a member. A *stream* holds the watchers of one connection.
//!
//! A watcher is a cursor (its next revision), never a queue. It is *live* (its events are in the
//! window, from its cursor on, until its stream takes them) or *behind* (it needs history from its
//! cursor on). It becomes live only where history has reached the hub's revision, so no event is
//! lost or repeated.
//!
//! - The window holds pending events once for all watchers, and its size is bounded. Watchers that
//!   are too slow for it fall behind. So ten thousand clients that do not read cost no more than
//!   ten thousand cursors.
//! - All watchers that are behind share one scan of history. It reads one slice at a time, and
//!   watchers at different positions take turns. A stream whose client does not read is left out of
//!   the scan and delays no other stream.
//! - A revision may have any number of events, so a full slice may end inside a revision. The
//!   message is then sent in parts. Until the revision is complete, the stream sends and reads
//!   history only for that one watcher.
//! - Live watchers do not lose events to compactions. When such a watcher falls behind, the events
//!   it has yet to send become *pinned* history. So does the rest of a partly sent message. After a
//!   compaction the store keeps the old history until the hub has learned of the compaction and
//!   reports the first revision that it still needs.
//! - The store publishes only changes to watched keys (the `KeyInterest`). A watcher becomes live
//!   only after the store has answered a scan with an interest that covers it.
//!
//! This module does no I/O. The caller owns the sockets, LMDB, threads and clocks.

mod catch_up;
mod hub;
mod index;
mod interest;
mod messages;
mod pinned;
mod progress;
mod publish;
mod range_tree;
mod slab;
mod slice;
mod stream;
mod turns;
mod watcher;
mod window;

use std::time::Duration;

pub use catch_up::{Scan, ScanSlice};
pub use hub::{Hub, Options};
pub use interest::KeyInterest;
use solder_base::types::{Bytes, KeyRange, KeyRev, Revision};
pub use stream::StreamId;

/// One change of a key, as the hub sees it. Cloning it must be cheap: a clone is another handle to
/// the same event.
pub trait HubEvent: Clone {
    fn rev(&self) -> KeyRev;
    fn key(&self) -> &Bytes;
    fn is_delete(&self) -> bool;
    /// Its size in bytes, as counted against limits.
    fn weight_bytes(&self) -> u64;
}

/// Identifies a watch on its stream. The API chooses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(pub i64);

/// What a client wants to watch.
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
pub struct HubMessage<E> {
    pub watch: WatchId,
    /// With this message, the watch has been sent all its changes up to and including this
    /// revision. A `Fragment` leaves this revision incomplete.
    pub revision: Revision,
    pub payload: HubPayload<E>,
}

/// The payload of a watch message.
#[derive(Debug)]
pub enum HubPayload<E> {
    /// Filtered events in order, up to the end of their last revision. Empty only if they end a
    /// message that was sent in parts.
    Events(Vec<E>),
    /// Like `Events`, but the last revision may have more events. The message continues before the
    /// stream sends anything else. `HubMessage::revision` is that last revision.
    Fragment(Vec<E>),
    Progress,
    /// The watch ended because its next revision is compacted. Holds the compacted revision.
    Compacted(Revision),
}
