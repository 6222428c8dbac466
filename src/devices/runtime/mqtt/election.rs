//! Elects one publisher among the boards that are configured with the same broker.
//!
//! The broker decides. The publisher connects with a client ID that the whole cluster shares, and a
//! broker keeps only one session per client ID (MQTT 3.1.1, 3.1.4). So each command goes to exactly
//! one board, even during a takeover or without a quorum.
//!
//! The other boards stand by, each with its own client ID. They send queries to
//! `solder/publisher-query`, and the publisher replies on `solder/publisher-reply`. A board takes
//! over if no reply arrives, or if it is current and the publisher is cut off.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use solder_member::Cluster;

use super::error::SessionError;
use super::reconciler::{Message, OFFLINE, ONLINE};
use super::session::{BrokerSession, IncomingMessage};
use super::topics::Topics;

/// The time between two queries. The shorter time applies while the publisher is cut off.
const QUERY_INTERVAL: Duration = Duration::from_secs(4);
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a publisher may take to reply. The shorter time applies if the broker says that there
/// is no publisher.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const VACANCY_TIMEOUT: Duration = Duration::from_millis(300);

/// The publisher's reply to a query.
#[derive(Deserialize, Serialize)]
struct PublisherReply {
    board: String,
    member: String,
    #[serde(rename = "quorum")]
    is_current: bool,
}

impl PublisherReply {
    fn parse(message: IncomingMessage) -> Option<PublisherReply> {
        serde_json::from_slice(&message.payload).ok()
    }
}

/// Why a board stops standing by.
pub(super) enum StandbyEnd {
    TakeOver,
    /// The publisher, which has this name, uses this cluster's identity at the broker (its owner
    /// ID), but is not another member. One of the two boards has a copy of the other's data.
    ClonedBoard(String),
}

/// Returns this board's reply to a query, for use while it is the publisher.
pub(super) fn reply(cluster: &Cluster, topics: &Topics) -> Message {
    let reply = PublisherReply {
        board: cluster.name(),
        member: cluster.id().to_string(),
        is_current: cluster.is_current(),
    };

    let payload = serde_json::to_string(&reply).expect("strings and booleans always serialize");
    Message { topic: topics.publisher_reply(), payload }
}

/// Waits as long as another board publishes.
pub(super) async fn stand_by(
    session: &mut BrokerSession,
    cluster: &Cluster,
    topics: &Topics,
) -> Result<StandbyEnd, SessionError> {
    session.subscribe(&[topics.publisher_reply()]).await?;
    let mut is_online = is_publisher_online(session, topics).await?;

    let mut logged_board = String::new();
    let mut was_cut_off = false;
    loop {
        let Some(reply) = query_publisher(session, cluster, topics, is_online).await? else {
            return Ok(StandbyEnd::TakeOver);
        };
        if is_clone(cluster, &reply.member).await {
            return Ok(StandbyEnd::ClonedBoard(reply.board));
        }

        // Take over if this board is current and the publisher is cut off.
        // Require two such replies in a row, so that a Raft election does not move the publisher.
        let is_publisher_cut_off = !reply.is_current && cluster.is_current();
        if is_publisher_cut_off && was_cut_off {
            return Ok(StandbyEnd::TakeOver);
        }
        was_cut_off = is_publisher_cut_off;

        if logged_board != reply.board {
            log::info!(
                "MQTT: {:?} publishes the devices. This board stands by to take over",
                reply.board
            );
            logged_board = reply.board;
        }

        let interval = if is_publisher_cut_off { RECHECK_INTERVAL } else { QUERY_INTERVAL };
        is_online = stays_online(session, interval).await?;
    }
}

/// Subscribes to the `bridge` topic, and returns whether it says that a publisher is connected. The
/// broker sets that topic to `offline` when it loses the publisher's connection.
async fn is_publisher_online(
    session: &mut BrokerSession,
    topics: &Topics,
) -> Result<bool, SessionError> {
    let mut is_online = false;
    let on_status = |message: IncomingMessage| {
        if message.payload == ONLINE.as_bytes() {
            is_online = true;
        }
    };

    session.read_retained(&[topics.bridge()], on_status).await?;
    Ok(is_online)
}

/// Waits for `duration`. Returns false as soon as the publisher goes offline.
async fn stays_online(
    session: &mut BrokerSession,
    duration: Duration,
) -> Result<bool, SessionError> {
    let select_offline = |message: IncomingMessage| {
        if message.payload == OFFLINE.as_bytes() { Some(message) } else { None }
    };

    let offline = session.wait_for(Instant::now() + duration, select_offline).await?;
    Ok(offline.is_none())
}

/// Sends a query, and returns the publisher's reply if it arrives in time.
async fn query_publisher(
    session: &mut BrokerSession,
    cluster: &Cluster,
    topics: &Topics,
    is_online: bool,
) -> Result<Option<PublisherReply>, SessionError> {
    let query = Message { topic: topics.publisher_query(), payload: cluster.name() };
    let is_retained = false;
    session.send(&query, is_retained).await?;

    let timeout = if is_online { REPLY_TIMEOUT } else { VACANCY_TIMEOUT };
    let mut reply = session.wait_for(Instant::now() + timeout, PublisherReply::parse).await?;

    if reply.is_none() && is_online {
        // This board's own connection may have stalled. Without filters, `read_retained` still
        // waits for the response to a ping, which follows any delayed messages.
        let keep_first_reply = |message| {
            if reply.is_none() {
                reply = PublisherReply::parse(message);
            }
        };
        session.read_retained(&[], keep_first_reply).await?;
    }

    Ok(reply)
}

/// Returns true if the publisher with this member ID is certainly not another member of this
/// cluster. That needs an up-to-date member list.
async fn is_clone(cluster: &Cluster, member: &str) -> bool {
    if is_other_member(cluster, member) || !cluster.is_current() {
        return false;
    }

    // A board that has just joined may be missing from the list until the barrier has passed.
    let is_list_current = cluster.read_barrier().await.is_ok();
    is_list_current && !is_other_member(cluster, member)
}

fn is_other_member(cluster: &Cluster, member: &str) -> bool {
    cluster.named_members().keys().any(|id| *id != cluster.id() && id.to_string() == member)
}
