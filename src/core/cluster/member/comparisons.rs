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

use std::cell::Ref;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{join_all, returning, within};
use solder_base::types::{Error, Index, NodeId};
use solder_mvcc::store::CheckSource;
use solder_replica::comparison::Report;

use super::{BoardCallError, Member};
use crate::engine::policy::conflicts::Conflicts;
use crate::engine::{DataStatement, Engine};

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
                    let timeout = engine.timing().calls().round_trip / 2;
                    let has_applied = || engine.view().applied_index() >= report.applied();
                    engine.wait_with_timeout(timeout, has_applied).await;
                }
                receive_statement(&engine, statement);
                Some(conflicts(&engine).own_statement(&engine.view()))
            }
        });
    }

    /// Returns the other member's applied index, or `None` if it has nothing to compare.
    async fn compare_with(&self, id: NodeId) -> Result<Option<Index>, BoardCallError> {
        let own = conflicts(&self.engine).own_statement(&self.engine.view());
        let timeout = self.engine.timing().calls().board_call;
        let call = self.board_calls().call_topic::<DataStatement>(id, TOPIC, own, timeout);
        let statement = match call.await {
            Err(BoardCallError::Unsupported) => return Ok(None),
            result => result?,
        };

        let applied = statement.report.as_ref().map(Report::applied);
        receive_statement(&self.engine, statement);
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
                let has_new_checksums = compared != Some(conflicts(engine).checksums_version());
                engine.view().leader().filter(|id| has_new_checksums && *id != self.id())
            };
            let leader = engine.find_on_ticks(find_leader).await;

            let version = conflicts(engine).checksums_version();
            let own_index = conflicts(engine).comparison().report().applied();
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
        let disputed_since = || conflicts(engine).disputed_since();
        let has_dissenter = || conflicts(engine).comparison().dissenters().next().is_some();
        loop {
            engine.wait_on_ticks(|| disputed_since().is_some() || has_dissenter()).await;

            let is_disputed = disputed_since().is_some();
            let mut asked =
                BTreeSet::from_iter(sample(conflicts(engine).comparison().dissenters()));
            if is_disputed {
                asked.extend(engine.view().voters());
                asked.extend(sample(engine.membership().learners.iter().copied()));
                asked.extend(sample(conflicts(engine).lasting(&engine.view()).into_keys()));
                asked.remove(&self.id());
            }
            join_all(asked.into_iter().map(|id| self.compare_with(id))).await;
            if is_disputed {
                engine.act_on_verdict();
            }

            let interval = self.comparison_interval();
            let is_new = disputed_since().is_some() && !conflicts(engine).is_in_conflict();
            self.pause_on_ticks(if is_new { NEW_DISPUTE_INTERVAL } else { interval }).await;
        }
    }

    /// A check that finds damage starts the repair.
    async fn check_after_mismatches(&self) {
        let engine = &self.engine;
        loop {
            engine.wait_on_ticks(|| conflicts(engine).comparison().needs_check()).await;
            match engine.checks().check_store(CheckSource::Cache).await {
                Ok(()) => engine.policies_mut().conflicts.record_passed_check(),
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
        let index = engine.view().applied_index();
        let leader = engine.view().leader().ok_or(Error::NoLeader)?;

        if leader == self.id() {
            let is_witness = |id: &NodeId| *id != leader && engine.raft().is_responsive(*id);
            let followers = sample(engine.membership().members().filter(is_witness));
            let all = join_all(followers.into_iter().map(|id| self.compare_through(id, index)));
            let first = engine.wait_until(|| conflicts(engine).comparison().is_confirmed(index));
            within(engine.timing().calls().round_trip, or(returning(all, ()), first)).await;
        } else {
            let timeout = engine.timing().calls().board_call;
            let result = within(timeout, self.compare_through(leader, index)).await;
            result.and_then(Result::ok).ok_or(Error::Timeout)?;
        }

        engine.check_intact()?;
        if conflicts(engine).is_trusted(&engine.view()) { Ok(()) } else { Err(Error::NotReady) }
    }

    /// Compares until the entry `index` is covered, unless the other member cannot keep up.
    async fn compare_through(&self, id: NodeId, index: Index) -> Result<(), BoardCallError> {
        loop {
            let applied = self.compare_with(id).await?;
            let differs = || conflicts(&self.engine).comparison().dissenters().any(|it| it == id);
            let is_covered = conflicts(&self.engine).comparison().is_confirmed(index) || differs();
            if is_covered || applied.is_none_or(|applied| applied < index) {
                return Ok(());
            }
            Timer::after(CONFIRM_RETRY_DELAY).await;
        }
    }
}

fn conflicts(engine: &Engine) -> Ref<'_, Conflicts> {
    Ref::map(engine.policies(), |policies| &policies.conflicts)
}

fn receive_statement(engine: &Engine, statement: DataStatement) {
    engine.with_policies(|policies, view| policies.conflicts.receive_statement(view, statement));
}

/// Chooses at random, so that offline members cannot block a verdict.
fn sample(members: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
    fastrand::choose_multiple(members, WITNESSES_MAX)
}
