//! Sends a request to each voter in turn until one succeeds.

use std::io;
use std::rc::Rc;

use futures_lite::io::AsyncWriteExt;
use solder_base::types::NodeId;

use crate::peer::link::{Peer, Shared, dial};
use crate::peer::protocol::{Purpose, with_timeout};
use crate::peer::tls::PeerStream;

/// Connects to each voter, or just to `only`, and runs `exchange` with a timeout until it succeeds.
/// The error lists the failure of each URL. `what` names the requested item in error messages.
pub(crate) async fn request_any<T>(
    shared: &Rc<Shared>,
    only: Option<NodeId>,
    what: &str,
    purpose: Purpose,
    exchange: impl AsyncFn(&mut PeerStream) -> io::Result<T>,
) -> Result<T, String> {
    let is_target = |peer: &&Rc<Peer>| peer.is_voter.get() && only.is_none_or(|id| peer.id == id);
    let peers: Vec<Rc<Peer>> = shared.peers.borrow().values().filter(is_target).cloned().collect();
    let mut errors = Vec::new();
    for peer in peers {
        let urls = peer.urls.borrow().clone();
        for url in urls {
            let attempt = async {
                let addresses = dial::resolve(&shared.lookups, &url).await;
                let connected = dial::connect(shared, &peer, purpose, &url, addresses).await;
                let (mut stream, _) = connected.map_err(|failure| failure.describe(&url))?;
                let request = async {
                    let response = exchange(&mut stream)
                        .await
                        .map_err(|error| dial::describe(&url, &error))?;
                    // The response has arrived, so errors while closing do not matter.
                    let _ = stream.close().await;
                    Ok(response)
                };
                let response = with_timeout(shared.limits.greeting_timeout, request).await;
                response.unwrap_or_else(|| Err(format!("{url}: timed out")))
            };
            match attempt.await {
                Ok(response) => return Ok(response),
                Err(failure) => errors.push(failure),
            }
        }
    }
    if errors.is_empty() {
        return Err(format!("this board knows no other voter to ask for {what}"));
    }
    Err(errors.join("; "))
}
