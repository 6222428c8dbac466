//! Joins through a *discovery service*: an HTTP server at which boards that do not know each other
//! register their addresses. The first board to register founds the cluster. The others ask the
//! registered boards to admit them.
//!
//! A board's registration ID is derived from its key, so a copy of its SD card has the same ID.
//! Both boards could then believe that they are first, and found two clusters. To prevent that, a
//! board records on disk that it is registering, and fails if it finds a registration under its ID
//! that it did not make.
//!
//! The `decision` module decides which board founds the cluster, and `search` sends the join
//! requests.
//!
//! In the join URL, the *token* identifies the planned cluster, which has one *slot* for each
//! expected board. The *secret* authorizes a board. A *foreign* registration was made with the
//! token but without the secret. `self.origin` is this board's record on disk of its registration
//! and of the other boards. Throughout this file, a `JoinFailure` ends the join for good, and
//! `AttemptResult::Retry` leads to another attempt.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::ControlFlow;

use super::decision::next_step;
use super::discovery_client::{DiscoveryClient, DiscoveryError};
use super::error::JoinFailure;
use super::retry::{AttemptResult, JoinState, NO_ADDRESS, WaitReason};
use super::search::{Candidate, SearchResult};
use crate::board::addresses::{primary_address, source_address_for, urls_for_name};
use crate::board::options::{Bootstrap, Formation};
use crate::join::{
    FounderState, JoinOutcome, JoinStep, RegisteredBoard, Registrations, registration_id,
};
use crate::peer::TlsIdentity;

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

impl JoinState<'_> {
    /// Makes one attempt:
    ///
    /// 1. Reads the registrations. If this board is missing and a slot is free, registers it and
    ///    reads them again.
    /// 2. Checks that a registration under this board's ID was not made by a clone of its SD card.
    /// 3. Founds the cluster, waits, or asks the other boards for admission, as `next_step`
    ///    decides.
    ///
    /// If the service fails in step 1, tries to join without it.
    pub(super) async fn join_by_discovery(
        &mut self,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let url = self.options.url;
        let id = registration_id(&url.secret, &url.token, &identity.key_hash());
        let has_certificate = identity.has_certificate();

        let mut registrations = match self.service().registrations().await {
            Ok(registrations) => registrations,
            Err(error) => return self.join_without_service(error, &[], identity).await,
        };
        if next_step(&registrations, &id, has_certificate) == JoinStep::Register {
            match self.register_and_reread(&registrations, &id, identity).await? {
                ControlFlow::Continue(updated) => registrations = updated,
                ControlFlow::Break(result) => return Ok(result),
            }
        }

        self.check_not_cloned(&registrations, &id).await?;

        match next_step(&registrations, &id, has_certificate) {
            JoinStep::FoundCluster(me) => {
                self.found_cluster(me, registrations.size, identity).map(AttemptResult::Done)
            }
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

    /// Registers this board, and continues with the updated registrations. If the board has no
    /// address or the service fails, breaks with the result of the whole attempt.
    async fn register_and_reread(
        &mut self,
        registrations: &Registrations,
        id: &str,
        identity: &mut TlsIdentity,
    ) -> Result<ControlFlow<AttemptResult, Registrations>, JoinFailure> {
        let Some(urls) = self.urls_for_service().await else {
            let retry = AttemptResult::Retry(WaitReason::Network, NO_ADDRESS.into());
            return Ok(ControlFlow::Break(retry));
        };

        let rejection = match self.register(registrations, id, &urls).await? {
            Ok(()) => None,
            Err(error) if error.is_permanent() => Some(error),
            Err(error) => {
                let result = self.join_without_service(error, &[], identity).await?;
                return Ok(ControlFlow::Break(result));
            }
        };

        let updated = match self.service().registrations().await {
            Ok(updated) => updated,
            Err(error) => {
                let result = self.join_without_service(error, &[], identity).await?;
                return Ok(ControlFlow::Break(result));
            }
        };

        // A rejection matters only if the token still has a free slot. If other boards filled it
        // first, they can admit this board.
        let step = next_step(&updated, id, identity.has_certificate());
        match rejection {
            Some(error) if step == JoinStep::Register => {
                let result = self.join_without_service(error, &updated.foreign, identity).await?;
                return Ok(ControlFlow::Break(result));
            }
            Some(error) => log::debug!("{error}"),
            None => log::info!(
                "registered with the discovery service: {} of {} boards",
                updated.boards.len().min(updated.size as usize),
                updated.size
            ),
        }
        Ok(ControlFlow::Continue(updated))
    }

    /// Asks the other registered boards to admit this board.
    async fn join_registered(
        &self,
        registrations: &Registrations,
        others: Vec<&RegisteredBoard>,
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let others: Vec<RegisteredBoard> = others.into_iter().cloned().collect();
        let result = self.join_candidates(self.candidates(&others), identity).await?;
        let AttemptResult::Retry(_, message) = result else { return Ok(result) };

        let message = format!("{message}{}", foreign_note(registrations.foreign.len()));
        Ok(self.explain_wait(registrations.boards.first(), message).await)
    }

    fn service(&self) -> &DiscoveryClient<'_> {
        self.service.as_ref().expect("the URL names a service")
    }

    /// Registers this board. The outer error comes from the disk, and the inner error from the
    /// service.
    async fn register(
        &mut self,
        registrations: &Registrations,
        id: &str,
        urls: &[String],
    ) -> Result<Result<(), DiscoveryError>, JoinFailure> {
        // Write the record first. Otherwise, after a power cut, this board could mistake its own
        // registration for that of a clone.
        let has_tried_before = self.origin.has_registered(&self.options.url.token);
        self.save_registration(registrations, id)?;

        let is_new = match self.service().register(id, self.options.name, urls).await {
            Ok(is_new) => is_new,
            Err(error) => return Ok(Err(error)),
        };

        // If the service had this ID before this board ever sent it, a clone has registered. Undo
        // the record, so that `check_not_cloned` notices.
        let is_ours = is_new || has_tried_before;
        if !is_ours {
            self.origin.clear_registration(self.options.key_dir)?;
        }
        Ok(Ok(()))
    }

    /// Persists that this board has registered, along with the other registered boards.
    fn save_registration(
        &mut self,
        registrations: &Registrations,
        id: &str,
    ) -> Result<(), JoinFailure> {
        let others: Vec<_> = registrations.boards.iter().filter(|board| board.id != id).collect();
        Ok(self.origin.save_registration(self.options.key_dir, &self.options.url.token, &others)?)
    }

    /// Checks that this board itself made the registration under its ID, if there is one. It did if
    /// its disk says so, or if the registration has its address. Then saves the current list of
    /// other boards, for use while the service is down.
    async fn check_not_cloned(
        &mut self,
        registrations: &Registrations,
        id: &str,
    ) -> Result<(), JoinFailure> {
        let Some(own) = registrations.boards.iter().find(|board| board.id == id) else {
            return Ok(());
        };

        let is_ours =
            self.origin.has_registered(&self.options.url.token) || self.has_our_address(own).await;
        if !is_ours {
            let url = own.urls.first().cloned();
            return Err(JoinFailure::ClonedKey { name: own.name.clone(), url });
        }
        self.save_registration(registrations, id)
    }

    async fn has_our_address(&self, board: &RegisteredBoard) -> bool {
        self.urls_for_service().await.is_some_and(|urls| board.has_any_url(&urls))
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

    /// Tries to join after the service failed, using the boards that it listed earlier and the
    /// hosts of the discovery URL. The service's error is not fatal while any of them may still
    /// admit this board. `foreign` lists the foreign registrations, if they may explain the error.
    async fn join_without_service(
        &mut self,
        error: DiscoveryError,
        foreign: &[RegisteredBoard],
        identity: &mut TlsIdentity,
    ) -> Result<AttemptResult, JoinFailure> {
        let others = self.origin.others(&self.options.url.token);
        let errors = match self.search(self.candidates(&others), identity).await? {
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

        let failure = DiscoveryFailure { error, foreign_count: foreign.len(), fallback };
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

    /// Returns this board's URLs as the service's host would see them. If the service runs on this
    /// machine, the outward address replaces loopback.
    async fn urls_for_service(&self) -> Option<Vec<String>> {
        let network = self.options.network;
        for host in self.service().hosts {
            let addresses = host.resolve().await.unwrap_or_default();
            let local_ip = addresses.iter().find_map(|address| source_address_for(address.ip()));
            let outward_ip = local_ip.filter(|ip| !ip.is_loopback()).or_else(primary_address);
            if let Some(ip) = outward_ip {
                return Some(network.urls(ip));
            }
        }

        // Configured URLs do not depend on the address, so loopback serves as a placeholder.
        if network.has_fixed_urls() {
            return Some(network.urls(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        }
        None
    }

    /// This board registered first, so it founds the cluster: saves the founding parameters, and
    /// creates the cluster's CA.
    fn found_cluster(
        &self,
        me: &RegisteredBoard,
        size: u32,
        identity: &mut TlsIdentity,
    ) -> Result<JoinOutcome, JoinFailure> {
        let options = self.options;
        let formation = Formation {
            token: options.url.token.clone(),
            size,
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
