//! Requests the member list from a board. The requester does not have to be a member.
//!
//! ```text
//!   client  | greeting: purpose member list; cluster, from, to are 0 |
//!   server  | greeting | frame: MemberList |                       both close
//! ```
//!
//! The client needs no cluster or member ID. With TLS it needs a certificate that the server
//! trusts, like any connection. The response is the server's local view, which may be stale, or
//! empty if the server is still joining.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use smol::lock::Semaphore;
use solder_base::input::Url;
use solder_base::tls::Clock;

use crate::peer::link::{Shared, dial, greet_anonymously, read_frame};
use crate::peer::protocol::{
    Frame, Greeting, LOOKUPS_MAX, MEMBER_LIST_BYTES_MAX, MemberList, PeerRejection, Purpose,
    greeting_check, with_timeout,
};
use crate::peer::tls::{Handshaker, PeerStream, Tls, handshake, stream};

/// A client that requests member lists. It owns a thread if peers use TLS, and is usually
/// short-lived.
pub struct MemberListClient {
    tls: Option<Handshaker>,
    lookups: Arc<Semaphore>,
}

impl MemberListClient {
    /// The error is one line that names the certificate file and the problem.
    pub fn new(
        tls: Option<Tls>,
        wall_clock: fn() -> SystemTime,
    ) -> Result<MemberListClient, String> {
        let tls = tls.map(|tls| Handshaker::start(tls, Clock(wall_clock))).transpose()?;
        Ok(MemberListClient { tls, lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)) })
    }

    /// Tries a board's URLs in turn until one responds. `timeout` applies to each URL and excludes
    /// name resolution. The error lists the failure of each URL.
    pub async fn fetch(&self, urls: &[Url], timeout: Duration) -> Result<MemberList, String> {
        self.probe(urls, timeout).await.map(|(_, members)| members)
    }

    /// Like `fetch`, but also returns the board's greeting, which has its last log entry and
    /// whether it has a leader.
    pub async fn probe(
        &self,
        urls: &[Url],
        timeout: Duration,
    ) -> Result<(Greeting, MemberList), String> {
        let mut errors = Vec::new();
        for url in urls {
            let addresses = dial::resolve(&self.lookups, url).await;
            match with_timeout(timeout, self.fetch_from(url, addresses, timeout)).await {
                Some(Ok(response)) => return Ok(response),
                Some(Err(error)) => errors.push(error),
                None => errors.push(format!("{url}: no response within {timeout:?}")),
            }
        }
        Err(errors.join("; "))
    }

    /// Resolves the URL's host. The error is one line.
    pub async fn resolve(&self, url: &Url) -> Result<Vec<SocketAddr>, String> {
        dial::resolve(&self.lookups, url).await.map_err(|error| dial::describe(url, &error))
    }

    async fn fetch_from(
        &self,
        url: &Url,
        addresses: io::Result<Vec<SocketAddr>>,
        timeout: Duration,
    ) -> Result<(Greeting, MemberList), String> {
        let describe = |error: io::Error| dial::describe(url, &error);
        let socket =
            dial::connect_tcp(&addresses.map_err(describe)?, timeout).await.map_err(describe)?;
        let mut stream =
            handshake::upgrade(self.tls.as_ref(), socket, url).await.map_err(describe)?;
        let greeting =
            greet_anonymously(&mut stream, Purpose::MemberList).await.map_err(describe)?;
        let greeting = greeting.map_err(|reason| format!("{url}: {reason}"))?;
        match read_frame(&mut stream, MEMBER_LIST_BYTES_MAX).await.map_err(describe)? {
            Frame::MemberList(response) => Ok((greeting, response)),
            _ => Err(format!("{url}: the response is not a member list")),
        }
    }
}

/// Serves a request for the member list. The client may read arbitrarily slowly, so the caller must
/// apply a timeout.
pub(crate) async fn serve(shared: &Shared, stream: PeerStream, theirs: &Greeting) {
    let refusal = if shared.has_certificate(&stream) {
        greeting_check::check_anonymous(
            &shared.greeting(theirs.from, Purpose::MemberList, None),
            theirs,
        )
    } else {
        Some(PeerRejection::NoCertificate)
    };
    let mut bytes = shared.greeting(theirs.from, Purpose::MemberList, refusal).encode().to_vec();
    if refusal.is_none() {
        let response = Frame::MemberList(shared.member_list());
        if let Err(error) =
            response.encode(&mut bytes, theirs.frame_bytes_max.min(MEMBER_LIST_BYTES_MAX))
        {
            let message = format!("cannot send the member list to another board: {error}");
            shared.warn_throttled(&message);
            return;
        }
    }
    stream::send_and_close(stream, &bytes).await;
}
