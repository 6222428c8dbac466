//! Runs the engine (`solder_engine`) in a server, with real threads, sockets and time. This crate
//! is internal, and its API may change at any time.
//!
//! | module, from the top | contents |
//! |---|---|
//! | `membership` | changes to the list of members and to the cluster settings |
//! | `handle` | the main thread's loop, and [`EngineHandle`], through which other tasks make requests |
//! | `threads` | the WAL, store and flush threads |
//!
//! A module imports only those below it: see `tests/project/layers.rs`.

mod handle;
mod membership;
mod threads;

pub use self::handle::opened::OpenedMember;
pub use self::handle::requests::proposals::Authority;
pub use self::handle::requests::range::{range_at, record_at, small_ranges_at};
pub use self::handle::requests::serializable_txn::serializable_txn;
pub use self::handle::{
    EngineHandle, NoPeers, RangeReader, Trace, Waiters, WatchStream, internal_keys,
};
pub use self::membership::{ClusterSettingsChange, MemberRole, MembershipHandle, is_peer_url};
pub use self::threads::liveness::Liveness;
pub use self::threads::wal_thread::wal_runner;
