//! What the `service` commands do with singletons: follow their moves, and forget them.

use std::time::{Duration, Instant};

use async_io::Timer;
use serde::Serialize;
use solder_base::input::percent_encode;
use solder_base::types::KeyRange;
use solder_cli::Session;
use solder_cli_base::CliResult;
use solder_client::rpc::DeleteRangeRequest;
use solder_service_runtime::{InstanceId, SingletonState};

use super::listing::parse_json;
use super::local_board::LocalBoard;

/// A holder notices a drain within a few seconds, and an offline holder's lock expires after 10 s.
const REACTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Covers the default `STOP_TIMEOUT` and `START_TIMEOUT`.
const MOVE_TIMEOUT: Duration = Duration::from_secs(90);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn fetch(session: &Session) -> CliResult<Vec<SingletonState>> {
    parse_json(&session.client.request_text("GET", "/singletons").await?)
}

/// A singleton after the drain of the board that held it.
#[derive(Serialize)]
pub(crate) struct SingletonMove {
    /// The singleton runs on another board.
    pub(crate) moved: bool,
    #[serde(flatten)]
    state: SingletonState,
}

impl SingletonMove {
    /// Waits until a singleton that `board` held runs elsewhere, or is not going to.
    pub(crate) async fn wait(mut state: SingletonState, board: &str, session: &Session) -> Self {
        let started = Instant::now();
        loop {
            // After an error, the last known state remains.
            let all = fetch(session).await.unwrap_or_default();
            let latest =
                all.into_iter().find(|latest| latest.unit == state.unit && !latest.is_unknown);
            state = latest.unwrap_or(state);

            let runs_here = state.is_running && state.is_held_by(board);
            let moved = state.is_running && !runs_here;
            let timeout = if runs_here { REACTION_TIMEOUT } else { MOVE_TIMEOUT };
            if moved || (runs_here && must_stay(&state, board)) || started.elapsed() >= timeout {
                return SingletonMove { moved, state };
            }
            Timer::after(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn describe(&self, board: &str) -> String {
        let name = self.state.keys().name();
        let outcome = if self.moved {
            format!("now runs on {}", self.state.holder.as_deref().unwrap_or("another board"))
        } else if !self.state.is_running {
            "runs on no board yet. See `solder status`".to_owned()
        } else if must_stay(&self.state, board) {
            format!(
                "still runs on {board}, because no other board can take over. It moves as soon as \
                 another board can"
            )
        } else {
            format!(
                "still runs on {board}. To move it, run `sudo systemctl restart \
                 solder-singleton@{name}` there"
            )
        };
        format!("the singleton {name} {outcome}")
    }
}

/// Explains the drain of `board` if it is a standby, because nothing moves then.
pub(crate) fn describe_standby(state: &SingletonState, board: &str) -> Option<String> {
    let holder = state.holder.as_deref()?;
    if holder == board || !state.boards.contains_key(board) {
        return None;
    }

    Some(format!(
        "the singleton {} stays on {holder}. {board} is a standby, and now takes over only if no \
         other board can",
        state.keys().name()
    ))
}

fn must_stay(state: &SingletonState, board: &str) -> bool {
    state.drained.contains(board) && !state.is_moving
}

/// Deletes what the cluster remembers of a singleton that no board holds. Returns the text to
/// print, and whether anything has changed.
pub(crate) async fn forget(
    singleton: &SingletonState,
    server: &LocalBoard<'_>,
    session: &Session,
) -> CliResult<(String, bool)> {
    let keys = singleton.keys();
    let name = keys.name();
    if singleton.holder.is_some() {
        let text = format!(
            "Nothing was changed: {name} is an active singleton. Run `sudo systemctl disable --now \
             solder-singleton@{name}` on each board"
        );
        return Ok((text, false));
    }

    if let Some(InstanceId { service, id }) = keys.instance() {
        let id = percent_encode(&id, &[]);
        for board in singleton.drained.iter().map(|board| percent_encode(board, &[])) {
            let path = format!("/services/{service}/undrain?board={board}&id={id}");
            server.send("PUT", &path, "").await?;
        }
    }

    let KeyRange { key, range_end } = keys.boards();
    let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
    session.client.delete_range(&request).await?;
    Ok((format!("removed the singleton {name}. It returns if a board starts it again"), true))
}
