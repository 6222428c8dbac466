//! Announces voters by mDNS while an invitation is open. An invitation lists addresses, and DHCP
//! may change them before the invited board boots.

use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_mdns::{Announcer, MdnsService};

use super::Joining;

/// How often to look for invitations. The store is read only if it has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

impl Joining {
    /// Whether this board announces itself even while no invitation is open.
    pub fn is_announced(&self) -> bool {
        let network = &self.engine.options().membership.peer_network;
        network.as_ref().is_some_and(|network| network.is_announced)
    }

    /// Announces the service whenever this board could admit an invited board. Never returns.
    pub async fn announce_while_inviting(&self, announcer: &Announcer, service: &MdnsService) {
        loop {
            self.wait_inviting(true).await;
            or(self.wait_inviting(false), announcer.announce_member(service)).await;
        }
    }

    /// Waits until this board starts (`true`) or stops (`false`) being able to admit an invited
    /// board.
    async fn wait_inviting(&self, expected: bool) {
        let mut checked_revision = None;
        // Until the store has been read, assume that nothing has changed.
        let mut has_invitation = !expected;

        loop {
            Timer::after(CHECK_INTERVAL).await;

            let me = self.engine.id();
            let can_admit = self.certificates.has_ca() && self.engine.status().is_voter(me);
            let revision = self.engine.status().data.revision;
            let needs_read = can_admit && checked_revision != Some(revision);
            if needs_read && let Ok(has_open_token) = self.has_open_token().await {
                has_invitation = has_open_token;
                checked_revision = Some(revision);
            }

            let is_inviting = can_admit && has_invitation;
            if is_inviting == expected {
                return;
            }
        }
    }
}
