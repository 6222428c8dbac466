//! A running cluster member: connects the `replica` state machine to the WAL, the store, the clock
//! and watchers.
//!
//! ```text
//!    main thread                                      wal thread      append, sync
//!   +------------------------------------------+ ---> store thread    apply, read
//!   | API   --> Member --> engine --> Replica  |      flush thread    LMDB
//!   |             ^          |  lessor, hub    | <--- reports from all threads, in one inbox
//!   +-------------|----------+-----------------+
//!                responses
//! ```
//!
//! | layer, from the top | contents |
//! |---|---|
//! | `startup` | opening a data directory; offline restore, defragment and force-new-cluster |
//! | `access` | access tokens for other machines and phones |
//! | `join` | how boards become members, and how members find each other |
//! | `trust` | the CA key, key renewal, HTTPS certificates |
//! | `requests` | handlers for requests from clients and other members |
//! | `engine` | the main thread's event loop and the member's state |
//! | `threads` | the WAL, store and flush threads, and the jobs and reports they exchange with the engine |
//! | `board` | this board's options, data directory, hardware id and addresses |
//!
//! A layer imports only those below it: see `tests/project/layers.rs`.
//!
//! Invariants:
//!
//! - A write is acknowledged only after the WAL has synced it. After a failed sync, nothing is
//!   acknowledged.
//! - The main thread does not wait for the disk.
//! - `Options` bounds memory use, regardless of what clients do.
//!
//! Sockets, HTTP and permission checks live in other modules.

mod access;
mod board;
mod cluster;
mod engine;
pub mod join;
mod own_lease;
mod requests;
mod startup;
mod threads;
mod trust;

pub use solder_base::types::ClusterRow as ClusterSettings;
pub use solder_core::snapshot::SnapshotScope;

pub use self::access::tokens::{AccessTokenInfo, AccessUrl, NewAccessToken};
pub use self::board::addresses::*;
pub use self::board::data_dir::{
    DataDir, cluster, has_data, incarnation, is_in_use, lock_data_dir, member_name, tls_dir,
};
pub use self::board::hardware::Hardware;
pub use self::board::open_error::OpenError;
pub use self::board::options::*;
pub use self::board::secret::random_secret;
pub use self::board::{file, swap};
pub use self::cluster::{Cluster, Committed};
pub use self::engine::client_urls::client_urls;
pub use self::engine::core::PING_INTERVAL;
pub use self::engine::core::trace::Trace;
pub use self::engine::event_loop::FatalError;
pub use self::engine::handle::{Applied, Header, Member, MemberInfo};
pub use self::engine::logins::Login;
pub use self::engine::metrics::{DiskLatency, MemberMetrics};
pub use self::engine::opened::OpenedMember;
pub use self::engine::watches::{SharedEvent, WatchEvent, WatchMessage, WatchUpdate};
pub use self::join::cluster::invitations::{InvitationInfo, InvitationOptions, NewInvitation};
pub use self::join::cluster::tokens::JoinRole;
pub use self::own_lease::{LeaseOutcome, OwnLease};
pub use self::requests::console::{
    SCHEME as CONSOLE, prove as prove_console, withdraw as withdraw_console,
};
pub use self::requests::health::DiskUsage;
pub use self::requests::leases::TimeToLive;
pub use self::requests::local_reads::{changes_after, into_events};
pub use self::requests::maintenance::{SnapshotReader, Status};
pub use self::requests::members::is_peer_url;
pub use self::requests::range::RangeReader;
pub use self::requests::settings::{ClusterSettingsChange, MemberRole};
pub use self::requests::watches::{WatchId, WatchRequest, WatchStream};
pub use self::startup::bootstrap::{check_founding, find_own_member};
pub use self::startup::cluster_identity::{BackupRelation, ClusterSummary};
pub use self::startup::defragment::defragment;
pub use self::startup::force_new_cluster::recover;
pub use self::startup::inherited::{InheritedTokens, Predecessor};
pub use self::startup::open::open;
#[cfg(feature = "testing")]
pub use self::startup::open::open_on;
pub use self::startup::restore::{RestoreConfig, restore};
pub use self::startup::unused_store::{StoreUse, find_store_use};
pub use self::threads::liveness::Liveness;
pub use self::trust::InviteError;
pub use crate::peer::{CaBackup, PeerMetrics};
