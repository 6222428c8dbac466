//! [`Member`], the handle to a running cluster member. It combines the event loop with the crates
//! for health, joining and access, and serves the requests of clients. This crate is internal, and
//! its API may change at any time.
//!
//! [`open()`] loads a data directory, and [`start()`] shows how the parts are connected. `Member`
//! itself has the reads, the watches and the member's identity. Every other call belongs to one
//! area, such as `member.auth()`. Writing keys takes a [`RunningMember`]. [`Cluster`] is the narrow
//! handle for extensions, and [`recipes`] builds locks and elections on `Member`.
//!
//! Sockets, HTTP and permission checks live in other crates.

mod absences;
mod auto_compaction;
mod board_calls;
mod calls;
mod client_urls;
mod cluster;
mod compactor;
mod comparisons;
mod conflicts;
mod credential_source;
mod cut_off_learners;
mod hidden_compares;
mod hidden_keys;
mod hidden_leases;
mod identity;
mod kv;
mod leases;
mod local_reads;
mod maintenance;
mod open;
mod own_lease;
mod previous_version;
mod quota_recovery;
pub mod recipes;
mod role_times;
mod running;
mod start;
mod storage_checks;
mod store_reports;
mod voter_check;
mod without_storage;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Instant;

use solder_auth::Access;
use solder_base::types::CallTimeouts;
pub use solder_base::types::ClusterRow as ClusterSettings;
use solder_event_loop::{Authority, EngineHandle, MembershipHandle, Trace};
use solder_health::Health;
use solder_join::Joining;
use solder_join::certificates::Certificates;

use self::absences::Absences;
pub use self::board_calls::BoardCallHandle;
use self::board_calls::BoardCallHandler;
pub use self::client_urls::client_urls;
pub use self::cluster::{Cluster, Committed, StartedMember};
pub use self::kv::Header;
pub use self::leases::{LeaseHandle, TimeToLive};
pub use self::local_reads::{changes_after, into_events};
pub use self::maintenance::{MaintenanceHandle, SnapshotReader, Status};
pub use self::open::{open, open_locked, open_on};
pub use self::own_lease::{LeaseOutcome, OwnLease};
pub use self::running::RunningMember;
pub use self::start::start;
pub use self::voter_check::{CheckMode, VoterCheck};
pub use self::without_storage::open_without_storage;

/// A handle to a running member. It is cheap to clone and cannot leave the main thread.
#[derive(Clone)]
pub struct Member {
    engine: Rc<EngineHandle>,
    modules: Rc<Modules>,
    /// On whose behalf this handle writes.
    authority: Cell<Authority>,
}

/// The modules around the engine. Each uses only the engine and the modules listed before it.
struct Modules {
    health: Rc<Health>,
    certificates: Rc<Certificates>,
    joining: Rc<Joining>,
    access: Access,
    board_calls: BoardCallHandler,
    absences: Rc<Absences>,
    /// When a check of the voters last made a write.
    check_written_at: Cell<Option<Instant>>,
}

impl Member {
    /// Users, logins and access tokens.
    pub fn auth(&self) -> &Access {
        &self.modules.access
    }

    /// This member's keys and certificates, and the cluster's CA.
    pub fn certificates(&self) -> &Certificates {
        &self.modules.certificates
    }

    /// Metrics, and the conditions (problems) of this member and its cluster.
    pub fn health(&self) -> &Health {
        &self.modules.health
    }

    /// Invitations, and how boards found a cluster, join it, move and replace each other.
    pub fn joining(&self) -> &Joining {
        &self.modules.joining
    }

    /// The list of members, changes to it, and the cluster settings.
    pub fn membership(&self) -> MembershipHandle<'_> {
        MembershipHandle::new(&self.engine, self.authority.get().auth_revision())
    }

    /// Requests to the API servers of other boards.
    pub fn board_calls(&self) -> BoardCallHandle<'_> {
        BoardCallHandle { member: self }
    }

    /// How long to wait for other members.
    pub fn call_timeouts(&self) -> CallTimeouts {
        self.engine.timing().calls()
    }

    /// Lease requests.
    pub fn leases(&self) -> LeaseHandle<'_> {
        LeaseHandle { member: self }
    }

    /// Snapshots, defragmentation, alarms, hashes, status and leadership transfer.
    pub fn maintenance(&self) -> MaintenanceHandle<'_> {
        MaintenanceHandle { member: self }
    }

    /// A handle whose writes need no permission.
    pub(crate) fn for_board(&self) -> Member {
        Member { authority: Cell::new(Authority::Board), ..self.clone() }
    }

    /// Starts the trace of a request. Returns `None` if too many requests are being traced.
    pub fn start_trace(&self) -> Option<Trace> {
        Trace::start(&self.engine)
    }

    /// Runs `future` on this thread, with few wake-ups while the member is idle. Each poll of
    /// `future` must poll the future that runs this member.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.engine.block_on(future)
    }

    /// Waits until this member can serve.
    pub async fn ready(&self) {
        while self.read_barrier().await.is_err() {
            let status = || self.engine.status();
            self.engine.wait_until(|| status().has_leader() && !status().is_repairing()).await;
        }
    }

    /// Waits until all entries that were known to be committed before this member started are
    /// applied. Reads wait for this automatically.
    pub async fn wait_replayed(&self) {
        self.engine.wait_replayed().await;
    }

    /// Shuts down gracefully: rejects new requests, finishes those in progress, and flushes pending
    /// changes to the database. The member's future then completes.
    pub async fn stop(&self) {
        // A leader saves the remaining lifetimes of access tokens, for the next leader to count
        // from.
        self.auth().checkpoint_token_leases().await;
        self.engine.stop().await;
    }
}
