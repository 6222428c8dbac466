//! Long polling for the next member of a token. A watch only wakes the task. The result is always
//! read from the store, so past and future indexes are handled the same way.

use solder_engine::WatchUpdate;
use solder_mvcc::watch::{WatchId, WatchRequest};

use super::{
    Api, ApiError, DiscoveryResult, Exchange, Registry, RegistryNode, Token, document,
    read_registry, reply, status,
};
use crate::calls::next_while_connected;

/// What a client waits for.
pub(super) struct WaitFilter<'n> {
    /// A member ID or `_config/size`. Empty means any member.
    pub(super) name: &'n str,
    /// The lowest index that matches. 0 means the next index.
    pub(super) min_index: u64,
}

impl WaitFilter<'_> {
    fn find<'r>(&self, registry: &'r Registry) -> Option<RegistryNode<'r>> {
        let is_new = |node: &RegistryNode<'_>| node.index >= self.min_index;
        if self.name.is_empty() {
            registry.members().find(is_new)
        } else {
            registry.node(self.name).filter(is_new)
        }
    }
}

/// Responds with the first matching entry, or with an empty body after the long-poll timeout.
pub(super) async fn wait(
    api: &Api,
    token: &Token,
    mut filter: WaitFilter<'_>,
    exchange: &mut Exchange<'_>,
) -> DiscoveryResult {
    // The watch starts before anything is read, so that no later change is missed. Its progress
    // notification serves as the timeout.
    let mut stream = api.member.watch_stream();
    let progress_notify = Some(api.options.discovery.poll_timeout);
    let request = WatchRequest { range: token.keys(), progress_notify, ..WatchRequest::default() };
    stream.create(WatchId(0), request)?;

    loop {
        let registry = read_registry(api, token).await?;
        let index = registry.index();
        if filter.min_index == 0 {
            filter.min_index = index + 1;
        }

        if let Some(node) = filter.find(&registry) {
            let body = document::created(token, &node);
            return Ok(reply(exchange, status::OK, index, &body).await?);
        }

        // Free the registry before the long wait.
        drop(registry);
        let has_changed = match next_while_connected(&mut stream, exchange).await {
            Some(message) => match message.map_err(ApiError::from)?.payload {
                WatchUpdate::Events(_) | WatchUpdate::Fragment(_) => true,
                WatchUpdate::Progress | WatchUpdate::Compacted(_) => false,
            },
            None => false,
        };
        if !has_changed {
            return Ok(reply(exchange, status::OK, index, b"").await?);
        }
    }
}
