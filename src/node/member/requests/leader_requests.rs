//! Sends and handles requests that only the leader can serve, such as a lease's remaining TTL. It also handles the
//! leader's request that a learner fetch the CA key before its promotion (`ca_key`).
//!
//! ```text
//!   follower -- Question --> leader: queues it, then handles it in its own task like a local client's request
//!            <-- Reply -----
//! ```
//!
//! These requests are idempotent. If no response arrives, or the recipient is no longer the leader, the request is
//! retried with the next leader.
//!
//! Writes do not use this path, because Raft accepts proposals from any member.

use std::time::{Duration, Instant};

use async_io::Timer;
use smol::LocalExecutor;
use solder_base::{
    signal::within,
    types::{Error, NodeId},
};
use solder_core::replica::{PeerMessage, Question, Reply};

use crate::member::engine::{event_loop::Ask, handle::Member};

/// The delay before a retry.
const PAUSE: Duration = Duration::from_millis(50);

impl Member {
    /// Sends a request to the leader, or handles it locally if this member is the leader. Fails with `Error::Timeout`
    /// if no leader responds.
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

    /// Handles a request for the leader. Requests that need leadership check for it first.
    async fn answer_as_leader(&self, question: Question) -> Result<Reply, Error> {
        match question {
            Question::KeepAlive(id) => self.lease_handle().keep_alive_here(id).await.map(Reply::KeptAlive),
            Question::TimeLeft(id) => self.lease_handle().time_left_here(id).await.map(Reply::TimeLeft),
            Question::Leases => {
                self.lease_handle().leads().await?;
                Ok(Reply::Leases(self.engine.look(|core| core.leases.lessor.ids())))
            }
            Question::Roles => {
                Ok(self.engine.look(|core| core.whys()).map_or(Reply::NotLeading, Reply::Roles))
            }
            Question::Positions => {
                let positions =
                    self.engine.look(|core| core.is_leader().then(|| core.replica.node().positions()));
                Ok(positions.map_or(Reply::NotLeading, Reply::Positions))
            }
            // A learner without the key requests it from the leader automatically.
            Question::CaKey => Ok(Reply::CaKey(self.engine.has_ca_key())),
            Question::Conditions { of_all } => Ok(self.health().reply_with_conditions(of_all).await),
            Question::Login(token) => Ok(self.auth().reply_of_login(&token)),
        }
    }
}

fn is_worth_another(reply: &Result<Reply, Error>) -> bool {
    matches!(
        reply,
        Ok(Reply::NotLeading)
            | Err(Error::NotLeader | Error::NoLeader | Error::LeaderChanged | Error::Timeout)
    )
}

/// A background task that handles requests from other members.
pub(crate) async fn answer_questions<T>(member: Member) -> T {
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
        Question::CaKey => Reply::CaKey(member.certificates().takes_ca_key(to).await),
        question => member.answer_as_leader(question).await.unwrap_or(Reply::NotLeading),
    };
    member.engine.questions.borrow_mut().at_work -= 1;
    if begun.elapsed() < member.engine.request_timeout() {
        let from = member.engine.identity.member;
        member.engine.ask(Ask::Say(PeerMessage::Reply { from, to, number, reply }));
    }
}
