//! The client side of the join protocol, run by the board that wants to join.

use std::io;
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use async_io::Async;
use futures_lite::future;
use futures_lite::io::AsyncWriteExt;
use smol::lock::Semaphore;
use solder_base::input::Url;
use solder_base::tls::sha256;

use super::error::Cause;
use super::{JoinCredentials, JoinError};
use crate::peer::link::{dial, greet_anonymously, read_frame, write_frame};
use crate::peer::protocol::join_proof::{self, JoinVerifier, Role};
use crate::peer::protocol::{
    Frame, JOIN_BYTES_MAX, JoinFrame, JoinRequest, JoinResponse, LOOKUPS_MAX,
    MEMBER_LIST_BYTES_MAX, ProofRejection, Purpose, compat, with_timeout,
};
use crate::peer::tls::handshake::HandshakeThread;
use crate::peer::tls::{PeerStream, PeerTlsError, verifier};

/// The connect timeout, excluding name resolution.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for the TLS handshake, including verification of the member's certificate.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Connects to members and sends join requests. It owns a thread, and is usually short-lived.
pub struct JoinClient {
    thread: HandshakeThread,
    lookups: Arc<Semaphore>,
}

/// A connection on which nothing was sent yet.
pub struct JoinConnection {
    url: Url,
    socket: Async<TcpStream>,
}

impl JoinConnection {
    /// This board's address, as the other side sees it.
    pub fn local_ip(&self) -> Option<IpAddr> {
        self.socket.get_ref().local_addr().ok().map(|address| address.ip().to_canonical())
    }
}

impl JoinClient {
    /// Fails if the handshake thread cannot be started.
    pub fn new() -> Result<JoinClient, PeerTlsError> {
        let thread = HandshakeThread::start(future::pending())?;
        Ok(JoinClient { thread, lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)) })
    }

    /// Opens a TCP connection. This can take a few seconds, or longer if name resolution is slow.
    pub async fn connect(&self, url: &Url) -> Result<JoinConnection, JoinError> {
        if !url.is_tls {
            return Err(JoinError { url: url.clone(), cause: Cause::NeedsHttps });
        }

        let unreachable = |error| JoinError { url: url.clone(), cause: Cause::Connect(error) };
        let addresses = dial::resolve(&self.lookups, url).await.map_err(unreachable)?;
        let connecting = dial::connect_tcp(&addresses, HANDSHAKE_TIMEOUT);
        let socket = connect_within(CONNECT_TIMEOUT, connecting).await.map_err(unreachable)?;
        Ok(JoinConnection { url: url.clone(), socket })
    }

    /// Sends one join request. The member may take up to `Limits::join_timeout`, so `timeout`
    /// should be at least that.
    pub async fn join(
        &self,
        connection: JoinConnection,
        credentials: &JoinCredentials,
        request: &JoinRequest,
        timeout: Duration,
    ) -> Result<JoinResponse, JoinError> {
        let JoinConnection { url, socket } = connection;
        let attempt = JoinAttempt { url: &url, credentials };

        with_timeout(timeout, attempt.run(self, socket, request))
            .await
            .unwrap_or(Err(Cause::NoResponse(timeout)))
            .map_err(|cause| JoinError { url, cause })
    }
}

async fn connect_within<T>(
    timeout: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let timed_out = || {
        io::Error::new(io::ErrorKind::TimedOut, format!("connection timed out after {timeout:?}"))
    };
    with_timeout(timeout, work).await.unwrap_or_else(|| Err(timed_out()))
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
        let config =
            Arc::new(verifier::anonymous_client_config(self.credentials.ca_fingerprint.clone()));
        let handshake =
            connect_within(HANDSHAKE_TIMEOUT, client.thread.connect(socket, config)).await;
        let mut stream = handshake.map_err(|error| {
            if verifier::is_certificate_error(&error) { Cause::WrongCa } else { Cause::Io(error) }
        })?;

        greet_anonymously(&mut stream, Purpose::Join).await?.map_err(Cause::Refused)?;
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
        if let (JoinResponse::Welcome { ca, .. }, Some(pin)) =
            (&response, &self.credentials.ca_fingerprint)
            && **pin != sha256(ca)
        {
            return Err(Cause::WrongCa);
        }

        // The answer has arrived, so errors of closing do not matter.
        let _ = stream.close().await;
        Ok(response)
    }

    /// Exchanges proofs of the secret. Returns `Some` if the member cannot admit boards right now.
    async fn exchange_proofs(
        &self,
        stream: &mut PeerStream,
    ) -> Result<Option<JoinResponse>, Cause> {
        let JoinCredentials { token, secret, .. } = self.credentials;
        let exporter = stream.exporter(join_proof::EXPORTER_LABEL)?;
        let (mac, key) = if stream.joins_by_signature() {
            (
                join_proof::sign(secret, token, &exporter),
                JoinVerifier::Secret(*secret).public_key().to_vec(),
            )
        } else {
            compat::hmac_join_proof(secret, token, &exporter)
        };

        self.send(stream, JoinFrame::Proof { token: token.clone(), mac }).await?;
        match self.receive(stream, JOIN_BYTES_MAX).await? {
            JoinFrame::Proof { mac, .. }
                if join_proof::verify_mac(&key, Role::Member, token, &exporter, &mac) =>
            {
                Ok(None)
            }
            JoinFrame::Proof { .. } => Err(Cause::InvalidMemberProof),
            JoinFrame::Refused { reason, why } => match (reason, sanitize(&why)) {
                (ProofRejection::Later, why) => Ok(Some(JoinResponse::Later { why })),
                (ProofRejection::Token, why) => Err(Cause::TokenRejected(why)),
                (ProofRejection::Secret, why) => Err(Cause::SecretRejected(why)),
            },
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

/// Sanitizes text from an unauthenticated peer.
fn sanitize(text: &str) -> String {
    text.chars().take(300).map(|c| if c.is_control() { ' ' } else { c }).collect()
}
