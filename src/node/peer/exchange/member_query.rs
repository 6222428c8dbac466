//! Requests the member list from a board. The requester does not have to be a member.
//!
//! ```text
//!   client  | greeting: purpose ask; cluster, from, to are 0 |
//!   server  | greeting | frame: MemberList |                       both close
//! ```
//!
//! The client needs no cluster or member ID. With TLS it needs a certificate that the server trusts, like any
//! connection. The response is the server's local view, which may be stale, or empty if the server is still joining.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use smol::lock::Semaphore;
use solder_base::{input::Url, tls::Clock};

use crate::peer::{
    link::{Shared, dial, greet_as_nobody, read_frame},
    protocol::{
        Frame, Greeting, LOOKUPS_MAX, MEMBER_LIST_BYTES_MAX, MemberList, Purpose, Refusal, greeting_check,
        in_time,
    },
    tls::{Handshaker, Stream, Tls, handshake, stream},
};

/// A client that requests member lists. It owns a thread if peers use TLS, and is usually short-lived.
pub struct Asker {
    tls: Option<Handshaker>,
    lookups: Arc<Semaphore>,
}

impl Asker {
    /// The error is one line that names the certificate file and the problem.
    pub fn new(tls: Option<Tls>, wall_clock: fn() -> SystemTime) -> Result<Asker, String> {
        let tls = tls.map(|tls| Handshaker::start(tls, Clock(wall_clock))).transpose()?;
        Ok(Asker { tls, lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)) })
    }

    /// Tries a board's URLs in turn until one responds. `timeout` applies to each URL and excludes name resolution. The
    /// error lists the failure of each URL.
    pub async fn ask(&self, urls: &[Url], timeout: Duration) -> Result<MemberList, String> {
        self.probe(urls, timeout).await.map(|(_, members)| members)
    }

    /// Like `ask`, but also returns the board's greeting, which has its last log entry and whether it has a leader.
    pub async fn probe(&self, urls: &[Url], timeout: Duration) -> Result<(Greeting, MemberList), String> {
        let mut troubles = Vec::new();
        for url in urls {
            let found = dial::look_up(&self.lookups, url).await;
            match in_time(timeout, self.ask_at(url, found, timeout)).await {
                Some(Ok(told)) => return Ok(told),
                Some(Err(trouble)) => troubles.push(trouble),
                None => troubles.push(format!("{url}: no answer in {timeout:?}")),
            }
        }
        Err(troubles.join("; "))
    }

    /// Resolves the URL's host. The error is one line.
    pub async fn look_up(&self, url: &Url) -> Result<Vec<SocketAddr>, String> {
        dial::look_up(&self.lookups, url).await.map_err(|error| dial::explain(url, &error))
    }

    async fn ask_at(
        &self,
        url: &Url,
        found: io::Result<Vec<SocketAddr>>,
        timeout: Duration,
    ) -> Result<(Greeting, MemberList), String> {
        let link = |error: io::Error| dial::explain(url, &error);
        let socket = dial::reach(&found.map_err(link)?, timeout).await.map_err(link)?;
        let mut stream = handshake::secure(self.tls.as_ref(), socket, url).await.map_err(link)?;
        let greeting = greet_as_nobody(&mut stream, Purpose::Ask).await.map_err(link)?;
        let greeting = greeting.map_err(|why| format!("{url}: {why}"))?;
        match read_frame(&mut stream, MEMBER_LIST_BYTES_MAX).await.map_err(link)? {
            Frame::MemberList(told) => Ok((greeting, told)),
            _ => Err(format!("{url}: its answer cannot be read: it is no list of members")),
        }
    }
}

/// Serves a request for the member list. The client may read arbitrarily slowly, so the caller must apply a timeout.
pub(crate) async fn answer(shared: &Shared, stream: Stream, theirs: &Greeting) {
    let verdict = if shared.is_certified(&stream) {
        greeting_check::of_asking(&shared.greeting(theirs.from, Purpose::Ask, None), theirs)
    } else {
        Some(Refusal::NoCertificate)
    };
    let mut bytes = shared.greeting(theirs.from, Purpose::Ask, verdict).encode().to_vec();
    if verdict.is_none() {
        let told = Frame::MemberList(shared.member_list());
        if let Err(error) = told.encode(&mut bytes, theirs.frame_bytes_max.min(MEMBER_LIST_BYTES_MAX)) {
            shared.warn(&format!("cannot send the list of members to a board that asked for it: {error}"));
            return;
        }
    }
    stream::finish(stream, &bytes).await;
}
