//! Decides what happens to a board's existing data when it is started with a join URL.
//!
//! ```text
//!   already a member of that cluster, as far as it knows   serves; the URL only supplies member addresses
//!   a single-board cluster with an unused store            deletes the store, and joins
//!   anything else                                          serves; ignores the URL, and warns with the reason
//! ```

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::DISCOVERY_IGNORED;
use solder_edge::DeviceKeyLayout;
use solder_node::board::DataDir;
use solder_node::join::{JoinUrl, KeyOrigin};
use solder_node::peer::TlsIdentity;
use solder_node::startup::{StoreUse, find_store_use};

use super::error::ServeError;
use crate::config::Settings;

/// What a board with existing data does about the join URL.
pub(super) enum DataDecision {
    Serve,
    /// The unused store has been deleted, and the board joins the cluster.
    Join,
    /// The board ignores the URL, serves its data, and reports this warning.
    IgnoreUrl(Condition),
}

/// Makes the decision. If the result is `DataDecision::Join`, the store has already been deleted.
pub(super) fn decide(
    settings: &Settings,
    url: &JoinUrl,
    dir_lock: &DataDir,
) -> Result<DataDecision, ServeError> {
    let tls_dir = &dir_lock.tls_dir();
    let tls = TlsIdentity::open(tls_dir)?;
    let token = KeyOrigin::token(tls_dir);
    if is_own_cluster(url, tls.as_ref(), &token) || settings.cluster.force_new_cluster {
        return Ok(DataDecision::Serve);
    }
    let dir = settings.data_dir.display();
    // A certificate without the CA's key was issued by another member, so this cluster has had
    // other members.
    let has_joined = tls.is_some_and(|tls| tls.has_certificate() && !tls.has_ca_key());
    // `None` means that the store is unused. A store that cannot be read counts as used, so it is
    // never deleted.
    let store_use = match find_store_use(&settings.data_dir, &url.token, &DeviceKeyLayout) {
        Ok(None) if has_joined => Some(StoreUse::OtherMembers),
        Ok(store_use) => store_use,
        Err(error) => Some(StoreUse::Standalone(error.to_string())),
    };
    let reason = match store_use {
        None => {
            dir_lock.clear()?;
            log::warn!(
                "deleted the single-board store in {dir}, because no client had written to it. Joining the \
                 cluster given by --discovery"
            );
            return Ok(DataDecision::Join);
        }
        // The URL is a discovery URL, but this board has joined without a token, so the two cannot
        // be compared. The board may have joined this same cluster with an invitation instead of
        // the discovery token.
        Some(StoreUse::OtherMembers)
            if url.ca_fingerprint().is_none() && token.is_empty() && has_joined =>
        {
            return Ok(DataDecision::Serve);
        }
        Some(StoreUse::OtherMembers) => "which has or had other members".to_owned(),
        Some(StoreUse::Standalone(what)) => format!("whose only member is this board ({what})"),
    };
    Ok(DataDecision::IgnoreUrl(DISCOVERY_IGNORED.with(
        format!(
            "--discovery is ignored: {dir} has the data of another cluster, {reason}. This board serves \
             that data and has not joined the URL's cluster"
        ),
        "to keep this data, remove the `discovery` setting. To discard it and join, run `sudo solder join \
         --fresh`. If Solder does not run as a service, start it with another --data-dir instead. To let \
         other boards join this board, run `solder invite` here",
    )))
}

/// Returns true if the URL belongs to this board's cluster. An invitation is matched by the hash of
/// the CA certificate. A discovery URL is matched by the token with which the board registered.
///
/// The former CA matches too, because a board that was recovered with a new CA still has the old
/// URL in its config.
fn is_own_cluster(url: &JoinUrl, tls: Option<&TlsIdentity>, token: &str) -> bool {
    let Some(pin) = url.ca_fingerprint() else { return !token.is_empty() && token == url.token };
    tls.is_some_and(|tls| {
        [tls.ca_fingerprint(), tls.former_ca_fingerprint()].contains(&Some(pin.clone()))
    })
}
