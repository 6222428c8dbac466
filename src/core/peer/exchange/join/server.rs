//! The server side of the join protocol, run by the member that admits a board.
//!
//! 1. Both sides exchange greetings, the first message of every peer connection. TLS is required.
//! 2. The board names a token, and proves that it knows the token's secret (see `join_proof`).
//! 3. This member verifies the proof, and sends its own.
//! 4. The board sends its request, and this member responds with the decision of the `JoinHandler`.
//!
//! Both proofs cover the TLS *exporter*, a value that only the two ends of this connection know. So
//! they cannot be replayed on another connection.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use smol::lock::SemaphoreGuard;
use solder_base::types::Bytes;

use crate::link::{JoinHandler, Shared, read_frame, write_frame, write_greeting};
use crate::protocol::join_proof::{self, EXPORTER_LABEL, Role};
use crate::protocol::{
    BYE_TIMEOUT, Frame, Greeting, JOIN_BYTES_MAX, JoinFrame, JoinRequest, JoinResponse,
    MEMBER_LIST_BYTES_MAX, PeerRejection, ProofRejection, Purpose, Refusal, greeting_check,
    token_label, with_timeout,
};
use crate::tls::{PeerStream, stream};

/// The share of `CallTimeouts::join` that admitting a board may take. The remaining time is for
/// sending the response.
const ADMIT_TIMEOUT_SHARE: f32 = 0.8;

/// Why a joining board was not admitted.
#[derive(Debug, thiserror::Error)]
enum JoinFailure {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Refused(Refusal),
    #[error("timed out")]
    TimedOut,
    #[error("timed out waiting for a message from the board")]
    NoMessage,
    #[error("the board sent a message that is not a join message")]
    NotJoinMessage,
    #[error("the board did not send its proof of the secret first")]
    NoProof,
    #[error("the board sent no join request")]
    NoRequest,
    #[error(transparent)]
    Proof(ProofError),
}

/// Why this member declines to send its own proof. The joining board receives the text.
#[derive(Debug, thiserror::Error)]
enum ProofError {
    #[error("this member cannot admit boards yet. Try again, or use another member")]
    NoHandler,
    #[error(
        "the cluster timed out while checking the token. Try again. If the problem persists, run \
         `solder endpoint status` on a member to find the cause"
    )]
    LookupTimedOut,
    #[error("too many boards are joining right now. Try again")]
    Busy,
    #[error("{0}")]
    Token(Box<dyn std::error::Error>),
    #[error("this board's version is too old to join the cluster. Upgrade Solder on this board")]
    OlderVersion,
    #[error(
        "the URL's secret does not match the token. Copy the whole URL, including everything \
         after the #"
    )]
    WrongSecret,
}

impl ProofError {
    fn to_frame(&self) -> JoinFrame {
        let reason = match self {
            Self::NoHandler | Self::LookupTimedOut | Self::Busy => ProofRejection::Later,
            Self::Token(_) | Self::OlderVersion => ProofRejection::Token,
            Self::WrongSecret => ProofRejection::Secret,
        };
        JoinFrame::Refused { reason, why: self.to_string() }
    }
}

/// What this member needs to admit a board that has proven that it knows the secret.
struct VerifiedJoin<'a> {
    handler: Rc<dyn JoinHandler>,
    member_proof: Bytes,
    /// Limits the number of concurrent joins.
    _permit: SemaphoreGuard<'a>,
}

/// Serves one joining board, after its greeting.
pub(crate) struct JoinSession<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) theirs: &'a Greeting,
    pub(crate) address: SocketAddr,
}

impl JoinSession<'_> {
    /// Runs the protocol. Calls `on_verified` once the board's proof is verified, so that the
    /// connection stops counting against the limit on unidentified connections.
    pub(crate) async fn run(&self, mut stream: PeerStream, on_verified: impl FnOnce()) {
        let session = async {
            let result = self.serve(&mut stream, on_verified).await;
            with_timeout(BYE_TIMEOUT, stream::close_and_drain(stream)).await;
            result
        };
        let result = with_timeout(self.shared.timeouts.get().join, session).await;

        if let Err(error) = result.unwrap_or(Err(JoinFailure::TimedOut)) {
            self.shared.incoming.metrics.borrow_mut().refused += 1;
            let message = format!("a board at {} could not join: {error}", self.address);
            self.shared.warn_throttled(&message);
        }
    }

    async fn serve(
        &self,
        stream: &mut PeerStream,
        on_verified: impl FnOnce(),
    ) -> Result<(), JoinFailure> {
        self.send_greeting(stream).await?;
        let JoinFrame::Proof { token, mac } = self.receive(stream).await? else {
            return Err(JoinFailure::NoProof);
        };

        let exporter = stream.exporter(EXPORTER_LABEL)?;
        let verified = match self.verify_proof(&exporter, &token, &mac).await {
            Ok(verified) => verified,
            Err(error) => {
                self.send(stream, error.to_frame()).await?;
                return Err(JoinFailure::Proof(error));
            }
        };
        on_verified();

        let proof = JoinFrame::Proof { token: token.clone(), mac: verified.member_proof };
        self.send(stream, proof).await?;

        let request = match self.receive(stream).await {
            Ok(JoinFrame::Request(request)) => request,
            Ok(_) => return Err(JoinFailure::NoRequest),
            // The board has only checked its URL. See `JoinClient::check`.
            Err(JoinFailure::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let response = self.admit(&*verified.handler, &token, request).await;
        self.send(stream, JoinFrame::Answer(response)).await
    }

    /// Responds to the board's greeting. Fails if the response is a refusal.
    async fn send_greeting(&self, stream: &mut PeerStream) -> Result<(), JoinFailure> {
        let mut ours = self.shared.greeting(self.theirs.from, Purpose::Join, None);
        ours.refusal = if stream.is_tls() {
            greeting_check::check_anonymous(&ours, self.theirs)
        } else {
            Some(PeerRejection::TlsRequired)
        };
        write_greeting(stream, &ours).await?;

        match ours.refusal {
            Some(reason) => Err(JoinFailure::Refused(Refusal::new(reason, self.theirs, &ours))),
            None => Ok(()),
        }
    }

    /// Verifies the joining board's proof.
    async fn verify_proof(
        &self,
        exporter: &join_proof::Exporter,
        token: &str,
        mac: &[u8],
    ) -> Result<VerifiedJoin<'_>, ProofError> {
        // Unlike a refusal in the greeting, this error has a text that the board displays.
        if self.theirs.is_too_old() {
            return Err(ProofError::OlderVersion);
        }

        let handler =
            self.shared.incoming.join_handler.borrow().clone().ok_or(ProofError::NoHandler)?;
        let verifier = with_timeout(self.shared.timeouts.get().handshake, handler.verifier(token))
            .await
            .ok_or(ProofError::LookupTimedOut)?
            .map_err(ProofError::Token)?;

        if !verifier.verify_signature(token, exporter, mac) {
            return Err(ProofError::WrongSecret);
        }

        let permit = self.shared.incoming.join_permits.try_acquire().ok_or(ProofError::Busy)?;
        let member_proof =
            join_proof::compute_mac(&verifier.public_key, Role::Member, token, exporter);
        Ok(VerifiedJoin { handler, member_proof, _permit: permit })
    }

    /// Passes the request to the handler, and logs its decision.
    async fn admit(
        &self,
        handler: &dyn JoinHandler,
        token: &str,
        request: JoinRequest,
    ) -> JoinResponse {
        let name = request.name.clone();
        let timeout = self.shared.timeouts.get().join.mul_f32(ADMIT_TIMEOUT_SHARE);
        let response = match with_timeout(timeout, handler.admit(token, request)).await {
            Some(response) => response,
            None => JoinResponse::Later {
                why: "the cluster timed out while admitting the board. Try again".into(),
            },
        };

        let address = self.address;
        match &response {
            JoinResponse::Welcome { member, name, .. } => {
                let token = token_label(token);
                log::info!("{name} at {address} joined with token {token} as member {member}");
            }
            JoinResponse::Refused { why } | JoinResponse::Later { why } => {
                log::info!("{name:?} at {address} could not join: {why}");
            }
            JoinResponse::Elsewhere { .. } => {
                log::debug!("redirected {name:?} at {address} to the voters");
            }
        }

        response
    }

    async fn receive(&self, stream: &mut PeerStream) -> Result<JoinFrame, JoinFailure> {
        let timeout = self.shared.timeouts.get().handshake;
        match with_timeout(timeout, read_frame(stream, JOIN_BYTES_MAX)).await {
            Some(Ok(Frame::Join(frame))) => Ok(*frame),
            Some(Ok(_)) => Err(JoinFailure::NotJoinMessage),
            Some(Err(error)) => Err(JoinFailure::Io(error)),
            None => Err(JoinFailure::NoMessage),
        }
    }

    async fn send(&self, stream: &mut PeerStream, frame: JoinFrame) -> Result<(), JoinFailure> {
        let bytes_max = self.theirs.frame_bytes_max.min(MEMBER_LIST_BYTES_MAX);
        Ok(write_frame(stream, &Frame::Join(Box::new(frame)), bytes_max).await?)
    }
}
