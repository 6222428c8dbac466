//! Finds a member that admits this board. A *candidate* is a URL at which a member may be
//! listening. It is *given* if it comes from the join URL, a registration or a redirect. It is
//! *guessed* if it comes from a source such as mDNS, and may then belong to an unrelated cluster.
//!
//! The search connects to one more candidate every `STAGGER`, and whenever a connection fails. The
//! first candidate that connects gets the join request. The responses `Welcome` and `Refused` end
//! the search. After `Later`, `Elsewhere` or an error, it continues with the next candidate.
//!
//! - A dead member delays the search by `STAGGER`, not by a whole connect timeout.
//! - A slow name lookup does not delay the next attempt at a known address. The search ends without
//!   it, and a later search gets its result.
//! - Only one join request is in flight, because two members that admit the same board concurrently
//!   would conflict.
//!
//! A *trust error* means that a candidate was reached, but authentication failed: it has another
//! certificate authority (CA) than the join URL names, or does not accept the URL's token or
//! secret.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use solder_base::signal::{first_finished, within};
use solder_base::types::{Command, MemberRow, NodeId};
use solder_datadir::board::{Bootstrap, is_advertisable, primary_address};
use solder_peer::{
    JoinClient, JoinConnection, JoinCredentials, JoinError, JoinErrorKind, JoinRequest,
    JoinResponse, LocalBoxFuture, MemberList, PeerUrl, TlsIdentity,
};

use super::error::JoinFailure;
use super::retry::{JoinOptions, JoinOutcome, JoinState};

/// Delay before the next candidate is tried in parallel. It is longer than a successful connect
/// takes.
const STAGGER: Duration = Duration::from_millis(250);

/// The most candidates in one search. It bounds chains of redirects, and is enough for a cluster.
const CANDIDATES_MAX: usize = 64;

/// The most member URLs to keep as *hints*, at which the new member looks for its cluster. A few
/// are enough, because the first member that responds lists the others.
const HINTS_MAX: usize = 16;

/// The error if members redirect to each other and none of them can sign a certificate.
const NO_CA_KEY: &str = "no reachable voter has the CA key";

/// A candidate URL at which a member may be listening.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) url: PeerUrl,
    /// The URL was guessed, not given. A failure to connect to it is not reported to the user.
    pub(super) is_guess: bool,
}

impl Candidate {
    pub(super) fn given(url: PeerUrl) -> Candidate {
        Candidate { url, is_guess: false }
    }

    pub(super) fn guessed(url: PeerUrl) -> Candidate {
        Candidate { url, is_guess: true }
    }
}

/// The result of one pass over the candidates.
pub(super) enum SearchResult {
    Admitted(JoinOutcome),
    NotAdmitted(SearchErrors),
}

/// The errors collected by a search in which no member admitted this board.
#[derive(Debug, Default)]
pub(super) struct SearchErrors {
    /// One line for each member that cannot be reached, or may admit the board later.
    pub(super) transient: Vec<String>,
    /// The trust errors of guessed candidates.
    pub(super) untrusted_guesses: Vec<JoinError>,
    /// The first trust error of a peer whose URL was given. The peer may be an impostor, or a
    /// member that lags behind.
    pub(super) trust_error: Option<JoinError>,
    /// The text of the first trust error, of any candidate, other than a wrong CA. If the join URL
    /// names a CA, this error therefore comes from the right cluster.
    pub(super) rejection: Option<String>,
    /// A member redirected this board to other members.
    was_redirected: bool,
    /// A member responded with `Later`.
    was_postponed: bool,
}

type ConnectFuture<'a> = LocalBoxFuture<'a, (Candidate, Result<JoinConnection, JoinError>)>;

/// The state of one pass over the candidates.
struct Search<'a> {
    options: &'a JoinOptions<'a>,
    client: &'a JoinClient,
    credentials: JoinCredentials,
    identity: &'a mut TlsIdentity,
    /// The candidates that were not tried yet.
    queue: VecDeque<Candidate>,
    tried: Vec<PeerUrl>,
    connecting: Vec<ConnectFuture<'a>>,
    /// The candidates of the futures in `connecting`.
    unfinished: Vec<Candidate>,
    /// The caller has something to try again, whatever this search finds.
    has_other_retry: bool,
    errors: SearchErrors,
}

impl JoinState<'_> {
    /// Tries the candidates in turn until a member admits this board, and stores the board's new
    /// certificates in `identity`. Fails if an authenticated member rejects the board permanently,
    /// or if the certificates cannot be installed.
    pub(super) async fn search(
        &self,
        candidates: Vec<Candidate>,
        identity: &mut TlsIdentity,
    ) -> Result<SearchResult, JoinFailure> {
        self.new_search(candidates, identity).run().await
    }

    /// Like `search`, but never waits for a slow name lookup, because the caller has an address of
    /// its own to try again.
    pub(super) async fn search_between_retries(
        &self,
        candidates: Vec<Candidate>,
        identity: &mut TlsIdentity,
    ) -> Result<SearchResult, JoinFailure> {
        Search { has_other_retry: true, ..self.new_search(candidates, identity) }.run().await
    }

    fn new_search<'a>(
        &'a self,
        candidates: Vec<Candidate>,
        identity: &'a mut TlsIdentity,
    ) -> Search<'a> {
        let url = self.options.url;
        Search {
            options: self.options,
            client: &self.client,
            credentials: JoinCredentials {
                token: url.token.clone(),
                secret: url.secret,
                ca_fingerprint: url.ca_fingerprint().cloned(),
            },
            identity,
            queue: candidates.into(),
            tried: Vec::new(),
            connecting: Vec::new(),
            unfinished: Vec::new(),
            has_other_retry: false,
            errors: SearchErrors::default(),
        }
    }
}

impl Search<'_> {
    async fn run(mut self) -> Result<SearchResult, JoinFailure> {
        self.connect_next();

        while !self.connecting.is_empty() {
            let finished = within(STAGGER, first_finished(&mut self.connecting)).await;
            if let Some((candidate, _)) = &finished {
                self.unfinished.retain(|other| other != candidate);
            }

            match finished {
                None if self.is_delayed_by_lookups() => {
                    self.errors.record_unresolved(&self.unfinished);
                    break;
                }
                None => self.connect_next(),
                Some((candidate, Err(error))) => {
                    self.errors.record(&candidate, error);
                    self.connect_next();
                }
                Some((candidate, Ok(connection))) => {
                    if let Some(outcome) = self.send_request(&candidate, connection).await? {
                        return Ok(SearchResult::Admitted(outcome));
                    }
                    if self.connecting.is_empty() {
                        self.connect_next();
                    }
                }
            }
        }
        Ok(SearchResult::NotAdmitted(self.errors))
    }

    /// Returns whether only name lookups are left, while something else is worth another attempt.
    /// Without such a retry, the result of a lookup may decide whether the join fails for good.
    fn is_delayed_by_lookups(&self) -> bool {
        let has_retry = self.has_other_retry || !self.errors.transient.is_empty();
        let has_untried = !self.queue.is_empty() && self.tried.len() < CANDIDATES_MAX;
        let is_resolving = |candidate: &Candidate| self.client.is_resolving(&candidate.url);
        has_retry && !has_untried && self.unfinished.iter().all(is_resolving)
    }

    /// Starts connecting to the next untried candidate, if there is one.
    fn connect_next(&mut self) {
        while let Some(candidate) = self.next_candidate() {
            // A lookup that an earlier search has left unfinished does not get another `STAGGER`.
            let is_slow = self.client.is_resolving(&candidate.url);
            self.connect(candidate);
            if !is_slow {
                return;
            }
        }
    }

    fn connect(&mut self, candidate: Candidate) {
        self.tried.push(candidate.url.clone());
        self.unfinished.push(candidate.clone());

        let client = self.client;
        self.connecting.push(Box::pin(async move {
            let connection = if candidate.is_guess {
                client.connect_to_guess(&candidate.url).await
            } else {
                client.connect(&candidate.url).await
            };
            (candidate, connection)
        }));
    }

    fn next_candidate(&mut self) -> Option<Candidate> {
        if self.tried.len() >= CANDIDATES_MAX {
            return None;
        }

        while let Some(candidate) = self.queue.pop_front() {
            if !self.tried.contains(&candidate.url) {
                return Some(candidate);
            }
        }
        None
    }

    /// Sends the join request. Returns `None` if the search should continue with other candidates.
    async fn send_request(
        &mut self,
        candidate: &Candidate,
        connection: JoinConnection,
    ) -> Result<Option<JoinOutcome>, JoinFailure> {
        let url = &candidate.url;
        let Some(request) = self.build_request(&connection) else {
            let why = "this board has no address that other members can reach";
            self.errors.transient.push(format!("{url}: {why}"));
            return Ok(None);
        };

        match self.client.join(connection, &self.credentials, &request).await {
            Ok(JoinResponse::Welcome { cluster, member, name, ca, certificate, member_list }) => {
                // From here on this board is a member.
                self.identity.install_certificates(&ca, &certificate)?;
                log::info!("admitted by {url}, as {name}, member {member} of cluster {cluster}");

                let start = Bootstrap::Join { cluster, member };
                let hints = member_hints(url, &member_list, member);
                return Ok(Some(JoinOutcome { name, peer_urls: request.peer_urls, start, hints }));
            }
            // The member has proven that it knows the secret, so it speaks for the cluster.
            Ok(JoinResponse::Refused { why }) => return Err(JoinFailure::Refused { why }),
            Ok(JoinResponse::Elsewhere { urls }) => {
                let urls = urls.iter().filter_map(|url| PeerUrl::parse(url).ok());
                self.queue.extend(urls.map(Candidate::given));
                self.errors.was_redirected = true;
            }
            Ok(JoinResponse::Later { why }) => {
                self.errors.was_postponed = true;
                self.errors.transient.push(format!("{url}: {why}"));
            }
            Err(error) => self.errors.record(candidate, error),
        }
        Ok(None)
    }

    /// Builds the join request, with this board's address as the connected member sees it. If that
    /// address cannot be advertised, uses the primary address. Returns `None` if the board has
    /// neither an address nor configured URLs.
    fn build_request(&self, connection: &JoinConnection) -> Option<JoinRequest> {
        let options = self.options;
        let local_ip = connection.local_ip().filter(|ip| !ip.is_loopback() && is_advertisable(ip));
        let address = match local_ip.or_else(primary_address) {
            Some(address) => Some(address),
            // Configured URLs do not depend on the address, so loopback serves as a placeholder.
            None if options.network.has_fixed_urls() => Some(IpAddr::V4(Ipv4Addr::LOCALHOST)),
            None => None,
        };

        Some(JoinRequest {
            name: options.name.into(),
            is_default_name: options.is_default_name,
            suffix: options.hardware.name_suffix(),
            public_key: self.identity.public_key(),
            peer_urls: options.network.urls(address?),
            client_urls: options.client_urls.to_vec(),
            board: options.hardware.fingerprint(options.network.port()),
            level: Command::supported_level(),
        })
    }
}

impl SearchErrors {
    /// Files an error by its kind and by whether the URL was guessed. Any error other than
    /// `Unreachable` counts as a trust error.
    fn record(&mut self, candidate: &Candidate, error: JoinError) {
        if matches!(error.kind(), JoinErrorKind::Refused | JoinErrorKind::BadProof) {
            self.rejection.get_or_insert_with(|| error.to_string());
        }

        match error.kind() {
            JoinErrorKind::Unreachable if candidate.is_guess => {
                log::debug!("join request failed: {error}")
            }
            JoinErrorKind::Unreachable => self.transient.push(error.to_string()),
            // A guessed peer may belong to another cluster.
            _ if candidate.is_guess => self.untrusted_guesses.push(error),
            _ if self.trust_error.is_none() => self.trust_error = Some(error),
            _ => {}
        }
    }

    fn record_unresolved(&mut self, candidates: &[Candidate]) {
        for Candidate { url, .. } in candidates.iter().filter(|candidate| !candidate.is_guess) {
            self.transient.push(format!("{url}: still resolving {}", url.host));
        }
    }

    /// Returns whether a member of the URL's cluster has rejected or postponed the request.
    pub(super) fn has_reached_cluster(&self) -> bool {
        self.was_postponed || self.rejection.is_some()
    }

    /// Joins all errors into one line. The line is empty if there were no candidates.
    pub(super) fn summary(self) -> String {
        let mut lines = self.transient;
        lines.extend(self.untrusted_guesses.iter().map(JoinError::to_string));
        if let Some(error) = &self.trust_error {
            lines.push(error.to_string());
        }

        // A member redirects only if it lacks the CA key. Unless some member asked this board to
        // wait, the redirects led to no member that has the key.
        let is_redirect_loop = self.was_redirected && !self.was_postponed;
        if is_redirect_loop {
            lines.push(NO_CA_KEY.to_owned());
        }
        lines.join("; ")
    }
}

/// Returns the peer URLs of the member that admitted this board and of some other members.
fn member_hints(admitted_by: &PeerUrl, list: &MemberList, me: NodeId) -> Vec<PeerUrl> {
    let others = list.members.iter().filter(|entry| entry.id != me);
    let rows = others.filter_map(|entry| MemberRow::decode(&entry.row).ok());
    let urls = rows.flat_map(|row| row.peer_urls).filter_map(|url| PeerUrl::parse(&url).ok());

    let mut hints = vec![admitted_by.clone()];
    hints.extend(urls.take(HINTS_MAX));
    hints.dedup();
    hints
}
