//! RPCs between members, outside Raft, such as a lease renewal that a follower forwards to the leader. `Question` is
//! the request message, and `Reply` is its response.
//!
//! Incoming requests are queued here, and `requests::leader_requests` serves them. Each outgoing request has an id,
//! which its response repeats, so that the response reaches the waiting task.

use std::{
    cell::RefCell,
    collections::{HashMap, VecDeque},
    mem,
    rc::Rc,
    time::Duration,
};

use futures_lite::future::or;
use solder_base::{
    signal::{Signal, returning, within},
    types::NodeId,
};
use solder_core::replica::{PeerMessage, Question, Reply, UNASKED};

use super::event_loop::{Ask, Engine};
use crate::{member::threads::reply::Slot, peer::PeerEvent};

/// The maximum number of incoming requests that are queued or in progress, about 1 KB each. Further requests are
/// dropped, and their senders retry.
const QUESTIONS_MAX: usize = 4096;

/// How long to wait for a response before assuming that it was lost.
const AGAIN_AFTER: Duration = Duration::from_millis(1000);

/// Incoming requests that are waiting to be handled, and outgoing requests that are waiting for a response.
#[derive(Default)]
pub(crate) struct Questions {
    /// The sender, the request id and the request.
    pub(crate) coming: VecDeque<(NodeId, u64, Question)>,
    /// The number of incoming requests that are being served.
    pub(crate) at_work: usize,
    /// Raised when a request is queued.
    pub(crate) arrived: Rc<Signal>,
    /// Where to deliver each response, by request id.
    asked: HashMap<u64, Rc<Slot<Reply>>>,
    next: Option<u64>,
}

impl Questions {
    /// Consumes the event if it is a request or a response, and returns whether it did. Unsolicited replies, which have
    /// the id `UNASKED`, are left for `Core`.
    pub(crate) fn takes(&mut self, event: &mut PeerEvent) -> bool {
        match event {
            PeerEvent::Received(PeerMessage::Question { from, number, question, .. }) => {
                if self.coming.len() + self.at_work < QUESTIONS_MAX {
                    self.coming.push_back((*from, *number, question.clone()));
                    self.arrived.raise();
                }
            }
            PeerEvent::Received(PeerMessage::Reply { number, reply, .. }) if *number != UNASKED => {
                let reply = mem::replace(reply, Reply::NotLeading);
                if let Some(slot) = self.asked.remove(number) {
                    slot.put(reply);
                }
            }
            _ => return false,
        }
        true
    }

    /// Registers the slot for a response, and returns the request id.
    fn expect_reply(&mut self, slot: Rc<Slot<Reply>>) -> u64 {
        // Start at a random number, because a response to a request from before a restart may still arrive.
        let number = *self.next.get_or_insert_with(|| fastrand::u64(UNASKED + 1..));
        self.next = Some(number.wrapping_add(1));
        self.asked.insert(number, slot);
        number
    }
}

/// A guard that unregisters an outgoing request when its task stops waiting for the response.
struct Asked<'a> {
    questions: &'a RefCell<Questions>,
    number: u64,
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.questions.borrow_mut().asked.remove(&self.number);
    }
}

impl Engine {
    /// Sends a request to another member. Returns `None` on a timeout, a leader change, or a `NotLeading` response.
    pub(crate) async fn ask_of(&self, to: NodeId, question: Question) -> Option<Reply> {
        let slot = Slot::new();
        let number = self.questions.borrow_mut().expect_reply(slot.clone());
        let _asked = Asked { questions: &self.questions, number };
        let from = self.identity.member;
        self.ask(Ask::Say(PeerMessage::Question { from, to, number, question }));
        let replied = async { Some(slot.get().await) };
        let leader = self.look(|core| core.leader());
        let is_changed = returning(self.until(|core| core.leader() != leader), None);
        within(AGAIN_AFTER, or(replied, is_changed)).await?.filter(|reply| *reply != Reply::NotLeading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_from_before_a_restart_is_for_nobody() {
        let (mut before, mut after) = (Questions::default(), Questions::default());
        for _ in 0..100 {
            let late = before.expect_reply(Slot::new());
            let number = after.expect_reply(Slot::new());
            let mut reply = |number| {
                let (from, to) = (NodeId(1), NodeId(2));
                let message = PeerMessage::Reply { from, to, number, reply: Reply::KeptAlive(None) };
                assert!(after.takes(&mut PeerEvent::Received(message)));
                after.asked.len()
            };
            assert_eq!(reply(late), 1, "{late} was asked before");
            assert_eq!(reply(number), 0);
        }
    }
}
