//! Bootstraps a board without data by asking the boards in --initial-cluster for their member
//! lists. `solder_node::startup` decides what to do with the responses. The procedure depends on
//! --initial-cluster-state:
//!
//! ```text
//!   new        ask once; a response may forbid founding; if no board responds, this is a first start
//!   existing   retry until a response identifies this board's member, the members reject it, or time runs out
//! ```

use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use solder_base::input::UrlError;
use solder_base::logging::RateLimit;
use solder_base::signal::join_all;
use solder_node::board::{self, Bootstrap, Options};
use solder_node::peer::{ExchangeError, MemberList, MemberListClient, PeerUrl, Tls};
use solder_node::startup::{check_founding, find_own_member};

use super::error::{MemberListError, ServeError};
use super::waiting::WaitingServer;
use crate::config::Settings;

/// The timeout per request. A TLS handshake takes a small board half a second, and the peer may
/// still be starting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The time between two rounds.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long to retry while no member responds. After a power cut, boards come back at different
/// times.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);

/// How long to retry after a rejection. The member may not have learned yet that this board was
/// added.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// How often to log that this board is still waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Determines how the member starts, and blocks while it asks other boards. A board with data keeps
/// `options.start`.
pub(super) fn start_mode(
    settings: &Settings,
    options: &Options,
    waiting: &WaitingServer<'_>,
) -> Result<Bootstrap, ServeError> {
    if board::has_data(&settings.data_dir) {
        return Ok(options.start.clone());
    }
    let others = other_boards(settings)?;
    if others.is_empty() && settings.cluster.joins_existing {
        return Err(ServeError::NoOtherMember);
    }
    if !others.is_empty() {
        let client = MemberListClient::new(
            settings.peers.peer_tls.clone().map(Tls::Files),
            SystemTime::now,
        )?;
        // Asks all other boards concurrently. Returns a member list or an error for each.
        let poll_all =
            async || join_all(others.iter().map(|urls| client.fetch(urls, REQUEST_TIMEOUT))).await;
        if settings.cluster.joins_existing {
            return waiting.serve_during(Box::pin(join(poll_all, settings, options, waiting)));
        }
        check_may_found(options, async_io::block_on(poll_all()))?;
    }
    Ok(options.start.clone())
}

/// Returns the peer URLs of each other board in --initial-cluster.
fn other_boards(settings: &Settings) -> Result<Vec<Vec<PeerUrl>>, UrlError> {
    let other_boards =
        settings.peers.initial_cluster.iter().filter(|(name, _)| **name != settings.name);
    other_boards.map(|(_, urls)| urls.iter().map(|url| PeerUrl::parse(url)).collect()).collect()
}

/// Fails if a response shows that this board must not found the cluster.
fn check_may_found(
    options: &Options,
    responses: Vec<Result<MemberList, ExchangeError>>,
) -> Result<(), ServeError> {
    for response in responses {
        match response {
            Ok(list) => check_founding(options, &list)?,
            Err(error) => log::debug!("a member did not respond before the first start: {error}"),
        }
    }
    Ok(())
}

/// Polls the other boards until one of them lists this board as a member.
async fn join(
    poll_all: impl AsyncFn() -> Vec<Result<MemberList, ExchangeError>>,
    settings: &Settings,
    options: &Options,
    waiting: &WaitingServer<'_>,
) -> Result<Bootstrap, ServeError> {
    let started_at = Instant::now();
    let mut rejected_at = None;
    let mut log_limit = RateLimit::every(LOG_INTERVAL);

    loop {
        let mut errors = Vec::new();
        let mut rejection = None;
        for response in poll_all().await {
            // The outer result says whether the board responded. The inner result says whether its
            // list admits this board, and `None` means that the responding member has no list yet.
            match response
                .map(|list| find_own_member(options, &settings.peers.initial_cluster, &list))
            {
                Ok(Ok(Some(start_mode))) => return Ok(start_mode),
                Ok(Ok(None)) => errors.push(MemberListError::NotReceived),
                Ok(Err(error)) => rejection = Some(error),
                Err(error) => errors.push(MemberListError::Request(error)),
            }
        }

        let reason = MemberListError::join(&errors);
        waiting.set_reason(&reason);

        if let Some(error) = rejection {
            if rejected_at.get_or_insert_with(Instant::now).elapsed() >= REJECTION_TIMEOUT {
                return Err(ServeError::Bootstrap(error));
            }
        } else if started_at.elapsed() >= JOIN_TIMEOUT {
            return Err(ServeError::NoMemberList(errors));
        } else if log_limit.try_acquire(Instant::now()).is_some() {
            log::warn!("waiting for a member of the cluster to send the list of members: {reason}");
        }
        Timer::after(RETRY_DELAY).await;
    }
}
