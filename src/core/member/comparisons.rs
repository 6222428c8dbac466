//! Exchanges checksums between members. The engine decides when, and judges them.
//!
//! ```text
//!   topic "compare":  the sender's DataStatement  -->  the receiver's DataStatement
//! ```

use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::signal::{join_all, returning, within};
use solder_base::types::{Error, Index, NodeId};
use solder_engine::{Control, DataStatement, Engine, choose_witnesses};
use solder_replica::BoardCallError;

use crate::Member;

const TOPIC: &str = "compare";

const CONFIRM_RETRY_DELAY: Duration = Duration::from_millis(10);

impl Member {
    pub(super) fn serve_comparisons(&self) {
        let engine = self.engine.clone();
        self.board_calls().serve_topic(TOPIC, move |statement: DataStatement| {
            let engine = engine.clone();
            async move {
                if let Some(applied) = statement.applied() {
                    // A member that is behind waits briefly for the sender's entries.
                    let timeout = engine.timing().calls().round_trip / 2;
                    let has_applied = || engine.status().storage.applied >= applied;
                    engine.wait_with_timeout(timeout, has_applied).await;
                }
                engine.control(Control::Statement(statement));
                Some(engine.read(Engine::own_statement))
            }
        });
    }

    /// Returns `None` if the other member does not take part in comparisons.
    pub(super) async fn exchange_statements(
        &self,
        id: NodeId,
    ) -> Result<Option<DataStatement>, BoardCallError> {
        let own = self.engine.read(Engine::own_statement);
        let timeout = self.engine.timing().calls().board_call;
        match self.board_calls().call_topic(id, TOPIC, own, timeout).await {
            Err(BoardCallError::Unsupported) => Ok(None),
            result => result.map(Some),
        }
    }

    /// See `Cluster::confirm_results`.
    pub(super) async fn confirm_results(&self) -> Result<(), Error> {
        let engine = &self.engine;
        let index = engine.status().storage.applied;
        let leader = engine.status().leader.ok_or(Error::NoLeader)?;

        if leader == self.id() {
            let is_witness =
                |id: &NodeId| *id != leader && engine.read_raft(|raft| raft.is_responsive(*id));
            let rng = &mut fastrand::Rng::new();
            let followers = choose_witnesses(rng, engine.membership().members().filter(is_witness));
            let all = join_all(followers.into_iter().map(|id| self.compare_through(id, index)));
            let first = engine.wait_until(|| engine.read(|engine| engine.is_confirmed(index)));
            within(engine.timing().calls().round_trip, or(returning(all, ()), first)).await;
        } else {
            let timeout = engine.timing().calls().board_call;
            let result = within(timeout, self.compare_through(leader, index)).await;
            result.and_then(Result::ok).ok_or(Error::Timeout)?;
        }

        engine.check_intact()?;
        if engine.read(Engine::is_trusted) { Ok(()) } else { Err(Error::NotReady) }
    }

    /// Compares until the entry `index` is covered, unless the other member cannot keep up.
    async fn compare_through(&self, id: NodeId, index: Index) -> Result<(), BoardCallError> {
        loop {
            let Some(statement) = self.exchange_statements(id).await? else { return Ok(()) };
            let is_behind = statement.applied().is_none_or(|applied| applied < index);
            self.engine.control(Control::Statement(statement));

            let is_covered =
                |engine: &Engine| engine.is_confirmed(index) || engine.dissenters().contains(&id);
            if is_behind || self.engine.read(is_covered) {
                return Ok(());
            }
            Timer::after(CONFIRM_RETRY_DELAY).await;
        }
    }
}
