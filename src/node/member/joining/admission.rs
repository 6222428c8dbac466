//! Admits a board to the cluster after it has proven that it knows a token's secret (see `peer`).
//!
//! ```text
//!   request --> its key is already a member's --> Welcome again (idempotent)
//!           --> this member has no CA key     --> Elsewhere, with the URLs of the voters
//!           --> otherwise: count a use of the token, pick a name, commit AddLearner --> Welcome
//! ```
//!
//! A board may retry at any point, because its key identifies it. An ID that was assigned to one key is never assigned
//! to another.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use async_io::Timer;
use futures_lite::FutureExt as _;
use solder_base::{
    tls::sha256,
    types::{Bytes, Error, MemberRow, MembershipChange, NodeId, hex},
};

use super::tokens::{No, Role, unknown};
use crate::{
    member::engine::{
        event_loop::Engine,
        handle::{JoiningHandle, Member},
    },
    peer::{BoardTls, JoinAnswer, JoinRequest, Known, LocalBoxFuture, MemberList, PeerUrl, Reception},
};

/// The longest member name. Names are printed, and stored in every member row.
const NAME_BYTES_MAX: usize = 64;

/// The retry delay for looking up a token.
const AGAIN_AFTER: Duration = Duration::from_millis(50);

/// The most URLs of a board, for peers and for clients each.
const URLS_MAX: usize = 8;

/// Handles join requests for `peer`. Holds a weak reference, because the engine owns this object indirectly.
struct Admissions(Weak<Engine>);

impl Reception for Admissions {
    /// Retries until the token lookup has a definite result. The caller must apply a timeout.
    fn known(&self, token: &str) -> LocalBoxFuture<'_, Result<Known, String>> {
        let token = token.to_owned();
        async move {
            loop {
                let member = self.member()?;
                match member.joining().token(&token).await {
                    Ok(Some(kept)) => return kept.token.known().ok_or_else(|| unknown(&token)),
                    Ok(None) if !member.joining().begins_to_form() => return Err(unknown(&token)),
                    Ok(None) => {}
                    Err(error) => log::debug!("cannot look up the token {token} now: {error}"),
                }
                Timer::after(AGAIN_AFTER).await;
            }
        }
        .boxed_local()
    }

    fn admit(&self, token: &str, request: JoinRequest) -> LocalBoxFuture<'_, JoinAnswer> {
        let token = token.to_owned();
        async move {
            match self.member() {
                Ok(member) => member.joining().admit(&token, &request).await,
                Err(why) => JoinAnswer::Later { why },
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
    async fn admit(self, token: &str, request: &JoinRequest) -> JoinAnswer {
        if !self.engine.has_ca_key() {
            return self.elsewhere();
        }
        match self.take_in(token, request).await {
            Ok((id, name)) => self.welcome(id, name, request).await,
            Err(No::Refused(why)) => {
                log::warn!("a board that asked to join as {:?} was refused: {why}", request.name);
                JoinAnswer::Refused { why }
            }
            Err(No::Later(why)) => JoinAnswer::Later { why },
        }
    }

    /// Redirects the board to the voters, because only they have the CA key.
    fn elsewhere(self) -> JoinAnswer {
        let infos = self.member.membership().others().filter(|info| !info.is_learner);
        let urls: Vec<String> = infos.flat_map(|info| info.peer_urls).collect();
        if urls.is_empty() {
            JoinAnswer::Later { why: "this member cannot make certificates yet".into() }
        } else {
            JoinAnswer::Elsewhere { urls }
        }
    }

    /// Admits the board, and returns its new id and name.
    async fn take_in(self, token: &str, request: &JoinRequest) -> Result<(NodeId, String), No> {
        check(request).map_err(No::Refused)?;
        let key = Bytes::from(&sha256(&request.public_key));
        self.member.read_barrier().await?;
        if let Some((id, row)) = self.known_by_key(&key) {
            return if row.has_served() {
                Err(No::Refused(format!(
                    "member {id} has this board's key already: either this board has lost its data, and with it its votes, or \
                     its card is a copy of that member's: clear this board's whole data directory, tls/ in it too, and it joins \
                     under a new id"
                )))
            } else {
                Ok((id, row.name))
            };
        }
        // A version that does not support the cluster's log entries would fail as a member.
        let level = self.member.membership().cluster_level();
        if request.level < level {
            return Err(No::Refused(format!(
                "the cluster uses feature level {level}, and this board's build supports levels up to {}: install the newer \
                 build on this board",
                request.level
            )));
        }
        // A default name gets a suffix if it is taken, so it is never rejected.
        if names(request, &key).iter().all(|name| self.is_taken(name, request)) {
            return Err(No::Refused(taken(request)));
        }
        // Check this before counting a use of the token, so that a rejected board does not consume one.
        if self.engine.look(|core| core.membership().learners.len())
            >= self.member.membership().learners_max()
        {
            return Err(Error::TooManyLearners.into());
        }
        let (role, id) =
            self.use_token(token, &hex(&key), self.member.membership().new_id(&request.peer_urls)).await?;
        if self.engine.look(|core| core.membership().removed.contains(&id)) {
            return Err(No::Refused(format!(
                "this board joined as member {id}, which was removed: to join again it needs a new key; clear the whole data \
                 directory, tls/ in it too, and make another invitation if this one was for a number of boards"
            )));
        }
        let row = MemberRow {
            peer_urls: request.peer_urls.clone(),
            key: key.clone(),
            board: request.board.clone(),
            is_replica: role == Role::Replica,
            since_s: self.member.membership().since_s(),
            ..MemberRow::default()
        };
        self.member.membership().settled().await?;
        let entered = self.enter(id, row, request).await;
        if let Err(No::Refused(_)) = &entered
            && let Err(error) = self.give_back(token, &hex(&key), id).await
        {
            log::warn!("a use of the token {token} was counted, but no board joined by it: {error}");
        }
        let name = entered?;
        log::info!("admitted {name} as member {id}, at {}", request.peer_urls.join(","));
        Ok((id, name))
    }

    /// Adds the board under the first candidate name that the leader accepts. The leader also knows the names of boards
    /// that are joining concurrently.
    async fn enter(self, id: NodeId, row: MemberRow, request: &JoinRequest) -> Result<String, No> {
        for name in names(request, &row.key) {
            if self.is_taken(&name, request) {
                continue;
            }
            let row = MemberRow { name: name.clone(), ..row.clone() };
            let change = MembershipChange::AddLearner(id);
            match self.member.membership().change_members(change, row.encode()).await {
                Err(Error::NameTaken) => {}
                changed => return changed.map(|()| name).map_err(No::from),
            }
        }
        Err(No::Refused(taken(request)))
    }

    fn known_by_key(self, key: &Bytes) -> Option<(NodeId, MemberRow)> {
        self.engine.look(|core| {
            let mut rows =
                core.membership().members().filter_map(|id| Some((id, core.member_table.newest(id)?)));
            rows.find(|(_, row)| row.key == *key).map(|(id, row)| (id, row.clone()))
        })
    }

    /// Whether a member has this name. A board that lost its data may reuse the name of its own former member, if that
    /// member is unreachable.
    fn is_taken(self, name: &str, request: &JoinRequest) -> bool {
        let reached = self.engine.reached();
        let me = self.member.id();
        self.engine.look(|core| {
            core.membership().members().any(|id| {
                core.member_table.newest(id).is_some_and(|row| {
                    let is_same = !row.board.is_empty() && row.board == request.board && row.has_served();
                    row.name == name && !(is_same && id != me && !reached.contains(&id))
                })
            })
        })
    }

    /// Signs the board's certificate and builds the response. Signing is slow on a small board and reads keys from
    /// disk, so it runs on another thread.
    async fn welcome(self, member: NodeId, name: String, request: &JoinRequest) -> JoinAnswer {
        let (dir, public_key) = (self.engine.tls_dir(), request.public_key.clone());
        let made = smol::unblock(move || {
            let tls = BoardTls::open(&dir).map_err(No::Later)?;
            let Some((tls, ca)) = tls.and_then(|tls| tls.ca().map(|ca| (tls, ca))) else {
                return Err(No::Later("this member cannot make certificates yet".into()));
            };
            let certificate = tls.certify(&public_key, member).map_err(No::Refused)?;
            Ok((ca, certificate))
        });
        match made.await {
            Ok((ca, certificate)) => {
                let (cluster, member_list) = (self.engine.identity.cluster, self.member_list());
                JoinAnswer::Welcome { cluster, member, name, ca, certificate, member_list }
            }
            Err(No::Refused(why)) => JoinAnswer::Refused { why },
            Err(No::Later(why)) => JoinAnswer::Later { why },
        }
    }

    fn member_list(self) -> MemberList {
        let identity = &self.engine.identity;
        self.engine.look(|core| MemberList {
            cluster: identity.cluster,
            member: identity.member,
            members: core.member_table.entries(core.membership()),
            removed: core.membership().removed.clone(),
        })
    }
}

fn taken(request: &JoinRequest) -> String {
    format!(
        "a member has the name {:?} already: give this board another --name, or none, or `solder member remove ID` first if \
         that board is gone",
        request.name
    )
}

/// Returns the names to try: the requested name and, if it is only a default, that name with increasingly long
/// suffixes.
fn names(request: &JoinRequest, key: &Bytes) -> Vec<String> {
    let name = &request.name;
    if !request.is_default_name {
        return vec![name.clone()];
    }
    let hex = hex(key);
    let suffixes = [4, 8, 16].map(|digits| hex[..digits.min(hex.len())].to_owned());
    let suffixes = [request.suffix.clone()].into_iter().chain(suffixes).filter(|suffix| !suffix.is_empty());
    [name.clone()].into_iter().chain(suffixes.map(|suffix| format!("{name}-{suffix}"))).collect()
}

/// Validates the request. A board that knows the secret may still send invalid data.
fn check(request: &JoinRequest) -> Result<(), String> {
    let is_plain =
        |text: &str| !text.is_empty() && !text.chars().any(|c| ",=/".contains(c) || c.is_control());
    if !is_plain(&request.name) || request.name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "{:?} is no name of a member: at most {NAME_BYTES_MAX} bytes, without commas, slashes and equals signs",
            request.name
        ));
    }
    if request.suffix.len() > 8 || !request.suffix.chars().all(|c| c.is_ascii_alphanumeric()) {
        return Err(format!(
            "{:?} cannot be appended to a name: at most 8 letters and digits",
            request.suffix
        ));
    }
    let is_url = |url: &String| PeerUrl::parse(url).is_ok_and(|url| url.is_tls);
    if request.peer_urls.is_empty()
        || request.peer_urls.len() > URLS_MAX
        || !request.peer_urls.iter().all(is_url)
    {
        return Err(format!("{:?} are no peer URLs of a board: https://HOST:PORT", request.peer_urls));
    }
    if request.board.len() > 32 {
        return Err("the mark of its hardware is too long".into());
    }
    Ok(())
}

impl Engine {
    /// Starts accepting join requests.
    pub(crate) fn receive(self: &Rc<Engine>) {
        // If the peer layer is not running, no requests can arrive, so the error is ignored.
        let _ = self.with_peers(|peers| {
            peers.set_reception(Rc::new(Admissions(Rc::downgrade(self))));
            Ok(())
        });
    }
}
