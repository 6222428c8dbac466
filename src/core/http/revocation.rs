//! Closes the connections of clients whose certificates were revoked after their handshakes.

use std::collections::BTreeSet;

use solder_base::tls::{CertificateFilter, Revocations};

use super::shared::ServerState;

/// Never returns. Parsing certificates is slow, so each connection is checked only once against
/// each version of the list.
pub(super) async fn close_revoked(shared: &ServerState, filter: &CertificateFilter) {
    let mut revocations = Revocations::default();
    let mut checked = BTreeSet::new();

    loop {
        let current = filter.next_revocations().await;
        if current != revocations {
            checked.clear();
        }
        revocations = current;

        let sockets = shared.sockets.borrow();
        checked.retain(|id| sockets.contains_key(id));
        for (&id, socket) in sockets.iter().filter(|(_, socket)| socket.is_tls()) {
            if checked.insert(id) && socket.is_revoked(&revocations) {
                socket.abort();
                shared.warn(
                    "revoked",
                    format_args!("disconnected a client that is revoked by --client-crl-file"),
                );
            }
        }
    }
}
