//! Admits a board to the cluster after it has proven that it knows a token's secret (see `peer`).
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

use super::tokens::{AdmissionError, JoinRole, unknown_token};
use crate::member::engine::event_loop::Engine;
use crate::member::engine::handle::{JoiningHandle, Member};
use crate::peer::{
    JoinHandler, JoinRequest, JoinResponse, JoinVerifier, LocalBoxFuture, MemberList, PeerUrl,
    TlsIdentity,
};

/// The longest member name. Names are printed, and stored in every member row.
const NAME_BYTES_MAX: usize = 64;

/// The retry delay for looking up a token.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The most URLs of a board, for peers and for clients each.
const URLS_MAX: usize = 8;

/// Handles join requests for `peer`. Holds a weak reference, because the engine owns this object
/// indirectly.
struct Admissions(Weak<Engine>);

impl JoinHandler for Admissions {
    /// Retries until the token lookup has a definite result. The caller must apply a timeout.
    fn verifier(&self, token: &str) -> LocalBoxFuture<'_, Result<JoinVerifier, String>> {
        let token = token.to_owned();
        async move {
            loop {
                let member = self.member()?;
                match member.joining().token(&token).await {
                    Ok(Some(stored)) => {
                        return stored.token.verifier().ok_or_else(|| unknown_token(&token));
                    }
                    Ok(None) if !member.joining().is_token_pending() => {
                        return Err(unknown_token(&token));
                    }
                    Ok(None) => {}
                    Err(error) => log::debug!("cannot look up the token {token} now: {error}"),
                }
                Timer::after(RETRY_DELAY).await;
            }
        }
        .boxed_local()
    }

    fn admit(&self, token: &str, request: JoinRequest) -> LocalBoxFuture<'_, JoinResponse> {
        let token = token.to_owned();
        async move {
            match self.member() {
                Ok(member) => member.joining().admit(&token, &request).await,
                Err(why) => JoinResponse::Later { why },
            }
        }
        .boxed_local()
    }
}

impl Admissions {
    fn member(&self) -> Result<Member, String> {
        let engine = self.0.upgrade().filter(|engine| !engine.is_stopping());
        engine.map(Member::new).ok_or_else(|| "this member is stopping".into())
    }
}

impl JoiningHandle<'_> {
    async fn admit(self, token: &str, request: &JoinRequest) -> JoinResponse {
        if !self.engine.has_ca_key() {
            return self.redirect_to_voters();
        }
        match self.try_admit(token, request).await {
            Ok((id, name)) => self.welcome(id, name, request).await,
            Err(AdmissionError::Rejected(why)) => {
                log::warn!("rejected the join request of board {:?}: {why}", request.name);
                JoinResponse::Refused { why }
            }
            Err(AdmissionError::RetryLater(why)) => JoinResponse::Later { why },
        }
    }

    /// Redirects the board to the voters, because only they have the CA key.
    fn redirect_to_voters(self) -> JoinResponse {
        let infos = self.member.membership().others().filter(|info| !info.is_learner);
        let urls: Vec<String> = infos.flat_map(|info| info.peer_urls).collect();
        if urls.is_empty() {
            JoinResponse::Later { why: "this member cannot issue certificates yet".into() }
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
        self,
        token: &str,
        request: &JoinRequest,
    ) -> Result<(NodeId, String), AdmissionError> {
        validate_request(request).map_err(AdmissionError::Rejected)?;
        let key = Bytes::from(&sha256(&request.public_key));
        let membership = self.member.membership();
        self.member.read_barrier().await?;
        if let Some((id, row)) = self.member_with_key(&key) {
            return if row.has_served() {
                Err(AdmissionError::Rejected(format!(
                    "member {id} already has this board's key. Either this board lost its data and its \
                     voting record, or its disk is a copy of that member's disk. Clear this board's whole \
                     data directory, including tls/, to join with a new ID"
                )))
            } else {
                Ok((id, row.name))
            };
        }
        // A version that does not support the cluster's log entries would fail as a member.
        let level = membership.cluster_level();
        if request.level < level {
            return Err(AdmissionError::Rejected(format!(
                "the cluster uses feature level {level}, but this board only supports levels up to {}. \
                 Upgrade Solder on this board",
                request.level
            )));
        }
        // A default name gets a suffix if it is taken, so it is never rejected.
        if candidate_names(request, &key).iter().all(|name| self.is_name_taken(name, request)) {
            return Err(AdmissionError::Rejected(name_taken_message(request)));
        }
        // Check this before counting a use of the token, so that a rejected board does not consume
        // one.
        if !membership.has_learner_slot() {
            return Err(Error::TooManyLearners.into());
        }
        let (role, id) =
            self.use_token(token, &hex(&key), membership.new_id(&request.peer_urls)).await?;
        if membership.was_removed(id) {
            return Err(AdmissionError::Rejected(format!(
                "this board joined as member {id}, which was removed. To join again with a new key, clear \
                 the whole data directory, including tls/. If the invitation had a limited number of uses, \
                 create a new invitation"
            )));
        }
        let row = MemberRow {
            peer_urls: request.peer_urls.clone(),
            key: key.clone(),
            board: request.board.clone(),
            is_replica: role == JoinRole::Replica,
            since_s: membership.role_timestamp(),
            ..MemberRow::default()
        };
        membership.wait_founder_settings().await?;
        let added = self.add_learner(id, row, request).await;
        if let Err(AdmissionError::Rejected(_)) = &added
            && let Err(error) = self.undo_token_use(token, &hex(&key), id).await
        {
            log::warn!("cannot undo a use of token {token} after a failed join: {error}");
        }
        let name = added?;
        log::info!("admitted {name} as member {id}, at {}", request.peer_urls.join(","));
        Ok((id, name))
    }

    /// Adds the board under the first candidate name that the leader accepts. The leader also knows
    /// the names of boards that are joining concurrently.
    async fn add_learner(
        self,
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
            match self.member.membership().change_members(change, row.encode()).await {
                Err(Error::NameTaken) => {}
                changed => return changed.map(|()| name).map_err(AdmissionError::from),
            }
        }
        Err(AdmissionError::Rejected(name_taken_message(request)))
    }

    fn member_with_key(self, key: &Bytes) -> Option<(NodeId, MemberRow)> {
        self.engine.with_core(|core| {
            let mut rows = core
                .membership()
                .members()
                .filter_map(|id| Some((id, core.member_table.latest_row(id)?)));
            rows.find(|(_, row)| row.key == *key).map(|(id, row)| (id, row.clone()))
        })
    }

    /// Whether a member has this name. A board that lost its data may reuse the name of its former
    /// member, if that member is unreachable.
    fn is_name_taken(self, name: &str, request: &JoinRequest) -> bool {
        let reachable = self.engine.reachable_peers();
        let me = self.member.id();
        self.engine.with_core(|core| {
            core.membership().members().any(|id| {
                core.member_table.latest_row(id).is_some_and(|row| {
                    let is_same_board =
                        !row.board.is_empty() && row.board == request.board && row.has_served();
                    let may_reuse_name = is_same_board && id != me && !reachable.contains(&id);
                    row.name == name && !may_reuse_name
                })
            })
        })
    }

    /// Signs the board's certificate and builds the response. Signing is slow on a small board and
    /// reads keys from disk, so it runs on another thread.
    async fn welcome(self, member: NodeId, name: String, request: &JoinRequest) -> JoinResponse {
        let (dir, public_key) = (self.engine.tls_dir(), request.public_key.clone());
        let signed = smol::unblock(move || {
            let tls = TlsIdentity::open(&dir).map_err(AdmissionError::RetryLater)?;
            let Some((tls, ca)) = tls.and_then(|tls| tls.ca().map(|ca| (tls, ca))) else {
                return Err(AdmissionError::RetryLater(
                    "this member cannot issue certificates yet".into(),
                ));
            };
            let certificate =
                tls.issue_certificate(&public_key, member).map_err(AdmissionError::Rejected)?;
            Ok((ca, certificate))
        });
        match signed.await {
            Ok((ca, certificate)) => {
                let (cluster, member_list) = (self.engine.identity.cluster, self.member_list());
                JoinResponse::Welcome { cluster, member, name, ca, certificate, member_list }
            }
            Err(AdmissionError::Rejected(why)) => JoinResponse::Refused { why },
            Err(AdmissionError::RetryLater(why)) => JoinResponse::Later { why },
        }
    }

    fn member_list(self) -> MemberList {
        let identity = &self.engine.identity;
        self.engine.with_core(|core| MemberList {
            cluster: identity.cluster,
            member: identity.member,
            members: core.member_table.entries(core.membership()),
            removed: core.membership().removed.clone(),
        })
    }
}

fn name_taken_message(request: &JoinRequest) -> String {
    format!(
        "a member named {:?} already exists. Change or omit --name on this board. If that member no longer \
         exists, run `solder member remove ID` first",
        request.name
    )
}

/// Returns the names to try: the requested name and, if it is only a default, that name with
/// increasingly long suffixes.
fn candidate_names(request: &JoinRequest, key: &Bytes) -> Vec<String> {
    let name = &request.name;
    if !request.is_default_name {
        return vec![name.clone()];
    }
    let hex = hex(key);
    let suffixes = [4, 8, 16].map(|digits| hex[..digits.min(hex.len())].to_owned());
    let suffixes =
        [request.suffix.clone()].into_iter().chain(suffixes).filter(|suffix| !suffix.is_empty());
    [name.clone()].into_iter().chain(suffixes.map(|suffix| format!("{name}-{suffix}"))).collect()
}

/// Validates the request. A board that knows the secret may still send invalid data.
fn validate_request(request: &JoinRequest) -> Result<(), String> {
    let is_valid_name =
        |text: &str| !text.is_empty() && !text.chars().any(|c| ",=/".contains(c) || c.is_control());
    if !is_valid_name(&request.name) || request.name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "invalid member name {:?}. Use at most {NAME_BYTES_MAX} bytes, without commas, slashes or equals \
             signs",
            request.name
        ));
    }
    let suffix = &request.suffix;
    if suffix.len() > 8 || !suffix.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Err(format!("invalid name suffix {suffix:?}. Use at most 8 letters and digits"));
    }
    let is_url = |url: &String| PeerUrl::parse(url).is_ok_and(|url| url.is_tls);
    if !(1..=URLS_MAX).contains(&request.peer_urls.len()) || !request.peer_urls.iter().all(is_url) {
        return Err(format!(
            "invalid peer URLs {:?}. Use the form https://HOST:PORT",
            request.peer_urls
        ));
    }
    if request.board.len() > 32 {
        return Err("the board's hardware ID is too long".into());
    }
    Ok(())
}

impl Engine {
    /// Starts accepting join requests.
    pub(crate) fn accept_join_requests(self: &Rc<Engine>) {
        // If the peer layer is not running, no requests can arrive, so the error is ignored.
        let _ = self.with_peers(|peers| {
            peers.set_join_handler(Rc::new(Admissions(Rc::downgrade(self))));
            Ok(())
        });
    }
}
