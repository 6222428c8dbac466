//! The cluster's side of joining: invitations and their tokens, admission, founding a cluster,
//! address changes, and replacing a dead board.

mod address_changes;
mod admission;
mod announcement;
mod error;
mod formation;
mod invitations;
mod legacy;
mod member_search;
mod replacement;
mod tokens;

use std::rc::Rc;

use futures_lite::FutureExt as _;
use solder_event_loop::{EngineHandle, MembershipHandle};
use solder_health::Health;

pub use self::error::InviteError;
pub use self::invitations::{InvitationInfo, InvitationOptions, NewInvitation};
pub use self::tokens::JoinRole;
use crate::certificates::Certificates;

/// Invitations, and how boards found a cluster, join it, move and replace each other. The state of
/// joining is in the store, under the keys that `tokens` describes.
pub struct Joining {
    engine: Rc<EngineHandle>,
    health: Rc<Health>,
    certificates: Rc<Certificates>,
}

impl Joining {
    /// Starts accepting join requests.
    pub fn start(
        engine: Rc<EngineHandle>,
        health: Rc<Health>,
        certificates: Rc<Certificates>,
    ) -> Rc<Joining> {
        let joining = Rc::new(Joining { engine, health, certificates });
        joining.accept_join_requests();
        joining
    }

    /// Runs the background tasks. Never returns.
    pub async fn run(&self) {
        self.track_addresses().or(self.wait_for_boards()).or(self.strip_secrets_as_leader()).await;
    }

    fn membership(&self) -> MembershipHandle<'_> {
        MembershipHandle::internal(&self.engine)
    }
}
