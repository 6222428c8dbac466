//! Bootstraps a board without data by asking the boards in --initial-cluster for their member
//! lists. `solder_datadir::offline` decides what to do with the responses. The procedure depends on
//! --initial-cluster-state:
//!
//! - `new`: ask once. A response may forbid founding the cluster. If no board responds, this is a
//!   first start. If the boards still run a cluster with another token, wait for them to stop.
//! - `existing`: retry until a response identifies this board's member, the members reject this
//!   board, or time runs out.
//!
//! With --discovery-token, the list of a new cluster comes from etcd's v3 discovery.

use std::time::{Duration, Instant, SystemTime};

use async_io::Timer;
use solder_base::input::UrlError;
use solder_base::logging::RateLimit;
use solder_base::signal::join_all;
use solder_config::Settings;
use solder_datadir::board::{self, Bootstrap, InitialCluster, Options};
use solder_datadir::offline::{
    check_founding, differs_only_in_token, find_own_member, initial_identity,
};
use solder_join::V3Discovery;
use solder_peer::{ExchangeError, MemberList, MemberListClient, PeerUrl};

use super::error::{MemberListError, ServeError};
use super::waiting::WaitingServer;

/// The time between two rounds.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long to retry while no member responds. After a power cut, boards come back at different
/// times.
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);

/// How long to retry after a rejection. The member may not have learned yet that this board was
/// added.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long to wait for the cluster that this board's cluster replaces. The wait is limited,
/// because the different token may also be a mistake.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(180);

/// How often to log that this board is still waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Determines how the member starts, and blocks while it asks other boards. A board with data keeps
/// `options.start`. While the board waits to join, `waiting` responds to its clients.
pub(super) fn start_mode(
    settings: &Settings,
    options: &Options,
    waiting: &WaitingServer<'_>,
) -> Result<Bootstrap, ServeError> {
    if board::has_data(&settings.data_dir) {
        return Ok(options.start.clone());
    }

    match &settings.cluster.v3_discovery {
        Some(discovery) if !settings.cluster.joins_existing => {
            let members = discover(discovery, options, waiting)?;
            let options = Options { start: Bootstrap::from_members(&members), ..options.clone() };
            consult(&members, settings, &options, waiting)
        }
        _ => consult(&settings.peers.initial_cluster, settings, options, waiting),
    }
}

fn discover(
    discovery: &V3Discovery,
    options: &Options,
    waiting: &WaitingServer<'_>,
) -> Result<InitialCluster, ServeError> {
    let id = initial_identity(options).member;
    let on_wait = |reason: &str| waiting.set_reason(reason);
    let finding = discovery.find_members(id, &options.name, &options.peer_urls, &on_wait);
    let members = waiting.serve_during(Box::pin(finding))?;

    log::info!("discovered the members {members:?}");
    Ok(members)
}

/// Asks the other boards in `members`.
fn consult(
    members: &InitialCluster,
    settings: &Settings,
    options: &Options,
    waiting: &WaitingServer<'_>,
) -> Result<Bootstrap, ServeError> {
    let urls = other_board_urls(members, &settings.name)?;
    if urls.is_empty() {
        if settings.cluster.joins_existing {
            return Err(ServeError::NoOtherMember);
        }
        return Ok(options.start.clone());
    }

    let tls = settings.peers.peer_tls.clone();
    let client = MemberListClient::new(tls, SystemTime::now)?;
    let others = OtherBoards { client, urls, timeout: options.timing.calls().query };
    if settings.cluster.joins_existing {
        let joining = Box::pin(join(&others, settings, options, waiting));
        return waiting.serve_during(joining);
    }

    let mut responses = async_io::block_on(others.fetch_member_lists());
    if is_old_cluster_running(options, &responses) {
        responses = waiting.serve_during(Box::pin(wait_for_old_cluster(&others, options, waiting)));
    }
    check_may_found(options, responses)?;
    Ok(options.start.clone())
}

/// The boards in --initial-cluster, except this board.
struct OtherBoards {
    client: MemberListClient,
    /// The peer URLs of each board.
    urls: Vec<Vec<PeerUrl>>,
    timeout: Duration,
}

impl OtherBoards {
    /// Asks all boards concurrently. Returns a member list or an error for each.
    async fn fetch_member_lists(&self) -> Vec<Result<MemberList, ExchangeError>> {
        join_all(self.urls.iter().map(|urls| self.client.fetch(urls, self.timeout))).await
    }
}

fn other_board_urls(
    members: &InitialCluster,
    own_name: &str,
) -> Result<Vec<Vec<PeerUrl>>, UrlError> {
    let mut boards = Vec::new();
    for (name, urls) in members {
        if name != own_name {
            let parsed = urls.iter().map(|url| PeerUrl::parse(url)).collect::<Result<_, _>>()?;
            boards.push(parsed);
        }
    }
    Ok(boards)
}

/// Fails if a response shows that this board must not found the cluster: the responder is in
/// another cluster, does not list this board, or knows that this board has already served.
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

fn is_old_cluster_running(
    options: &Options,
    responses: &[Result<MemberList, ExchangeError>],
) -> bool {
    responses.iter().flatten().any(|list| differs_only_in_token(options, list))
}

/// Polls the other boards until their cluster has stopped or time runs out. Returns the last
/// responses.
async fn wait_for_old_cluster(
    others: &OtherBoards,
    options: &Options,
    waiting: &WaitingServer<'_>,
) -> Vec<Result<MemberList, ExchangeError>> {
    let reason = "cluster ID mismatch: other members run with another --initial-cluster-token. \
                  To replace their cluster, stop them. Otherwise, correct this board's token";
    log::warn!("waiting to create the cluster: {reason}");
    waiting.set_reason(reason);

    let deadline = Instant::now() + REPLACEMENT_TIMEOUT;
    loop {
        Timer::after(RETRY_DELAY).await;
        let responses = others.fetch_member_lists().await;
        if !is_old_cluster_running(options, &responses) || Instant::now() >= deadline {
            return responses;
        }
    }
}

/// Polls the other boards until one of them lists this board as a member.
async fn join(
    others: &OtherBoards,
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
        for response in others.fetch_member_lists().await {
            match response {
                Ok(list) => {
                    match find_own_member(options, &settings.peers.initial_cluster, &list) {
                        Ok(Some(start_mode)) => return Ok(start_mode),
                        Ok(None) => errors.push(MemberListError::NotReceived),
                        Err(error) => rejection = Some(error),
                    }
                }
                Err(error) => errors.push(MemberListError::Request(error)),
            }
        }

        let reason = MemberListError::join(&errors);
        waiting.set_reason(&reason);

        if let Some(error) = rejection {
            let first_rejected_at = rejected_at.get_or_insert_with(Instant::now);
            if first_rejected_at.elapsed() >= REJECTION_TIMEOUT {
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
