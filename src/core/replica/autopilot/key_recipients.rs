//! Decides which learners receive the CA key.
//!
//! A learner gets the key just before its promotion, and the key cannot be taken back. On a busy
//! board or a poor network, the choice of the next voters changes from second to second. Following
//! each change would leave the key on boards that never vote. So a chosen learner keeps its place
//! for a while, and only then does another learner get the key.

use std::time::Duration;

use solder_base::types::NodeId;

use super::plan::Planner;

/// Long enough for a learner to become stable again, and to repeat its connection test.
pub(super) const RESERVATION_TIME: Duration = Duration::from_secs(20);

/// The learners that were recently chosen as the next voters.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyRecipients {
    reservations: Vec<Reservation>,
}

#[derive(Clone, Copy, Debug)]
struct Reservation {
    learner: NodeId,
    until: Duration,
}

impl KeyRecipients {
    /// Records the plan's next voters. Returns those that should be sent the key, best first.
    pub(super) fn update(&mut self, now: Duration, plan: &Planner) -> Vec<NodeId> {
        self.reservations.retain(|reservation| {
            let is_learner = plan.learners().any(|learner| learner.id == reservation.learner);
            is_learner && now < reservation.until
        });

        let next_voters = plan.next_voters();
        let mut recipients = Vec::new();
        for learner in &next_voters {
            let has_place = self.reserve(learner.id, now + RESERVATION_TIME, next_voters.len());
            if has_place && !learner.has_ca_key {
                recipients.push(learner.id);
            }
        }
        recipients
    }

    /// Extends or makes a reservation. Returns false if other learners have all the places.
    fn reserve(&mut self, learner: NodeId, until: Duration, places: usize) -> bool {
        if let Some(existing) = self.reservations.iter_mut().find(|it| it.learner == learner) {
            existing.until = until;
            return true;
        }
        if self.reservations.len() >= places {
            return false;
        }

        self.reservations.push(Reservation { learner, until });
        true
    }
}
