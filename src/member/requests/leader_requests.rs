//! Questions that only the leader can answer, such as the remaining time of a lease, and the leader's request to a learner that
//! is about to vote (`ca_key`).
//!
//! ```text
//!   request at a follower -- Question --> the leader's questions -- clerk: a task for each, which answers as for the leader's clients
//!                         <-- Reply -----
//! ```
//!
//! Asking twice does no harm. So if no reply comes, or the asked member does not lead, the next leader is asked.
//!
//! Not here: changes that go through the log. Raft accepts those from any member.

use std::time::{Duration, Instant};

use async_io::Timer;
use smol::LocalExecutor;

use crate::{
    replica::{PeerMessage, Question, Reply},
    signal::within,
    types::{Error, NodeId},
};

use crate::member::engine::{event_loop::Ask, handle::Member};

/// The time before the next attempt if the asked member did not lead.
const PAUSE: Duration = Duration::from_millis(50);

impl Member {
    /// The leader's reply, or this member's own if it leads. `Error::Timeout`: no leader has answered.
    pub(super) async fn ask_leader(&self, question: Question) -> Result<Reply, Error> {
        if self.engine.is_stopping() {
            return Err(Error::NoLeader);
        }
        let asking = async {
            loop {
                let leader = self.engine.leader().await;
                let reply = if leader == self.engine.identity.member {
                    self.answer_as_leader(question.clone()).await
                } else {
                    self.engine.ask_of(leader, question.clone()).await.ok_or(Error::NotLeader)
                };
                if !is_worth_another(&reply) {
                    return reply;
                }
                Timer::after(PAUSE).await;
            }
        };
        within(self.engine.request_timeout(), asking).await.unwrap_or(Err(Error::Timeout))
    }
}

fn is_worth_another(reply: &Result<Reply, Error>) -> bool {
    matches!(
        reply,
        Ok(Reply::NotLeading)
            | Err(Error::NotLeader | Error::NoLeader | Error::LeaderChanged | Error::Timeout)
    )
}

/// Answers the questions of other members, as long as the member runs.
pub(in crate::member) async fn answer_questions<T>(member: Member) -> T {
    let executor = LocalExecutor::new();
    let arrived = member.engine.questions.borrow().arrived.clone();
    let taking = async {
        loop {
            let next = member.engine.questions.borrow_mut().coming.pop_front();
            let Some((from, number, question)) = next else {
                arrived.raised().await;
                continue;
            };
            member.engine.questions.borrow_mut().at_work += 1;
            executor.spawn(answer(member.clone(), from, number, question)).detach();
        }
    };
    executor.run(taking).await
}

async fn answer(member: Member, to: NodeId, number: u64, question: Question) {
    let begun = Instant::now();
    let reply = match question {
        Question::CaKey => Reply::CaKey(member.takes_ca_key(to).await),
        question => member.answer_as_leader(question).await.unwrap_or(Reply::NotLeading),
    };
    member.engine.questions.borrow_mut().at_work -= 1;
    if begun.elapsed() < member.engine.request_timeout() {
        let from = member.engine.identity.member;
        member.engine.ask(Ask::Say(PeerMessage::Reply { from, to, number, reply }));
    }
}
