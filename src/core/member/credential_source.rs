//! Reads this member's users, access tokens and invitations for a board that restores a backup. The
//! peer transport has authenticated that board.

use std::rc::{Rc, Weak};

use solder_base::types::reserved::{ACCESS_PREFIX, INVITATION_PREFIX};
use solder_base::types::{Error, KeyRange, hex};
use solder_engine::storage::store_worker::StoreWorker;
use solder_event_loop::EngineHandle;
use solder_join::certificates::Certificates;
use solder_peer::{CredentialSource, LocalBoxFuture, StoredCredentials};
use solder_raft::Node;

use crate::Member;

/// The references are weak, because the engine owns the transport, which owns this.
struct LocalCredentials {
    engine: Weak<EngineHandle>,
    certificates: Weak<Certificates>,
}

impl Member {
    pub(super) fn serve_credentials(&self) {
        let source = Rc::new(LocalCredentials {
            engine: Rc::downgrade(&self.engine),
            certificates: Rc::downgrade(&self.modules.certificates),
        });
        // Without the transport, no requests can arrive.
        let _ = self.engine.connections.with_peers(|peers| peers.set_credential_source(source));
    }
}

impl CredentialSource for LocalCredentials {
    fn is_trusted_ca(&self, fingerprint: &[u8]) -> bool {
        let Some(certificates) = self.certificates.upgrade() else { return false };
        certificates.https_ca_fingerprint().is_ok_and(|trusted| trusted == hex(fingerprint))
    }

    fn read(&self) -> LocalBoxFuture<'_, Result<StoredCredentials, Error>> {
        Box::pin(async { read(&self.engine.upgrade().ok_or(Error::NoLeader)?).await })
    }
}

async fn read(engine: &Rc<EngineHandle>) -> Result<StoredCredentials, Error> {
    // A damaged store can hide a revocation.
    engine.check_intact()?;
    let last = engine.read_raft(Node::last).index;
    engine
        .wait_with_timeout(engine.timing().calls().quorum, || {
            engine.status().storage.applied >= last
        })
        .await;

    let read_state = move |thread: &mut StoreWorker| {
        let store = thread.store();
        Ok(StoredCredentials {
            applied: store.applied(),
            has_applied_log: store.applied().index >= last,
            revision: store.revision(),
            membership: store.membership().clone(),
            member_rows: store.members()?,
            keys: Vec::new(),
            leases: store.leases()?,
        })
    };
    let mut credentials = engine.query(read_state).await?;

    // Reading at the same revision ensures that the lease of each key is listed.
    let revision = credentials.revision;
    for prefix in [ACCESS_PREFIX, INVITATION_PREFIX] {
        let (rows, _) =
            engine.internal_keys().read_at(KeyRange::prefix(prefix.as_bytes()), revision).await?;
        credentials.keys.extend(rows.into_iter().map(|row| (row.key, row.value, row.lease)));
    }
    Ok(credentials)
}
