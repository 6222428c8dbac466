//! Transfers the cluster's CA key between voters, so that boards can still join after a minority of voters is lost.
//!
//! ```text
//!   client  | greeting: purpose ca_key, as a member |
//!   server  | greeting, or a refusal | frame: CaKey | frame: CaKey for HTTPS, if that CA exists |     both close
//! ```
//!
//! Version 0.1 closes the connection after the first key.
//!
//! The requester must present the key that the member table lists for it, and must be a voter or about to become one.
//! Only the leader marks members as about to be promoted, in its own table, one or two at a time. So other learners,
//! guests and members on plain TCP never get the key.
//!
//! The requester verifies the received key against `ca.crt` (`BoardTls::keep_ca_key`).

use std::{io, rc::Rc};

use solder_base::types::{Bytes, NodeId};

use super::voters;
use crate::peer::{
    link::{Shared, read_frame},
    protocol::{CA_BYTES_MAX, CaKey, Frame, Greeting, Purpose},
    tls::{BoardTls, Stream, stream},
};

/// The CA key, and the HTTPS CA key if HTTPS has a separate CA.
pub(crate) type Keys = (Bytes, Option<Bytes>);

/// Requests the keys from each voter in turn, or just from `only`. The error lists the failure of each URL.
pub(crate) async fn ask(shared: Rc<Shared>, only: Option<NodeId>) -> Result<Keys, String> {
    let ask_on = async |stream: &mut Stream| {
        let Frame::CaKey(CaKey(key)) = read_frame(stream, CA_BYTES_MAX).await? else {
            return Err(io::Error::other("its answer is no key"));
        };
        let for_https = match read_frame(stream, CA_BYTES_MAX).await {
            Ok(Frame::CaKey(CaKey(key))) => Some(key),
            _ => None,
        };
        Ok((key, for_https))
    };
    voters::ask(&shared, only, "the CA key", Purpose::CaKey, ask_on).await
}

/// Serves a request for the keys. The caller must apply a timeout.
pub(crate) async fn answer(shared: &Shared, stream: Stream, theirs: &Greeting) {
    let verdict = shared.judge_member(theirs, &stream, true);
    let keys = if verdict.is_none() { keys(shared).await } else { None };
    // The member table may have changed meanwhile.
    let verdict = shared.judge_member(theirs, &stream, keys.is_some());
    let mine = shared.greeting(theirs.from, Purpose::CaKey, verdict);
    let mut bytes = mine.encode().to_vec();
    match (verdict, keys) {
        (None, Some((key, for_https))) => {
            for key in [Some(key), for_https].into_iter().flatten() {
                let told = Frame::CaKey(CaKey(key)).encode(&mut bytes, CA_BYTES_MAX);
                assert!(told.is_ok(), "a key has a few hundred bytes: {told:?}");
            }
            log::info!(
                "sending the CA key to member {}, which is a voter or about to become one",
                theirs.from
            );
        }
        (verdict, _) => {
            shared.totals.borrow_mut().refused += 1;
            let why = verdict.map(|reason| reason.explain(theirs, &mine)).unwrap_or_default();
            shared.warn(&format!("refused to send the CA key: {why}"));
        }
    }
    stream::finish(stream, &bytes).await;
}

async fn keys(shared: &Shared) -> Option<Keys> {
    let identity = load_identity(shared).await.inspect_err(|error| log::warn!("{error}")).ok()??;
    Some((identity.ca_key()?, identity.https_ca_key()))
}

/// Reads this board's key directory on another thread, because the disk may be slow.
pub(super) async fn load_identity(shared: &Shared) -> Result<Option<BoardTls>, String> {
    let Some(folder) = shared.board() else { return Ok(None) };
    smol::unblock(move || BoardTls::open(&folder)).await
}
