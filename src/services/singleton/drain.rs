//! Tells a drained board when to leave the unit to another board.
//!
//! Only the lock decides who may run the unit, so a wrong or missing answer here cannot cause two
//! holders. If the state cannot be read, the board counts as not drained.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::signal::within;
use solder_service_runtime::SingletonState;

use super::release::REQUEST_TIMEOUT;
use super::run::Singleton;

/// Drains are hidden keys, which a client cannot watch.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a drained board waits for the singleton of another board, which may be restarting.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(6);

/// If the lock comes back within this time, the standbys that have failed get no further attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(300);

impl Singleton<'_> {
    /// Returns whether `board`, which has just got the lock, should pass it on without starting the
    /// unit. `passed_at` is when it last did so.
    pub(super) async fn should_pass_lock(&self, board: &str, passed_at: Option<Instant>) -> bool {
        let may_retry = passed_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL);
        let deadline = Instant::now() + STANDBY_TIMEOUT;

        while let Some(state) = self.state_if_drained(board).await {
            if state.is_moving || (state.has_standby && may_retry) {
                return true;
            }

            let is_drained_everywhere = state.drained.len() == state.boards.len();
            if is_drained_everywhere || Instant::now() >= deadline {
                errln!("This board is drained, but no other board can run {}", self.unit.name);
                break;
            }
            Timer::after(POLL_INTERVAL).await;
        }
        false
    }

    /// Waits until `board`, the holder, is drained and another board can take over.
    pub(super) async fn wait_until_moving(&self, board: &str) {
        loop {
            Timer::after(POLL_INTERVAL).await;
            if self.state_if_drained(board).await.is_some_and(|state| state.is_moving) {
                errln!("This board is drained. Moving {} to another board", self.unit.name);
                self.state.mark_drained();
                return;
            }
        }
    }

    async fn state_if_drained(&self, board: &str) -> Option<SingletonState> {
        let body =
            within(REQUEST_TIMEOUT, self.client.request_text("GET", "/singletons")).await?.ok()?;
        let states: Vec<SingletonState> = serde_json::from_str(&body).ok()?;

        let state = states.into_iter().find(|state| state.unit == self.unit.name)?;
        state.drained.contains(board).then_some(state)
    }
}
