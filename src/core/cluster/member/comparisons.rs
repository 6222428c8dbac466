//! Exchanges checksums between members. `solder_replica::comparison` judges them.
//!
//! ```text
//!   topic "compare":  the sender's DataStatement  -->  the receiver's DataStatement
//! ```
//!
//! A member that has applied new entries compares them with the leader. An idle cluster therefore
//! sends nothing. A member whose data is disputed asks several members, until the dispute ends.
//!
//! Undetected damage can make a member apply a write wrongly. That result remains if the damage
//! disappears before the next check, and it spreads if the member is sending a copy of its store at
//! that moment. Only a comparison finds it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{join_all, returning, within};
use solder_base::types::{Error, Index, NodeId};
use solder_mvcc::store::CheckSource;
use solder_replica::comparison::Report;

use super::{BoardCallError, Member};
use crate::engine::DataStatement;

const TOPIC: &str = "compare";

/// The pause between comparisons grows with the cluster, so that the leader gets at most 20
/// requests per second.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);

/// A new dispute is pursued more often, because it is about to stop this member.
const NEW_DISPUTE_INTERVAL: Duration = Duration::from_millis(250);

/// The most members of one kind that are asked at a time. Two suffice for a verdict.
const WITNESSES_MAX: usize = 4;

const CONFIRM_RETRY_DELAY: Duration = Duration::from_millis(10);

impl Member {
    pub(super) fn serve_comparisons(&self) {
        let engine = self.engine.clone();
        self.board_calls().serve_topic(TOPIC, move |statement: DataStatement| {
            let engine = engine.clone();
            async move {
                if let Some(report) = &statement.report {
                    // A member that is behind waits briefly for the sender's entries.
                    let timeout = engine.call_timeouts().round_trip / 2;
                    let has_applied = || engine.applied_index() >= report.applied();
                    engine.wait_with_timeout(timeout, has_applied).await;
                }
                engine.receive_statement(statement);
                Some(engine.data_statement())
            }
        });
    }

    /// Returns the other member's applied index, or `None` if it has nothing to compare.
    async fn compare_with(&self, id: NodeId) -> Result<Option<Index>, BoardCallError> {
        let own = self.engine.data_statement();
        let timeout = self.engine.call_timeouts().board_call;
        let call = self.board_calls().call_topic::<DataStatement>(id, TOPIC, own, timeout);
        let statement = match call.await {
            Err(BoardCallError::Unsupported) => return Ok(None),
            result => result?,
        };

        let applied = statement.report.as_ref().map(Report::applied);
        self.engine.receive_statement(statement);
        Ok(applied)
    }

    /// The background tasks.
    pub(super) async fn compare_data(&self) {
        or(self.compare_with_leader(), or(self.pursue_mismatches(), self.check_after_mismatches()))
            .await;
    }

    async fn compare_with_leader(&self) {
        let engine = &self.engine;
        let mut compared = None;
        loop {
            let find_leader = || {
                let has_news = compared != Some(engine.checksums_version());
                engine.leader().filter(|id| has_news && *id != self.id())
            };
            let leader = engine.find_on_ticks(find_leader).await;

            let version = engine.checksums_version();
            let own_index = engine.comparison().report().applied();
            if let Ok(applied) = self.compare_with(leader).await
                && applied.is_none_or(|index| index >= own_index)
            {
                compared = Some(version);
            }
            self.pause_on_ticks(self.comparison_interval()).await;
        }
    }

    /// Keeps asking the members that differ, to learn of their repair, and others during a dispute.
    async fn pursue_mismatches(&self) {
        let engine = &self.engine;
        let has_dissenter = || engine.comparison().dissenters().next().is_some();
        loop {
            engine.wait_on_ticks(|| engine.disputed_since().is_some() || has_dissenter()).await;

            let disputed_since = engine.disputed_since();
            let mut asked = BTreeSet::from_iter(sample(engine.comparison().dissenters()));
            if disputed_since.is_some() {
                asked.extend(engine.voters());
                asked.extend(sample(engine.membership().learners.iter().copied()));
                asked.extend(sample(engine.lasting_conflicts().into_keys()));
                asked.remove(&self.id());
            }
            join_all(asked.into_iter().map(|id| self.compare_with(id))).await;
            if disputed_since.is_some() {
                engine.act_on_verdict();
            }

            let interval = self.comparison_interval();
            let is_new = engine.disputed_since().is_some() && !engine.is_in_conflict();
            self.pause_on_ticks(if is_new { NEW_DISPUTE_INTERVAL } else { interval }).await;
        }
    }

    /// A check that finds damage starts the repair.
    async fn check_after_mismatches(&self) {
        let engine = &self.engine;
        loop {
            engine.wait_on_ticks(|| engine.comparison().needs_check()).await;
            match engine.check_store(CheckSource::Cache).await {
                Ok(()) => engine.record_passed_check(),
                Err(_) => self.pause_on_ticks(INTERVAL_MIN).await,
            }
        }
    }

    fn comparison_interval(&self) -> Duration {
        let members = self.engine.membership().members().count() as u32;
        INTERVAL_MIN.max(INTERVAL_PER_MEMBER * members)
    }

    /// Unlike a timer, this does not wake the board.
    async fn pause_on_ticks(&self, duration: Duration) {
        let started = Instant::now();
        self.engine.wait_on_ticks(|| started.elapsed() >= duration).await;
    }

    /// See `Cluster::confirm_results`.
    pub(super) async fn confirm_results(&self) -> Result<(), Error> {
        let engine = &self.engine;
        let index = engine.applied_index();
        let leader = engine.leader().ok_or(Error::NoLeader)?;

        if leader == self.id() {
            let is_witness = |id: &NodeId| *id != leader && engine.raft().is_responsive(*id);
            let followers = sample(engine.membership().members().filter(is_witness));
            let all = join_all(followers.into_iter().map(|id| self.compare_through(id, index)));
            let first = engine.wait_until(|| engine.comparison().is_confirmed(index));
            within(engine.call_timeouts().round_trip, or(returning(all, ()), first)).await;
        } else {
            let timeout = engine.call_timeouts().board_call;
            let result = within(timeout, self.compare_through(leader, index)).await;
            result.and_then(Result::ok).ok_or(Error::Timeout)?;
        }
        engine.check_trusted()
    }

    /// Compares until the entry `index` is covered, unless the other member cannot keep up.
    async fn compare_through(&self, id: NodeId, index: Index) -> Result<(), BoardCallError> {
        loop {
            let applied = self.compare_with(id).await?;
            let is_covered = self.engine.comparison().is_confirmed(index)
                || self.engine.comparison().dissenters().any(|dissenter| dissenter == id);
            if is_covered || applied.is_none_or(|applied| applied < index) {
                return Ok(());
            }
            Timer::after(CONFIRM_RETRY_DELAY).await;
        }
    }
}

/// Chooses at random, so that offline members cannot block a verdict.
fn sample(members: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    fastrand::choose_multiple(members, WITNESSES_MAX)
}
