//! `Member`, the handle to a running member, and the response types that requests share.
//!
//! `Member` itself has the KV and watch calls and the member's identity. Every other call belongs to a borrowed handle
//! for one area, such as `member.auth()`. The higher layers implement the methods of these handles.

use std::{cell::Cell, rc::Rc};

use solder_base::types::{ClusterId, NodeId, Outcome, Revision, Term};

use super::event_loop::Engine;
use crate::member::threads::pins::HistoryPin;

/// A handle to a running member. It is cheap to clone and cannot leave the main thread.
#[derive(Clone)]
pub struct Member {
    pub(crate) engine: Rc<Engine>,
    /// The auth revision at which the client's writes through this handle were authorized. `None` for the cluster's
    /// internal handles.
    pub(crate) auth_revision: Cell<Option<u64>>,
}

impl Member {
    pub fn auth(&self) -> AuthHandle<'_> {
        AuthHandle { member: self, engine: &self.engine }
    }

    pub fn certificates(&self) -> CertificateHandle<'_> {
        CertificateHandle { member: self, engine: &self.engine }
    }

    pub fn health(&self) -> HealthHandle<'_> {
        HealthHandle { member: self, engine: &self.engine }
    }

    pub fn joining(&self) -> JoiningHandle<'_> {
        JoiningHandle { member: self, engine: &self.engine }
    }

    pub fn leases(&self) -> LeaseHandle<'_> {
        LeaseHandle { member: self, engine: &self.engine }
    }

    pub fn maintenance(&self) -> MaintenanceHandle<'_> {
        MaintenanceHandle { member: self, engine: &self.engine }
    }

    pub fn membership(&self) -> MembershipHandle<'_> {
        MembershipHandle { member: self, engine: &self.engine }
    }
}

/// Users, logins and access tokens.
#[derive(Clone, Copy)]
pub struct AuthHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
}

/// This member's keys and certificates, and the cluster's CA.
#[derive(Clone, Copy)]
pub struct CertificateHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
}

/// Metrics, and the conditions (problems) of this member and its cluster.
#[derive(Clone, Copy)]
pub struct HealthHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
}

/// Invitations, and how boards found a cluster, join it, move and replace each other.
#[derive(Clone, Copy)]
pub struct JoiningHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
}

/// Lease requests.
#[derive(Clone, Copy)]
pub struct LeaseHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
}

/// Snapshots, defragmentation, alarms, hashes, status and leadership transfer.
#[derive(Clone, Copy)]
pub struct MaintenanceHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
}

/// The list of members, changes to it, and the cluster settings.
#[derive(Clone, Copy)]
pub struct MembershipHandle<'a> {
    pub(crate) member: &'a Member,
    pub(crate) engine: &'a Rc<Engine>,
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

/// The result of an applied command. While it exists, it pins the history that `outcome` refers to. The pin expires
/// after a minute without a read.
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
