//! Asks a board for the list of members. A board can do so before it is a member itself.
//!
//! ```text
//!   asker   | greeting: purpose ask; cluster, from, to are 0 |
//!   asked   | greeting | frame: MemberList |                       both close
//! ```
//!
//! The asker needs no cluster and no id, only what every connection needs: with TLS, a certificate that the asked board trusts.
//! The answer is what the asked board knows. That may be old, or nothing if that board is about to join itself.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use smol::lock::Semaphore;

use crate::{input::Url, tls::Clock};

use crate::peer::{
    link::{Shared, dial, greet_as_nobody, read_frame},
    protocol::{
        Frame, Greeting, LOOKUPS_MAX, MEMBER_LIST_BYTES_MAX, MemberList, Purpose, Refusal, greeting_check,
        in_time,
    },
    tls::{Handshaker, Stream, Tls, handshake, stream},
};

/// Asks boards for the list of members. Usually short-lived; costs a thread where peers use TLS.
pub struct Asker {
    tls: Option<Handshaker>,
    lookups: Arc<Semaphore>,
}

impl Asker {
    /// Errors: one line that names the certificate's file and what is wrong with it.
    pub fn new(tls: Option<Tls>, wall_clock: fn() -> SystemTime) -> Result<Asker, String> {
        let tls = tls.map(|tls| Handshaker::start(tls, Clock(wall_clock))).transpose()?;
        Ok(Asker { tls, lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)) })
    }

    /// Asks one board, at its URLs in turn until one answers, each within `timeout` once its name was looked up. Errors: one line for
    /// each URL.
    pub async fn ask(&self, urls: &[Url], timeout: Duration) -> Result<MemberList, String> {
        self.probe(urls, timeout).await.map(|(_, members)| members)
    }

    /// Like `ask`, but also returns the board's greeting. It tells where the board's log ends, and whether it has a leader.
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

    /// The addresses of a URL's host. Errors: one line.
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

/// Answers an asker, which may read as slowly as it likes: the caller must limit the time.
pub(in crate::peer) async fn answer(shared: &Shared, stream: Stream, theirs: &Greeting) {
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
