//! Joins through a *discovery service*: an HTTP server at which boards that do not know each other
//! register their addresses. The first board to register founds the cluster. The others ask the
//! registered boards to admit them.
//!
//! In the join URL, the *token* identifies the planned cluster, which has one *slot* for each
//! expected board. The *secret* authorizes a board. A *foreign* registration was made with the
//! token but without the secret. `self.origin` is this board's record on disk of its registration
//! and of the other boards. Throughout this file, a `JoinFailure` ends the join for good, and
//! `AttemptResult::Retry` leads to another attempt.
//!
//! A running cluster outlives the service and the registered addresses, so a board that finds no
//! member through the service also searches its own network by mDNS.

use std::time::Duration;

use solder_datadir::board::{Bootstrap, Formation, urls_for_name};
use solder_peer::{PeerUrl, TlsIdentity};

use super::decision::{JoinStep, RegisteredBoard, Registrations, next_step};
use super::discovery_client::DiscoveryError;
use super::error::JoinFailure;
use super::founder::FounderState;
use super::registration::RegistrationError;
use super::registration_id::registration_id;
use super::retry::{AttemptResult, JoinOutcome, JoinState, NO_ADDRESS, WaitReason, nearby};
use super::search::{Candidate, SearchResult};

/// How long a board asks only the registered boards. The founder is usually ready by then, and each
/// search by mDNS delays the next attempt.
const REGISTERED_ONLY_TIME: Duration = Duration::from_secs(5);

impl JoinState<'_> {
    /// Makes one attempt: registers this board, and then does what `next_step` decides.
    pub(super) async fn join_by_discovery(
        &mut self,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let url = self.options.url;
        let id = registration_id(url.secret.expose(), &url.token, &identity.key_hash());
        let has_certificate = identity.has_certificate();

        let registrations = match self.ensure_registered(&id, has_certificate).await {
            Ok(registrations) => registrations,
            Err(RegistrationError::Fatal(failure)) => return Err(failure),
            Err(RegistrationError::NoAddress) => {
                return Ok(AttemptResult::Retry(WaitReason::Network, NO_ADDRESS.into()));
            }
            Err(RegistrationError::Service { error, foreign_count }) => {
                return self.join_without_service(error, foreign_count, identity).await;
            }
        };

        match next_step(&registrations, &id, has_certificate) {
            JoinStep::FoundCluster(me) => match self.service().ttl_s().await {
                Ok(ttl_s) => self
                    .found_cluster(me, registrations.size, ttl_s, identity)
                    .map(AttemptResult::Done),
                Err(error) => self.join_without_service(error, 0, identity).await,
            },
            JoinStep::AlreadyFounded => Err(JoinFailure::AlreadyFounded),
            JoinStep::WaitForMore => {
                let message = explain_foreign(&registrations);
                Ok(AttemptResult::Retry(WaitReason::ForeignRegistrations, message))
            }
            JoinStep::Join(others) => self.join_registered(&registrations, others, identity).await,
            JoinStep::Register => {
                let message = "the discovery service has lost this board's registration";
                Ok(AttemptResult::Retry(WaitReason::Service, message.into()))
            }
        }
    }

    /// Asks the other registered boards to admit this board.
    async fn join_registered(
        &self,
        registrations: &Registrations,
        others: Vec<&RegisteredBoard>,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let others: Vec<RegisteredBoard> = others.into_iter().cloned().collect();
        let mut result = self.search(self.candidates(&others), identity).await?;
        if self.started_at.elapsed() >= REGISTERED_ONLY_TIME {
            result = self.or_search_nearby(result, identity).await?;
        }

        let result = match result {
            SearchResult::Admitted(outcome) => AttemptResult::Done(outcome),
            SearchResult::NotAdmitted(errors) => errors.into_attempt()?,
        };
        let AttemptResult::Retry(_, message) = result else { return Ok(result) };

        let message = format!("{message}{}", foreign_note(registrations.foreign.len()));
        Ok(self.explain_wait(registrations.boards.first(), message).await)
    }

    /// Returns candidate URLs for the registered boards: the URLs that they registered (which may
    /// be stale), the hosts of the discovery URL, and their host names. Guessing is safe, because a
    /// candidate must prove that it knows the secret.
    fn candidates(&self, others: &[RegisteredBoard]) -> Vec<Candidate> {
        let registered = others.iter().flat_map(|board| &board.urls).filter(|url| url.is_tls);
        let mut candidates: Vec<_> = registered.cloned().map(Candidate::given).collect();

        let mut guesses = self.options.url.member_hosts();
        for board in others {
            if let Some(url) = board.urls.iter().find(|url| url.is_tls) {
                guesses.extend(urls_for_name(&board.name, url.port));
            }
        }

        candidates.extend(guesses.into_iter().map(Candidate::guessed));
        candidates
    }

    /// Continues an unsuccessful search with the hosts that respond to mDNS.
    async fn or_search_nearby(
        &self,
        result: SearchResult,
        identity: &mut TlsIdentity,
    ) -> Result<SearchResult, JoinFailure> {
        let SearchResult::NotAdmitted(mut errors) = result else { return Ok(result) };

        // Every candidate gets the token, so the token must not be the secret. A loopback URL is
        // not meant for a network.
        let url = self.options.url;
        if url.token_is_secret || url.member_hosts().iter().all(PeerUrl::is_loopback) {
            return Ok(SearchResult::NotAdmitted(errors));
        }

        match self.search(nearby().await, identity).await? {
            // Only a member that knows the secret can cause a transient error. The other errors
            // may come from unrelated clusters.
            SearchResult::NotAdmitted(nearby) => errors.transient.extend(nearby.transient),
            admitted => return Ok(admitted),
        }
        Ok(SearchResult::NotAdmitted(errors))
    }

    /// Tries to join after the service failed, using the boards that it listed earlier, the hosts of
    /// the discovery URL, and mDNS. The service's error is not fatal while any of them may still
    /// admit this board.
    async fn join_without_service(
        &mut self,
        error: DiscoveryError,
        foreign_count: usize,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let others = self.origin.others(&self.options.url.token);
        let candidates = self.candidates(&others);
        let result = if error.is_permanent() {
            self.search(candidates, identity).await?
        } else {
            self.search_between_retries(candidates, identity).await?
        };
        let errors = match self.or_search_nearby(result, identity).await? {
            SearchResult::Admitted(outcome) => return Ok(AttemptResult::Done(outcome)),
            SearchResult::NotAdmitted(errors) => errors,
        };

        let is_fatal = error.is_permanent() && errors.transient.is_empty();
        let summary = errors.summary();
        let fallback = if !others.is_empty() {
            let names = others.into_iter().map(|board| board.name).collect();
            FailedFallback::RegisteredBoards { names }
        } else if summary.is_empty() {
            FailedFallback::NoResponse
        } else {
            FailedFallback::UrlHosts { summary }
        };

        let failure = DiscoveryFailure { error, foreign_count, fallback };
        if is_fatal {
            return Err(JoinFailure::Discovery(Box::new(failure)));
        }
        Ok(AttemptResult::Retry(WaitReason::Service, failure.to_string()))
    }

    /// Explains why no member has admitted this board yet. Until a second board has joined, only
    /// the founder can admit it.
    async fn explain_wait(
        &self,
        founder: Option<&RegisteredBoard>,
        message: String,
    ) -> AttemptResult {
        let Some(founder) = founder else {
            return AttemptResult::Retry(WaitReason::Members, message);
        };

        let name = &founder.name;
        let text = if self.has_our_address(founder).await {
            format!(
                "cannot reach any member: {message}. {name} registered first, so it must create \
                 the cluster, but it registered with this board's address and a different key. If \
                 this board has lost its data and the cluster has no other member, the token is \
                 unusable. In that case, run `solder discovery new` and use the new token on all \
                 boards"
            )
        } else {
            format!(
                "waiting for board {name}, which creates this cluster, or for another member to \
                 admit this board: {message}. Switch {name} on. If its data is lost, run `solder \
                 discovery new` and use the new token on all boards"
            )
        };
        AttemptResult::Retry(WaitReason::Founder, text)
    }

    /// This board registered first, so it founds the cluster: saves the founding parameters, and
    /// creates the cluster's CA.
    fn found_cluster(
        &self,
        me: &RegisteredBoard,
        size: u32,
        ttl_s: i64,
        identity: &mut TlsIdentity,
    ) -> Result<JoinOutcome, JoinFailure> {
        let options = self.options;
        let formation = Formation {
            token: options.url.token.clone(),
            size,
            ttl_s,
            key: identity.key_hash(),
            hardware_id: options.hardware.fingerprint(options.network.port()),
        };

        let state = FounderState { formation, secret: options.url.secret };
        state.save(options.key_dir)?;
        identity.found_cluster()?;

        let peer_urls = me.urls.iter().map(ToString::to_string).collect();
        log::info!("this board is creating the cluster, which waits for {size} boards");
        let start = Bootstrap::Discovery(state.formation);
        Ok(JoinOutcome { name: options.name.into(), peer_urls, start, hints: Vec::new() })
    }
}

/// The discovery service has failed, and no member admitted this board without the service.
#[derive(Debug, thiserror::Error)]
#[error("{error}{}{fallback}", foreign_note(*foreign_count))]
pub struct DiscoveryFailure {
    error: DiscoveryError,
    /// The number of foreign registrations, if they may explain the error.
    foreign_count: usize,
    fallback: FailedFallback,
}

/// The members that this board has tried instead of the service.
#[derive(Debug, thiserror::Error)]
enum FailedFallback {
    #[error("")]
    NoResponse,
    #[error(". No member at the URL's hosts admitted this board either: {summary}")]
    UrlHosts { summary: String },
    #[error(
        ". None of the previously registered boards ({}) admitted this board either",
        names.join(", ")
    )]
    RegisteredBoards { names: Vec<String> },
}

/// Returns a note about foreign registrations to append to an error, or an empty string if there
/// are none.
fn foreign_note(foreign_count: usize) -> String {
    match foreign_count {
        0 => String::new(),
        count => format!(
            ". Also, {count} other boards have registered with this token, either with a different \
             secret or as etcd members"
        ),
    }
}

/// Explains why this board does not found the cluster yet, although it was the first to register
/// with its secret. With foreign registrations, founding takes a majority of the expected boards,
/// so that two groups with different secrets do not both found a cluster.
fn explain_foreign(registrations: &Registrations) -> String {
    let Registrations { size, boards, foreign } = registrations;
    let needed = registrations.required_to_found();
    let advice = if needed <= *size as usize {
        format!(
            "this board will create the cluster once {needed} boards have registered with its URL \
             ({} so far)",
            boards.len()
        )
    } else {
        "create a new token with `solder discovery new`".to_owned()
    };

    format!(
        "{} other boards have registered with this token, either with a different secret or as \
         etcd members. If they belong to this cluster, start this board with their complete URL. \
         Otherwise, {advice}",
        foreign.len()
    )
}
