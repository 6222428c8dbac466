//! Restarts the service for `solder join`, and polls the server until it has joined the cluster or
//! cannot join.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use solder_cli_base::error::needs_login;
use solder_cli_base::systemd::Unit;
use solder_cli_base::systemd::poll::{self, PollResult};
use solder_cli_base::{CliError, errln};
use solder_client::client::{Client, ClientError};
use solder_client::rpc::{Condition, conditions};
use solder_config::Settings;

use super::error::JoinError;
use super::url_cluster::{ClusterQuery, UrlCluster};

/// The board is a member, or is ready to become one.
pub struct Joined {
    /// The success message.
    pub message: String,
    /// The board waits for its next start, or has started a cluster that waits for more boards.
    pub is_pending: bool,
    /// Set if `--replace` failed: why this board did not replace that member.
    pub replace_error: Option<CliError>,
}

impl Joined {
    fn new(message: String) -> Joined {
        Joined { message, is_pending: false, replace_error: None }
    }

    pub(super) fn forming(forming: &Condition) -> Joined {
        Joined::pending(format!("This board has started a new cluster, which is {forming}"))
    }

    /// The result for a stopped server. `is_static`: the board has no invite URL.
    pub fn at_next_start(is_static: bool) -> Joined {
        let message = if is_static {
            "This board is stopped, and ready to be added to a static member list:\n  \
             1. On a member, run `solder member remove NAME` if the board is still listed\n  \
             2. There, run `solder member add NAME --peer-urls URL --learner`\n  \
             3. Here, start Solder with the printed settings\n  \
             4. On a member, run `solder member promote NAME`"
        } else {
            "This board joins the cluster when its server starts"
        };
        Joined::pending(message.to_owned())
    }

    fn pending(message: String) -> Joined {
        Joined { is_pending: true, ..Joined::new(message) }
    }

    /// `members` maps IDs to names. `replaces` is the name from `--replace`. The replacement has
    /// succeeded if this board now has that name. `not_replaced` is the server's explanation, if it
    /// has any.
    pub(super) fn member(
        members: &BTreeMap<u64, String>,
        own_id: u64,
        replaces: Option<&str>,
        not_replaced: Option<&Condition>,
    ) -> Joined {
        let own_name = members.get(&own_id).map(String::as_str);
        let mut names: Vec<&str> = members.values().map(String::as_str).collect();
        names.sort();
        // A replaced member may stay in the list for a while, under the same name.
        names.dedup_by(|left, right| left == right && Some(*left) == replaces);
        let message = format!(
            "{} is a member of the cluster: {}",
            own_name.unwrap_or("This board"),
            names.join(", ")
        );

        let Some(name) = replaces else { return Joined::new(message) };
        if own_name == Some(name) {
            let note = not_replaced.map(|condition| format!("\n{condition}"));
            return Joined::new(message + &note.unwrap_or_default());
        }

        let reason = not_replaced.map(Condition::to_string).unwrap_or_else(|| {
            format!(
                "{name} was not replaced, because this board was already a member. If {name} is \
                 permanently lost, run `solder member remove {name}` and set `name = \"{name}\"` \
                 for this board"
            )
        });
        Joined { replace_error: Some(CliError::other(reason)), ..Joined::new(message) }
    }
}

/// A normal join has no leader for a moment. Advice to discard the board's data must not appear
/// that early.
const FRESH_ADVICE_DELAY: Duration = Duration::from_secs(15);

/// Restarts the service and waits until the board is a member.
///
/// Keeps waiting while the server retries. Fails if the board can never join, or if the service
/// fails or does not respond. `had_data` means that the board may be a member of another cluster.
pub(super) fn restart_and_wait(
    unit: &Unit,
    settings: &Settings,
    had_data: bool,
) -> Result<Joined, JoinError> {
    let restart = unit.restart().map_err(CliError::from)?;
    let client = poll::client(settings)?;

    let mut is_first = true;
    let report = |reason: &str| {
        if std::mem::take(&mut is_first) {
            errln!("If you stop this command, the board keeps trying to join.");
        }
        errln!("{reason}");
    };

    let started = Instant::now();
    let check = async || poll_status(&client, settings, had_data, started).await;
    // The cluster may be offline for any length of time, and Ctrl-C is safe here.
    let timeout = None;

    // `?` handles a failure of the service. What remains is the outcome from `poll_status`.
    async_io::block_on(poll::until(unit, &restart, timeout, check, report))?
}

/// Asks the local server how far the join has got. The server reports its problems as `conditions`.
///
/// The join has failed if the board's data belongs to another cluster. It is done if the board has
/// founded a cluster that waits for more boards, or if a leader confirms the member list. Otherwise
/// it is pending.
async fn poll_status(
    client: &Client,
    settings: &Settings,
    had_data: bool,
    started: Instant,
) -> Result<PollResult<Result<Joined, JoinError>>, ClientError> {
    let status = match client.status().await {
        // Authentication is enabled in a cluster's data, so the board has such data.
        Err(error) if needs_login(&error) => {
            // Without a certificate, the board has never joined by URL.
            let is_standalone = ClusterQuery::new(settings).is_none();
            if had_data && (is_standalone || is_in_other_cluster(settings).await) {
                return Ok(PollResult::Done(Err(JoinError::other_cluster())));
            }

            let message = "This board is a member of the cluster. To list the members, run \
                 `solder --user NAME member list`";
            let joined = Joined::new(message.to_owned());
            return Ok(PollResult::Done(Ok(joined)));
        }
        status => status?,
    };

    let conditions = client.conditions().await?;
    let find = |code| conditions.iter().find(|condition| condition.is(code));
    if let Some(ignored) = find(conditions::DISCOVERY_IGNORED) {
        let error =
            JoinError::DataConflict { reason: ignored.to_string(), reason_mentions_fresh: true };
        return Ok(PollResult::Done(Err(error)));
    }
    if find(conditions::CLUSTER_REPLACED).is_some() {
        let error = JoinError::foreign_data("which was replaced by a recovery");
        return Ok(PollResult::Done(Err(error)));
    }
    if let Some(forming) = find(conditions::FORMING) {
        return Ok(PollResult::Done(Ok(Joined::forming(forming))));
    }

    // A local view is a member list that no leader has confirmed.
    let (list, is_local_view) = client.members().await?;
    if is_local_view {
        // Each new text is printed, so the text must not include the elapsed time.
        let fresh = if had_data && started.elapsed() >= FRESH_ADVICE_DELAY {
            ". If this board's cluster was recovered or restored, run `sudo solder join --fresh`"
        } else {
            ""
        };
        let reason = format!("waiting for a leader. Run `solder status` for details{fresh}");
        return Ok(PollResult::Pending(reason));
    }

    if had_data && is_in_other_cluster(settings).await {
        return Ok(PollResult::Done(Err(JoinError::other_cluster())));
    }

    let own_id = status.header.map_or(0, |header| header.member_id);
    let not_replaced = find(conditions::NOT_REPLACED);
    let names = list.members.into_iter().map(|member| (member.id, member.name)).collect();
    let joined = Joined::member(&names, own_id, settings.cluster.replaces.as_deref(), not_replaced);
    Ok(PollResult::Done(Ok(joined)))
}

/// Whether the server runs in another cluster than the URL's. The server cannot notice that if both
/// clusters have the same CA.
async fn is_in_other_cluster(settings: &Settings) -> bool {
    let Some(url) = &settings.cluster.discovery else { return false };
    let Some(query) = ClusterQuery::new(settings) else { return false };
    let Some(own) = query.own_view().await else { return false };
    matches!(query.identify(url, &own.list).await, UrlCluster::Other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_a_replaced_name_once() {
        let members = (1..).zip(["shed", "hall", "shed"].map(str::to_owned)).collect();
        let joined = Joined::member(&members, 3, Some("shed"), None);
        assert_eq!(joined.message, "shed is a member of the cluster: hall, shed");
    }
}
