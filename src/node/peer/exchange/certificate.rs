//! Requests a certificate from a voter, either for a renewed member key or for the HTTPS listener. Members that do not
//! hold the CA key need this, which includes all learners.
//!
//! ```text
//!   client  | greeting: purpose certificate, as a member |          | frame: Certify, or CertifyListener |
//!   server  | greeting, or a refusal                     |          | frame: Certificate |       both close
//! ```
//!
//! The requester must present the key that the member table lists for it, and the certificate is issued for that member
//! only. The certificate alone admits no board: the table keeps the old key until a Raft entry replaces it.

use std::{io, path::PathBuf, rc::Rc};

use solder_base::types::{Bytes, NodeId};

use super::{ca_key::load_identity, voters};
use crate::peer::{
    link::{Shared, read_frame, write_frame, write_greeting},
    protocol::{CA_BYTES_MAX, Frame, Greeting, Purpose},
    tls::{BoardTls, Stream, stream},
};

/// Asks for a certificate. Returns DER that the caller must check.
pub(crate) async fn ask(shared: Rc<Shared>, request: Frame) -> Result<Bytes, String> {
    let ask_on = async |stream: &mut Stream| {
        write_frame(stream, &request, CA_BYTES_MAX).await?;
        match read_frame(stream, CA_BYTES_MAX).await? {
            Frame::Certificate(certificate) => Ok(certificate),
            _ => Err(io::Error::other("its answer is no certificate")),
        }
    };
    voters::ask(&shared, None, "a certificate", Purpose::Certificate, ask_on).await
}

/// Serves a certificate request. The caller must apply a timeout.
pub(crate) async fn answer(shared: &Shared, mut stream: Stream, theirs: &Greeting) {
    let has_ca = shared.judge_member(theirs, &stream, true).is_none()
        && matches!(load_identity(shared).await, Ok(Some(identity)) if identity.has_ca_key());
    let verdict = shared.judge_member(theirs, &stream, has_ca);
    let mine = shared.greeting(theirs.from, Purpose::Certificate, verdict);
    if let Some(reason) = verdict {
        shared.totals.borrow_mut().refused += 1;
        shared.warn(&format!("refused to make a certificate: {}", reason.explain(theirs, &mine)));
    }
    if write_greeting(&mut stream, &mine).await.is_err() {
        return;
    }
    if verdict.is_none()
        && let Err(why) = certify(shared, &mut stream, theirs).await
    {
        shared.warn(&format!("cannot make a certificate for member {}: {why}", theirs.from));
    }
    stream::close(stream).await;
}

async fn certify(shared: &Shared, stream: &mut Stream, theirs: &Greeting) -> Result<(), String> {
    let asked = read_frame(stream, CA_BYTES_MAX).await.map_err(|error| error.to_string())?;
    let certificate = made(shared.board(), asked, theirs.from).await?;
    // The member table may have changed meanwhile.
    if let Some(reason) = shared.judge_member(theirs, stream, true) {
        let mine = shared.greeting(theirs.from, Purpose::Certificate, Some(reason));
        return Err(reason.explain(theirs, &mine));
    }
    let told = write_frame(stream, &Frame::Certificate(certificate), CA_BYTES_MAX).await;
    told.map_err(|error| error.to_string())?;
    log::info!("made a certificate for member {}", theirs.from);
    Ok(())
}

/// Signs on another thread, because signing is slow on a small board.
async fn made(folder: Option<PathBuf>, asked: Frame, member: NodeId) -> Result<Bytes, String> {
    let folder = folder.ok_or("this board has no keys")?;
    let signing = smol::unblock(move || {
        let board = BoardTls::open(&folder)?.ok_or("this board's keys are missing")?;
        match &asked {
            Frame::Certify(public_key) => board.certify(public_key, member),
            Frame::CertifyListener(request) => board.certify_listener(request),
            _ => Err("it did not name a key".into()),
        }
    });
    signing.await
}
