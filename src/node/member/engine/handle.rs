//! `Member`, the handle to a running member, and the response types that requests share.
//!
//! `Member` itself has the KV and watch calls and the member's identity. Every other call belongs
//! to a borrowed handle for one area, such as `member.auth()`. The higher layers implement the
//! methods of these handles.

use std::cell::Cell;
use std::rc::Rc;

use solder_base::types::{ClusterId, NodeId, Outcome, Revision, Term};

use super::event_loop::Engine;
use crate::member::threads::pins::HistoryPin;

/// A handle to a running member. It is cheap to clone and cannot leave the main thread.
#[derive(Clone)]
pub struct Member {
    pub(crate) engine: Rc<Engine>,
    /// The auth revision at which the client's writes through this handle were authorized. `None`
    /// for the cluster's internal handles.
    pub(crate) auth_revision: Cell<Option<u64>>,
}

/// Declares a handle for each group of requests, and the method of `Member` that returns it.
macro_rules! handles {
    ($($(#[$doc:meta])* $method:ident: $Handle:ident,)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy)]
        pub struct $Handle<'a> {
            pub(crate) member: &'a Member,
            pub(crate) engine: &'a Rc<Engine>,
        }

        impl Member {
            pub fn $method(&self) -> $Handle<'_> {
                $Handle { member: self, engine: &self.engine }
            }
        }
    )*};
}

handles! {
    /// Users, logins and access tokens.
    auth: AuthHandle,
    /// This member's keys and certificates, and the cluster's CA.
    certificates: CertificateHandle,
    /// Metrics, and the conditions (problems) of this member and its cluster.
    health: HealthHandle,
    /// Invitations, and how boards found a cluster, join it, move and replace each other.
    joining: JoiningHandle,
    /// Lease requests.
    leases: LeaseHandle,
    /// Snapshots, defragmentation, alarms, hashes, status and leadership transfer.
    maintenance: MaintenanceHandle,
    /// The list of members, changes to it, and the cluster settings.
    membership: MembershipHandle,
}

/// The header that every response carries.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The newest revision that is applied here.
    pub revision: Revision,
    pub term: Term,
}

/// The result of an applied command. While it exists, it pins the history that `outcome` refers to.
/// The pin expires after a minute without a read.
pub struct Applied {
    pub outcome: Outcome,
    /// Shared by all commands that were applied together.
    pub(super) _pin: Option<Rc<HistoryPin>>,
}

impl Applied {
    pub(crate) fn map(self, change: impl FnOnce(Outcome) -> Outcome) -> Applied {
        Applied { outcome: change(self.outcome), ..self }
    }
}

/// A member as shown by `member list`.
#[derive(Clone, Debug, Default)]
pub struct MemberInfo {
    pub id: NodeId,
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}
