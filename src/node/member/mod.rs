//! A running cluster member: connects the `replica` state machine to the WAL, the store, the clock and watchers.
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
//! | `joining` | how boards become members, and how members find each other |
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
//! - A write is acknowledged only after the WAL has synced it. After a failed sync, nothing is acknowledged.
//! - The main thread does not wait for the disk.
//! - `Options` bounds memory use, regardless of what clients do.
//!
//! Sockets, HTTP and permission checks live in other modules.

mod access;
mod board;
mod cluster;
mod engine;
mod joining;
mod own_lease;
mod requests;
mod startup;
mod threads;
mod trust;

pub use crate::peer::{CaCopy, PeerFigures};
pub use solder_base::types::ClusterRow as ClusterSettings;
pub use solder_core::snapshot::Content;

#[cfg(feature = "testing")]
pub use self::startup::open::open_on;
pub use self::{
    access::accesses::{AccessInfo, AccessUrl, NewAccess},
    board::{
        addresses::*,
        data_dir::{
            DataDir as Claim, claim, cluster, has_data, is_in_use, resident, tls_dir, unless_missing,
        },
        file,
        hardware::Hardware,
        open_error::OpenError,
        options::*,
        secret::draw,
    },
    cluster::{Cluster, Committed},
    engine::{
        client_urls::client_urls,
        core::PULSE_EVERY,
        event_loop::Failure,
        handle::{Applied, Header, Member, MemberInfo},
        logins::Login,
        metrics::{DiskTimes, Figures},
        opened::Opened,
        watches::{SharedEvent, WatchEvent, WatchMessage, WatchNews},
    },
    joining::{
        invitations::{Invitation, InviteError, Invited, Invitee},
        tokens::Role,
    },
    own_lease::{LeaseNews, OwnLease},
    requests::{
        console::{SCHEME as CONSOLE, prove as prove_console, withdraw as withdraw_console},
        follow::{changes_after, changes_in},
        health::Disk,
        leases::TimeToLive,
        members::is_peer_url,
        range::RangeReader,
        settings::{ClusterSettingsChange, MemberRole},
        snapshots::{SnapshotReader, Status},
        watches::{WatchId, WatchRequest, WatchStream},
    },
    startup::{
        bootstrap::{check_founding, join},
        defragment::defragment,
        force_new_cluster::recover,
        inherited::{Inherited, Predecessor, users_of},
        open::open,
        restore::{Restoring, restore},
        unused_store::{Use, use_of},
    },
    threads::liveness::Pulse,
    trust::key_renewal::RenewalError,
};
