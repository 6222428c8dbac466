//! Scripted sequences of faults, for situations that are too rare to occur at random.
//!
//! A scenario is a state machine for a small cluster. The simulator polls it every
//! millisecond. When the cluster has reached the state that the current stage waits for, the
//! scenario injects its next faults and advances. Clients and latencies are still random, so a
//! stage may never finish. After a timeout, the cluster is repaired and the scenario starts again.

mod figure_eight;
mod late_board;
mod paused_leader;
mod rolled_back_voter;

use super::queue::SimEvent;
use super::simulation::{Phase, Simulation};
use super::{MILLI, Micros, SECOND, SimResult};

const POLL_INTERVAL: Micros = MILLI;

/// Longer than an election takes.
const STAGE_TIMEOUT: Micros = 6 * SECOND;

/// After this time, all messages that were in flight have arrived. The configs that use scenarios
/// have shorter network delays.
const DRAIN_TIME: Micros = 150 * MILLI;

/// Each scenario is described in its module.
#[derive(Clone, Copy, Debug)]
pub enum Scenario {
    FigureEight,
    LateBoard,
    PausedLeader,
    RolledBackVoter,
}

pub struct ScenarioState {
    stage: Stage,
    entered_at: Micros,
}

enum Stage {
    FigureEight(figure_eight::Stage),
    LateBoard(late_board::Stage),
    PausedLeader(paused_leader::Stage),
    RolledBackVoter(rolled_back_voter::Stage),
}

impl Scenario {
    fn first_stage(self) -> Stage {
        match self {
            Scenario::FigureEight => Stage::FigureEight(figure_eight::Stage::Start),
            Scenario::LateBoard => Stage::LateBoard(late_board::Stage::Start),
            Scenario::PausedLeader => Stage::PausedLeader(paused_leader::Stage::Start),
            Scenario::RolledBackVoter => Stage::RolledBackVoter(rolled_back_voter::Stage::Start),
        }
    }
}

impl Stage {
    fn timeout(&self) -> Micros {
        if let Stage::LateBoard(_) = self { late_board::STAGE_TIMEOUT } else { STAGE_TIMEOUT }
    }
}

impl Simulation {
    pub fn start_scenario(&mut self) {
        let Some(scenario) = self.config.scenario else { return };
        if let Scenario::PausedLeader = scenario {
            paused_leader::set_up(self);
        }
        self.enter_stage(scenario.first_stage());
        // The first poll is late, because a new cluster has no leader yet.
        self.schedule(SECOND, SimEvent::PollScenario);
    }

    pub fn poll_scenario(&mut self) -> SimResult {
        if self.phase != Phase::Faults {
            return Ok(());
        }
        self.schedule(POLL_INTERVAL, SimEvent::PollScenario);

        let mut state = self.scenario.take().expect("the scenario has been started");
        let elapsed = self.now - state.entered_at;
        match self.advance_stage(&mut state.stage, elapsed)? {
            Some(next) => self.enter_stage(next),
            None if elapsed < state.stage.timeout() => self.scenario = Some(state),
            None => {
                self.repair_cluster()?;
                self.enter_stage(self.config.scenario.unwrap().first_stage());
            }
        }
        Ok(())
    }

    /// Returns the next stage, or `None` if the current stage is still waiting.
    fn advance_stage(&mut self, stage: &mut Stage, elapsed: Micros) -> SimResult<Option<Stage>> {
        Ok(match stage {
            Stage::FigureEight(stage) => stage.advance(self, elapsed)?.map(Stage::FigureEight),
            Stage::LateBoard(stage) => stage.advance(self, elapsed).map(Stage::LateBoard),
            Stage::PausedLeader(stage) => stage.advance(self, elapsed)?.map(Stage::PausedLeader),
            Stage::RolledBackVoter(stage) => {
                stage.advance(self, elapsed)?.map(Stage::RolledBackVoter)
            }
        })
    }

    fn enter_stage(&mut self, stage: Stage) {
        self.scenario = Some(ScenarioState { stage, entered_at: self.now });
    }

    fn repair_cluster(&mut self) -> SimResult {
        self.network.heal();
        self.start_all_nodes()
    }
}
