//! Decides what happens to a board's existing data when it is started with a join URL.
//!
//! - If the board is a member of the URL's cluster, as far as it knows, it serves its data. The URL
//!   only supplies member addresses.
//! - If the board is a single-board cluster with an unused store, it deletes the store and joins.
//! - Otherwise, the board serves its data, ignores the URL, and warns with the reason.

use solder_client::rpc::Condition;
use solder_client::rpc::conditions::DISCOVERY_IGNORED;
use solder_config::Settings;
use solder_datadir::board::DataDir;
use solder_datadir::offline::{StoreUse, find_store_use, was_founded_with};
use solder_join::{JoinUrl, KeyOrigin};
use solder_peer::TlsIdentity;

use super::error::ServeError;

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

    let has_certificate = tls.as_ref().is_some_and(TlsIdentity::has_certificate);
    // A certificate without the CA's key was issued by another member, so this cluster has had
    // other members.
    let has_joined = has_certificate && tls.is_some_and(|tls| !tls.has_ca_key());
    let Some(store_use) = store_use(settings, url, has_joined) else {
        dir_lock.clear()?;
        log::warn!(
            "deleted the single-board store in {}, because no client had written to it. Joining \
             the cluster given by --discovery",
            settings.data_dir.display()
        );
        return Ok(DataDecision::Join);
    };

    // An invited or restored board has no discovery token. Unless the store shows otherwise, a
    // discovery URL may be the URL that has founded this cluster.
    let is_discovery_url = url.ca_fingerprint().is_none();
    if is_discovery_url
        && has_certificate
        && token.is_empty()
        && was_founded_with(&settings.data_dir, &url.token) != Some(false)
    {
        return Ok(DataDecision::Serve);
    }

    Ok(DataDecision::IgnoreUrl(ignored_url_warning(settings, &store_use)))
}

/// Returns how the store has been used, or `None` if it is unused.
fn store_use(settings: &Settings, url: &JoinUrl, has_joined: bool) -> Option<StoreUse> {
    match find_store_use(&settings.data_dir, &url.token, settings.sections.device_keys()) {
        Ok(None) if has_joined => Some(StoreUse::OtherMembers),
        Ok(store_use) => store_use,
        // A store that cannot be read counts as used, so it is never deleted.
        Err(error) => Some(StoreUse::Standalone(error.to_string())),
    }
}

fn ignored_url_warning(settings: &Settings, store_use: &StoreUse) -> Condition {
    let dir = settings.data_dir.display();
    let reason = match store_use {
        StoreUse::OtherMembers => "which has or had other members".to_owned(),
        StoreUse::Standalone(evidence) => format!("whose only member is this board ({evidence})"),
    };

    let details = format!(
        "--discovery is ignored: {dir} has the data of another cluster, {reason}. This board \
         serves that data and has not joined the URL's cluster"
    );
    DISCOVERY_IGNORED.report(details)
}

/// Returns true if the URL belongs to this board's cluster. An invitation is matched by the hash of
/// the CA certificate. A discovery URL is matched by the token with which the board registered.
///
/// The former CA matches too, because a board that was recovered with a new CA still has the old
/// URL in its config.
fn is_own_cluster(url: &JoinUrl, tls: Option<&TlsIdentity>, token: &str) -> bool {
    let Some(fingerprint) = url.ca_fingerprint() else {
        return !token.is_empty() && token == url.token;
    };

    let Some(tls) = tls else { return false };
    let current = tls.ca_fingerprint();
    let former = tls.former_ca_fingerprint();
    current.as_ref() == Some(fingerprint) || former.as_ref() == Some(fingerprint)
}
