//! Requests the member list from a board. The requester does not have to be a member.
//!
//! ```text
//!   client  greeting with purpose member list; cluster, from and to are 0
//!   server  greeting, which may be a refusal
//!   server  frame: MemberList
//!   both close
//! ```
//!
//! The client needs no cluster or member ID. With TLS it needs a certificate that the server
//! trusts, like any connection. The response is the server's local view, which may be stale, or
//! empty if the server is still joining.
//!
//! After a theft, a certificate proves nothing. A client without a member's key then learns only
//! which IDs were removed, so that a removed board still stops.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use solder_base::input::Url;
use solder_base::tls::Clock;
use solder_base::types::{MemberRow, NodeId};

use super::error::{AttemptError, ExchangeError};
use super::former_peer;
use crate::link::{
    Resolver, Shared, addresses_first, greet_anonymously, read_frame, read_greeting, tcp,
    write_greeting,
};
use crate::protocol::{
    Frame, Greeting, ListedMember, MEMBER_LIST_BYTES_MAX, MemberList, PeerRejection, Purpose,
    greeting_check, with_timeout,
};
use crate::tls::{
    Handshaker, PeerStream, PeerTlsError, PresentedKeys, Tls, handshake, stream, verifier,
};

/// A board's response. The board has a trusted certificate, but need not be the member that it
/// claims to be.
pub struct MemberListResponse {
    pub greeting: Greeting,
    pub list: MemberList,
    keys: Option<PresentedKeys>,
}

impl MemberListResponse {
    /// Whether the board has presented this key from a member table, or a successor of the key.
    pub fn is_from_key(&self, key: &[u8]) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.contains(key))
    }
}

/// A client that requests member lists. It owns a thread if peers use TLS, and is usually
/// short-lived.
pub struct MemberListClient {
    tls: Option<Handshaker>,
    resolver: Resolver,
}

impl MemberListClient {
    pub fn new(
        tls: Option<Tls>,
        wall_clock: fn() -> SystemTime,
    ) -> Result<MemberListClient, PeerTlsError> {
        let tls = tls.map(|tls| Handshaker::start(tls, Clock(wall_clock))).transpose()?;
        Ok(MemberListClient { tls, resolver: Resolver::new() })
    }

    /// Tries a board's URLs in turn until one responds. `timeout` applies to each URL and excludes
    /// name resolution. The error lists the failure of each URL.
    pub async fn fetch(
        &self,
        urls: &[Url],
        timeout: Duration,
    ) -> Result<MemberList, ExchangeError> {
        Ok(self.probe(urls, timeout).await?.list)
    }

    /// Like `fetch`, but also returns the board's key and its greeting, which has its last log
    /// entry and whether it has a leader.
    pub async fn probe(
        &self,
        urls: &[Url],
        timeout: Duration,
    ) -> Result<MemberListResponse, ExchangeError> {
        let mut errors = Vec::new();
        for url in &addresses_first(urls) {
            let addresses = self.resolver.resolve(url).await;
            match with_timeout(timeout, self.fetch_from(url, addresses, timeout)).await {
                Some(Ok(response)) => return Ok(response),
                Some(Err(error)) => errors.push(error),
                None => errors.push(AttemptError::NoResponse { url: url.clone(), timeout }),
            }
        }

        Err(ExchangeError(errors))
    }

    /// Reads only the greeting, which a board sends even to a caller without a certificate. Neither
    /// side is authenticated.
    ///
    /// The greeting has the incarnation under which the board knows the member `from`. Its refusal
    /// is `Restored` if the board was restored from a backup that lists `your_incarnation`.
    pub async fn greet_unverified(
        &self,
        url: &Url,
        from: NodeId,
        your_incarnation: u64,
        timeout: Duration,
    ) -> Option<Greeting> {
        let exchange = async {
            let addresses = self.resolver.resolve(url).await?;
            let socket = tcp::connect_tcp(&addresses, timeout).await?;
            let mut stream = match &self.tls {
                Some(tls) if url.is_tls => {
                    let config = Arc::new(verifier::anonymous_client_config(None));
                    tls.thread.connect(socket, config).await?
                }
                _ => PeerStream::Plain(socket),
            };

            let ours = Greeting::anonymous(Purpose::MemberList, MEMBER_LIST_BYTES_MAX);
            write_greeting(&mut stream, &Greeting { from, your_incarnation, ..ours }).await?;
            read_greeting(&mut stream).await
        };
        with_timeout(timeout, exchange).await?.ok()
    }

    /// Resolves the URL's host.
    pub async fn resolve(&self, url: &Url) -> Result<Vec<SocketAddr>, ExchangeError> {
        self.resolver
            .resolve(url)
            .await
            .map_err(|error| ExchangeError(vec![AttemptError::io(url, error)]))
    }

    async fn fetch_from(
        &self,
        url: &Url,
        addresses: io::Result<Vec<SocketAddr>>,
        timeout: Duration,
    ) -> Result<MemberListResponse, AttemptError> {
        let failed = |error| AttemptError::io(url, error);
        let addresses = addresses.map_err(failed)?;
        let socket = tcp::connect_tcp(&addresses, timeout).await.map_err(failed)?;
        let mut stream =
            handshake::upgrade(self.tls.as_ref(), socket, url).await.map_err(failed)?;

        let response = greet_anonymously(&mut stream, Purpose::MemberList).await.map_err(failed)?;
        let greeting =
            response.map_err(|refusal| AttemptError::Refused { url: url.clone(), refusal })?;

        let keys = stream.peer_keys().cloned();
        match read_frame(&mut stream, MEMBER_LIST_BYTES_MAX).await.map_err(failed)? {
            Frame::MemberList(list) => Ok(MemberListResponse { greeting, list, keys }),
            _ => Err(AttemptError::NotMemberList { url: url.clone() }),
        }
    }
}

/// Serves a request for the member list. The client may read arbitrarily slowly, so the caller must
/// apply a timeout.
pub(crate) async fn serve(shared: &Shared, stream: PeerStream, theirs: &Greeting) {
    former_peer::report_departure(shared, &stream, theirs);

    let mut ours = shared.greeting(theirs.from, Purpose::MemberList, None);
    ours.refusal = if shared.local.ancestor_incarnations.contains(&theirs.your_incarnation) {
        Some(PeerRejection::Restored)
    } else if shared.has_certificate(&stream) {
        greeting_check::check_anonymous(&ours, theirs)
    } else {
        Some(PeerRejection::NoCertificate)
    };

    let mut response = ours.encode().to_vec();
    if ours.refusal.is_none() {
        let frame = Frame::MemberList(member_list_for(shared, &stream));
        let bytes_max = theirs.frame_bytes_max.min(MEMBER_LIST_BYTES_MAX);
        if let Err(error) = frame.encode(&mut response, bytes_max) {
            let message = format!("cannot send the member list to another board: {error}");
            shared.warn_throttled(&message);
            return;
        }
    }

    stream::send_and_close(stream, &response).await;
}

/// The list includes this board, whose commands call it with its own key.
fn member_list_for(shared: &Shared, stream: &PeerStream) -> MemberList {
    let is_caller = |member: &ListedMember| {
        let row = MemberRow::decode(&member.row).unwrap_or_default();
        stream.peer_keys().is_some_and(|keys| keys.contains(&row.key))
    };

    let mut list = shared.member_list();
    if shared.is_ca_key_stolen() && !list.members.iter().any(is_caller) {
        list.members.clear();
    }
    list
}
