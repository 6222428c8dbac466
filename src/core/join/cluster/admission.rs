//! Admits a board to the cluster after it has proven that it knows a token's secret (see
//! `solder_peer`).
//!
//! ```text
//!   request --> its key is already a member's --> Welcome again (idempotent)
//!           --> this member has no CA key     --> Elsewhere, with the URLs of the voters
//!           --> otherwise: count a use of the token, pick a name, commit AddLearner --> Welcome
//! ```
//!
//! A board may retry at any point, because its key identifies it. An ID that was assigned to one
//! key is never assigned to another.
//!
//! A *token* is the stored part of an invitation or discovery URL, and may limit its number of
//! uses. A member *has served* once it has started and published its name and data directory ID in
//! its row of the member table. `board`, in a row or a request, is a fingerprint of the hardware.

use std::rc::{Rc, Weak};
use std::time::Duration;

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_base::tls::sha256;
use solder_base::types::{Bytes, Error, MemberRow, MembershipChange, NodeId, hex};
use solder_peer::{
    JoinHandler, JoinRequest, JoinResponse, JoinVerifier, LocalBoxFuture, MemberList, PeerUrl,
    token_label,
};

use super::error::AdmissionError;
use super::{JoinRole, Joining};
use crate::certificates::CertificateError;

/// The longest member name. Names are printed, and stored in every member row.
pub(super) const NAME_BYTES_MAX: usize = 64;

/// The retry delay for looking up a token.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The most peer URLs of a board.
const URLS_MAX: usize = 8;

/// Limits on other fields of a request, which end up in the member's row.
const SUFFIX_BYTES_MAX: usize = 8;
const HARDWARE_ID_BYTES_MAX: usize = 32;

/// How many hexadecimal digits of its key hash make a board's name unique, shortest first.
const KEY_SUFFIX_DIGITS: [usize; 3] = [4, 8, 16];

/// Handles join requests for `solder_peer`. Holds a weak reference, because the engine owns this
/// object indirectly.
struct Admissions {
    joining: Weak<Joining>,
}

impl JoinHandler for Admissions {
    fn verifier(
        &self,
        token: &str,
    ) -> LocalBoxFuture<'_, Result<JoinVerifier, Box<dyn std::error::Error>>> {
        let token = token.to_owned();
        async move { Ok(self.find_verifier(token).await?) }.boxed_local()
    }

    fn admit(&self, token: &str, request: JoinRequest) -> LocalBoxFuture<'_, JoinResponse> {
        let token = token.to_owned();
        async move {
            match self.joining() {
                Ok(joining) => joining.admit(&token, &request).await,
                Err(error) => error.to_response(),
            }
        }
        .boxed_local()
    }
}

impl Admissions {
    fn joining(&self) -> Result<Rc<Joining>, AdmissionError> {
        match self.joining.upgrade() {
            Some(joining) if !joining.engine.is_stopping() => Ok(joining),
            _ => Err(AdmissionError::Stopping),
        }
    }

    /// Retries until the token lookup has a definite result. The caller must apply a timeout.
    async fn find_verifier(&self, token: String) -> Result<JoinVerifier, AdmissionError> {
        loop {
            let joining = self.joining()?;
            match joining.token(&token).await {
                Ok(Some(stored)) => {
                    return stored.token.verifier().ok_or(AdmissionError::UnknownToken(token));
                }
                // The founder of a new cluster has not stored its token yet.
                Ok(None) if joining.is_token_pending() => {}
                Ok(None) => return Err(AdmissionError::UnknownToken(token)),
                Err(error) => {
                    log::debug!("cannot look up the token {} now: {error}", token_label(&token))
                }
            }

            Timer::after(RETRY_DELAY).await;
        }
    }
}

impl Joining {
    pub(super) fn accept_join_requests(self: &Rc<Joining>) {
        let handler = Rc::new(Admissions { joining: Rc::downgrade(self) });
        // If the peer layer is not running, no requests can arrive, so the error is ignored.
        let _ = self.engine.connections.with_peers(|peers| peers.set_join_handler(handler));
    }

    async fn admit(&self, token: &str, request: &JoinRequest) -> JoinResponse {
        if !self.certificates.has_ca_key() {
            return self.redirect_to_voters();
        }

        match self.try_admit(token, request).await {
            Ok((id, name)) => self.welcome(id, name, request).await,
            Err(error) => {
                if error.is_permanent() {
                    log::warn!("rejected the join request of board {:?}: {error}", request.name);
                }
                error.to_response()
            }
        }
    }

    /// Redirects the board to the voters, because only they have the CA key.
    fn redirect_to_voters(&self) -> JoinResponse {
        let voters = self.membership().others().filter(|member| !member.is_learner);
        let urls: Vec<String> = voters.flat_map(|voter| voter.peer_urls).collect();

        if urls.is_empty() {
            AdmissionError::Certificate(CertificateError::CannotIssue).to_response()
        } else {
            JoinResponse::Elsewhere { urls }
        }
    }

    /// Admits the board as a learner, and returns its id and name.
    ///
    /// 1. If a member has this key but has never served, the board is repeating its request, and
    ///    gets the same id. If that member has served, the board has lost its data or is a clone,
    ///    and is rejected.
    /// 2. The board must support the cluster's feature level, and needs a free name and a free
    ///    learner slot.
    /// 3. A use of the token is counted. A key that has used this token before gets its earlier id,
    ///    which must not have been removed since.
    /// 4. The learner is added. If that is rejected, the use is given back.
    async fn try_admit(
        &self,
        token: &str,
        request: &JoinRequest,
    ) -> Result<(NodeId, String), AdmissionError> {
        validate_request(request)?;
        let key = Bytes::from(&sha256(&request.public_key));

        self.engine.read_barrier().await?;
        if let Some((id, row)) = self.member_with_key(&key) {
            if row.has_served() {
                return Err(AdmissionError::KeyInUse(id));
            }
            return Ok((id, row.name));
        }

        // Check this before counting a use of the token, so that a rejected board does not consume
        // one.
        self.check_can_add(request, &key)?;

        let membership = self.membership();
        let key_hex = hex(&key);
        let new_id = membership.new_id(&request.peer_urls);
        let (role, id) = self.use_token(token, &key_hex, new_id).await?;
        if membership.was_removed(id) {
            return Err(AdmissionError::Removed(id));
        }

        let row = MemberRow {
            peer_urls: request.peer_urls.clone(),
            key,
            board: request.board.clone(),
            is_permanent_learner: role == JoinRole::PermanentLearner,
            since_s: membership.role_timestamp(),
            ..MemberRow::default()
        };
        membership.wait_founder_settings().await?;

        match self.add_learner(id, row, request).await {
            Ok(name) => {
                log::info!("admitted {name} as member {id}, at {}", request.peer_urls.join(","));
                Ok((id, name))
            }
            Err(rejection) if rejection.is_permanent() => {
                if let Err(error) = self.undo_token_use(token, &key_hex, id).await {
                    let token = token_label(token);
                    log::warn!("cannot undo a use of token {token} after a failed join: {error}");
                }
                Err(rejection)
            }
            Err(error) => Err(error),
        }
    }

    /// Checks the board's feature level, and that a name and a learner slot are free.
    fn check_can_add(&self, request: &JoinRequest, key: &Bytes) -> Result<(), AdmissionError> {
        // A version that does not support the cluster's log entries would fail as a member.
        let level = self.membership().cluster_level();
        if request.level < level {
            return Err(AdmissionError::BoardTooOld { level, supported: request.level });
        }

        // A default name gets a suffix if it is taken, so it is never rejected.
        let names = candidate_names(request, key);
        if names.iter().all(|name| self.is_name_taken(name, request)) {
            return Err(AdmissionError::NameTaken(request.name.clone()));
        }

        if !self.membership().has_learner_slot() {
            return Err(AdmissionError::TooManyLearners);
        }
        Ok(())
    }

    /// Adds the board under the first candidate name that the leader accepts. The leader also knows
    /// the names of boards that are joining concurrently.
    async fn add_learner(
        &self,
        id: NodeId,
        row: MemberRow,
        request: &JoinRequest,
    ) -> Result<String, AdmissionError> {
        for name in candidate_names(request, &row.key) {
            if self.is_name_taken(&name, request) {
                continue;
            }

            let row = MemberRow { name: name.clone(), ..row.clone() };
            let change = MembershipChange::AddLearner(id);
            match self.membership().change_members(change, row.encode()).await {
                Ok(()) => return Ok(name),
                Err(Error::NameTaken) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(AdmissionError::NameTaken(request.name.clone()))
    }

    fn member_with_key(&self, key: &Bytes) -> Option<(NodeId, MemberRow)> {
        let table = self.engine.member_table();
        for id in self.engine.membership().members() {
            if let Some(row) = table.latest_row(id)
                && row.key == *key
            {
                return Some((id, row.clone()));
            }
        }
        None
    }

    /// Whether a member has this name. A board that lost its data may reuse the name of its former
    /// member, if that member is unreachable.
    fn is_name_taken(&self, name: &str, request: &JoinRequest) -> bool {
        let reachable = self.engine.connections.reachable_peers();
        let me = self.engine.id();
        let table = self.engine.member_table();

        for id in self.engine.membership().members() {
            let Some(row) = table.latest_row(id) else { continue };
            let is_same_board =
                !row.board.is_empty() && row.board == request.board && row.has_served();
            let may_reuse_name = is_same_board && id != me && !reachable.contains(&id);
            if row.name == name && !may_reuse_name {
                return true;
            }
        }
        false
    }

    /// Signs the board's certificate and builds the response.
    async fn welcome(&self, member: NodeId, name: String, request: &JoinRequest) -> JoinResponse {
        match self.certificates.issue_certificate(request.public_key.clone(), member).await {
            Ok(issued) => JoinResponse::Welcome {
                cluster: self.engine.identity().cluster,
                member,
                name,
                ca: issued.ca,
                certificate: issued.certificate,
                member_list: self.member_list(),
            },
            Err(error) => AdmissionError::Certificate(error).to_response(),
        }
    }

    fn member_list(&self) -> MemberList {
        let identity = self.engine.identity();
        MemberList {
            cluster: identity.cluster,
            member: identity.member,
            members: self.engine.member_table().entries(&self.engine.membership()),
            removed: self.engine.membership().removed.clone(),
        }
    }
}

/// Returns the names to try: the requested name and, if it is only a default, that name with
/// increasingly long suffixes.
fn candidate_names(request: &JoinRequest, key: &Bytes) -> Vec<String> {
    let name = &request.name;
    let mut names = vec![name.clone()];
    if !request.is_default_name {
        return names;
    }

    let key_hex = hex(key);
    let mut suffixes = vec![request.suffix.as_str()];
    for digits in KEY_SUFFIX_DIGITS {
        suffixes.push(&key_hex[..digits.min(key_hex.len())]);
    }

    for suffix in suffixes {
        if !suffix.is_empty() {
            names.push(format!("{name}-{suffix}"));
        }
    }
    names
}

/// Validates the request. A board that knows the secret may still send invalid data.
fn validate_request(request: &JoinRequest) -> Result<(), AdmissionError> {
    let name = &request.name;
    let has_forbidden_char = name.chars().any(|c| ",=/".contains(c) || c.is_control());
    if name.is_empty() || name.len() > NAME_BYTES_MAX || has_forbidden_char {
        return Err(AdmissionError::InvalidName(name.clone()));
    }

    let suffix = &request.suffix;
    if suffix.len() > SUFFIX_BYTES_MAX || !suffix.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Err(AdmissionError::InvalidSuffix(suffix.clone()));
    }

    let urls = &request.peer_urls;
    let is_tls_url = |url: &String| PeerUrl::parse(url).is_ok_and(|url| url.is_tls);
    if urls.is_empty() || urls.len() > URLS_MAX || !urls.iter().all(is_tls_url) {
        return Err(AdmissionError::InvalidPeerUrls(urls.clone()));
    }

    if request.board.len() > HARDWARE_ID_BYTES_MAX {
        return Err(AdmissionError::InvalidHardwareId);
    }
    Ok(())
}
