//! The changes that other modules can make to this member's local state. They take effect
//! immediately. Changes to the cluster's state go through `requests`, and events that concern only
//! one policy through `Engine::policies_mut`.

use std::time::Instant;

use solder_base::types::{AlarmAction, AlarmKind, AlarmRequest, Command, NodeId};
use solder_peer::{MemberList, PeerUrl};
use solder_replica::Event;

use super::{Engine, EngineState, MemberTable, StoreLimits};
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
        self.with_state(|state| change(&mut state.view.identity));

        // After a failure, the identity may be incomplete, or belong to an older format.
        if !self.view().has_storage_failed() {
            self.dir.save_identity(self.identity().clone())?;
        }
        Ok(())
    }

    /// Changes this member's name and schedules its publication.
    pub(crate) fn publish_name(&self, name: String) {
        self.with_state(|state| {
            state.view.member_table.set_own_name(state.view.identity.member, name);
            state.policies.publisher.schedule_check();
        });
    }

    /// Moves the leadership to a voter that reaches `learner`, unless the last handover is recent.
    pub(crate) fn hand_over_for_learner(&self, to: NodeId, learner: NodeId) {
        self.with_state(|state| {
            if state.policies.handover.try_begin(&state.view, Instant::now()) {
                state.hand_over(to, learner);
            }
        });
    }

    pub(crate) fn record_limits(&self, id: NodeId, limits: StoreLimits) {
        self.with_state(|state| state.view.peer_limits.record(id, limits));
    }

    /// Ends a dispute about this member's data, if the other members' statements decide it.
    pub(crate) fn act_on_verdict(&self) {
        self.with_state(EngineState::act_on_verdict);
        self.schedule_turn();
    }

    pub(crate) fn clear_own_corrupt_alarm(&self) {
        let action = AlarmAction::Deactivate;
        let request = AlarmRequest { action, member: self.id(), kind: AlarmKind::Corrupt };
        self.with_state(|state| state.propose_internal(&Command::Alarm(request)));
        self.schedule_turn();
    }

    /// Asks the leader, at its next heartbeat, for a copy that replaces this member's full store.
    pub(crate) fn request_fresh_copy(&self) {
        self.with_state(|state| state.step(Event::FreshCopyFits));
    }

    /// Records that a member was found at a URL other than the one in its row.
    pub(crate) fn add_url_hint(&self, id: NodeId, url: PeerUrl) {
        let is_new =
            self.state.borrow_mut().change_addresses(|table| table.add_url_hint(id, url.clone()));
        if is_new {
            log::info!("member {id} was found at {url}");
            self.schedule_turn();
        }
    }

    /// Connects a board that knows no members yet to those in a list that it received from `url`.
    pub(crate) fn set_initial_members(&self, list: MemberList, url: PeerUrl) {
        let sender = list.member;
        let set_members = |table: &mut MemberTable| table.set_initial_members(list, url.clone());
        if self.with_state(|state| state.change_addresses(set_members)) {
            log::info!("found member {sender} at {url}. Connecting to the members that it listed");
            self.schedule_turn();
        }
    }
}
