//! Questions between members that Raft does not answer: about what only the leader knows and no log holds, and from the leader to
//! others. The replica only carries them; its caller asks and answers.

use serde::{Deserialize, Serialize};

use crate::types::{LeaseId, NodeId};

/// Each may be asked any number of times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Renew this lease for its full time.
    KeepAlive(LeaseId),
    TimeLeft(LeaseId),
    Leases,
    /// The reason for each member's role. Since level 2.
    Roles,
    /// From the leader to a learner: fetch the CA key from here, because you will soon vote. Since level 2.
    CaKey,
    /// To the member that has made this token: whose login is it? Since level 4.
    Login(String),
    /// How far each member is. Only to a leader that has greeted with `Memory::relays`.
    Positions,
    /// The member's conditions. `of_all` asks the leader to collect those of all members.
    Conditions {
        of_all: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The asked member does not lead, or could not confirm that it does.
    NotLeading,
    /// The granted TTL in seconds. `None`: there is no such lease.
    KeptAlive(Option<i64>),
    /// The remaining and the granted time, in whole seconds.
    TimeLeft(Option<(i64, i64)>),
    /// In order of expiry.
    Leases(Vec<LeaseId>),
    /// In the order of the ids, with a sentence for users about each.
    Roles(Vec<(NodeId, String)>),
    /// Tells whether the asked member has the key now.
    CaKey(bool),
    /// The user, and the auth revision at which the password was checked. `None`: the token is unknown, or has expired.
    Login(Option<(String, u64)>),
    Positions(Vec<crate::raft::Position>),
    /// A JSON array, so that later versions can add fields.
    Conditions(String),
}

/// The number of a `Reply::Roles` that answers no question. Builds that do not know it ignore it, like all replies that they do
/// not wait for.
///
/// - To the leader: the members that the sender cannot reach, each with the reason.
/// - From the leader: the members that the receiver must try to reach, because it may vote with them soon.
pub const UNASKED: u64 = 0;
