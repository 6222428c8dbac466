//! A running member: `replica` with its log, store, clock and watchers.
//!
//! ```text
//!    main thread                                      wal thread      append, sync
//!   +------------------------------------------+ ---> store thread    apply, read
//!   | doors --> Member --> engine --> Replica  |      flush thread    LMDB
//!   |             ^          |  lessor, hub    | <--- all that they report, in one inbox
//!   +-------------|----------+-----------------+
//!                 answers
//! ```
//!
//! | layer, from the top | holds |
//! |---|---|
//! | `startup` | from a data directory to a running member; restore, defragment and force a new cluster while none runs |
//! | `access` | how other machines use the store: accesses, phones |
//! | `joining` | how boards become members, and how members find each other |
//! | `trust` | the CA key, renewed keys, certificates for https |
//! | `requests` | what clients and other members can ask of a running member |
//! | `engine` | the main thread: its loop, and all that a member knows and decides |
//! | `threads` | the threads for log, store and flush, and how they exchange jobs and reports with the engine |
//! | `board` | what this board is, and how it was told to run: options, data directory, hardware, addresses |
//!
//! A layer imports only those below it: see `tests/project/layers.rs`.
//!
//! - Nothing is acknowledged that the log has not synced; after a failed sync nothing is acknowledged at all.
//! - Nothing on the main thread waits for a disk.
//! - Memory is bounded by `Options`, whatever clients do.
//!
//! Not here: sockets, HTTP, permissions.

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

pub(crate) use self::board::{data_dir::unless_missing, file};
pub use crate::{
    peer::{CaCopy, PeerFigures},
    snapshot::Content,
    types::ClusterRow as ClusterSettings,
};

#[cfg(feature = "testing")]
pub use self::startup::open::open_on;
pub use self::{
    access::accesses::{AccessInfo, AccessUrl, NewAccess},
    board::{
        addresses::*,
        data_dir::{DataDir as Claim, claim, cluster, has_data, is_in_use, resident, tls_dir},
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
        kv::Status,
        leases::TimeToLive,
        members::{Disk, is_peer_url},
        range::RangeReader,
        settings::{ClusterSettingsChange, MemberRole},
        snapshots::SnapshotReader,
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
