//! The client side of the join protocol, run by the board that wants to join.

use std::{
    io,
    net::{IpAddr, TcpStream},
    sync::Arc,
    time::Duration,
};

use async_io::Async;
use futures_lite::{future, io::AsyncWriteExt};
use smol::lock::Semaphore;
use solder_base::{input::Url, tls::sha256};

use super::{JoinError, Pass};
use crate::peer::{
    link::{dial, greet_as_nobody, read_frame, write_frame},
    protocol::{
        Frame, JOIN_BYTES_MAX, JoinAnswer, JoinFrame, JoinRequest, LOOKUPS_MAX, MEMBER_LIST_BYTES_MAX,
        NoProof, Purpose, compat, in_time,
        join_proof::{self, Known, Role},
    },
    tls::{Stream, handshake::Thread, verifier},
};

/// The connect timeout, excluding name resolution.
const REACH_MAX: Duration = Duration::from_secs(3);

/// The timeout for the TLS handshake, including verification of the member's certificate.
const SECURE_MAX: Duration = Duration::from_secs(5);

/// Connects to members and sends join requests. It owns a thread, and is usually short-lived.
pub struct Joiner {
    thread: Thread,
    lookups: Arc<Semaphore>,
}

/// A connection on which nothing was sent yet.
pub struct Reached {
    url: Url,
    socket: Async<TcpStream>,
}

impl Reached {
    /// This board's address, as the other side sees it.
    pub fn seen_as(&self) -> Option<IpAddr> {
        self.socket.get_ref().local_addr().ok().map(|address| address.ip().to_canonical())
    }
}

impl Joiner {
    /// Fails with a one-line error if the handshake thread cannot be started.
    pub fn new() -> Result<Joiner, String> {
        let thread = Thread::start(future::pending())?;
        Ok(Joiner { thread, lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)) })
    }

    /// Opens a TCP connection. This can take a few seconds, or longer if name resolution is slow.
    pub async fn reach(&self, url: &Url) -> Result<Reached, JoinError> {
        if !url.is_tls {
            return Err(JoinError::Refused(format!(
                "{url}: joining needs https://: use a URL that `solder invite` has printed"
            )));
        }
        let unreachable = |error: io::Error| JoinError::Unreachable(format!("{url}: {error}"));
        let addresses = dial::look_up(&self.lookups, url).await.map_err(unreachable)?;
        let socket = connected(REACH_MAX, dial::reach(&addresses, SECURE_MAX)).await.map_err(unreachable)?;
        Ok(Reached { url: url.clone(), socket })
    }

    /// Sends one join request. The member may take up to `Limits::join_timeout`, so `timeout` should be at least that.
    pub async fn join(
        &self,
        reached: Reached,
        pass: &Pass,
        request: &JoinRequest,
        timeout: Duration,
    ) -> Result<JoinAnswer, JoinError> {
        let Reached { url, socket } = reached;
        let answer = in_time(timeout, Attempt { url: &url, pass }.run(self, socket, request)).await;
        answer.unwrap_or_else(|| Err(JoinError::Unreachable(format!("{url}: no answer in {timeout:?}"))))
    }
}

async fn connected<T>(most: Duration, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = || io::Error::new(io::ErrorKind::TimedOut, format!("no connection in {most:?}"));
    in_time(most, work).await.unwrap_or_else(|| Err(late()))
}

/// One join attempt: the member's URL and the credentials.
struct Attempt<'a> {
    url: &'a Url,
    pass: &'a Pass,
}

impl Attempt<'_> {
    async fn run(
        &self,
        joiner: &Joiner,
        socket: Async<TcpStream>,
        request: &JoinRequest,
    ) -> Result<JoinAnswer, JoinError> {
        let config = Arc::new(verifier::of_newcomer(self.pass.pin.clone()));
        let secured = connected(SECURE_MAX, joiner.thread.connect(socket, config)).await;
        let mut stream = secured.map_err(|error| {
            if verifier::is_distrust(&error) { self.wrong_pin() } else { self.link(&error) }
        })?;
        let refusal = greet_as_nobody(&mut stream, Purpose::Join).await.map_err(|error| self.link(&error))?;
        refusal.map_err(|why| self.error(JoinError::Refused, &why))?;
        if let Some(answer) = self.prove(&mut stream).await? {
            return Ok(answer);
        }
        self.say(&mut stream, JoinFrame::Request(request.clone())).await?;
        let answer = match self.hear(&mut stream, MEMBER_LIST_BYTES_MAX).await? {
            JoinFrame::Answer(answer) => answer,
            other => return Err(self.nonsense(&other)),
        };
        // The CA must match the URL's fingerprint, even though the member has proven that it knows the secret.
        if let (JoinAnswer::Welcome { ca, .. }, Some(pin)) = (&answer, &self.pass.pin)
            && **pin != sha256(ca)
        {
            return Err(self.wrong_pin());
        }
        // The answer has arrived, so errors of closing do not matter.
        let _ = stream.close().await;
        Ok(answer)
    }

    /// Exchanges proofs of the secret. Returns `Some` if the member cannot admit boards right now.
    async fn prove(&self, stream: &mut Stream) -> Result<Option<JoinAnswer>, JoinError> {
        let Pass { token, secret, .. } = self.pass;
        let exporter = stream.exporter(join_proof::EXPORTER_LABEL).map_err(|error| self.link(&error))?;
        let (mac, key) = if stream.joins_by_signature() {
            (join_proof::sign(secret, token, &exporter), Known::Secret(*secret).public().to_vec())
        } else {
            compat::hmac_join_proof(secret, token, &exporter)
        };
        self.say(stream, JoinFrame::Proof { token: token.clone(), mac }).await?;
        match self.hear(stream, JOIN_BYTES_MAX).await? {
            JoinFrame::Proof { mac, .. }
                if join_proof::is_proven(&key, Role::Member, token, &exporter, &mac) =>
            {
                Ok(None)
            }
            JoinFrame::Proof { .. } => Err(self.error(
                JoinError::NotProven,
                "the board there does not know the URL's secret, or another machine intercepts the connection: take a new URL from \
                 `solder invite`, and check that its host is the right one",
            )),
            JoinFrame::Refused { reason, why } => match (reason, one_line(&why)) {
                (NoProof::Later, why) => Ok(Some(JoinAnswer::Later { why })),
                (NoProof::Token, why) => Err(self.error(JoinError::Refused, &why)),
                (NoProof::Secret, why) => Err(self.error(JoinError::NotProven, &why)),
            },
            other => Err(self.nonsense(&other)),
        }
    }

    async fn say(&self, stream: &mut Stream, frame: JoinFrame) -> Result<(), JoinError> {
        let written = write_frame(stream, &Frame::Join(Box::new(frame)), JOIN_BYTES_MAX).await;
        written.map_err(|error| self.link(&error))
    }

    async fn hear(&self, stream: &mut Stream, bytes_max: u32) -> Result<JoinFrame, JoinError> {
        match read_frame(stream, bytes_max).await.map_err(|error| self.link(&error))? {
            Frame::Join(frame) => Ok(*frame),
            _ => Err(self.error(JoinError::Unreachable, "its answer is not about joining")),
        }
    }

    fn nonsense(&self, frame: &JoinFrame) -> JoinError {
        log::debug!("{}: out of turn: {frame:?}", self.url);
        self.error(JoinError::Unreachable, "it answers out of turn: is its build another?")
    }

    fn wrong_pin(&self) -> JoinError {
        self.error(
            JoinError::WrongPin,
            "the board there is not of the cluster that the URL is for: take a new URL from `solder invite` there, or correct its \
             host",
        )
    }

    fn link(&self, error: &io::Error) -> JoinError {
        self.error(JoinError::Unreachable, &dial::words(error))
    }

    fn error(&self, kind: fn(String) -> JoinError, text: &str) -> JoinError {
        kind(format!("{}: {text}", self.url))
    }
}

/// Sanitizes text from an unauthenticated peer.
fn one_line(text: &str) -> String {
    text.chars().take(300).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
