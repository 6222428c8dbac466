//! Sends a request to each voter in turn until one succeeds. Only voters hold the CA key, so
//! requests for that key and for certificates go this way.

use std::io;
use std::rc::Rc;

use futures_lite::io::AsyncWriteExt;
use solder_base::input::Url;
use solder_base::types::NodeId;

use super::error::{AttemptError, ExchangeError};
use crate::link::{DialError, Peer, Shared, addresses_first, attempt};
use crate::protocol::{Purpose, with_timeout};
use crate::tls::PeerStream;

/// Connects to each voter, or just to `only`, and runs `exchange` with a timeout until it succeeds.
/// `item` names what is requested, for error messages.
pub(crate) async fn request_any<T>(
    shared: &Rc<Shared>,
    only: Option<NodeId>,
    item: &'static str,
    purpose: Purpose,
    exchange: impl AsyncFn(&mut PeerStream) -> io::Result<T>,
) -> Result<T, ExchangeError> {
    let is_target = |peer: &&Rc<Peer>| peer.is_voter.get() && only.is_none_or(|id| peer.id == id);
    let peers: Vec<Rc<Peer>> = shared.peers.borrow().values().filter(is_target).cloned().collect();

    let mut errors = Vec::new();
    for peer in peers {
        let urls = addresses_first(&peer.urls.borrow());
        for url in urls {
            match request(shared, &peer, &url, purpose, &exchange).await {
                Ok(response) => return Ok(response),
                Err(error) => errors.push(AttemptError::Connection { url, error }),
            }
        }
    }

    if errors.is_empty() {
        errors.push(AttemptError::NoVoter { item });
    }
    Err(ExchangeError(errors))
}

/// Runs `exchange` on a new connection to one URL of one voter.
async fn request<T>(
    shared: &Shared,
    peer: &Peer,
    url: &Url,
    purpose: Purpose,
    exchange: &impl AsyncFn(&mut PeerStream) -> io::Result<T>,
) -> Result<T, DialError> {
    let addresses = shared.resolver.resolve(url).await;
    let (mut stream, _) = attempt::connect(shared, peer, purpose, url, addresses).await?;

    let request = async {
        let response = exchange(&mut stream).await?;
        // The response has arrived, so errors while closing do not matter.
        let _ = stream.close().await;
        Ok(response)
    };
    with_timeout(shared.timeouts.get().handshake, request).await.ok_or(DialError::TimedOut)?
}
