//! Requests a certificate from a voter, either for a renewed member key or for the HTTPS listener.
//! Members that do not hold the CA key need this, which includes all learners.
//!
//! ```text
//!   client  greeting as a member, with purpose certificate
//!   server  greeting, which may be a refusal
//!   client  frame: Certify (member key), or CertifyListener (HTTPS)
//!   server  frame: Certificate
//!   both close
//! ```
//!
//! The requester must present the key that the member table lists for it, and the certificate is
//! issued for that member only. The certificate alone admits no board: the table keeps the old key
//! until a Raft entry replaces it. A member that cannot present its key uses `lost_certificates`.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use solder_base::blocking::unblock;
use solder_base::types::{Bytes, NodeId};

use super::ca_key::load_identity;
use super::error::ExchangeError;
use super::voters;
use crate::link::{Shared, read_frame, write_frame, write_greeting};
use crate::protocol::{CA_FRAME_BYTES_MAX, Frame, Greeting, Purpose, Refusal};
use crate::tls::{IdentityError, PeerStream, TlsIdentity, stream};

/// Why this board did not issue a requested certificate.
#[derive(Debug, thiserror::Error)]
enum IssueError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Refused(Refusal),
    #[error("this board has no TLS keys")]
    NoKeyDir,
    #[error("this board's TLS keys are missing")]
    KeysMissing,
    #[error("the request contains no key")]
    InvalidRequest,
}

/// Asks for a certificate. Returns DER that the caller must check.
pub(crate) async fn request_certificate(
    shared: Rc<Shared>,
    request: Frame,
) -> Result<Bytes, ExchangeError> {
    let send = async |stream: &mut PeerStream| exchange(stream, &request).await;
    voters::request_any(&shared, None, "a certificate", Purpose::Certificate, send).await
}

/// Sends the request that follows the greetings, and reads the certificate.
pub(super) async fn exchange(stream: &mut PeerStream, request: &Frame) -> io::Result<Bytes> {
    write_frame(stream, request, CA_FRAME_BYTES_MAX).await?;
    match read_frame(stream, CA_FRAME_BYTES_MAX).await? {
        Frame::Certificate(certificate) => Ok(certificate),
        _ => Err(io::Error::other("the response is not a certificate")),
    }
}

/// Serves a certificate request. The caller must apply a timeout.
pub(crate) async fn serve(shared: &Shared, mut stream: PeerStream, theirs: &Greeting) {
    // Read the disk only for an authorized caller. `authorize_ca_request` returns the reason to
    // refuse, if any. Passing `true` assumes for now that this board has the CA key.
    let is_authorized = shared.authorize_ca_request(theirs, &stream, true).is_none();
    let has_ca_key = is_authorized && has_ca_key(shared).await;

    // The member table may have changed while the disk was read.
    let refusal = shared.authorize_ca_request(theirs, &stream, has_ca_key);
    let ours = shared.greeting(theirs.from, Purpose::Certificate, refusal);
    if let Some(reason) = refusal {
        shared.incoming.metrics.borrow_mut().refused += 1;
        let message = reason.describe(theirs, &ours);
        shared.warn_throttled(&format!("refused to issue a certificate: {message}"));
    }
    if write_greeting(&mut stream, &ours).await.is_err() {
        return;
    }

    if refusal.is_none()
        && let Err(error) = handle_request(shared, &mut stream, theirs).await
    {
        let member = theirs.from;
        shared.warn_throttled(&format!("cannot issue a certificate for member {member}: {error}"));
    }

    stream::close_and_drain(stream).await;
}

async fn has_ca_key(shared: &Shared) -> bool {
    match load_identity(shared).await {
        Ok(Some(identity)) => identity.has_ca_key(),
        Ok(None) | Err(_) => false,
    }
}

/// Reads the request that follows the greetings, and responds with the certificate.
async fn handle_request(
    shared: &Shared,
    stream: &mut PeerStream,
    theirs: &Greeting,
) -> Result<(), IssueError> {
    let frame = read_frame(stream, CA_FRAME_BYTES_MAX).await?;
    let certificate = issue(shared.key_dir(), frame, theirs.from).await?;

    // The member table may have changed during signing.
    if let Some(reason) = shared.authorize_ca_request(theirs, stream, true) {
        let ours = shared.greeting(theirs.from, Purpose::Certificate, Some(reason));
        return Err(IssueError::Refused(Refusal::new(reason, theirs, &ours)));
    }

    write_frame(stream, &Frame::Certificate(certificate), CA_FRAME_BYTES_MAX).await?;
    log::info!("issued a certificate for member {}", theirs.from);
    Ok(())
}

/// Signs on another thread, because signing is slow on a small board.
async fn issue(dir: Option<PathBuf>, frame: Frame, member: NodeId) -> Result<Bytes, IssueError> {
    let dir = dir.ok_or(IssueError::NoKeyDir)?;

    let signing = unblock(move || {
        let identity = TlsIdentity::open(&dir)?.ok_or(IssueError::KeysMissing)?;
        match &frame {
            Frame::Certify(public_key) => Ok(identity.issue_certificate(public_key, member)?),
            Frame::CertifyListener(request) => Ok(identity.issue_https_certificate(request)?),
            _ => Err(IssueError::InvalidRequest),
        }
    });
    signing.await
}
