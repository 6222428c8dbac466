//! `watch --now`: handles the current keys first, and then each change.
//!
//! To *handle* a change is to print it and pass it to the user's command (the *hook*), if any. The
//! client's `Follower` finds the changes, also after a compaction or a restore.

use solder_client::client::ClientError;
use solder_client::internal::{FollowStep, Follower};
use solder_client::rpc::WatchCreateRequest;

use super::hook::Hook;
use super::{canceled_error, handle};
use crate::{CliResult, Session};

/// Runs forever, or until the first change if `once` is set.
pub(super) async fn run(
    request: WatchCreateRequest,
    mut hook: Hook,
    once: bool,
    session: &Session,
) -> CliResult {
    let mut follower =
        Follower::new(&session.client, request).on_disconnect(warn_disconnected).local_first();

    loop {
        // Delayed commands and retries wait until all current keys are handled.
        let step = if follower.is_watching() {
            hook.run_until(async || follower.next().await).await??
        } else {
            follower.next().await?
        };

        match step {
            FollowStep::Read(response) => handle(&response, &mut hook, session).await?,
            FollowStep::Synced => {}
            FollowStep::Watched(mut response) => {
                if once {
                    response.events.truncate(1);
                }
                handle(&response, &mut hook, session).await?;

                if response.canceled && response.compact_revision > 0 {
                    errln!("{CONTINUING}");
                } else if response.canceled {
                    return Err(canceled_error(&response));
                } else if once && !response.events.is_empty() {
                    return hook.finish().await;
                }
            }
            FollowStep::HistoryChanged(error) => {
                errln!("{error}");
                errln!("{CONTINUING}");
            }
        }
    }
}

const CONTINUING: &str = "continuing with the current keys";

/// Printed once each time the connection is lost.
fn warn_disconnected(error: &ClientError) {
    errln!("{error}. Retrying until it succeeds");
}
