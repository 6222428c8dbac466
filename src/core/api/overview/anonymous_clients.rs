//! Finds the clients that send no credential, and so stop working when authentication is enabled.
//! `solder auth enable` gets them from `/page/anonymous-clients`.
//!
//! Each board knows the long-running commands on its own machine (see [`RunningCommand`]), and the
//! addresses of the other machines that it has served.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use solder_auth::{Need, RunningCommand, UNIT_SCHEME};
use solder_base::blocking::unblock;
use solder_base::signal::join_all;
use solder_base::system::is_own_address;
use solder_http::{Exchange, Requester};

use crate::Api;
use crate::auth::{Caller, authorization};
use crate::board_calls::{self, ANONYMOUS_CLIENTS};
use crate::codec::HandlerResult;
use crate::codec::text::send_json;
use crate::routes::{Credentials, Route};
use crate::status::TaskFailure;

/// Keeps a board's commands, and its remote machines, to what fits on a screen.
const LISTED_MAX: usize = 20;

/// How long to wait for another board. It is within a command's default timeout.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The anonymous clients of one board. Boards of different versions exchange this.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AnonymousClients {
    pub board: String,
    /// Why the board could not be asked. Its lists are then empty.
    pub error: Option<String>,
    /// See [`RunningCommand::description`].
    pub commands: Vec<String>,
    /// The other machines that have sent a request without a credential since the server started.
    pub machines: Vec<IpAddr>,
}

#[derive(Default)]
pub(crate) struct AnonymousMachines(RefCell<BTreeSet<IpAddr>>);

impl AnonymousMachines {
    /// Call this for each request of a trusted client.
    pub(crate) fn record(&self, route: &Route, requester: &Requester<'_>) {
        // These routes need no credential in either mode.
        let is_open = route.is_discovery_route()
            || route.credentials() == Credentials::None
            || matches!(route, Route::Redirect(_) | Route::V2Keys | Route::NotFound);
        if requester.peer().is_loopback() || is_open {
            return;
        }

        let has_credential = authorization(requester)
            .is_some_and(|header| !header.starts_with(UNIT_SCHEME.as_bytes()));
        let mut machines = self.0.borrow_mut();
        if !has_credential && machines.len() < LISTED_MAX {
            machines.insert(requester.peer());
        }
    }
}

/// Sends the anonymous clients of all boards.
pub(crate) async fn send_all(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    api.require(caller, Need::Admin).await?;

    let linearizable = false;
    let members = api.member.membership().list(linearizable).await?;
    // A member without a name has never started.
    let others = members.iter().filter(|info| info.id != api.member.id() && !info.name.is_empty());

    let mut boards = join_all(others.map(async |info| {
        let response =
            board_calls::send(&api.member, info.id, ANONYMOUS_CLIENTS, (), TIMEOUT).await;
        let parsed = response.and_then(|json| Ok(serde_json::from_value(json)?));
        parsed.unwrap_or_else(|error| AnonymousClients {
            board: info.name.clone(),
            error: Some(error.to_string()),
            ..AnonymousClients::default()
        })
    }))
    .await;
    boards.insert(0, on_this_board(api).await);

    send_json(exchange, json!(boards)).await
}

pub(crate) async fn on_this_board(api: &Api) -> AnonymousClients {
    let mut machines = Vec::from_iter(api.anonymous_machines.0.borrow().iter().copied());
    machines.retain(|address| !is_own_address(*address));

    let commands = describe_anonymous(running_commands(api).await).collect();
    AnonymousClients { board: api.member.name(), error: None, commands, machines }
}

/// Returns the commands on this board that authentication locks out. They cannot report that to the
/// cluster themselves.
pub(crate) async fn locked_out_commands(api: &Api) -> Vec<TaskFailure> {
    if !api.member.auth().users().is_enabled {
        return Vec::new();
    }

    let failure = |task: String| {
        let reason = format!(
            "`solder {task}` has no credential, and authentication is enabled. Restart it with \
             --user or SOLDER_USER"
        );
        TaskFailure { host: api.member.name(), task, reason }
    };
    describe_anonymous(running_commands(api).await).map(failure).collect()
}

async fn running_commands(api: &Api) -> Vec<RunningCommand> {
    let listening = api.options.client_addresses.clone();
    unblock(move || RunningCommand::find(&listening)).await
}

fn describe_anonymous(commands: Vec<RunningCommand>) -> impl Iterator<Item = String> {
    let anonymous = commands.into_iter().filter(|command| !command.has_credential);
    anonymous.map(|command| command.description).take(LISTED_MAX)
}
