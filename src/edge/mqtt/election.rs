//! Elects one publisher among the boards that are configured with the same broker.
//!
//! The broker decides. The publisher connects with a client ID that the whole cluster shares, and a
//! broker keeps only one session per client ID (MQTT 3.1.1, 3.1.4). So each command goes to exactly
//! one board, even during a takeover or without a quorum.
//!
//! The other boards stand by, each with its own client ID. They send queries to
//! `solder/publisher-query`, and the publisher replies on `solder/publisher-reply`. A board takes
//! over if no reply arrives, or if it has a quorum and the publisher does not.
//!
//! "Has a quorum" stands for `Cluster::is_current`: the board receives and applies the cluster's
//! changes.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use solder_node::member::Cluster;

use super::error::SessionError;
use super::reconciler::{Message, OFFLINE, ONLINE};
use super::session::{BrokerSession, IncomingMessage};
use super::topics::Topics;

const QUERY_INTERVAL: Duration = Duration::from_secs(4);
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a publisher may take to answer. The shorter time applies if the broker says that there
/// is no publisher.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const VACANCY_TIMEOUT: Duration = Duration::from_millis(300);

/// The publisher's reply to a query.
#[derive(Deserialize, Serialize)]
struct PublisherReply {
    board: String,
    member: String,
    quorum: bool,
}

/// Why a board stops standing by.
pub(super) enum StandbyEnd {
    TakeOver,
    /// The publisher uses this cluster's owner ID, but is not another member. One of the two boards
    /// has a copy of the other's data.
    ClonedBoard(String),
}

pub(super) fn reply(cluster: &Cluster, topics: &Topics) -> Message {
    let (board, member) = (cluster.name(), cluster.id().to_string());
    let reply = PublisherReply { board, member, quorum: cluster.is_current() };
    Message {
        topic: topics.publisher_reply(),
        payload: serde_json::to_string(&reply).expect("texts"),
    }
}

/// Waits as long as another board publishes.
pub(super) async fn stand_by(
    session: &mut BrokerSession,
    cluster: &Cluster,
    topics: &Topics,
) -> Result<StandbyEnd, SessionError> {
    // Whether a publisher is connected, according to the `bridge` topic. Its last will sets that
    // topic to `offline`.
    let mut is_online = false;
    session.subscribe(&[topics.publisher_reply()]).await?;
    let on_status = |received: IncomingMessage| is_online |= received.payload == ONLINE.as_bytes();
    session.read_retained(&[topics.bridge()], on_status).await?;
    let (mut logged_board, mut lacked_quorum_before) = (String::new(), false);
    loop {
        let is_retained = false;
        session
            .send(
                &Message { topic: topics.publisher_query(), payload: cluster.name() },
                is_retained,
            )
            .await?;
        let deadline = Instant::now() + if is_online { REPLY_TIMEOUT } else { VACANCY_TIMEOUT };
        let parse = |message: IncomingMessage| {
            serde_json::from_slice::<PublisherReply>(&message.payload).ok()
        };
        let mut reply = session.wait_for(deadline, parse).await?;
        if reply.is_none() && is_online {
            // This board's own connection may have stalled. A read waits until the broker has
            // delivered any delayed messages.
            session.read_retained(&[], |received| reply = reply.take().or(parse(received))).await?;
        }
        let Some(reply) = reply else { return Ok(StandbyEnd::TakeOver) };
        let is_member = || {
            cluster
                .named_members()
                .keys()
                .any(|id| *id != cluster.id() && id.to_string() == reply.member)
        };
        // A publisher that is not another member is a clone. Conclude that only from an up-to-date
        // member list. A board that has just joined may be missing from this board's list until the
        // barrier has passed.
        if !is_member()
            && cluster.is_current()
            && cluster.read_barrier().await.is_ok()
            && !is_member()
        {
            return Ok(StandbyEnd::ClonedBoard(reply.board));
        }
        // Take over if this board has a quorum and the publisher does not.
        // Require two such replies in a row, so that a Raft election does not move the publisher.
        let publisher_lacks_quorum = !reply.quorum && cluster.is_current();
        if std::mem::replace(&mut lacked_quorum_before, publisher_lacks_quorum)
            && publisher_lacks_quorum
        {
            return Ok(StandbyEnd::TakeOver);
        }
        if logged_board != reply.board {
            log::info!(
                "MQTT: {:?} publishes the devices. This board stands by to take over",
                reply.board
            );
            logged_board = reply.board;
        }
        let went_offline =
            |received: IncomingMessage| (received.payload == OFFLINE.as_bytes()).then_some(());
        let interval = if publisher_lacks_quorum { RECHECK_INTERVAL } else { QUERY_INTERVAL };
        is_online = session.wait_for(Instant::now() + interval, went_offline).await?.is_none();
    }
}
