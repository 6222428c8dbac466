//! Transfers the cluster's CA key between voters, so that boards can still join after a minority of
//! voters is lost.
//!
//! ```text
//!   client  greeting as a member, with purpose CA key
//!   server  greeting, which may be a refusal
//!   server  frame: CaKey
//!   server  frame: CaKey for HTTPS, if that CA exists
//!   both close
//! ```
//!
//! The requester must present the key that the member table lists for it, and must be a voter or
//! about to become one. Only the leader marks members as about to be promoted, in its own table,
//! one or two at a time. So other learners, unlisted callers and members on plain TCP never get the
//! key.
//!
//! The requester verifies the received key against `ca.crt` (`TlsIdentity::install_ca_key`).

use std::io;
use std::rc::Rc;

use solder_base::blocking::unblock;
use solder_base::types::{Bytes, NodeId};

use super::error::ExchangeError;
use super::voters;
use crate::link::{Shared, read_frame};
use crate::protocol::{CA_FRAME_BYTES_MAX, CaKey, Frame, Greeting, Purpose};
use crate::tls::{IdentityError, PeerStream, TlsIdentity, stream};

/// The CA key, and the HTTPS CA key if HTTPS has a separate CA.
pub(crate) type CaKeys = (Bytes, Option<Bytes>);

/// Requests the keys from each voter in turn, or just from `only`. The error lists the failure of
/// each URL.
pub(crate) async fn request(
    shared: Rc<Shared>,
    only: Option<NodeId>,
) -> Result<CaKeys, ExchangeError> {
    voters::request_any(&shared, only, "the CA key", Purpose::CaKey, read_keys).await
}

async fn read_keys(stream: &mut PeerStream) -> io::Result<CaKeys> {
    let Frame::CaKey(CaKey(key)) = read_frame(stream, CA_FRAME_BYTES_MAX).await? else {
        return Err(io::Error::other("the response is not a key"));
    };

    // A voter without a separate HTTPS CA closes the connection here.
    let https_key = match read_frame(stream, CA_FRAME_BYTES_MAX).await {
        Ok(Frame::CaKey(CaKey(key))) => Some(key),
        _ => None,
    };
    Ok((key, https_key))
}

/// Serves a request for the keys. The caller must apply a timeout.
pub(crate) async fn serve(shared: &Shared, stream: PeerStream, theirs: &Greeting) {
    // Read the disk only for an authorized caller. Until then, `true` assumes that this board has
    // the CA key.
    let refusal = shared.authorize_ca_request(theirs, &stream, true);
    let ca_keys = if refusal.is_none() { load_ca_keys(shared).await } else { None };

    // The member table may have changed while the keys were loaded.
    let refusal = shared.authorize_ca_request(theirs, &stream, ca_keys.is_some());
    let ours = shared.greeting(theirs.from, Purpose::CaKey, refusal);

    let mut response = ours.encode().to_vec();
    if let Some(reason) = refusal {
        shared.incoming.metrics.borrow_mut().refused += 1;
        let message = reason.describe(theirs, &ours);
        shared.warn_throttled(&format!("refused to send the CA key: {message}"));
    } else if let Some((key, https_key)) = ca_keys {
        encode_key(key, &mut response);
        if let Some(https_key) = https_key {
            encode_key(https_key, &mut response);
        }

        let member = theirs.from;
        log::info!(
            "sending the CA key to member {member}, which is a voter or about to become one"
        );
    }

    stream::send_and_close(stream, &response).await;
}

fn encode_key(key: Bytes, out: &mut Vec<u8>) {
    let encoded = Frame::CaKey(CaKey(key)).encode(out, CA_FRAME_BYTES_MAX);
    assert!(encoded.is_ok(), "a key has a few hundred bytes: {encoded:?}");
}

/// Returns `None` if this board does not have the CA key, or cannot read it.
async fn load_ca_keys(shared: &Shared) -> Option<CaKeys> {
    match load_identity(shared).await {
        Ok(Some(identity)) => Some((identity.ca_key()?, identity.https_ca_key())),
        Ok(None) => None,
        Err(error) => {
            log::warn!("{error}");
            None
        }
    }
}

/// Reads this board's key directory on another thread, because the disk may be slow.
pub(super) async fn load_identity(shared: &Shared) -> Result<Option<TlsIdentity>, IdentityError> {
    let Some(dir) = shared.key_dir() else { return Ok(None) };
    unblock(move || TlsIdentity::open(&dir)).await
}
