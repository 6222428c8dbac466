//! Stops this member when a peer shows that it must no longer take part in the cluster:
//!
//! - The member was removed. It exits after a short delay.
//! - The member has lost its data, and with it the record of its votes. It exits immediately,
//!   because it could otherwise vote twice in one term. Peers notice the loss by the member's
//!   *incarnation*, the random ID of its data directory.
//!
//! Each error tells the operator how to bring the board back.

use std::time::{Duration, Instant};

use solder_base::types::{NodeId, Revision};

use crate::FatalError;
use crate::view::View;

/// How long a removed member waits before it exits. etcd waits equally long: ten heartbeats of 100
/// ms.
const EXIT_DELAY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Eviction {
    /// Set if this member was removed from the cluster.
    removal: Option<Removal>,
}

struct Removal {
    noticed_at: Instant,
    /// The error that this member will exit with.
    error: FatalError,
}

impl Eviction {
    /// Called when a member's table lists this one as removed.
    pub(crate) fn on_removed(&mut self, view: &View, peer: NodeId) {
        if self.is_removed() {
            return;
        }

        // An older `solder join` matches "was removed from the cluster".
        let me = view.id();
        let error = FatalError::removal(format!(
            "member {me} was removed from the cluster, according to member {peer}. To bring this \
             board back, {}",
            view.rejoin_advice()
        ));
        self.removal = Some(Removal { noticed_at: view.now, error });
    }

    /// Whether another member has confirmed that this one was removed.
    pub(crate) fn is_removed(&self) -> bool {
        self.removal.is_some()
    }

    /// Stops a removed member after a delay, so that the client that requested the removal receives
    /// its response.
    pub(crate) fn exit_if_removed(&self, view: &View) -> Result<(), FatalError> {
        match &self.removal {
            Some(removal) if view.now - removal.noticed_at >= EXIT_DELAY => {
                Err(removal.error.clone())
            }
            _ => Ok(()),
        }
    }
}

/// Handles a peer's claim that it knows this member's ID with another incarnation.
///
/// This happens when a board founds a cluster alone, others join, and the board then loses its
/// disk and starts with its original settings. It founds a new cluster with the same ids and
/// does not know the other members. It never contacts them, so they have to tell it. It must
/// exit before it accepts writes in their cluster's name.
///
/// The claim is not proof, because boards founded with the same settings have the same ids. The
/// sender may have connected to the wrong address, or may belong to an abandoned cluster from
/// whose snapshot this one was restored. So a board exits only if it is the sole member and one
/// of these holds:
///
/// - No client has ever written here, so exiting loses nothing.
/// - The sender has a leader. A majority is then running without this board, and would never
///   see the writes that this board accepts.
///
/// A member of a larger cluster trusts only its own peers, which reject it when it connects.
/// The claim gives an attacker nothing new: without TLS, an attacker can already pose as the
/// leader, and with TLS, the sender needs a certificate from the cluster's CA. After a theft, it
/// needs a listed key.
pub(crate) fn check_incarnation_mismatch(
    view: &View,
    peer: NodeId,
    sender_has_leader: bool,
) -> Result<(), FatalError> {
    // A new store starts at revision 1.
    let is_empty = view.storage.revision <= Revision(1);
    if !view.has_others() && (sender_has_leader || is_empty) {
        return Err(lost_data_error(view, peer));
    }

    log::warn!(
        "ignoring member {peer}, which knows this board's ID as a member with different data. \
         Check its peer URL for member {}, and whether this board was meant to replace that \
         member",
        view.id()
    );
    Ok(())
}

pub(crate) fn lost_data_error(view: &View, peer: NodeId) -> FatalError {
    let me = view.id();

    // An older `solder join` matches "has already been bootstrapped" and "--fresh".
    FatalError::rejection(format!(
        "member {me} has already been bootstrapped with different data, according to member \
         {peer}. This board has lost the record of its votes, so it must not rejoin under its \
         old ID. Run `solder member remove {me}`. Then, on this board, {}",
        view.rejoin_advice()
    ))
}
