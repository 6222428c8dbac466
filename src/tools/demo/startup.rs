//! The requests that form the demo's cluster, and that wait until it is ready.

use std::time::{Duration, Instant};

use async_io::Timer;
use solder_cli_base::CliResult;
use solder_cli_base::error::needs_login;
use solder_client::rpc::InviteRequest;

use super::FAILOVER_MEMBERS_MIN;
use super::web_ui::client;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Longer than a new member needs to elect itself, or to become a voter.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a discovery URL from the member at `url`. It never expires, because a demo's directory
/// may be used again much later.
pub(super) async fn invite(url: String) -> CliResult<String> {
    wait_until_serving(&url).await;

    let founder = client([url].into_iter());
    let request = InviteRequest { ttl: 0, uses: 0, replica: false };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match founder.invite(&request).await {
            Ok(response) => return Ok(response.url),
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            Err(_) => Timer::after(POLL_INTERVAL).await,
        };
    }
}

/// Waits until the members at `urls` serve clients. If they have just joined, also waits until the
/// cluster can survive a failure, because the demo invites the user to cause one.
pub(super) async fn wait_until_ready(urls: Vec<String>, is_forming: bool) {
    for url in &urls {
        wait_until_serving(url).await;
    }

    if is_forming && urls.len() >= FAILOVER_MEMBERS_MIN {
        let deadline = Instant::now() + TIMEOUT;
        for url in &urls {
            wait_for_voters(url, deadline).await;
        }
    }
}

/// Waits until the member responds, if only to ask for a login.
async fn wait_until_serving(url: &str) {
    let member = client([url.to_owned()].into_iter());
    while member.status().await.is_err_and(|error| !needs_login(&error)) {
        Timer::after(POLL_INTERVAL).await;
    }
}

/// Waits until the member knows enough voters for a failover.
async fn wait_for_voters(url: &str, deadline: Instant) {
    let member = client([url.to_owned()].into_iter());
    while Instant::now() < deadline {
        if let Ok(list) = member.known_members().await {
            let voters = list.members.iter().filter(|member| !member.is_learner);
            if voters.count() >= FAILOVER_MEMBERS_MIN {
                return;
            }
        }
        Timer::after(POLL_INTERVAL).await;
    }
}
