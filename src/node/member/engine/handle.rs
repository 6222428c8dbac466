//! `Member`, the handle to a running member, and the response types that requests share.

use std::{cell::Cell, rc::Rc};

use solder_base::types::{ClusterId, NodeId, Outcome, Revision, Term};

use super::event_loop::Engine;
use crate::member::threads::pins::Pin;

/// A handle to a running member. It is cheap to clone and cannot leave the main thread.
#[derive(Clone)]
pub struct Member {
    pub(crate) engine: Rc<Engine>,
    /// The auth revision at which the client's writes through this handle were authorized. `None` for the cluster's
    /// internal handles.
    pub(crate) allowed_at: Cell<Option<u64>>,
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
    pub(super) _pin: Option<Rc<Pin>>,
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
