//! Tests whether the voters sync their WALs and reach each other right now. The conditions cannot
//! tell: they wait many seconds before they blame a disk or a link, and an idle cluster uses
//! neither its disks nor the links between its followers.
//!
//! The leader runs the check, because it is connected to all voters. The check uses only requests
//! that every member serves, so any member can run it if the leader does not know the topic.
//!
//! ```text
//!   topic "voters", "plain" or "with-write"  -->  {"unsynced":["a1"],"brokenLinks":[["b2","c3"]]}
//! ```

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::zip;
use serde::{Deserialize, Serialize};
use solder_base::signal::{join_all, within};
use solder_base::types::{CallTimeouts, Index, NodeId};
use solder_raft::Node;
use solder_replica::BoardCallError;

use crate::Member;
use crate::cut_off_learners::responds_through;

const TOPIC: &str = "voters";

const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// The time for the leader's response, after its check has timed out.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// Any client may request a check, so this limits the wear that it can cause.
const WRITE_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckMode {
    /// Writes nothing, so it misses a disk that has hung since the last write.
    Plain,
    /// First commits an empty transaction, which changes no key or revision.
    WithWrite,
}

/// The faults that a check has found. Members are named by their IDs in hexadecimal.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VoterCheck {
    /// The members that have not synced the latest write in time.
    pub unsynced: Vec<String>,
    /// The pairs of voters between which a request or its response was lost.
    pub broken_links: Vec<[String; 2]>,
}

impl CheckMode {
    fn timeout(self, timeouts: CallTimeouts) -> Duration {
        match self {
            CheckMode::Plain => timeouts.details,
            CheckMode::WithWrite => timeouts.quorum,
        }
    }
}

impl Member {
    pub(super) fn serve_voter_checks(&self) {
        let engine = self.engine.clone();
        let modules = Rc::downgrade(&self.modules);
        let authority = self.authority.clone();
        self.board_calls().serve_topic(TOPIC, move |mode| {
            let member = modules.upgrade().map(|modules| Member {
                engine: engine.clone(),
                modules,
                authority: authority.clone(),
            });
            async move { member?.run_voter_check(mode).await }
        });
    }

    /// Returns `None` if there is no leader, if it does not respond, or if the write fails.
    pub async fn check_voters(&self, mode: CheckMode) -> Option<VoterCheck> {
        let leader = self.engine.status().leader?;
        let timeout = mode.timeout(self.call_timeouts()) + RESPONSE_MARGIN;

        match self.board_calls().call_topic(leader, TOPIC, mode, timeout).await {
            Err(BoardCallError::Unsupported) => Box::pin(self.run_voter_check(mode)).await,
            response => response.ok(),
        }
    }

    async fn run_voter_check(&self, mode: CheckMode) -> Option<VoterCheck> {
        let timeout = mode.timeout(self.call_timeouts());
        let deadline = Instant::now() + timeout;

        let mut voters = self.engine.status().voters();
        let mut members = Vec::from_iter(self.engine.membership().members());
        if members.len() > 2 {
            // Otherwise the learner has the only other copy of the data, so it is checked too.
            members.clone_from(&voters);
        }
        if mode == CheckMode::Plain && self.engine.status().is_leader {
            // The status shows these as offline, and should not wait for them.
            let is_connected =
                |id: &NodeId| *id == self.id() || self.engine.connections.is_reachable(*id);
            voters.retain(is_connected);
            members.retain(is_connected);
        }

        let unsynced = async {
            if mode == CheckMode::WithWrite {
                within(timeout, self.write_nothing()).await??;
            }
            self.unsynced_at(deadline, members).await
        };
        let (unsynced, broken_links) = zip(unsynced, self.broken_links(&voters, timeout)).await;
        Some(VoterCheck { unsynced: unsynced?, broken_links })
    }

    async fn write_nothing(&self) -> Option<()> {
        let written_at = &self.modules.check_written_at;
        if written_at.get().is_none_or(|at| at.elapsed() >= WRITE_INTERVAL_MIN) {
            self.engine.internal_keys().write(Vec::new()).await.ok()?;
            written_at.set(Some(Instant::now()));
        }
        Some(())
    }

    /// Waits for these members to sync what is in the log now, and returns those that have not. A
    /// member may lack later entries, as every follower of a busy cluster does.
    async fn unsynced_at(&self, deadline: Instant, mut ids: Vec<NodeId>) -> Option<Vec<String>> {
        let target = self.engine.read_raft(Node::last).index;
        loop {
            let synced = self.synced_indexes().await?;
            ids.retain(|id| synced.get(id).is_some_and(|index| *index < target));

            if ids.is_empty() || Instant::now() >= deadline {
                return Some(ids.iter().map(NodeId::to_string).collect());
            }
            Timer::after(PROGRESS_INTERVAL).await;
        }
    }

    /// How far each member has synced at least. Only the leader knows that about its own disk.
    async fn synced_indexes(&self) -> Option<BTreeMap<NodeId, Index>> {
        let mut synced = BTreeMap::new();
        if self.engine.status().is_leader {
            for id in self.engine.membership().members() {
                let matched = self.engine.read_raft(|raft| Some(raft.progress_of(id)?.matched));
                synced.insert(id, matched.unwrap_or_default());
            }
        } else {
            // The leader's own commit index is at least this high when it responds.
            let commit = self.engine.read_raft(Node::leader_commit);
            for (position, _) in self.membership().positions().await {
                let index = position.behind.map_or(0, |behind| commit.0.saturating_sub(behind));
                synced.insert(position.id, Index(index));
            }
        }
        if synced.is_empty() {
            return None;
        }

        synced.insert(self.id(), self.engine.read_raft(Node::durable));
        Some(synced)
    }

    /// Sends a request over each link. Its response proves both directions, whichever voter has
    /// opened the connection.
    async fn broken_links(&self, voters: &[NodeId], timeout: Duration) -> Vec<[String; 2]> {
        let mut links = Vec::new();
        for (index, &one) in voters.iter().enumerate() {
            links.extend(voters[..index].iter().map(|&other| [one, other]));
        }

        let test = async |link: [NodeId; 2]| {
            let (via, target) = match link {
                [own, other] | [other, own] if own == self.id() => (other, other),
                [one, other] => (one, other),
            };
            let works = responds_through(&self.engine, via, target, timeout).await;
            (!works).then(|| link.map(|id| id.to_string()))
        };
        join_all(links.into_iter().map(&test)).await.into_iter().flatten().collect()
    }
}
