//! The retry loop that gets a member ID for a board without data. Joining through a discovery
//! service is in `discovery`.
//!
//! The join URL selects how each attempt finds members: through a discovery service, at the hosts
//! that the URL lists, or by mDNS. In the second case the board also tries the *callers*: hosts
//! that connect to its peer port, as members do if this board was a member and has lost its data.
//! If none of these hosts is a member, DHCP may have moved the members, so the board falls back to
//! mDNS.

use std::path::Path;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::input::format_elapsed;
use solder_base::logging::RateLimit;
use solder_base::types::{CallTimeouts, scaled_timeout};
use solder_datadir::board::{Bootstrap, Hardware, PeerNetwork, mdns_source_addresses};
use solder_peer::{JoinClient, PeerUrl, TlsIdentity};

use super::callers::CallerListener;
use super::discovery_client::DiscoveryClient;
use super::error::JoinFailure;
use super::origin::KeyOrigin;
use super::search::{Candidate, SearchErrors, SearchResult};
use super::url::{Discovery, JoinUrl};

/// The initial and the later retry delay. The first is short, so that boards that are powered on
/// together form a cluster quickly.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// How long `FIRST_RETRY_DELAY` applies.
const FAST_RETRY_PERIOD: Duration = Duration::from_secs(20);

/// How long to search by mDNS before giving up, if the URL's addresses belong to another cluster.
/// A member needs several seconds to announce a new address.
const MOVED_SEARCH_TIME: Duration = Duration::from_secs(20);

/// A board that wants to become a member.
pub struct JoinOptions<'a> {
    pub url: &'a JoinUrl,
    pub name: &'a str,
    /// The name is a default, so the cluster may change it.
    pub is_default_name: bool,
    pub network: &'a PeerNetwork,
    pub client_urls: &'a [String],
    pub hardware: &'a Hardware,
    /// The directory that holds the board's keys.
    pub key_dir: &'a Path,
    /// From this board's own settings, because it does not know the cluster's yet.
    pub timeouts: CallTimeouts,
    /// Called after each failed attempt with a description of what the board is waiting for.
    pub on_wait: &'a dyn Fn(&str),
}

/// The result of a successful join: what the new member needs to start.
pub struct JoinOutcome {
    pub name: String,
    pub peer_urls: Vec<String>,
    pub start: Bootstrap,
    /// Peer URLs of members at admission. The board knows no other member until one connects to it.
    pub hints: Vec<PeerUrl>,
}

/// Retries until this board has a member ID or hits a permanent error.
pub async fn join_cluster(
    options: JoinOptions<'_>,
    identity: &mut TlsIdentity,
) -> Result<JoinOutcome, JoinFailure> {
    let mut state = JoinState::new(&options)?;
    let started_at = state.started_at;
    let mut reminder = RateLimit::backing_off().not_before(started_at + RETRY_DELAY);

    loop {
        let (reason, message) = match state.attempt(identity).await? {
            AttemptResult::Done(outcome) => return Ok(outcome),
            AttemptResult::Retry(reason, message) => (reason, message),
        };

        (options.on_wait)(&message);
        let waited = started_at.elapsed();
        if reminder.try_acquire_for(reason, Instant::now()).is_some() {
            log::warn!("waiting to join the cluster{}: {message}", format_waited(waited));
        }

        let delay = if waited < FAST_RETRY_PERIOD { FIRST_RETRY_DELAY } else { RETRY_DELAY };
        Timer::after(delay).await;
    }
}

/// Formats the time waited for a log message. Returns an empty string during the first minute.
fn format_waited(waited: Duration) -> String {
    if waited.as_secs() < 60 {
        String::new()
    } else {
        format!(" ({} so far)", format_elapsed(waited))
    }
}

/// The state that is kept between join attempts.
pub(super) struct JoinState<'a> {
    pub(super) options: &'a JoinOptions<'a>,
    /// Set if the URL names a discovery service.
    pub(super) service: Option<DiscoveryClient<'a>>,
    pub(super) client: JoinClient,
    /// This board's record on disk of its registration with the discovery service.
    pub(super) origin: KeyOrigin,
    callers: CallerListener,
    pub(super) started_at: Instant,
}

/// The result of one attempt.
pub(super) enum AttemptResult {
    Done(JoinOutcome),
    /// The attempt must be retried. Holds what the board is waiting for, and an explanation for the
    /// user.
    Retry(WaitReason, String),
}

/// What the board is waiting for. It is the key by which warnings are rate-limited.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum WaitReason {
    Network,
    Service,
    /// Other boards have registered with this token but without this board's secret.
    ForeignRegistrations,
    Founder,
    Members,
}

/// Advice for the first board of a cluster, if it has lost its data and was given its own
/// invitation.
const ONLY_SELF_ADVICE: &str = "The URL lists only this board, which has no data. If the cluster \
    has other members, one usually connects within minutes. Otherwise, run `solder invite` on a \
    member and use that URL on this board";

pub(super) const NO_ADDRESS: &str = "this board has no network address yet";

impl<'a> JoinState<'a> {
    fn new(options: &'a JoinOptions<'a>) -> Result<JoinState<'a>, JoinFailure> {
        let service = match &options.url.discovery {
            Discovery::Service { hosts } => Some(DiscoveryClient::new(hosts, options.url)),
            _ => None,
        };
        let origin = KeyOrigin::open(options.key_dir, options.hardware)?;
        let callers = match options.url.discovery {
            Discovery::Members { .. } => CallerListener::bind(options.network),
            _ => CallerListener::default(),
        };

        let started_at = Instant::now();
        let client = JoinClient::new(options.timeouts)?;
        Ok(JoinState { options, service, client, origin, callers, started_at })
    }

    async fn attempt(&mut self, identity: &mut TlsIdentity) -> Result<AttemptResult, JoinFailure> {
        match &self.options.url.discovery {
            Discovery::Service { .. } => self.join_by_discovery(identity).await,
            Discovery::Members { hosts, .. } => self.join_by_hosts(hosts, identity).await,
            Discovery::Mdns { .. } => self.join_by_mdns(identity).await,
            Discovery::AnnounceOnly => Err(JoinFailure::NoCluster),
        }
    }

    /// Tries the hosts of an invite URL, and the callers.
    async fn join_by_hosts(
        &mut self,
        hosts: &[PeerUrl],
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let others = hosts.iter().filter(|url| !self.callers.is_own(url)).cloned();
        let mut candidates: Vec<Candidate> = others.map(Candidate::given).collect();
        candidates.extend(self.callers.candidates());
        let advice = if candidates.is_empty() {
            ONLY_SELF_ADVICE
        } else {
            "Check that the cluster's boards are running and on this network"
        };

        // DHCP cannot have changed a loopback address.
        let result = if hosts.iter().all(PeerUrl::is_loopback) {
            self.join_candidates(candidates, identity).await?
        } else {
            self.join_listed_or_moved(candidates, identity).await?
        };

        let AttemptResult::Retry(reason, message) = result else { return Ok(result) };
        Ok(AttemptResult::Retry(reason, format!("{message}. {advice}")))
    }

    /// Tries the listed candidates. If none of them is a member of the URL's cluster, DHCP may have
    /// moved the members, so tries the *nearby* hosts: those that respond to mDNS.
    async fn join_listed_or_moved(
        &self,
        listed: Vec<Candidate>,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let listed_errors = match self.search(listed, identity).await? {
            SearchResult::Admitted(outcome) => return Ok(AttemptResult::Done(outcome)),
            SearchResult::NotAdmitted(errors) if errors.has_reached_cluster() => {
                return errors.into_attempt();
            }
            SearchResult::NotAdmitted(errors) => errors,
        };

        let nearby_errors = match self.search(nearby().await, identity).await? {
            SearchResult::Admitted(outcome) => return Ok(AttemptResult::Done(outcome)),
            SearchResult::NotAdmitted(errors) => errors,
        };
        // The cluster has moved, and has not admitted this board yet. Report its reason.
        if nearby_errors.has_reached_cluster() {
            let SearchErrors { rejection, transient, .. } = nearby_errors;
            let message = rejection.unwrap_or_else(|| transient.join("; "));
            return Ok(AttemptResult::Retry(WaitReason::Members, message));
        }

        // The cluster was not found. Any nearby hosts belong to other clusters, so report only the
        // errors of the listed hosts. Delay a fatal error while a moved member may still announce
        // its new address.
        let may_still_appear = self.started_at.elapsed() < scaled_timeout(MOVED_SEARCH_TIME);
        match listed_errors.into_attempt() {
            Err(error) if may_still_appear => {
                Ok(AttemptResult::Retry(WaitReason::Members, error.to_string()))
            }
            result => result,
        }
    }

    async fn join_by_mdns(&self, identity: &mut TlsIdentity) -> Result<AttemptResult, JoinFailure> {
        let sources = mdns_source_addresses();
        if sources.is_empty() {
            return Ok(AttemptResult::Retry(WaitReason::Network, NO_ADDRESS.into()));
        }

        let found = match solder_mdns::browse(&sources).await {
            Ok(found) => found,
            Err(error) => {
                let message = format!("cannot search the local network by mDNS: {error}");
                return Ok(AttemptResult::Retry(WaitReason::Network, message));
            }
        };
        if found.is_empty() {
            let message = "no member on this network responds to mDNS queries";
            return Ok(AttemptResult::Retry(WaitReason::Members, message.into()));
        }

        // Any host can claim by mDNS to be a member.
        let candidates = found.into_iter().map(PeerUrl::from_address).map(Candidate::guessed);
        self.join_candidates(candidates.collect(), identity).await
    }

    /// Asks the candidates to admit this board.
    async fn join_candidates(
        &self,
        candidates: Vec<Candidate>,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        match self.search(candidates, identity).await? {
            SearchResult::Admitted(outcome) => Ok(AttemptResult::Done(outcome)),
            SearchResult::NotAdmitted(errors) => errors.into_attempt(),
        }
    }
}

/// Returns the hosts on this board's networks that claim by mDNS to be members.
pub(super) async fn nearby() -> Vec<Candidate> {
    let found = solder_mdns::browse(&mdns_source_addresses()).await.unwrap_or_else(|error| {
        log::debug!("cannot search the local network by mDNS: {error}");
        Vec::new()
    });
    found.into_iter().map(PeerUrl::from_address).map(Candidate::guessed).collect()
}

impl SearchErrors {
    /// Decides whether a failed search is worth another attempt. A *trust error* means that a host
    /// whose URL was given, not guessed, was reached but the join protocol failed with it.
    pub(super) fn into_attempt(self) -> Result<AttemptResult, JoinFailure> {
        // A trust error is fatal only if no other candidate could still admit this board.
        let no_other_errors = self.transient.is_empty() && self.untrusted_guesses.is_empty();
        if no_other_errors && let Some(error) = self.trust_error {
            return Err(JoinFailure::Untrusted(error));
        }

        let mut message = self.summary();
        if message.is_empty() {
            message = "no member's address is known yet".to_owned();
        }
        Ok(AttemptResult::Retry(WaitReason::Members, message))
    }
}
