//! The client side of the join protocol, run by the board that wants to join.
//!
//! 1. Connect with TLS, and check the member's CA against the fingerprint in the invite URL.
//! 2. Exchange greetings, and check the member's version.
//! 3. Exchange proofs that both sides know the URL's secret (see `join_proof`).
//! 4. Send the request, and receive the member's decision.

use std::io;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use async_io::Async;
use futures_lite::future;
use futures_lite::io::AsyncWriteExt;
use solder_base::input::Url;
use solder_base::tls::sha256;
use solder_base::types::CallTimeouts;

use super::error::Cause;
use super::{JoinCredentials, JoinError};
use crate::link::{Resolver, greet_anonymously, read_frame, tcp, write_frame};
use crate::protocol::join_proof::{self, JoinVerifier, Role};
use crate::protocol::{
    Frame, JOIN_BYTES_MAX, JoinFrame, JoinRequest, JoinResponse, MEMBER_LIST_BYTES_MAX,
    ProofRejection, Purpose, with_timeout,
};
use crate::tls::handshake::HandshakeThread;
use crate::tls::{PeerStream, PeerTlsError, verifier};

/// Text from an unauthenticated peer is cut to this length, so that it cannot flood the log.
const UNTRUSTED_CHARS_MAX: usize = 300;

/// Connects to members and sends join requests. It owns a thread, and is usually short-lived.
pub struct JoinClient {
    thread: HandshakeThread,
    resolver: Resolver,
    /// Guessed names have their own threads, so that they cannot delay a name that is known.
    guess_resolver: Resolver,
    timeouts: CallTimeouts,
}

/// A connection on which nothing was sent yet.
pub struct JoinConnection {
    url: Url,
    socket: Async<TcpStream>,
}

impl JoinConnection {
    /// The local address from which this board reaches the member.
    pub fn local_ip(&self) -> Option<IpAddr> {
        let address = self.socket.get_ref().local_addr().ok()?;
        Some(address.ip().to_canonical())
    }
}

impl JoinClient {
    /// Fails if the handshake thread cannot be started.
    pub fn new(timeouts: CallTimeouts) -> Result<JoinClient, PeerTlsError> {
        // The argument is the thread's background task, which this client does not need.
        let thread = HandshakeThread::start(future::pending())?;
        Ok(JoinClient {
            thread,
            resolver: Resolver::new(),
            guess_resolver: Resolver::new(),
            timeouts,
        })
    }

    /// Opens a TCP connection. This can take a few seconds, or longer if name resolution is slow.
    pub async fn connect(&self, url: &Url) -> Result<JoinConnection, JoinError> {
        self.connect_with(&self.resolver, url).await
    }

    /// Like `connect`, for a URL whose host may not exist.
    pub async fn connect_to_guess(&self, url: &Url) -> Result<JoinConnection, JoinError> {
        self.connect_with(&self.guess_resolver, url).await
    }

    /// Returns whether the URL's host is still being looked up. If the caller stops waiting, the
    /// next connection to that host uses the result.
    pub fn is_resolving(&self, url: &Url) -> bool {
        self.resolver.is_resolving(url) || self.guess_resolver.is_resolving(url)
    }

    async fn connect_with(
        &self,
        resolver: &Resolver,
        url: &Url,
    ) -> Result<JoinConnection, JoinError> {
        if !url.is_tls {
            return Err(JoinError { url: url.clone(), cause: Cause::NeedsHttps });
        }

        let unreachable = |error| JoinError { url: url.clone(), cause: Cause::Connect(error) };
        let addresses = resolver.resolve(url).await.map_err(unreachable)?;
        let connecting = tcp::connect_tcp(&addresses, self.timeouts.acknowledgement);
        let socket = connect_within(self.timeouts.query, connecting).await.map_err(unreachable)?;
        Ok(JoinConnection { url: url.clone(), socket })
    }

    /// Exchanges only the proofs, which neither admits this board nor uses up the invitation. Also
    /// succeeds if the member cannot check the credentials right now.
    pub async fn check(
        &self,
        url: &Url,
        credentials: &JoinCredentials,
        timeout: Duration,
    ) -> Result<(), JoinError> {
        let JoinConnection { url, socket } = self.connect(url).await?;
        let attempt = JoinAttempt { url: &url, credentials };

        let result = with_timeout(timeout, attempt.check(self, socket)).await;
        result.unwrap_or(Err(Cause::NoResponse(timeout))).map_err(|cause| JoinError { url, cause })
    }

    /// Sends one join request.
    pub async fn join(
        &self,
        connection: JoinConnection,
        credentials: &JoinCredentials,
        request: &JoinRequest,
    ) -> Result<JoinResponse, JoinError> {
        let timeout = self.timeouts.join;
        let JoinConnection { url, socket } = connection;
        let attempt = JoinAttempt { url: &url, credentials };

        match with_timeout(timeout, attempt.run(self, socket, request)).await {
            Some(Ok(response)) => Ok(response),
            Some(Err(cause)) => Err(JoinError { url, cause }),
            None => Err(JoinError { url, cause: Cause::NoResponse(timeout) }),
        }
    }
}

/// Runs a step of connecting, and reports a timeout as an I/O error.
async fn connect_within<T>(
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    match with_timeout(timeout, work).await {
        Some(result) => result,
        None => {
            let message = format!("connection timed out after {timeout:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        }
    }
}

/// One join attempt: the member's URL and the credentials.
struct JoinAttempt<'a> {
    url: &'a Url,
    credentials: &'a JoinCredentials,
}

impl JoinAttempt<'_> {
    async fn run(
        &self,
        client: &JoinClient,
        socket: Async<TcpStream>,
        request: &JoinRequest,
    ) -> Result<JoinResponse, Cause> {
        let mut stream = self.greet(client, socket).await?;
        if let Some(response) = self.exchange_proofs(&mut stream).await? {
            return Ok(response);
        }

        self.send(&mut stream, JoinFrame::Request(request.clone())).await?;
        let response = match self.receive(&mut stream, MEMBER_LIST_BYTES_MAX).await? {
            JoinFrame::Answer(response) => response,
            other => return Err(self.unexpected_frame(&other)),
        };

        // The CA must match the URL's fingerprint, even though the member has proven that it knows
        // the secret.
        if let JoinResponse::Welcome { ca, .. } = &response
            && let Some(fingerprint) = &self.credentials.ca_fingerprint
            && **fingerprint != sha256(ca)
        {
            return Err(Cause::WrongCa);
        }

        // The response has arrived, so errors while closing do not matter.
        let _ = stream.close().await;
        Ok(response)
    }

    async fn check(&self, client: &JoinClient, socket: Async<TcpStream>) -> Result<(), Cause> {
        let mut stream = self.greet(client, socket).await?;
        self.exchange_proofs(&mut stream).await?;

        let _ = stream.close().await;
        Ok(())
    }

    /// Starts TLS and exchanges greetings. Fails if the member is too old.
    async fn greet(
        &self,
        client: &JoinClient,
        socket: Async<TcpStream>,
    ) -> Result<PeerStream, Cause> {
        let mut stream = self.handshake(client, socket).await?;
        let theirs =
            greet_anonymously(&mut stream, Purpose::Join).await?.map_err(Cause::Refused)?;

        if theirs.is_too_old() { Err(Cause::TooOld) } else { Ok(stream) }
    }

    /// Starts TLS without a certificate, because this board has none yet.
    async fn handshake(
        &self,
        client: &JoinClient,
        socket: Async<TcpStream>,
    ) -> Result<PeerStream, Cause> {
        let config = verifier::anonymous_client_config(self.credentials.ca_fingerprint.clone());
        let handshake = client.thread.connect(socket, Arc::new(config));

        match connect_within(client.timeouts.handshake, handshake).await {
            Ok(stream) => Ok(stream),
            Err(error) if verifier::is_certificate_error(&error) => Err(Cause::WrongCa),
            Err(error) => Err(Cause::Io(error)),
        }
    }

    /// Exchanges proofs of the secret. Returns `Some` if the member cannot admit boards right now.
    async fn exchange_proofs(
        &self,
        stream: &mut PeerStream,
    ) -> Result<Option<JoinResponse>, Cause> {
        let JoinCredentials { token, secret, .. } = self.credentials;
        let secret = secret.expose();
        // Keying material of this TLS session. It makes a proof useless on any other connection.
        let exporter = stream.exporter(join_proof::EXPORTER_LABEL)?;

        let our_proof = join_proof::sign(secret, token, &exporter);
        self.send(stream, JoinFrame::Proof { token: token.clone(), mac: our_proof }).await?;

        match self.receive(stream, JOIN_BYTES_MAX).await? {
            JoinFrame::Proof { mac, .. } => {
                let key = JoinVerifier::from_secret(secret).public_key;
                let is_valid = join_proof::verify_mac(&key, Role::Member, token, &exporter, &mac);
                if is_valid { Ok(None) } else { Err(Cause::InvalidMemberProof) }
            }
            JoinFrame::Refused { reason, why } => {
                let why = sanitize(&why);
                match reason {
                    ProofRejection::Later => Ok(Some(JoinResponse::Later { why })),
                    ProofRejection::Token => Err(Cause::TokenRejected(why)),
                    ProofRejection::Secret => Err(Cause::SecretRejected(why)),
                }
            }
            other => Err(self.unexpected_frame(&other)),
        }
    }

    async fn send(&self, stream: &mut PeerStream, frame: JoinFrame) -> io::Result<()> {
        write_frame(stream, &Frame::Join(Box::new(frame)), JOIN_BYTES_MAX).await
    }

    async fn receive(&self, stream: &mut PeerStream, bytes_max: u32) -> Result<JoinFrame, Cause> {
        match read_frame(stream, bytes_max).await? {
            Frame::Join(frame) => Ok(*frame),
            _ => Err(Cause::NotJoinMessage),
        }
    }

    fn unexpected_frame(&self, frame: &JoinFrame) -> Cause {
        log::debug!("{}: unexpected frame: {frame:?}", self.url);
        Cause::UnexpectedMessage
    }
}

/// Makes text from an unauthenticated peer safe to print.
fn sanitize(text: &str) -> String {
    text.chars().take(UNTRUSTED_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
