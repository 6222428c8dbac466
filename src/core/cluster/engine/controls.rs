//! The changes that other modules can make to this member's local state. They take effect
//! immediately. Changes to the cluster's state go through `requests`.

use solder_base::types::NodeId;
use solder_peer::{MemberList, PeerUrl};

use super::Engine;
use crate::board::identity::Identity;
use crate::board::open_error::OpenError;

impl Engine {
    /// Changes `member.toml`. If the write fails, it is retried in the background. This blocks the
    /// main thread on the disk, but the file is small and is rewritten only a few times in a
    /// member's life.
    pub(crate) fn update_identity(
        &self,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), OpenError> {
        let mut identity = self.saved_identity.borrow_mut();
        change(&mut identity);

        // After a failure, the identity may be incomplete, or belong to an older format.
        if !self.has_storage_failed() {
            self.dir.save_identity(identity.clone())?;
        }
        Ok(())
    }

    /// Changes this member's name and schedules its publication.
    pub(crate) fn publish_name(&self, name: String) {
        self.with_state(|state| state.publish_name(name));
    }

    /// Sets the client URLs at startup, without logging a change.
    pub(crate) fn init_client_urls(&self, urls: Vec<String>) {
        self.with_state(|state| state.options.client_urls = urls);
    }

    /// Changes the client URLs and schedules their publication.
    pub(crate) fn publish_client_urls(&self, urls: Vec<String>) {
        self.with_state(|state| state.publish_client_urls(urls));
    }

    /// Autopilot waits for learners to have the CA key only if this board can send it.
    pub(crate) fn set_can_send_key(&self, can_send_key: bool) {
        self.with_state(|state| state.set_can_send_key(can_send_key));
    }

    /// Tells autopilot whether the learner from `learner_awaiting_key` now has the CA key.
    pub(crate) fn record_key_result(&self, id: NodeId, has_key: bool) {
        self.with_state(|state| state.record_key_result(id, has_key));
    }

    /// On the leader: returns whether the voter is up to date, and its storage is healthy.
    pub(crate) fn can_lead(&self, id: NodeId) -> bool {
        self.state().can_lead(id)
    }

    /// Moves the leadership to a voter that reaches `learner`, unless the last handover is recent.
    pub(crate) fn hand_over_for_learner(&self, to: NodeId, learner: NodeId) {
        self.with_state(|state| state.hand_over_for_learner(to, learner));
    }

    /// Tries to connect to all voters for a while. A learner does not do so otherwise.
    pub(crate) fn test_voters(&self) {
        self.with_state(|state| state.test_voters());
    }

    /// Stops this member with a fatal error, because member `by` lists it as removed.
    pub(crate) fn exit_as_removed(&self, by: NodeId) {
        self.with_state(|state| state.on_removed(by));
    }

    /// Waits until another member confirms that this one was removed.
    pub(crate) async fn wait_until_removed(&self) {
        self.wait_until(|| self.state().is_removed()).await;
    }

    /// Records that a member was found at a URL other than the one in its row.
    pub(crate) fn add_url_hint(&self, id: NodeId, url: PeerUrl) {
        let is_new = self.with_state(|state| state.add_url_hint(id, url.clone()));
        if is_new {
            log::info!("member {id} was found at {url}");
            self.schedule_turn();
        }
    }

    /// Connects a board that knows no members yet to those in a list that it received from `url`.
    pub(crate) fn set_initial_members(&self, list: MemberList, url: PeerUrl) {
        let sender = list.member;
        let has_changed = self.with_state(|state| state.set_initial_members(list, url.clone()));
        if has_changed {
            log::info!("found member {sender} at {url}. Connecting to the members that it listed");
            self.schedule_turn();
        }
    }
}
