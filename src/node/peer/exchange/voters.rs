//! Sends a request to each voter in turn until one succeeds.

use std::{io, rc::Rc};

use futures_lite::io::AsyncWriteExt;
use solder_base::types::NodeId;

use crate::peer::{
    link::{Peer, Shared, dial},
    protocol::{Purpose, in_time},
    tls::Stream,
};

/// Connects to each voter, or just to `only`, and runs `ask_on` with a timeout until it succeeds. The error lists the
/// failure of each URL. `what` names the requested item in error messages.
pub(crate) async fn ask<T>(
    shared: &Rc<Shared>,
    only: Option<NodeId>,
    what: &str,
    purpose: Purpose,
    ask_on: impl AsyncFn(&mut Stream) -> io::Result<T>,
) -> Result<T, String> {
    let is_asked = |peer: &&Rc<Peer>| peer.votes.get() && only.is_none_or(|id| peer.id == id);
    let peers: Vec<Rc<Peer>> = shared.peers.borrow().values().filter(is_asked).cloned().collect();
    let mut troubles = Vec::new();
    for peer in peers {
        let urls = peer.urls.borrow().clone();
        for url in urls {
            let attempt = async {
                let found = dial::look_up(&shared.lookups, &url).await;
                let connected = dial::connect(shared, &peer, purpose, &url, found).await;
                let (mut stream, _) = connected.map_err(|trouble| trouble.explain(&url))?;
                let asking = async {
                    let told = ask_on(&mut stream).await.map_err(|error| dial::explain(&url, &error))?;
                    // The response has arrived, so errors while closing do not matter.
                    let _ = stream.close().await;
                    Ok(told)
                };
                let told = in_time(shared.limits.greeting_timeout, asking).await;
                told.unwrap_or_else(|| Err(format!("{url}: no answer in time")))
            };
            match attempt.await {
                Ok(told) => return Ok(told),
                Err(trouble) => troubles.push(trouble),
            }
        }
    }
    if troubles.is_empty() {
        Err(format!("no other voter is known that could send {what}"))
    } else {
        Err(troubles.join("; "))
    }
}
