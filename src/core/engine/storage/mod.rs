//! The storage jobs: everything that a member does with its WAL and its database.
//!
//! ```text
//!   WalJob ---> WalWorker ------------------------+
//!                                                 +--> ReportInbox --> the engine's next turn
//!   StoreJob -> StoreWorker ----------------------+
//!                |      ^
//!      FlushTask v      | StoreJob::FlushDone
//!               FlushTask::run
//! ```
//!
//! A *worker* is a type whose methods perform jobs, and block while the disk does. It has no thread
//! and never waits for work. A server calls each worker from a thread, and the simulator calls them
//! directly. All I/O goes through three traits: the WAL's `Disk`, the store's `Backend`, and
//! [`Host`] for the rest.

pub mod defragment;
pub mod failure;
pub mod flush_scheduler;
pub mod flush_task;
mod group_commit;
mod host;
mod long_commands;
pub mod oneshot;
pub mod operation_counts;
pub mod pins;
pub mod repair_log;
pub mod reports;
pub mod saved_access;
pub mod store_worker;
pub mod token_feed;
pub(crate) mod wal_scrub;
pub mod wal_worker;
pub mod watch_feed;
mod watch_pins;

pub use self::host::{Host, SmallFile};
