//! The server side of the join protocol, run by the member that admits a board.

use std::{io, net::SocketAddr, rc::Rc};

use smol::lock::SemaphoreGuard;
use solder_base::types::Bytes;

use crate::peer::{
    link::{Reception, Shared, read_frame, write_frame, write_greeting},
    protocol::{
        BYE_TIMEOUT, Frame, Greeting, JOIN_BYTES_MAX, JoinAnswer, JoinFrame, JoinRequest,
        MEMBER_LIST_BYTES_MAX, NoProof, Purpose, Refusal, compat, greeting_check, in_time,
        join_proof::{self, EXPORTER_LABEL, Role},
    },
    tls::{Stream, stream},
};

/// Why a joining board was not admitted.
struct Ended {
    /// For this board's log.
    why: String,
    /// Set if this member declines to send its own proof. It is sent to the joining board together with `why`.
    no_proof: Option<NoProof>,
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Ended {
        ended(error.to_string())
    }
}

fn ended(why: impl Into<String>) -> Ended {
    Ended { why: why.into(), no_proof: None }
}

/// Serves one joining board, after its greeting.
pub(crate) struct Joining<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) theirs: &'a Greeting,
    pub(crate) address: SocketAddr,
}

impl Joining<'_> {
    /// Runs the protocol. Calls `proven` once the board's proof is verified, so that it stops counting as pending.
    pub(crate) async fn run(&self, mut stream: Stream, proven: impl FnOnce()) {
        let whole = async {
            let served = self.serve(&mut stream, proven).await;
            in_time(BYE_TIMEOUT, stream::close(stream)).await;
            served
        };
        let served = in_time(self.shared.limits.join_timeout, whole).await;
        if let Err(Ended { why, .. }) = served.unwrap_or_else(|| Err(ended("it took too long"))) {
            self.shared.totals.borrow_mut().refused += 1;
            self.shared.warn(&format!("a board at {} could not join: {why}", self.address));
        }
    }

    async fn serve(&self, stream: &mut Stream, proven: impl FnOnce()) -> Result<(), Ended> {
        self.greet(stream).await?;
        let JoinFrame::Proof { token, mac } = self.hear(stream).await? else {
            return Err(ended("it did not begin with its proof"));
        };
        let checked = self.check(stream, &token, &mac).await;
        if let Err(Ended { why, no_proof: Some(reason) }) = &checked {
            self.say(stream, JoinFrame::Refused { reason: *reason, why: why.clone() }).await?;
        }
        let (reception, mac, _place) = checked?;
        proven();
        self.say(stream, JoinFrame::Proof { token: token.clone(), mac }).await?;
        let JoinFrame::Request(request) = self.hear(stream).await? else {
            return Err(ended("it sent no request"));
        };
        let answer = self.admit(&*reception, &token, request).await;
        self.say(stream, JoinFrame::Answer(answer)).await
    }

    async fn greet(&self, stream: &mut Stream) -> Result<(), Ended> {
        let greeting = |verdict| self.shared.greeting(self.theirs.from, Purpose::Join, verdict);
        let verdict = if stream.is_tls() {
            greeting_check::of_asking(&greeting(None), self.theirs)
        } else {
            Some(Refusal::Plain)
        };
        let mine = greeting(verdict);
        write_greeting(stream, &mine).await?;
        verdict.map_or(Ok(()), |reason| Err(ended(reason.explain(self.theirs, &mine))))
    }

    /// Verifies the joining board's proof. Returns the join handler, this member's own proof, and a permit that limits
    /// the number of concurrent joins.
    async fn check(
        &self,
        stream: &Stream,
        token: &str,
        mac: &[u8],
    ) -> Result<(Rc<dyn Reception>, Bytes, SemaphoreGuard<'_>), Ended> {
        let exporter = stream.exporter(EXPORTER_LABEL)?;
        let refusal = |reason, why: &str| Ended { why: why.into(), no_proof: Some(reason) };
        let later = |why| refusal(NoProof::Later, why);
        let reception = self.shared.reception.borrow().clone();
        let reception = reception
            .ok_or_else(|| later("this member cannot admit boards yet: try again, or another member"))?;
        let known = in_time(self.shared.limits.greeting_timeout, reception.known(token)).await;
        let known = known.ok_or_else(|| {
            later(
                "the cluster could not check the token in time: try again. If this goes on, `solder endpoint status` there says what \
                 the cluster lacks",
            )
        })?;
        let known = known.map_err(|why| refusal(NoProof::Token, &why))?;
        let (is_proven, key) = if stream.joins_by_signature() {
            (known.has_signed(token, &exporter, mac), known.public().to_vec())
        } else {
            let key = compat::hmac_join_key(known).map_err(|why| refusal(NoProof::Token, why))?;
            (join_proof::is_proven(&key, Role::Newcomer, token, &exporter, mac), key.to_vec())
        };
        if !is_proven {
            return Err(refusal(
                NoProof::Secret,
                "the secret of the URL is not the token's: copy the whole URL, with all behind the #",
            ));
        }
        let place = self.shared.joiners.try_acquire();
        let place = place.ok_or_else(|| later("too many boards are joining at this moment: try again"))?;
        Ok((reception, join_proof::prove(&key, Role::Member, token, &exporter), place))
    }

    async fn admit(&self, reception: &dyn Reception, token: &str, request: JoinRequest) -> JoinAnswer {
        let name = request.name.clone();
        // The remaining time is for sending the answer.
        let timeout = self.shared.limits.join_timeout.mul_f32(0.8);
        let answer = in_time(timeout, reception.admit(token, request)).await.unwrap_or_else(|| {
            JoinAnswer::Later { why: "the cluster did not admit the board in time: try again".into() }
        });
        match &answer {
            JoinAnswer::Welcome { member, name, .. } => {
                log::info!("{name} at {} joined with token {token} as member {member}", self.address);
            }
            JoinAnswer::Refused { why } | JoinAnswer::Later { why } => {
                log::info!("{name:?} at {} could not join: {why}", self.address);
            }
            JoinAnswer::Elsewhere { .. } => {
                log::debug!("{name:?} at {} was sent to the voters", self.address)
            }
        }
        answer
    }

    async fn hear(&self, stream: &mut Stream) -> Result<JoinFrame, Ended> {
        let frame = in_time(self.shared.limits.greeting_timeout, read_frame(stream, JOIN_BYTES_MAX)).await;
        match frame.ok_or_else(|| ended("it sent nothing in time"))?? {
            Frame::Join(frame) => Ok(*frame),
            _ => Err(ended("it sent a message that is not about joining")),
        }
    }

    async fn say(&self, stream: &mut Stream, frame: JoinFrame) -> Result<(), Ended> {
        let bytes_max = self.theirs.frame_bytes_max.min(MEMBER_LIST_BYTES_MAX);
        Ok(write_frame(stream, &Frame::Join(Box::new(frame)), bytes_max).await?)
    }
}
