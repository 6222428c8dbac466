//! Restarts the service for `solder join`, and polls the server until it has joined the cluster or cannot join.

use solder_client::{
    client::{Client, ClientError},
    rpc::{Condition, MemberListResponse, conditions},
};
use solder_node::join::Way;
use solder_server::config::Settings;

use crate::support::{
    failure::lacks_login,
    unit::{
        Unit,
        waiting::{self, Answer},
    },
};

/// The board is a member.
pub(super) struct Joined {
    /// The success message.
    pub(super) said: String,
    /// Set if `--replace` failed: why this board did not replace that member.
    pub(super) not_replaced: Option<String>,
}

/// Why the board cannot join the cluster that the URL names.
pub(super) struct Refused {
    pub(super) why: String,
    /// The board's existing data is the obstacle. It could join without that data.
    pub(super) has_data: bool,
}

/// Prefixes of the messages that mean the board has data of another cluster. `REMOVED` has substrings of the messages
/// that mean it has data from a former membership.
const OF_DATA: [&str; 2] = ["--discovery is ignored", "this board's data is of another cluster"];
const REMOVED: [&str; 2] = ["was removed from the cluster", "has already been bootstrapped"];

/// Restarts the service and waits until the board is a member.
///
/// Keeps waiting while the server retries. Fails if the board can never join, or if the service fails or does not
/// respond. `had_data` means that the board may be a member of another cluster.
pub(super) fn restart_and_wait(unit: &Unit, settings: &Settings, had_data: bool) -> Result<Joined, Refused> {
    let restart = unit.restart()?;
    let client = waiting::client(settings)?;
    let mut is_first = true;
    let tell = |why: &str| {
        if std::mem::take(&mut is_first) {
            errln!("The board goes on by itself if this command is ended.");
        }
        errln!("{why}");
    };
    Ok(waiting::until(unit, &restart, async || ask(&client, settings, had_data).await, tell)?)
}

impl From<String> for Refused {
    fn from(why: String) -> Refused {
        let has_data = OF_DATA.iter().any(|start| why.starts_with(start))
            || REMOVED.iter().any(|part| why.contains(part));
        Refused { why, has_data }
    }
}

async fn ask(client: &Client, settings: &Settings, had_data: bool) -> Result<Answer<Joined>, ClientError> {
    let status = match client.status().await {
        // Authentication is enabled in the cluster's data, so this error shows that the board has that data.
        Err(error) if lacks_login(&error) => {
            let said =
                "This board is a member of the cluster. `solder --user NAME member list` shows all of them";
            return Ok(Answer::Done(Joined { said: said.to_owned(), not_replaced: None }));
        }
        status => status?,
    };
    let conditions = client.conditions().await?;
    let find = |code| conditions.iter().find(|condition| condition.is(code));
    if let Some(ignored) = find(conditions::DISCOVERY_IGNORED) {
        return Ok(Answer::Refused(ignored.to_string()));
    }
    if find(conditions::CLUSTER_REPLACED).is_some() {
        return Ok(Answer::Refused(format!("{}, which was replaced by a recovery", OF_DATA[1])));
    }
    if let Some(forming) = find(conditions::FORMING) {
        let said = format!("This board has begun the cluster. It is {forming}");
        return Ok(Answer::Done(Joined { said, not_replaced: None }));
    }
    let (list, is_own_view) = client.members().await?;
    if had_data
        && !is_own_view
        && let Some(why) = other_cluster(client, settings).await?
    {
        return Ok(Answer::Refused(why));
    }
    let own_id = status.header.map_or(0, |header| header.member_id);
    Ok(if is_own_view {
        // The text must not change with time, because each new text is printed.
        let fresh = if had_data {
            ". If this board's cluster was recovered or restored, run `sudo solder join --fresh`"
        } else {
            ""
        };
        Answer::NotYet(format!("waiting for a leader; `solder status` shows why{fresh}"))
    } else {
        Answer::Done(joined(&list, own_id, settings.replaces.as_deref(), find(conditions::NOT_REPLACED)))
    })
}

/// Returns an error message if the board's current cluster does not know the invitation. A cluster restored from a
/// backup can have the same CA as the original, and then only the invitation tells the two apart.
async fn other_cluster(client: &Client, settings: &Settings) -> Result<Option<String>, ClientError> {
    let Some(url) = settings.discovery.as_ref().filter(|url| matches!(url.way, Way::Members { .. })) else {
        return Ok(None);
    };
    let is_known = client.invites().await?.invites.iter().any(|invite| invite.id == url.token);
    Ok((!is_known).then(|| {
        format!(
            "{}, or the URL is no longer valid: the cluster in which this board is a member does not know the URL",
            OF_DATA[1]
        )
    }))
}

fn joined(
    list: &MemberListResponse,
    own_id: u64,
    replaces: Option<&str>,
    not_replaced: Option<&Condition>,
) -> Joined {
    let own = list.members.iter().find(|member| member.id == own_id).map(|member| &*member.name);
    let mut names: Vec<&str> = list.members.iter().map(|member| &*member.name).collect();
    names.sort_unstable();
    let said = format!("{} is a member of the cluster: {}", own.unwrap_or("This board"), names.join(", "));
    let Some(name) = replaces else { return Joined { said, not_replaced: None } };
    if own == Some(name) {
        let free = not_replaced.map(|condition| format!("\n{condition}"));
        return Joined { said: said + &free.unwrap_or_default(), not_replaced: None };
    }
    let why = not_replaced.map(Condition::to_string).unwrap_or_else(|| {
        format!(
            "{name} is not replaced: this board was a member before. If {name} is gone for good, run `solder member remove {name}`, and \
             set `name = \"{name}\"` for this board"
        )
    });
    Joined { said, not_replaced: Some(why) }
}
