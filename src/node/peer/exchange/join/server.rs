//! The server side of the join protocol, run by the member that admits a board.
//!
//! 1. Both sides exchange greetings, the first message of every peer connection. TLS is required.
//! 2. The board names a *token* (an invitation's ID) and proves that it knows the token's secret.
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

use crate::peer::link::{JoinHandler, Shared, read_frame, write_frame, write_greeting};
use crate::peer::protocol::join_proof::{self, EXPORTER_LABEL, Role};
use crate::peer::protocol::{
    BYE_TIMEOUT, Frame, Greeting, JOIN_BYTES_MAX, JoinFrame, JoinRequest, JoinResponse,
    MEMBER_LIST_BYTES_MAX, PeerRejection, ProofRejection, Purpose, compat, greeting_check,
    with_timeout,
};
use crate::peer::tls::{PeerStream, stream};

/// Why a joining board was not admitted.
struct JoinFailure {
    /// For this board's log.
    message: String,
    /// Set if this member declines to send its own proof. It is sent to the joining board together
    /// with `message`.
    rejection: Option<ProofRejection>,
}

impl From<io::Error> for JoinFailure {
    fn from(error: io::Error) -> JoinFailure {
        failure(error.to_string())
    }
}

fn failure(why: impl Into<String>) -> JoinFailure {
    JoinFailure { message: why.into(), rejection: None }
}

/// Serves one joining board, after its greeting.
pub(crate) struct JoinSession<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) theirs: &'a Greeting,
    pub(crate) address: SocketAddr,
}

impl JoinSession<'_> {
    /// Runs the protocol. Calls `on_verified` once the board's proof is verified, so that it stops
    /// counting as pending.
    pub(crate) async fn run(&self, mut stream: PeerStream, on_verified: impl FnOnce()) {
        let session = async {
            let result = self.serve(&mut stream, on_verified).await;
            with_timeout(BYE_TIMEOUT, stream::close_and_drain(stream)).await;
            result
        };
        let result = with_timeout(self.shared.limits.join_timeout, session).await;
        if let Err(JoinFailure { message, .. }) =
            result.unwrap_or_else(|| Err(failure("timed out")))
        {
            self.shared.metrics.borrow_mut().refused += 1;
            self.shared
                .warn_throttled(&format!("a board at {} could not join: {message}", self.address));
        }
    }

    async fn serve(
        &self,
        stream: &mut PeerStream,
        on_verified: impl FnOnce(),
    ) -> Result<(), JoinFailure> {
        self.send_greeting(stream).await?;
        let JoinFrame::Proof { token, mac } = self.receive(stream).await? else {
            return Err(failure("the board did not send its proof of the secret first"));
        };
        let verified = self.verify_proof(stream, &token, &mac).await;
        if let Err(JoinFailure { message, rejection: Some(reason) }) = &verified {
            self.send(stream, JoinFrame::Refused { reason: *reason, why: message.clone() }).await?;
        }
        let (handler, mac, _permit) = verified?;
        on_verified();
        self.send(stream, JoinFrame::Proof { token: token.clone(), mac }).await?;
        let JoinFrame::Request(request) = self.receive(stream).await? else {
            return Err(failure("the board sent no join request"));
        };
        let response = self.admit(&*handler, &token, request).await;
        self.send(stream, JoinFrame::Answer(response)).await
    }

    async fn send_greeting(&self, stream: &mut PeerStream) -> Result<(), JoinFailure> {
        let greeting = |refusal| self.shared.greeting(self.theirs.from, Purpose::Join, refusal);
        let refusal = if stream.is_tls() {
            greeting_check::check_anonymous(&greeting(None), self.theirs)
        } else {
            Some(PeerRejection::TlsRequired)
        };
        let ours = greeting(refusal);
        write_greeting(stream, &ours).await?;
        refusal.map_or(Ok(()), |reason| Err(failure(reason.describe(self.theirs, &ours))))
    }

    /// Verifies the joining board's proof. Returns the join handler, this member's own proof, and a
    /// permit that limits the number of concurrent joins.
    async fn verify_proof(
        &self,
        stream: &PeerStream,
        token: &str,
        mac: &[u8],
    ) -> Result<(Rc<dyn JoinHandler>, Bytes, SemaphoreGuard<'_>), JoinFailure> {
        let exporter = stream.exporter(EXPORTER_LABEL)?;
        let reject =
            |reason, why: &str| JoinFailure { message: why.into(), rejection: Some(reason) };
        let retry_later = |why| reject(ProofRejection::Later, why);
        let handler = self.shared.join_handler.borrow().clone();
        let handler = handler.ok_or_else(|| {
            retry_later("this member cannot admit boards yet. Try again, or use another member")
        })?;
        let verifier =
            with_timeout(self.shared.limits.greeting_timeout, handler.verifier(token)).await;
        let verifier = verifier.ok_or_else(|| {
            retry_later(
                "the cluster timed out while checking the token. Try again. If the problem persists, run \
                 `solder endpoint status` on a member to find the cause",
            )
        })?;
        let verifier = verifier.map_err(|why| reject(ProofRejection::Token, &why))?;
        // The proof is a signature if both sides support that, and otherwise an HMAC. `key` is the
        // HMAC key for this member's own proof.
        let (is_valid, key) = if stream.joins_by_signature() {
            (verifier.verify_signature(token, &exporter, mac), verifier.public_key().to_vec())
        } else {
            let key = compat::hmac_join_key(verifier)
                .map_err(|why| reject(ProofRejection::Token, why))?;
            (join_proof::verify_mac(&key, Role::Joiner, token, &exporter, mac), key.to_vec())
        };
        if !is_valid {
            return Err(reject(
                ProofRejection::Secret,
                "the URL's secret does not match the token. Copy the whole URL, including everything after \
                 the #",
            ));
        }
        let permit = self.shared.join_permits.try_acquire();
        let permit = permit
            .ok_or_else(|| retry_later("too many boards are joining right now. Try again"))?;
        Ok((handler, join_proof::compute_mac(&key, Role::Member, token, &exporter), permit))
    }

    async fn admit(
        &self,
        handler: &dyn JoinHandler,
        token: &str,
        request: JoinRequest,
    ) -> JoinResponse {
        let name = request.name.clone();
        // The remaining time is for sending the answer.
        let timeout = self.shared.limits.join_timeout.mul_f32(0.8);
        let response =
            with_timeout(timeout, handler.admit(token, request)).await.unwrap_or_else(|| {
                JoinResponse::Later {
                    why: "the cluster timed out while admitting the board. Try again".into(),
                }
            });
        match &response {
            JoinResponse::Welcome { member, name, .. } => {
                log::info!(
                    "{name} at {} joined with token {token} as member {member}",
                    self.address
                );
            }
            JoinResponse::Refused { why } | JoinResponse::Later { why } => {
                log::info!("{name:?} at {} could not join: {why}", self.address);
            }
            JoinResponse::Elsewhere { .. } => {
                log::debug!("redirected {name:?} at {} to the voters", self.address)
            }
        }
        response
    }

    async fn receive(&self, stream: &mut PeerStream) -> Result<JoinFrame, JoinFailure> {
        let frame =
            with_timeout(self.shared.limits.greeting_timeout, read_frame(stream, JOIN_BYTES_MAX))
                .await;
        match frame.ok_or_else(|| failure("timed out waiting for a message from the board"))?? {
            Frame::Join(frame) => Ok(*frame),
            _ => Err(failure("the board sent a message that is not a join message")),
        }
    }

    async fn send(&self, stream: &mut PeerStream, frame: JoinFrame) -> Result<(), JoinFailure> {
        let bytes_max = self.theirs.frame_bytes_max.min(MEMBER_LIST_BYTES_MAX);
        Ok(write_frame(stream, &Frame::Join(Box::new(frame)), bytes_max).await?)
    }
}
